//! Debian's snapshot archive, which keeps the packages that mirrors have dropped.
//!
//! It serves files by SHA-1 (`/file/HASH`), while the lock file pins SHA-256. Its JSON interface maps a package's name
//! and version to the SHA-1. That hash is only an address: the download is checked against the lock file like any
//! other.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::download::DownloadError;

/// The variable that holds the archive's base URL, or `off`.
const VARIABLE: &str = "REGENT_DEBIAN_SNAPSHOT";

const DEBIAN: &str = "https://snapshot.debian.org";

/// The characters that are escaped in one segment of a URL's path.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A snapshot archive, by its base URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotArchive(String);

/// Downloads a JSON document.
pub(super) type Get<'a> = &'a dyn Fn(&str) -> Result<Vec<u8>, DownloadError>;

/// Why the archive could not be searched.
#[derive(Debug, thiserror::Error)]
pub(super) enum LocateError {
    #[error(transparent)]
    Download(#[from] DownloadError),
    #[error("unexpected answer")]
    Answer(#[from] serde_json::Error),
}

#[derive(Deserialize)]
struct Listing<T> {
    result: Vec<T>,
}

#[derive(Deserialize)]
struct BinaryVersion {
    binary_version: String,
}

#[derive(Deserialize)]
struct BinaryFile {
    architecture: String,
    hash: String,
}

impl SnapshotArchive {
    /// Reads `REGENT_DEBIAN_SNAPSHOT`. Returns none if it is `off`.
    pub(super) fn from_environment() -> Option<Self> {
        Self::parse(&std::env::var(VARIABLE).unwrap_or_default())
    }

    pub(crate) fn parse(setting: &str) -> Option<Self> {
        match setting.trim().trim_end_matches('/') {
            "off" => None,
            "" => Some(Self(DEBIAN.to_owned())),
            base => Some(Self(base.to_owned())),
        }
    }

    pub(super) fn base(&self) -> &str {
        &self.0
    }

    /// Returns the URLs of the files that may be the package at `path` on a mirror. Empty if the archive does not know
    /// it.
    pub(super) fn locate(&self, path: &str, get: Get<'_>) -> Result<Vec<String>, LocateError> {
        let Some([name, version, architecture]) = package(path) else {
            return Ok(Vec::new());
        };
        let base = format!(
            "{}/mr/binary/{}",
            self.0,
            utf8_percent_encode(name, SEGMENT)
        );
        let files_of = |version: &str| -> Result<Vec<BinaryFile>, LocateError> {
            let version = utf8_percent_encode(version, SEGMENT);
            let mut files: Vec<BinaryFile> = list(&format!("{base}/{version}/binfiles"), get)?;
            files.retain(|file| file.architecture == architecture && is_sha1(&file.hash));
            Ok(files)
        };
        let mut files = files_of(version)?;
        if files.is_empty() {
            // A file name leaves out the version's epoch (`1:`), which the archive needs.
            let versions: Vec<BinaryVersion> = list(&format!("{base}/"), get)?;
            let mut versions = versions.iter().map(|listed| &listed.binary_version);
            let matches = |full: &&String| full.split_once(':').is_some_and(|(_, v)| v == version);
            if let Some(full) = versions.find(matches) {
                files = files_of(full)?;
            }
        }
        let url = |file: &BinaryFile| format!("{}/file/{}", self.0, file.hash);
        Ok(files.iter().map(url).collect())
    }
}

fn list<T: DeserializeOwned>(url: &str, get: Get<'_>) -> Result<Vec<T>, LocateError> {
    match get(url) {
        Ok(body) => Ok(serde_json::from_slice::<Listing<T>>(&body)?.result),
        Err(DownloadError::NotFound { .. }) => Ok(Vec::new()),
        Err(error) => Err(error.into()),
    }
}

/// Splits `…/NAME_VERSION_ARCHITECTURE.deb`.
fn package(path: &str) -> Option<[&str; 3]> {
    let stem = path.rsplit('/').next()?.strip_suffix(".deb")?;
    Vec::from_iter(stem.split('_')).try_into().ok()
}

fn is_sha1(text: &str) -> bool {
    text.len() == 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::Lock;

    #[test]
    fn every_locked_file_name_gives_its_package() {
        let lock = Lock::parse(include_str!("regent.lock"), "regent.lock".into()).unwrap();
        for locked in &lock.packages {
            let version = locked.version.split_once(':');
            let version = version.map_or(locked.version.as_str(), |(_, rest)| rest);
            let expected = [locked.name.as_str(), version, locked.architecture.as_str()];
            assert_eq!(package(&locked.file), Some(expected));
        }
        for other in ["", "pool/a.deb", "a_1_all.tar", "a_1_2_all.deb"] {
            assert_eq!(package(other), None, "{other}");
        }
    }

    #[test]
    fn the_archive_can_be_replaced_or_turned_off() {
        let base = |setting| SnapshotArchive::parse(setting).map(|archive| archive.0);
        assert_eq!(base("").as_deref(), Some(DEBIAN));
        assert_eq!(
            base("http://own.example/").as_deref(),
            Some("http://own.example")
        );
        assert_eq!(base("off"), None);
    }
}
