//! The files that `cluster.yaml` references: manifests, kubeadm patches, image archives and etcd client certificates.
//! All are validated before anything is built.

mod etcd;
mod images;
mod manifests;
pub(super) mod mounts;
mod node_files;
mod patches;

use std::fmt;
use std::io;

use camino::{Utf8Path, Utf8PathBuf};
pub(super) use images::{inspect as inspect_image_archive, qualified_name as qualified_image_name};
use regent_model::config::ClusterSpec;
use regent_model::file::text::TextError;
use regent_model::plan::derive::ReferencedFiles;

/// An error in a referenced file. Displays as `FILE:LINE: MESSAGE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidationError {
    /// The file.
    pub file: Utf8PathBuf,
    /// The line, from 1, or 0 for the whole file.
    pub line: usize,
    /// The problem and its fix.
    pub message: String,
}

impl ValidationError {
    fn at(file: &Utf8Path, line: usize, message: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line,
            message: message.into(),
        }
    }

    fn of_file(file: &Utf8Path, message: impl Into<String>) -> Self {
        Self::at(file, 0, message)
    }

    fn of_text(file: &Utf8Path, error: TextError) -> Self {
        Self::at(file, error.line, error.message)
    }
}

impl fmt::Display for ValidationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, message, .. } = self;
        match self.line {
            0 => write!(f, "{file}: {message}"),
            line => write!(f, "{file}:{line}: {message}"),
        }
    }
}

/// An unreadable or invalid referenced file.
#[derive(Debug, thiserror::Error)]
pub enum ReferencedFileError {
    /// The path in a key cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The key, such as `kubeadm.patches`.
        key: &'static str,
        /// The path.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The manifest directory contains `cluster.yaml`, which is not a manifest.
    #[error("`manifests` must not be the directory that contains the cluster file, {0}")]
    Own(Utf8PathBuf),
    /// The API server, kubeadm or containerd would reject these files.
    #[error("{}", lines(.0))]
    Wrong(Vec<ValidationError>),
}

fn lines(mistakes: &[ValidationError]) -> String {
    let lines: Vec<_> = mistakes.iter().map(ToString::to_string).collect();
    lines.join("\n")
}

/// Reads the files that the `cluster.yaml` at `path` references.
///
/// # Errors
/// When a file is unreadable or could never be applied.
pub fn read(spec: &ClusterSpec, path: &Utf8Path) -> Result<ReferencedFiles, ReferencedFileError> {
    let manifests = match &spec.manifests {
        Some(directory) => manifests::read(&path.with_file_name(directory), path)?,
        None => Vec::new(),
    };
    let patches = match &spec.kubeadm.patches {
        Some(directory) => patches::read(&path.with_file_name(directory), spec.kubernetes)?,
        None => Vec::new(),
    };
    let directory = path.with_file_name("");
    check_cas(spec, &directory)?;
    let images = images::read(&directory, &spec.images)?;
    let etcd_client = etcd::read(&directory, &spec.etcd.external)?;
    Ok(ReferencedFiles {
        manifests,
        patches,
        node_files: node_files::read(&directory, &spec.kubeadm.files)?,
        images,
        image_pins: Default::default(),
        etcd_client,
    })
}

/// Checks that the CA files of registries and download mirrors exist. They are read only when a request needs them.
fn check_cas(spec: &ClusterSpec, directory: &Utf8Path) -> Result<(), ReferencedFileError> {
    let registries = spec.registries.values();
    let files = registries.map(|registry| ("registries", &registry.ca));
    for (key, file) in files.chain([("downloads.caFile", &spec.downloads.ca_file)]) {
        if let Some(path) = file {
            let path = directory.join(path);
            std::fs::metadata(&path).map_err(unreadable(key, &path))?;
        }
    }
    Ok(())
}

/// Returns a mapper from an I/O error to the error for this key and path.
fn unreadable(key: &'static str, path: &Utf8Path) -> impl FnOnce(io::Error) -> ReferencedFileError {
    let path = path.to_owned();
    move |source| ReferencedFileError::Read { key, path, source }
}

/// Lists a key's directory, sorted by name regardless of the locale. Skips hidden files, such as editor backups.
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

/// Reads a file as UTF-8 text.
fn text(path: &Utf8Path) -> Result<String, ValidationError> {
    regent_model::file::text::read(path).map_err(|error| ValidationError::of_text(path, error))
}

/// Returns `found` unless there are errors.
fn unless_errors<T>(found: T, mistakes: Vec<ValidationError>) -> Result<T, ReferencedFileError> {
    match mistakes.is_empty() {
        true => Ok(found),
        false => Err(ReferencedFileError::Wrong(mistakes)),
    }
}
