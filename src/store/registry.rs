//! The registry of store paths.

use std::fs;

use camino::Utf8Path;
use regent_model::file::write_whole;
use serde::{Deserialize, Serialize};

use super::error::{FileError, at};
use super::{Sha256, StorePath};

/// The metadata recorded when a path was built. An unregistered path counts as missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Registration {
    /// The path.
    pub path: StorePath,
    /// The hash of the whole tree: types, modes, owners, contents.
    pub tree: Sha256,
    /// The hash of every entry's `lstat` data, for a quick check at every use.
    pub fingerprint: Sha256,
    /// The number of files, directories and links.
    pub entries: u64,
    /// The bytes in files.
    pub bytes: u64,
    /// The paths that it was built from.
    pub inputs: Vec<StorePath>,
}

impl Registration {
    /// Reads a registration. Returns `None` if it is missing or unreadable, so that the path is rebuilt.
    pub(super) fn load(file: &Utf8Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(file).ok()?).ok()
    }

    /// Writes a registration atomically.
    pub(super) fn save(&self, file: &Utf8Path) -> Result<(), FileError> {
        let mut text = serde_json::to_vec_pretty(self)
            .map_err(std::io::Error::from)
            .map_err(at(file))?;
        text.push(b'\n');
        write_atomically(file, &text)
    }
}

/// Writes a world-readable file atomically.
pub fn write_atomically(file: &Utf8Path, content: &[u8]) -> Result<(), FileError> {
    write_whole(file, content, 0o644).map_err(at(file))
}
