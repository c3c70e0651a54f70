//! Tells a lab's own directory from a copy of it, and from a directory with a user's files.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::name::LabId;

use super::host::Host;
use super::record::{Connection, Record};
use super::{LabError, LabPaths};

/// Refuses a copy of a lab whose nodes run elsewhere: it has the identifier by which the original's nodes are removed.
/// A private lab's nodes are identified by their directory.
pub(super) fn refuse_copy(
    paths: &LabPaths,
    host: &Host,
    (id, connection): (&LabId, &Connection),
) -> Result<(), LabError> {
    // If the cluster holds its own record, every directory is only a cache of it.
    if connection.uri.is_none() || paths.revision().exists() {
        return Ok(());
    }
    // A reboot clears the host's registry.
    match host.original(paths, id).or_else(|| original(paths, id)) {
        Some(root) => Err(LabError::Copy {
            copy: paths.root().to_owned(),
            root,
        }),
        None => Ok(()),
    }
}

impl Record {
    /// [`refuse_copy`] for the lab of this record.
    pub(super) fn refuse_copy(&self, paths: &LabPaths) -> Result<(), LabError> {
        let host = Host::of(&paths.state());
        refuse_copy(paths, &host, (&self.id, &self.connection))
    }
}

/// Returns the directory in which the lab was last entered, if that is another one and still holds the lab.
fn original(paths: &LabPaths, id: &LabId) -> Option<Utf8PathBuf> {
    let state = Record::last_entered_in(paths)?;
    let original = LabPaths::new(&state, paths.cluster());
    let (known, _) = Record::identity(&original).ok()??;
    let copied = known == *id && is_another(original.root(), paths.root());
    copied.then(|| original.root().to_owned())
}

/// Whether `directory` exists and differs from `other`, which may be missing.
pub(super) fn is_another(directory: &Utf8Path, other: &Utf8Path) -> bool {
    let file = |path: &Utf8Path| fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    let there = file(directory);
    there.is_some() && there != file(other)
}

/// Refuses a directory with entries that regent does not create. Without a record, nothing proves that it is a lab.
pub(super) fn refuse_foreign(paths: &LabPaths) -> Result<(), LabError> {
    let root = paths.root();
    let entries = match root.read_dir_utf8() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(LabError::io("reading", root))?,
    };
    for entry in entries {
        let entry = entry.map_err(LabError::io("reading", root))?;
        if !paths.has(entry.path()) {
            return Err(LabError::Foreign {
                root: root.to_owned(),
                found: entry.into_path(),
            });
        }
    }
    Ok(())
}
