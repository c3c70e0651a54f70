//! Downloading locked files.

use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use camino::Utf8Path;
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};

use super::error::{FetchError, at};
use super::snapshot::SnapshotArchive;
use super::{Mirrors, Sha256, Sha256Writer};
use crate::event::{Event, Events};

/// A file on a mirror, identified by its hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Download {
    /// Its path below a mirror's base URL.
    pub file: String,
    /// Its length in bytes.
    pub size: u64,
    /// Its hash.
    pub sha256: Sha256,
}

/// The number of concurrent availability checks. It equals the number of concurrent downloads.
const CONCURRENT_CHECKS: usize = 4;

/// The attempts per mirror: the second covers a hiccup, and the third a restart.
const ATTEMPTS: u32 = 3;

/// The pause before a retry. It grows with each attempt.
const PAUSE: Duration = Duration::from_millis(500);

/// The timeout for connecting to a mirror and for each read.
const IO_TIMEOUT: Duration = Duration::from_secs(20);

/// How much to read before progress is reported: about a hundred reports for a whole set of packages.
const CHUNK: usize = 1 << 20;

/// The largest answer that is read from the snapshot archive's JSON interface, in bytes.
const DOCUMENT_LIMIT: u64 = 8 << 20;

/// The mirrors and the snapshot archive.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) mirrors: Mirrors,
    pub(crate) snapshot: Option<SnapshotArchive>,
}

impl Sources {
    pub(super) fn of_this_machine() -> Result<Self, FetchError> {
        Ok(Self {
            mirrors: Mirrors::of_this_machine()?,
            snapshot: SnapshotArchive::from_environment(),
        })
    }
}

/// Downloads from the first mirror that has a file.
#[derive(Debug)]
pub(super) struct Fetcher {
    agent: ureq::Agent,
    mirrors: Mirrors,
    snapshot: Option<SnapshotArchive>,
}

/// The reason why none of several URLs supplied a file.
#[derive(Default)]
struct Unavailable {
    /// Whether a server answered that it does not have the file.
    absent: bool,
    /// The last other failure, with its URL.
    trouble: Option<String>,
}

/// The reason why one request to one mirror failed.
enum Miss {
    /// The mirror does not have the file.
    Absent,
    /// The mirror's file has another hash.
    Mismatch(Sha256),
    /// A transient failure.
    Trouble(String),
    /// A local file operation failed.
    File(super::error::FileError),
}

impl Fetcher {
    pub(super) fn new(mirrors: Mirrors) -> Result<Self, FetchError> {
        let tls = TlsConfig::builder().root_certs(root_certificates()).build();
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .timeout_connect(Some(IO_TIMEOUT))
            .timeout_recv_response(Some(IO_TIMEOUT))
            .timeout_per_read(Some(IO_TIMEOUT))
            .user_agent(concat!("regent/", env!("CARGO_PKG_VERSION")))
            .tls_config(tls)
            .build();
        Ok(Self {
            agent: config.into(),
            mirrors,
            snapshot: None,
        })
    }

    /// A fetcher that turns to the snapshot archive for files that the mirrors have dropped.
    pub(super) fn with(Sources { mirrors, snapshot }: Sources) -> Result<Self, FetchError> {
        Ok(Self {
            snapshot,
            ..Self::new(mirrors)?
        })
    }

    /// Downloads to `out`, which does not exist yet, and checks length and hash. A wrong hash from a mirror is an error
    /// even if the snapshot archive has the file.
    pub(super) fn fetch(
        &self,
        download: &Download,
        out: &Utf8Path,
        progress: &Progress<'_>,
    ) -> Result<(), FetchError> {
        let urls = self.mirrors.bases();
        let urls = urls.map(|base| format!("{base}/{}", download.file));
        let Some(mirrors) = self.try_each(urls, download, out, progress)? else {
            return Ok(());
        };
        let mut snapshot = String::new();
        if mirrors.absent {
            match self.try_snapshot(download, out, progress)? {
                None => return Ok(()),
                Some(why) => snapshot = why,
            }
        }
        let file = download.file.clone();
        Err(match mirrors.trouble {
            Some(last) => FetchError::Unreachable { file, last },
            None => FetchError::Gone {
                file,
                mirrors: Vec::from_iter(self.mirrors.bases().map(Mirrors::told)).join(" "),
                snapshot,
            },
        })
    }

    /// Tries URLs in order. Returns none once one has supplied the file, and an error if none did and one had other
    /// content.
    fn try_each(
        &self,
        urls: impl IntoIterator<Item = String>,
        download: &Download,
        out: &Utf8Path,
        progress: &Progress<'_>,
    ) -> Result<Option<Unavailable>, FetchError> {
        let (mut unavailable, mut mismatch) = (Unavailable::default(), None);
        for url in urls {
            let told = Mirrors::told(&url);
            match retried(|| self.download_once(&url, download, out, progress)) {
                Ok(()) => return Ok(None),
                Err(Miss::Absent) => unavailable.absent = true,
                Err(Miss::Trouble(last)) => unavailable.trouble = Some(format!("{told}: {last}")),
                Err(Miss::File(error)) => return Err(error.into()),
                Err(Miss::Mismatch(found)) => {
                    mismatch = Some(FetchError::Mismatch {
                        url: told,
                        expected: download.sha256,
                        found,
                    });
                }
            }
        }
        mismatch.map_or(Ok(Some(unavailable)), Err)
    }

    /// Downloads from the snapshot archive. Returns none on success, else why the archive did not supply the file.
    fn try_snapshot(
        &self,
        download: &Download,
        out: &Utf8Path,
        progress: &Progress<'_>,
    ) -> Result<Option<String>, FetchError> {
        let Some(archive) = &self.snapshot else {
            return Ok(Some("the snapshot archive is turned off".to_owned()));
        };
        let name = format!("the snapshot archive {}", Mirrors::told(archive.base()));
        let trouble = match archive.locate(&download.file, &|url| self.document(url)) {
            Err(trouble) => Some(trouble),
            Ok(urls) => match self.try_each(urls, download, out, progress)? {
                Some(unavailable) => unavailable.trouble,
                None => {
                    let file = &download.file;
                    let note =
                        format!("{file} is no longer on the mirrors; downloaded it from {name}");
                    progress.events.note(note);
                    return Ok(None);
                }
            },
        };
        Ok(Some(match trouble {
            Some(trouble) => format!("{name} cannot be reached ({trouble})"),
            None => format!("{name} does not have it"),
        }))
    }

    /// Downloads a small document; none if the server does not have it.
    fn document(&self, url: &str) -> Result<Option<Vec<u8>>, String> {
        let read = retried(|| {
            let mut response = self.request(url, true)?;
            let body = response.body_mut().with_config().limit(DOCUMENT_LIMIT);
            body.read_to_vec()
                .map_err(|error| Miss::Trouble(error.to_string()))
        });
        match read {
            Ok(body) => Ok(Some(body)),
            Err(Miss::Trouble(trouble)) => Err(trouble),
            Err(_) => Ok(None),
        }
    }

    /// Whether any mirror has the file, judged by a HEAD request.
    fn is_offered(&self, file: &str) -> Result<bool, FetchError> {
        let mut trouble = None;
        for base in self.mirrors.bases() {
            let url = format!("{base}/{file}");
            match self.request(&url, false) {
                Ok(_) => return Ok(true),
                Err(Miss::Trouble(last)) => {
                    trouble = Some(format!("{}: {last}", Mirrors::told(&url)));
                }
                Err(_) => {}
            }
        }
        match trouble {
            Some(last) => Err(FetchError::Unreachable {
                file: file.to_owned(),
                last,
            }),
            None => Ok(false),
        }
    }

    /// Sends a HEAD or GET request. `ureq` tunnels through proxies, which usually allow only port 443, so a refused
    /// request is repeated on that port. The hash is checked either way.
    fn request(&self, url: &str, whole: bool) -> Result<ureq::http::Response<ureq::Body>, Miss> {
        let call = |url: &str| match whole {
            true => self.agent.get(url).call(),
            false => self.agent.head(url).call(),
        };
        let answer = match (call(url), url.strip_prefix("http://")) {
            (Err(ureq::Error::ConnectProxyFailed(_)), Some(rest)) => {
                call(&format!("https://{rest}"))
            }
            (answer, _) => answer,
        };
        let response = answer.map_err(|error| Miss::Trouble(error.to_string()))?;
        match response.status().as_u16() {
            200 => Ok(response),
            404 | 410 => Err(Miss::Absent),
            // An overloaded or failing mirror may still have the file.
            status => Err(Miss::Trouble(format!("HTTP status {status}"))),
        }
    }

    fn download_once(
        &self,
        url: &str,
        download: &Download,
        out: &Utf8Path,
        progress: &Progress<'_>,
    ) -> Result<(), Miss> {
        let mut response = self.request(url, true)?;
        let announced = response.body().content_length();
        let file = File::create(out).map_err(|error| Miss::File(at(out)(error)))?;
        let mut writer = Sha256Writer::new(file);
        // One byte more than expected is enough to see that it is too long.
        let mut body = response.body_mut().as_reader().take(download.size + 1);
        let mut counted = 0;
        let copied = copy(&mut body, &mut writer, |count| {
            counted += count;
            progress.add(count);
        });
        let forget = |miss| {
            progress.remove(counted);
            miss
        };
        match copied {
            Ok(()) => {}
            Err(CopySide::Read(error)) => return Err(forget(Miss::Trouble(error.to_string()))),
            Err(CopySide::Write(error)) => return Err(Miss::File(at(out)(error))),
        }
        let (file, found, length) = writer.finish();
        // A short answer that is complete is another file, not an interrupted download.
        if length < download.size && announced != Some(length) {
            return Err(forget(Miss::Trouble(format!(
                "the response ended after {length} of {} bytes",
                download.size
            ))));
        }
        if found != download.sha256 {
            return Err(forget(Miss::Mismatch(found)));
        }
        file.sync_all().map_err(|error| Miss::File(at(out)(error)))
    }
}

/// Repeats a request that may succeed on another try.
fn retried<T>(request: impl Fn() -> Result<T, Miss>) -> Result<T, Miss> {
    let mut attempt = 1;
    loop {
        match request() {
            Err(Miss::Trouble(_)) if attempt < ATTEMPTS => thread::sleep(PAUSE * attempt),
            end => return end,
        }
        attempt += 1;
    }
}

/// Returns whether each of `files` is on a mirror.
///
/// # Errors
/// When the mirrors cannot be reached.
pub fn is_offered(files: &[&str]) -> Result<Vec<bool>, FetchError> {
    let fetcher = Fetcher::new(Mirrors::of_this_machine()?)?;
    let part = files.len().div_ceil(CONCURRENT_CHECKS).max(1);
    thread::scope(|scope| {
        let ask = |files: &[&str]| {
            files
                .iter()
                .map(|file| fetcher.is_offered(file))
                .collect::<Result<Vec<_>, _>>()
        };
        let askers: Vec<_> = files
            .chunks(part)
            .map(|files| scope.spawn(move || ask(files)))
            .collect();
        let answers = askers.into_iter().map(|asker| {
            asker
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        Ok(answers.collect::<Result<Vec<_>, _>>()?.concat())
    })
}

/// The side of a copy that failed.
enum CopySide {
    Read(io::Error),
    Write(io::Error),
}

fn copy(
    from: &mut impl Read,
    to: &mut impl Write,
    mut progress: impl FnMut(u64),
) -> Result<(), CopySide> {
    let mut buffer = vec![0; CHUNK];
    let mut filled = 0;
    loop {
        let count = from.read(&mut buffer[filled..]).map_err(CopySide::Read)?;
        filled += count;
        if filled == buffer.len() || count == 0 {
            to.write_all(&buffer[..filled]).map_err(CopySide::Write)?;
            progress(filled as u64);
            filled = 0;
        }
        if count == 0 {
            return Ok(());
        }
    }
}

/// Returns the host's trusted CAs, including local ones, or else the built-in roots.
fn root_certificates() -> RootCerts {
    let file = std::env::var("SSL_CERT_FILE")
        .unwrap_or_else(|_| "/etc/ssl/certs/ca-certificates.crt".into());
    let pem = std::fs::read(file).unwrap_or_default();
    let mut certificates = Vec::new();
    for item in parse_pem(&pem).flatten() {
        if let PemItem::Certificate(certificate) = item {
            certificates.push(certificate);
        }
    }
    if certificates.is_empty() {
        RootCerts::WebPki
    } else {
        RootCerts::new_with_certs(&certificates)
    }
}

/// The combined progress of all downloads, in bytes.
pub(super) struct Progress<'a> {
    what: &'static str,
    total: u64,
    done: AtomicU64,
    events: &'a Events,
}

impl<'a> Progress<'a> {
    pub(super) fn new(what: &'static str, total: u64, events: &'a Events) -> Self {
        Self {
            what,
            total,
            done: AtomicU64::new(0),
            events,
        }
    }

    pub(super) fn add(&self, bytes: u64) {
        let done = self.done.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.events.emit(Event::Progress {
            what: self.what.into(),
            done,
            total: self.total,
        });
    }

    /// Subtracts the bytes of a failed attempt.
    fn remove(&self, bytes: u64) {
        self.done.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
