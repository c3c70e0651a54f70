//! The text of `regent.lock`: pinned packages, pins, or both.

use std::fmt::Write as _;
use std::io::ErrorKind;

use camino::Utf8Path;
use regent_model::file::format::{Format, VersionField, unchanged};
use serde::Deserialize;
use serde::de::Error as _;

use super::lock::{Lock, LockError, LockedGo, LockedPackage};
use super::pins::Pins;
use crate::{at, write_atomically};

/// Version 3 added `pins`, and made the packages optional.
const FORMAT: Format = Format {
    field: VersionField::Number,
    oldest: 2,
    migrations: &[unchanged],
};

/// The format version of a lock file without pins.
pub(super) const PACKAGES_ONLY: u32 = FORMAT.oldest;

/// The content of a lock file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LockDocument {
    /// The Debian packages and the Go toolchain. `None` selects those built into regent.
    pub(super) packages: Option<Lock>,
    pub(super) pins: Pins,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    #[serde(rename = "version")]
    _version: u32,
    go: Option<LockedGo>,
    suite: Option<String>,
    packages: Option<Vec<LockedPackage>>,
    pins: Option<Pins>,
}

impl LockDocument {
    /// Reads a lock file. A missing file is an empty document.
    pub(super) fn read(path: &Utf8Path) -> Result<Self, LockError> {
        match regent_model::text::read_to_string(path) {
            Ok(text) => Self::parse(&text, path),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(at(path)(error).into()),
        }
    }

    /// Parses a lock file; `path` is for the error.
    pub(super) fn parse(text: &str, path: &Utf8Path) -> Result<Self, LockError> {
        let fields = FORMAT.parse::<Fields>(text.as_bytes());
        let fields = fields.map_err(|error| invalid(path)(error.into()))?;
        let packages = match (fields.go, fields.suite, fields.packages) {
            (Some(go), Some(suite), Some(packages)) => Some(Lock {
                version: PACKAGES_ONLY,
                go,
                suite,
                packages,
            }),
            (None, None, None) if fields.pins.is_some() => None,
            _ => {
                let message = "it needs `go`, `suite` and `packages` together, or `pins` alone";
                return Err(invalid(path)(serde_json::Error::custom(message)));
            }
        };
        let pins = fields.pins.unwrap_or_default();
        Ok(Self { packages, pins })
    }

    /// Writes the lock file atomically.
    pub(super) fn write(&self, path: &Utf8Path) -> Result<(), LockError> {
        let text = self.to_text().map_err(invalid(path))?;
        Ok(write_atomically(path, text.as_bytes())?)
    }

    /// Formats it as JSON with one package a line, so that a diff shows packages.
    pub(super) fn to_text(&self) -> Result<String, serde_json::Error> {
        let has_pins = !self.pins.is_empty() || self.packages.is_none();
        let version = match has_pins {
            true => FORMAT.current(),
            false => PACKAGES_ONLY,
        };
        let mut text = format!("{{\n\"version\": {version}");
        if has_pins {
            let pins = serde_json::to_string_pretty(&self.pins)?;
            let _ = write!(text, ",\n\"pins\": {pins}");
        }
        if let Some(lock) = &self.packages {
            let packages = lock.packages.iter().map(serde_json::to_string);
            let _ = write!(
                text,
                ",\n\"go\": {},\n\"suite\": {},\n\"packages\": [\n{}\n]",
                serde_json::to_string(&lock.go)?,
                serde_json::to_string(&lock.suite)?,
                packages.collect::<Result<Vec<_>, _>>()?.join(",\n")
            );
        }
        text.push_str("\n}\n");
        Ok(text)
    }
}

fn invalid(path: &Utf8Path) -> impl FnOnce(serde_json::Error) -> LockError {
    let path = path.to_owned();
    |source| LockError::Parse { path, source }
}
