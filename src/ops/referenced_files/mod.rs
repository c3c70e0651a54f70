//! What stands beside a cluster's file and belongs to it: manifests, kubeadm's patches, archives of images, an etcd client's
//! files. All of it is looked at before anything is built.

mod etcd;
mod images;
mod manifests;
mod patches;

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _};

use camino::{Utf8Path, Utf8PathBuf};

use crate::config::ClusterSpec;
use crate::plan::derive::ReferencedFiles;

/// What is wrong with a file, and where. Displays as `FILE:LINE: MESSAGE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationError {
    /// The file.
    pub file: Utf8PathBuf,
    /// The line, from 1; 0 of a whole file.
    pub line: usize,
    /// What is wrong, and what would be right.
    pub message: String,
}

impl ValidationError {
    fn of_file(file: &Utf8Path, message: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line: 0,
            message: message.into(),
        }
    }
}

impl fmt::Display for ValidationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file,
            line,
            message,
        } = self;
        match line {
            0 => write!(f, "{file}: {message}"),
            line => write!(f, "{file}:{line}: {message}"),
        }
    }
}

/// Why what stands beside the file is of no use.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReferencedFileError {
    /// What a key names cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The key, such as `kubeadm.patches`.
        key: &'static str,
        /// What it names.
        path: Utf8PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The directory is the one of the cluster's file, which is no manifest.
    #[error("`manifests` names the directory of the cluster's file itself, {0}")]
    Own(Utf8PathBuf),
    /// The API server, kubeadm or containerd would not take these.
    #[error("{}", lines(.0))]
    Wrong(Vec<ValidationError>),
}

fn lines(mistakes: &[ValidationError]) -> String {
    let lines: Vec<_> = mistakes.iter().map(ToString::to_string).collect();
    lines.join("\n")
}

/// Reads what the file at `path` names.
///
/// # Errors
/// When something cannot be read, or could never be applied.
pub fn read(spec: &ClusterSpec, path: &Utf8Path) -> Result<ReferencedFiles, ReferencedFileError> {
    let manifests = match &spec.manifests {
        Some(directory) => manifests::read(&path.with_file_name(directory), path)?,
        None => Vec::new(),
    };
    let patches = match &spec.kubeadm.patches {
        Some(directory) => patches::read(&path.with_file_name(directory), spec.kubernetes)?,
        None => Vec::new(),
    };
    let images = images::read(&path.with_file_name(""), &spec.images)?;
    let etcd_client = etcd::read(&path.with_file_name(""), &spec.etcd.external)?;
    Ok(ReferencedFiles {
        manifests,
        patches,
        images,
        etcd_client,
    })
}

/// The error for what a key names.
fn unreadable(key: &'static str, path: &Utf8Path) -> impl FnOnce(io::Error) -> ReferencedFileError {
    let path = path.to_owned();
    move |source| ReferencedFileError::Read { key, path, source }
}

/// What the directory of a key holds, in the order of the names whatever the locale; hidden files are an editor's or
/// nobody's.
fn entries(
    key: &'static str,
    directory: &Utf8Path,
) -> Result<Vec<(String, Utf8PathBuf)>, ReferencedFileError> {
    let named = |entry: camino::Utf8DirEntry| (entry.file_name().to_owned(), entry.into_path());
    let entries = directory
        .read_dir_utf8()
        .and_then(|entries| entries.map(|entry| entry.map(named)).collect());
    let mut entries: Vec<_> = entries.map_err(unreadable(key, directory))?;
    entries.retain(|(name, _)| !name.starts_with('.'));
    entries.sort();
    Ok(entries)
}

/// The largest text that is read, in bytes. An API server takes 3 MiB at once, and a file may hold many objects.
const MAX_TEXT: u64 = 64 << 20;

/// The text of a file, or why it has none.
fn text(path: &Utf8Path) -> Result<String, ValidationError> {
    let mut bytes = Vec::new();
    open(path)
        .and_then(|file| file.take(MAX_TEXT + 1).read_to_end(&mut bytes))
        .map_err(|error| ValidationError::of_file(path, format!("cannot be read: {error}")))?;
    if bytes.len() as u64 > MAX_TEXT {
        let message = format!("it has more than {MAX_TEXT} bytes; split it");
        return Err(ValidationError::of_file(path, message));
    }
    String::from_utf8(bytes).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        ValidationError {
            file: path.to_owned(),
            line: before.split(|byte| *byte == b'\n').count(),
            message: "not UTF-8; save it in that encoding".to_owned(),
        }
    })
}

/// Opens what has an end: neither a pipe nor a device.
fn open(path: &Utf8Path) -> io::Result<File> {
    match fs::metadata(path)?.is_file() {
        true => File::open(path),
        false => Err(io::Error::other("it is not a regular file")),
    }
}

/// What was found, unless something of it is wrong.
fn sound<T>(found: T, mistakes: Vec<ValidationError>) -> Result<T, ReferencedFileError> {
    match mistakes.is_empty() {
        true => Ok(found),
        false => Err(ReferencedFileError::Wrong(mistakes)),
    }
}
