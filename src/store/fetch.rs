//! Downloads locked Debian packages from the first mirror that has them.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use camino::Utf8Path;
use regent_model::event::{Event, Events, chain};

use super::download::{DownloadError, Expected, Http, Retries, without_login};
use super::error::FetchError;
use super::schedule::join_all;
use super::snapshot::{LocateError, SnapshotArchive};
use super::{Mirrors, Sha256};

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

/// The bytes by which a file may exceed its locked size and still be hashed for the error.
const EXCESS: u64 = 1 << 20;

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

/// Downloads from the first mirror that has a file, and from the snapshot archive if the mirrors have dropped it.
#[derive(Debug)]
pub(super) struct Fetcher {
    http: Http,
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

impl Fetcher {
    pub(super) fn new(Sources { mirrors, snapshot }: Sources) -> Result<Self, FetchError> {
        let retries = Retries {
            attempts: ATTEMPTS,
            ..Retries::PATIENT
        };
        Ok(Self {
            http: Http::new(retries, None)?,
            mirrors,
            snapshot,
        })
    }

    /// Downloads to `out`, resuming what it holds, and checks the hash. A wrong hash from a mirror is an error even
    /// if the snapshot archive has the file.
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
                mirrors: Vec::from_iter(self.mirrors.bases().map(without_login)).join(" "),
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
            match self.download(&url, download, out, progress) {
                Ok(()) => return Ok(None),
                Err(DownloadError::NotFound { .. }) => unavailable.absent = true,
                Err(DownloadError::File(error)) => return Err(error.into()),
                Err(DownloadError::Mismatch {
                    url,
                    expected,
                    found,
                }) => {
                    mismatch = Some(FetchError::Mismatch {
                        url,
                        expected,
                        found,
                    });
                }
                Err(error @ DownloadError::TooLarge { .. }) => mismatch = Some(error.into()),
                Err(error) => unavailable.trouble = Some(describe_failure(error)),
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
        let name = format!("the snapshot archive {}", without_login(archive.base()));
        let get = |url: &str| self.http.document(url, DOCUMENT_LIMIT);
        let trouble = match archive.locate(&download.file, &get) {
            Err(LocateError::Download(DownloadError::Unreachable { reason, .. })) => Some(reason),
            Err(error) => Some(chain(&error)),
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

    /// Whether any mirror has the file, judged by a HEAD request.
    fn is_offered(&self, file: &str) -> Result<bool, FetchError> {
        let mut last = None;
        for base in self.mirrors.bases() {
            match self.http.head(&format!("{base}/{file}")) {
                Ok(()) => return Ok(true),
                Err(DownloadError::NotFound { .. }) => {}
                Err(error) => last = Some(describe_failure(error)),
            }
        }
        match last {
            Some(last) => Err(FetchError::Unreachable {
                file: file.to_owned(),
                last,
            }),
            None => Ok(false),
        }
    }

    fn download(
        &self,
        url: &str,
        download: &Download,
        out: &Utf8Path,
        progress: &Progress<'_>,
    ) -> Result<(), DownloadError> {
        let expected = Expected {
            sha256: download.sha256,
            limit: download.size.saturating_add(EXCESS),
        };
        let counted = Cell::new(0);
        let count = |done: u64, _| {
            let done = done.min(download.size);
            progress.remove(counted.replace(done));
            progress.add(done);
        };
        let result = self.http.file(url, expected, out, &count);
        result.inspect_err(|_| progress.remove(counted.get()))
    }
}

/// Describes the failure of one mirror.
fn describe_failure(error: DownloadError) -> String {
    match error {
        DownloadError::Unreachable { url, reason } => format!("{url}: {reason}"),
        error => error.to_string(),
    }
}

/// Returns whether each of `files` is on a mirror.
///
/// # Errors
/// When the mirrors cannot be reached.
pub fn is_offered(files: &[&str]) -> Result<Vec<bool>, FetchError> {
    let fetcher = Fetcher::new(Sources::of_this_machine()?)?;
    let part = files.len().div_ceil(CONCURRENT_CHECKS).max(1);
    let check = |files: &[&str]| -> Result<Vec<_>, _> {
        files.iter().map(|file| fetcher.is_offered(file)).collect()
    };
    let answers = thread::scope(|scope| {
        join_all(files.chunks(part).map(|it| scope.spawn(move || check(it))))
    });
    Ok(answers.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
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
