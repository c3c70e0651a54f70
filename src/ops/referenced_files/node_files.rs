//! Reads the files that `kubeadm.files` copies to the nodes.

use std::collections::BTreeMap;

use camino::{Utf8Path, Utf8PathBuf};

use super::{ReferencedFileError, ValidationError, text, unless_errors};
use crate::config::{KEEP_SECRETS_OUT, NodeFileSpec, refuse_secret};

/// The maximum file size, in bytes. The plan holds a copy for each node.
const MAX_BYTES: usize = 1 << 20;

/// Returns the text of each file, by its `from`.
pub(super) fn read(
    directory: &Utf8Path,
    files: &[NodeFileSpec],
) -> Result<BTreeMap<Utf8PathBuf, String>, ReferencedFileError> {
    let (mut found, mut mistakes) = (BTreeMap::new(), Vec::new());
    for from in files.iter().filter_map(|file| file.from.as_ref()) {
        match read_one(&directory.join(from)) {
            Ok(text) => drop(found.insert(from.clone(), text)),
            Err(mistake) => mistakes.push(mistake),
        }
    }
    unless_errors(found, mistakes)
}

fn read_one(path: &Utf8Path) -> Result<String, ValidationError> {
    let text = text(path)?;
    let problem = match refuse_secret(&text) {
        _ if text.len() > MAX_BYTES => "the file is larger than 1 MiB".to_owned(),
        Err(why) => format!("the file {why}: {KEEP_SECRETS_OUT}"),
        Ok(()) => return Ok(text),
    };
    Err(ValidationError::of_file(path, problem))
}
