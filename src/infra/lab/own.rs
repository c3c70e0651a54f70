//! Whose a lab's directory is: the lab's own, that of a copy, or somebody's who has never heard of regent.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;

use camino::{Utf8Path, Utf8PathBuf};

use super::host::Host;
use super::record::{Connection, Record};
use super::{LabError, LabPaths};
use crate::file::{read_json, write_json};
use crate::name::LabId;

/// Notes where the lab is, for whoever finds a copy.
pub(super) fn record_location(paths: &LabPaths) -> Result<(), LabError> {
    let path = paths.entered_in();
    write_json(&path, &paths.state()).map_err(LabError::io("writing", &path))
}

/// A copy below another state directory has the lab's identifier, by which nodes are ended that are elsewhere. Those of a private lab are known by
/// their directory.
pub(super) fn refuse_copy(
    paths: &LabPaths,
    host: &Host,
    (id, connection): (&LabId, &Connection),
) -> Result<(), LabError> {
    if connection.uri.is_none() {
        return Ok(());
    }
    // A boot empties what the machine knows.
    match host.original(paths, id).or_else(|| original(paths, id)) {
        Some(root) => Err(LabError::Copy {
            copy: paths.root().to_owned(),
            root,
        }),
        None => Ok(()),
    }
}

/// Where the lab was entered last, by its own word, if that is another directory than this one and has it still: this one is a copy.
fn original(paths: &LabPaths, id: &LabId) -> Option<Utf8PathBuf> {
    let state: Utf8PathBuf = read_json(&paths.entered_in()).ok()??;
    let original = LabPaths::new(&state, paths.cluster());
    let (known, _) = Record::identity(&original).ok()??;
    let copied = known == *id && is_another(original.root(), paths.root());
    copied.then(|| original.root().to_owned())
}

/// Whether there is such a directory, and it is not that other one, which may be missing.
pub(super) fn is_another(directory: &Utf8Path, other: &Utf8Path) -> bool {
    let file = |path: &Utf8Path| fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    let there = file(directory);
    there.is_some() && there != file(other)
}

/// Refuses a directory in which there is something that regent does not make: without a record nothing says that it is a lab's.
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
