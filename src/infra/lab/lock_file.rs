//! Identifies the lock file that images in a store are built from.

use camino::{Utf8Path, Utf8PathBuf};
use regent_store::image::{LockError, Selector};

use super::LockFile;

impl LockFile {
    /// The lock file that applies to a store, which may hold resolved versions in place of the built-in ones.
    pub fn of_store(store: &Utf8Path) -> Result<Self, LockError> {
        let selected = Selector::new(store).select()?;
        let absolute = |path: Utf8PathBuf| camino::absolute_utf8(&path).unwrap_or(path);
        Ok(Self {
            path: selected.path.map(absolute),
            sha256: selected.sha256.to_string(),
        })
    }
}
