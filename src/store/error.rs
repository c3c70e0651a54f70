//! The errors of the store.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};

use super::{DownloadError, Sha256, StorePath};

/// A file operation that failed.
#[derive(Debug, thiserror::Error)]
#[error("{}: {}", .path.display(), reason(.source))]
pub struct FileError {
    /// The path.
    pub path: PathBuf,
    /// The cause.
    #[source]
    pub source: io::Error,
}

impl FileError {
    /// Whether the disk is full.
    pub fn is_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }
}

fn reason(source: &io::Error) -> String {
    match source.kind() {
        io::ErrorKind::StorageFull => "the disk is full".into(),
        _ => source.to_string(),
    }
}

/// Returns a mapper that adds `path` to an I/O error.
pub fn at(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> FileError {
    move |source| FileError {
        path: path.as_ref().to_path_buf(),
        source,
    }
}

/// An error in realising, verifying or collecting store paths.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file operation in the store failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// One of the store's records is unreadable. Nothing is removed in that case.
    #[error(transparent)]
    Record(#[from] regent_model::file::ReadError),
    /// The directory is not a store, but has an entry with a name that a store uses. Nothing in it was changed.
    #[error("{root} is not a regent store, but already contains `{}`", .found.file_name().unwrap_or_default())]
    Foreign {
        /// The directory.
        root: Utf8PathBuf,
        /// The conflicting entry.
        found: Utf8PathBuf,
    },
    /// A program that a builder needs is missing or too old.
    #[error("`{program}` {found}; it is required to build the node images")]
    Tool {
        /// The program.
        program: &'static str,
        /// `is not installed`, or what is installed instead.
        found: String,
        /// The command that installs the program.
        remedy: &'static str,
    },
    /// A builder failed; nothing of its output is left.
    #[error("cannot build {derivation}")]
    Build {
        /// The derivation's name.
        derivation: String,
        /// The cause.
        #[source]
        source: BuildError,
    },
    /// A download from upstream or one of its mirrors failed.
    #[error(transparent)]
    Download(#[from] DownloadError),
    /// A download failed.
    #[error(transparent)]
    Fetch(#[from] FetchError),
    /// A bundle or a binary cache cannot be used.
    #[error(transparent)]
    Bundle(#[from] super::BundleError),
    /// A registry operation failed.
    #[error(transparent)]
    Oci(#[from] super::oci::OciError),
    /// The cache of container images lacks a file, or was offered a wrong one.
    #[error(transparent)]
    ImageCache(#[from] super::ImageCacheError),
    /// Timed out waiting for another process to build a path.
    #[error("another regent process has been building {path} for {} minutes; its lock is {lock}", .waited.as_secs() / 60)]
    Held {
        /// The path that it builds.
        path: StorePath,
        /// The lock file.
        lock: Utf8PathBuf,
        /// The time spent waiting.
        waited: Duration,
    },
    /// Timed out waiting for another process to release the store.
    #[error("another regent process has been using the store for {} minutes; its lock is {lock}", .waited.as_secs() / 60)]
    Busy {
        /// The lock file.
        lock: Utf8PathBuf,
        /// The time spent waiting.
        waited: Duration,
    },
}

impl StoreError {
    /// Whether the disk is full.
    pub fn is_full(&self) -> bool {
        match self {
            Self::File(error)
            | Self::Download(DownloadError::File(error))
            | Self::Build {
                source: BuildError::File(error),
                ..
            } => error.is_full(),
            Self::Build {
                source: BuildError::Full { .. },
                ..
            } => true,
            Self::Fetch(FetchError::File(error)) => error.is_full(),
            Self::Bundle(super::BundleError::NoRoom { .. }) => true,
            Self::Oci(super::oci::OciError::File(error)) => error.is_full(),
            _ => false,
        }
    }
}

/// The reason why a builder failed.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The builder downloads a file, and that failed.
    #[error(transparent)]
    Download(#[from] DownloadError),
    /// The builder pulls an image, and that failed.
    #[error(transparent)]
    Oci(#[from] super::oci::OciError),
    /// The disk filled up while a program ran.
    #[error("the disk of {path} is full")]
    Full {
        /// A path on that disk.
        path: Utf8PathBuf,
    },
    /// The builder mounts file systems, and this user may not.
    #[error(
        "this build needs root or a user namespace, which this machine denies; set `source: upstream`, or use a bundle or a binary cache"
    )]
    NoNamespace,
    /// A program could not be started.
    #[error("cannot start `{program}`")]
    Start {
        /// The program.
        program: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A program failed.
    #[error("`{program}` failed with {status}; last lines of {log}:\n{tail}")]
    Failed {
        /// The program.
        program: String,
        /// The exit status.
        status: ExitStatus,
        /// The path of the full log.
        log: Utf8PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// A program ran for too long.
    #[error("`{program}` timed out after {} minutes; last lines of {log}:\n{tail}", .deadline.as_secs() / 60)]
    Deadline {
        /// The program.
        program: String,
        /// The deadline.
        deadline: Duration,
        /// The path of the full log.
        log: Utf8PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// A download or build result does not match the lock file or the recipe.
    #[error("{what} is {found}, not {expected}")]
    Unexpected {
        /// The thing that differs.
        what: String,
        /// The expected value.
        expected: String,
        /// The actual value.
        found: String,
    },
}

/// The reason why a locked file could not be downloaded.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// A file is far too large, or a download setting is invalid.
    #[error(transparent)]
    Download(#[from] DownloadError),
    /// No mirror is configured.
    #[error("no Debian mirror is configured: set REGENT_DEBIAN_MIRRORS")]
    NoMirror,
    /// Every mirror answers that it does not have the file, and the snapshot archive did not supply it.
    #[error(
        "{file} is no longer on any mirror ({mirrors}), and {snapshot}: run `regent lock --update` to lock the current packages, or set REGENT_DEBIAN_MIRRORS to a mirror that keeps the file, such as a snapshot service"
    )]
    Gone {
        /// The file's path on a mirror.
        file: String,
        /// The mirrors asked, separated by spaces.
        mirrors: String,
        /// Why the snapshot archive did not supply it, as a clause.
        snapshot: String,
    },
    /// No mirror supplied the file, and at least one failed for a reason other than not having it.
    #[error("cannot download {file}: {last}")]
    Unreachable {
        /// The file's path on a mirror.
        file: String,
        /// The last failure, with the mirror that it came from.
        last: String,
    },
    /// A mirror supplied a file with the wrong hash, and no other supplied the right one.
    #[error("{url} has sha256 {found}, but the lock file expects {expected}")]
    Mismatch {
        /// The URL of the download.
        url: String,
        /// The hash in the lock file.
        expected: Sha256,
        /// The hash of the download.
        found: Sha256,
    },
}

/// The last lines of a log, for an error.
pub(super) fn tail(log: &Utf8Path) -> String {
    regent_model::text::last_lines(&std::fs::read(log).unwrap_or_default())
}
