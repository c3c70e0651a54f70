//! An HTTP client for files with a known hash: logins, redirects, retries with back-off, and resumption.

mod client;
mod error;
mod login;
mod request;
mod retry;

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::mem::ManuallyDrop;

use camino::{Utf8Path, Utf8PathBuf};
use reqwest::Method;
use reqwest::blocking::{Client, Response};

pub(super) use self::client::{Proxies, USER_AGENT, certificates_in};
pub use self::error::DownloadError;
use self::login::Netrc;
pub(super) use self::login::without_login;
use self::request::header;
pub(super) use self::request::root_cause;
use self::retry::Failure;
pub(super) use self::retry::Retries;
use super::{FileError, Sha256, at, remove};

/// The limit for a checksum list or a version marker, in bytes.
const TEXT_LIMIT: u64 = 1 << 20;

/// The bytes between two progress reports.
const REPORT_EVERY: u64 = 1 << 20;

/// The file that a download must produce.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expected {
    pub(super) sha256: Sha256,
    /// The largest acceptable size, in bytes.
    pub(super) limit: u64,
}

/// A blocking HTTP client. It uses the proxy variables, except for loopback addresses.
#[derive(Debug)]
pub(super) struct Http {
    /// Dropping it would wait for a DNS lookup that hangs. A command creates only a few.
    client: ManuallyDrop<Client>,
    retries: Retries,
    netrc: Netrc,
}

impl Http {
    /// Creates a client that trusts the host's CAs and those in `ca_file`, and has the logins of the user's netrc file.
    pub(super) fn new(retries: Retries, ca_file: Option<&Utf8Path>) -> Result<Self, DownloadError> {
        Ok(Self {
            client: ManuallyDrop::new(client::new(retries, ca_file)?),
            retries,
            netrc: Netrc::of_this_user()?,
        })
    }

    /// Downloads a small text.
    pub(super) fn text(&self, url: &str) -> Result<String, DownloadError> {
        let bytes = self.document(url, TEXT_LIMIT)?;
        Ok(regent_model::text::decode_lossy(&bytes))
    }

    /// Downloads at most `limit` bytes into memory.
    pub(super) fn document(&self, url: &str, limit: u64) -> Result<Vec<u8>, DownloadError> {
        let once = || {
            let response = self.request(Method::GET, url, 0)?;
            check_size(url, response.content_length().unwrap_or(0), limit)?;
            let mut bytes = Vec::new();
            let read = response.take(limit + 1).read_to_end(&mut bytes);
            read.map_err(|error| Failure::Cut(root_cause(&error)))?;
            check_size(url, bytes.len() as u64, limit)?;
            Ok(bytes)
        };
        self.retries.run(url, || 0, once)
    }

    /// Checks with a HEAD request that the server has a file.
    pub(super) fn head(&self, url: &str) -> Result<(), DownloadError> {
        self.retries
            .run(url, || 0, || self.request(Method::HEAD, url, 0).map(drop))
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
            let result = self.retries.run(url, length, once).and_then(|()| {
                let found = File::open(part).and_then(Sha256::of_all);
                match found.map_err(at(part))? {
                    found if found == expected.sha256 => Ok(()),
                    found => Err(DownloadError::Mismatch {
                        url: without_login(url),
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
        let mut response = self.request(Method::GET, url, start)?;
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
        let length = response.content_length();
        let total = length.map(|length| done.saturating_add(length));
        check_size(url, total.unwrap_or(0), limit)?;
        let file = File::options().create(true).append(true).open(part);
        let mut file = file.map_err(at(part))?;
        file.set_len(done).map_err(at(part))?;
        let (mut buffer, mut reported) = (vec![0; 1 << 17], done);
        loop {
            let count = response.read(&mut buffer).map_err(|error| {
                let total = total.map(|total| format!(" of {total}"));
                let total = total.unwrap_or_default();
                Failure::Cut(format!(
                    "it ended after {done}{total} bytes ({})",
                    root_cause(&error)
                ))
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

fn check_size(url: &str, size: u64, limit: u64) -> Result<(), DownloadError> {
    match size <= limit {
        true => Ok(()),
        false => Err(DownloadError::TooLarge {
            url: without_login(url),
            size,
            limit,
        }),
    }
}

/// Returns the first byte of `Content-Range: bytes FIRST-LAST/TOTAL`.
fn range_start(response: &Response) -> Option<u64> {
    let range = header(response, "content-range")?.strip_prefix("bytes ")?;
    range.split_once('-')?.0.parse().ok()
}

#[cfg(test)]
mod tests;
