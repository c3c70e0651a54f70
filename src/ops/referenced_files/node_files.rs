//! Reads the files that `kubeadm.files` copies to the nodes.

use std::collections::BTreeMap;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{NodeFileSpec, read_node_file};

use super::{ReferencedFileError, ValidationError, unless_errors};

/// Returns the text of each file, by its `from`.
pub(super) fn read(
    directory: &Utf8Path,
    files: &[NodeFileSpec],
) -> Result<BTreeMap<Utf8PathBuf, String>, ReferencedFileError> {
    let (mut found, mut mistakes) = (BTreeMap::new(), Vec::new());
    for from in files.iter().filter_map(|file| file.from.as_ref()) {
        let path = directory.join(from);
        match read_node_file(&path) {
            Ok(text) => drop(found.insert(from.clone(), text)),
            Err(error) => mistakes.push(ValidationError::of_text(&path, error)),
        }
    }
    unless_errors(found, mistakes)
}
