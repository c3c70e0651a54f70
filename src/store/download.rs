//! An HTTP client for files with a known hash: logins, redirects, retries with back-off, and resumption.

mod error;
mod login;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use ureq::http::{Response, Uri};
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};

pub use self::error::DownloadError;
use self::login::Netrc;
pub(super) use self::login::split_login;
use super::{FileError, Sha256, at, remove};

/// The limit for a checksum list or a version marker, in bytes.
const TEXT_LIMIT: u64 = 1 << 20;

const MAX_REDIRECTS: usize = 10;

/// The bytes between two progress reports.
const REPORT_EVERY: u64 = 1 << 20;

/// The timeouts and retries of a client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retries {
    /// The timeout for name resolution, and for connecting.
    pub(super) connect_timeout: Duration,
    /// The timeout for the response's head, and for each read.
    pub(super) timeout: Duration,
    /// The attempts in a row that may fail without adding a byte.
    pub(super) attempts: u32,
    /// The same for a server that answers 429. Rate limits usually count by the minute.
    pub(super) attempts_if_limited: u32,
    /// Whether a server that does not answer gets another attempt.
    pub(super) reconnect: bool,
    /// The first pause. Each later one is twice as long.
    pub(super) pause: Duration,
    /// The longest `Retry-After` that is waited for.
    pub(super) longest_pause: Duration,
}

impl Retries {
    /// Outlasts a restart of the server: the pauses add up to 7.5 s, and to a minute for a rate limit.
    pub(super) const PATIENT: Self = Self {
        connect_timeout: Duration::from_secs(20),
        timeout: Duration::from_secs(20),
        attempts: 5,
        attempts_if_limited: 8,
        reconnect: true,
        pause: Duration::from_millis(500),
        longest_pause: Duration::from_secs(60),
    };

    /// Finds out within seconds whether a server can be reached. One that has accepted the connection may be slow.
    pub(super) const QUICK: Self = Self {
        connect_timeout: Duration::from_secs(4),
        timeout: Self::PATIENT.timeout,
        attempts: 3,
        attempts_if_limited: 3,
        reconnect: false,
        pause: Duration::from_millis(500),
        longest_pause: Duration::from_secs(3),
    };
}

/// The file that a download must produce.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expected {
    pub(super) sha256: Sha256,
    /// The largest acceptable size, in bytes.
    pub(super) limit: u64,
}

/// The reason why one attempt failed.
enum Failure {
    /// No response arrived.
    NoAnswer(String),
    /// The server is busy or failing, and may have said when to come back.
    Busy(u16, Option<Duration>),
    /// The body ended early.
    Cut(String),
    /// Another attempt would fail in the same way.
    Final(DownloadError),
}

impl From<DownloadError> for Failure {
    fn from(error: DownloadError) -> Self {
        Self::Final(error)
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        Self::Final(error.into())
    }
}

/// A blocking HTTP client. It uses the proxy variables, except for loopback addresses.
#[derive(Debug)]
pub(super) struct Http {
    agent: ureq::Agent,
    retries: Retries,
    netrc: Netrc,
}

impl Http {
    /// Creates a client that trusts the host's CAs and those in `ca_file`, and has the logins of the user's netrc file.
    pub(super) fn new(retries: Retries, ca_file: Option<&Utf8Path>) -> Result<Self, DownloadError> {
        let tls = TlsConfig::builder().root_certs(root_certificates(ca_file)?);
        let timeout = Some(retries.timeout);
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .timeout_resolve(Some(retries.connect_timeout))
            .timeout_connect(Some(retries.connect_timeout))
            .timeout_send_request(timeout)
            .timeout_recv_response(timeout)
            .timeout_per_read(timeout)
            // A range refers to the encoded bytes.
            .accept_encoding("identity")
            .user_agent(concat!("regent/", env!("CARGO_PKG_VERSION")))
            .tls_config(tls.build())
            .build();
        Ok(Self {
            agent: config.into(),
            retries,
            netrc: Netrc::of_this_user()?,
        })
    }

    /// Downloads a small text.
    pub(super) fn text(&self, url: &str) -> Result<String, DownloadError> {
        let bytes = self.document(url, TEXT_LIMIT)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Downloads at most `limit` bytes into memory.
    pub(super) fn document(&self, url: &str, limit: u64) -> Result<Vec<u8>, DownloadError> {
        let once = || {
            let mut response = self.request("GET", url, 0)?;
            check_size(url, response.body().content_length().unwrap_or(0), limit)?;
            let mut bytes = Vec::new();
            let mut body = response.body_mut().as_reader().take(limit + 1);
            let read = body.read_to_end(&mut bytes);
            read.map_err(|error| Failure::Cut(error.to_string()))?;
            check_size(url, bytes.len() as u64, limit)?;
            Ok(bytes)
        };
        self.retried(url, || 0, once)
    }

    /// Checks with a HEAD request that the server has a file.
    pub(super) fn head(&self, url: &str) -> Result<(), DownloadError> {
        self.retried(url, || 0, || self.request("HEAD", url, 0).map(drop))
    }

    /// Completes the file `part`, which may hold the start of an earlier download, and checks its hash. An interrupted
    /// download leaves `part` for the next call; wrong content is removed. `progress` gets the bytes that `part` has,
    /// and the total if the server names it.
    pub(super) fn file(
        &self,
        url: &str,
        expected: Expected,
        part: &Utf8Path,
        progress: &dyn Fn(u64, Option<u64>),
    ) -> Result<(), DownloadError> {
        let length = || fs::metadata(part).map_or(0, |file| file.len());
        let complete = || {
            let once = || self.append(url, expected.limit, part, length(), progress);
            let result = self.retried(url, length, once).and_then(|()| {
                let found = File::open(part).and_then(Sha256::of_all);
                match found.map_err(at(part))? {
                    found if found == expected.sha256 => Ok(()),
                    found => Err(DownloadError::Mismatch {
                        url: told(url),
                        expected: expected.sha256,
                        found,
                    }),
                }
            });
            if let Err(DownloadError::Mismatch { .. } | DownloadError::TooLarge { .. }) = result {
                remove(part)?;
            }
            result
        };
        let is_resumed = length() > 0;
        match complete() {
            // The start may be at fault: it came from an earlier run, perhaps from another mirror.
            Err(DownloadError::Mismatch { .. }) if is_resumed => complete(),
            result => result,
        }
    }

    /// Requests the bytes from `start` on, and appends them to `part`.
    fn append(
        &self,
        url: &str,
        limit: u64,
        part: &Utf8Path,
        start: u64,
        progress: &dyn Fn(u64, Option<u64>),
    ) -> Result<(), Failure> {
        let mut response = self.request("GET", url, start)?;
        let mut done = match response.status().as_u16() {
            // Nothing follows `start`. The hash shows whether the file is complete.
            416 => return Ok(()),
            206 if range_start(&response) == Some(start) => start,
            206 => {
                remove(part)?;
                return Err(Failure::Cut("the server sent another range".to_owned()));
            }
            _ => 0,
        };
        let length = response.body().content_length();
        let total = length.map(|length| done.saturating_add(length));
        check_size(url, total.unwrap_or(0), limit)?;
        let file = File::options().create(true).append(true).open(part);
        let mut file = file.map_err(at(part))?;
        file.set_len(done).map_err(at(part))?;
        let mut body = response.body_mut().as_reader();
        let (mut buffer, mut reported) = (vec![0; 1 << 17], done);
        loop {
            let count = body.read(&mut buffer).map_err(|error| {
                let total = total.map(|total| format!(" of {total}"));
                let total = total.unwrap_or_default();
                Failure::Cut(format!("it ended after {done}{total} bytes ({error})"))
            })?;
            if count == 0 {
                progress(done, Some(done));
                return Ok(());
            }
            done += count as u64;
            check_size(url, done, limit)?;
            file.write_all(&buffer[..count]).map_err(at(part))?;
            if done - reported >= REPORT_EVERY && Some(done) != total {
                progress(done, total);
                reported = done;
            }
        }
    }

    /// Repeats `once` while another attempt may succeed. An attempt that raises `length` starts the count again.
    fn retried<T>(
        &self,
        url: &str,
        length: impl Fn() -> u64,
        once: impl Fn() -> Result<T, Failure>,
    ) -> Result<T, DownloadError> {
        let (retries, url) = (self.retries, told(url));
        let (mut failures, mut longest) = (0, length());
        loop {
            let failure = match once() {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            failures = if length() > longest { 1 } else { failures + 1 };
            longest = longest.max(length());
            let backoff = retries.pause * (1 << (failures - 1));
            let pause = match &failure {
                Failure::Final(_) => None,
                Failure::NoAnswer(_) if !retries.reconnect => None,
                Failure::Busy(_, Some(wait)) if *wait > retries.longest_pause => None,
                Failure::Busy(_, Some(wait)) => Some(backoff.max(*wait)),
                _ => Some(backoff),
            };
            let attempts = match failure {
                Failure::Busy(429, _) => retries.attempts_if_limited,
                _ => retries.attempts,
            };
            if let Some(pause) = pause.filter(|_| failures < attempts) {
                thread::sleep(pause);
                continue;
            }
            let reason = match failure {
                Failure::Final(error) => return Err(error),
                Failure::Cut(reason) => return Err(DownloadError::Truncated { url, reason }),
                Failure::NoAnswer(reason) => reason,
                Failure::Busy(status, None) => format!("HTTP status {status}"),
                Failure::Busy(status, Some(wait)) => {
                    format!("HTTP status {status}, retry after {} s", wait.as_secs())
                }
            };
            return Err(DownloadError::Unreachable { url, reason });
        }
    }

    /// Sends a request and follows redirects. The login in `url` goes only to that URL's scheme, host and port.
    fn request(
        &self,
        method: &str,
        url: &str,
        start: u64,
    ) -> Result<Response<ureq::Body>, Failure> {
        let (first, login) = split_login(url);
        let invalid = |reason: &str| DownloadError::Invalid {
            url: first.clone(),
            reason: reason.to_owned(),
        };
        let origin: Uri = first.parse().map_err(|_| invalid("it is not a URL"))?;
        let mut uri = origin.clone();
        for _ in 0..=MAX_REDIRECTS {
            let is_origin =
                uri.scheme() == origin.scheme() && uri.authority() == origin.authority();
            let own = || self.netrc.login(uri.host()?);
            let login = login.as_ref().or_else(own).filter(|_| is_origin);
            let mut request = match method {
                "HEAD" => self.agent.head(uri.clone()),
                _ => self.agent.get(uri.clone()),
            };
            if let Some(login) = login {
                request = request.header("Authorization", login.header());
            }
            if start > 0 {
                request = request.header("Range", format!("bytes={start}-"));
            }
            if is_loopback(&uri) {
                request = request.config().proxy(None).build();
            }
            let response = request.call().map_err(|error| failure(&first, error))?;
            let url = first.clone();
            match response.status().as_u16() {
                200 => return Ok(response),
                206 | 416 if start > 0 => return Ok(response),
                301..=303 | 307 | 308 => {
                    let next = header(&response, "location").and_then(|to| join(&uri, to));
                    let next = next.ok_or_else(|| invalid("it redirects to an invalid URL"))?;
                    if uri.scheme_str() == Some("https") && next.scheme_str() != Some("https") {
                        return Err(invalid("it redirects from HTTPS to plain HTTP").into());
                    }
                    uri = next;
                }
                status @ (401 | 403) => {
                    let had_login = login.is_some();
                    return Err(Failure::Final(DownloadError::Denied {
                        url,
                        status,
                        had_login,
                    }));
                }
                404 | 410 => return Err(DownloadError::NotFound { url }.into()),
                status @ (408 | 429 | 500..) => {
                    let wait = header(&response, "retry-after").and_then(retry_after);
                    return Err(Failure::Busy(status, wait));
                }
                status => return Err(invalid(&format!("HTTP status {status}")).into()),
            }
        }
        Err(invalid("it redirects too often").into())
    }
}

/// Returns the place for the download that becomes the store entry `name`. It outlives an interrupted run.
pub(super) fn partial(cache: &Utf8Path, name: &str) -> Result<Utf8PathBuf, FileError> {
    let directory = cache.join("downloads");
    fs::create_dir_all(&directory).map_err(at(&directory))?;
    Ok(directory.join(name))
}

/// Moves a finished download to `out`. The cache may be on another file system.
pub(super) fn finish(part: &Utf8Path, out: &Utf8Path) -> Result<(), FileError> {
    let moved = fs::rename(part, out).or_else(|_| fs::copy(part, out).map(drop));
    moved.map_err(at(out))?;
    remove(part)
}

/// Returns a URL without its login, for messages.
fn told(url: &str) -> String {
    split_login(url).0
}

fn check_size(url: &str, size: u64, limit: u64) -> Result<(), DownloadError> {
    match size <= limit {
        true => Ok(()),
        false => Err(DownloadError::TooLarge {
            url: told(url),
            size,
            limit,
        }),
    }
}

/// Classifies a request that got no response.
fn failure(url: &str, error: ureq::Error) -> Failure {
    let tls = match &error {
        ureq::Error::Rustls(tls) => Some(tls),
        ureq::Error::Io(io) => io.get_ref().and_then(|inner| inner.downcast_ref()),
        _ => None,
    };
    let (url, reason) = (url.to_owned(), error.to_string());
    match (tls, &error) {
        (Some(rustls::Error::InvalidCertificate(_)), _) => {
            DownloadError::Certificate { url, reason }.into()
        }
        (_, ureq::Error::ConnectProxyFailed(answer)) if answer.contains("407") => {
            DownloadError::ProxyLogin { url }.into()
        }
        (_, ureq::Error::ConnectProxyFailed(answer)) => {
            let reason = format!("{PROXY_REFUSED} ({answer})");
            match answer.contains("403") {
                true => DownloadError::Unreachable { url, reason }.into(),
                false => Failure::NoAnswer(reason),
            }
        }
        _ => Failure::NoAnswer(reason),
    }
}

/// The start of the reason for a tunnel that the proxy did not open.
pub(super) const PROXY_REFUSED: &str = "the proxy refused the connection";

fn header<'a>(response: &'a Response<ureq::Body>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Returns the first byte of `Content-Range: bytes FIRST-LAST/TOTAL`.
fn range_start(response: &Response<ureq::Body>) -> Option<u64> {
    let range = header(response, "content-range")?.strip_prefix("bytes ")?;
    range.split_once('-')?.0.parse().ok()
}

/// Parses `Retry-After`: seconds or an HTTP date (RFC 9110, section 10.2.3).
fn retry_after(value: &str) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let then = jiff::fmt::rfc2822::parse(value).ok()?.timestamp();
    then.duration_since(jiff::Timestamp::now()).try_into().ok()
}

/// Resolves a `Location` header against the URL that sent it.
fn join(base: &Uri, location: &str) -> Option<Uri> {
    let (scheme, authority) = (base.scheme_str()?, base.authority()?);
    let directory = base.path().rsplit_once('/').unwrap_or_default().0;
    let url = match location {
        _ if location.starts_with("http://") || location.starts_with("https://") => {
            location.to_owned()
        }
        _ if location.starts_with("//") => format!("{scheme}:{location}"),
        _ if location.starts_with('/') => format!("{scheme}://{authority}{location}"),
        _ => format!("{scheme}://{authority}{directory}/{location}"),
    };
    url.parse().ok()
}

fn is_loopback(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns the host's trusted CAs and those in `ca_file`, or the built-in roots if there are none.
fn root_certificates(ca_file: Option<&Utf8Path>) -> Result<RootCerts, DownloadError> {
    let parse = |pem: &[u8]| -> Vec<Certificate<'static>> {
        let certificate = |item| match item {
            PemItem::Certificate(certificate) => Some(certificate),
            _ => None,
        };
        let items = parse_pem(pem).map_while(Result::ok);
        items.filter_map(certificate).collect()
    };
    let host = std::env::var("SSL_CERT_FILE");
    let host = host.unwrap_or_else(|_| "/etc/ssl/certs/ca-certificates.crt".into());
    let mut certificates = parse(&fs::read(host).unwrap_or_default());
    if let Some(path) = ca_file {
        let unusable = |error: io::Error| DownloadError::Setting {
            name: format!("downloads.caFile ({path})"),
            reason: error.to_string(),
        };
        let own = parse(&fs::read(path).map_err(unusable)?);
        if own.is_empty() {
            return Err(unusable(io::Error::other("it has no PEM certificate")));
        }
        certificates.extend(own);
    }
    Ok(match certificates.is_empty() {
        true => RootCerts::WebPki,
        false => RootCerts::new_with_certs(&certificates),
    })
}

#[cfg(test)]
mod tests;
