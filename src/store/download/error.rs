//! The errors of downloads.

use crate::{FileError, Sha256};

/// The reason why a file could not be downloaded. No variant contains a login.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// A local file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The server did not answer, or stayed busy or failing.
    #[error("cannot reach {url}: {reason}")]
    Unreachable {
        /// The file's URL.
        url: String,
        /// The last failure.
        reason: String,
    },
    /// The server does not have the file.
    #[error("{url} does not exist (HTTP status 404)")]
    NotFound {
        /// The file's URL.
        url: String,
    },
    /// The server rejected the login, or wants one.
    #[error(
        "{url} {} (HTTP status {status})",
        if *.had_login { "rejected the login" } else { "refused access without a login" }
    )]
    Denied {
        /// The file's URL.
        url: String,
        /// The HTTP status.
        status: u16,
        /// Whether the request had a login.
        had_login: bool,
    },
    /// The proxy rejected the login, or wants one.
    #[error("the proxy rejected the login for {url} (HTTP status 407)")]
    ProxyLogin {
        /// The file's URL.
        url: String,
    },
    /// The server's certificate is not trusted.
    #[error("cannot verify the certificate of {url}: {reason}")]
    Certificate {
        /// The file's URL.
        url: String,
        /// The TLS library's message.
        reason: String,
    },
    /// Every attempt ended before the file did.
    #[error("the download of {url} is truncated: {reason}")]
    Truncated {
        /// The file's URL.
        url: String,
        /// The last failure.
        reason: String,
    },
    /// The file has another hash than the pinned one.
    #[error("{url} has sha256 {found}, but the lock file expects {expected}")]
    Mismatch {
        /// The file's URL.
        url: String,
        /// The pinned hash.
        expected: Sha256,
        /// The hash of the download.
        found: Sha256,
    },
    /// The file is larger than any file of its kind.
    #[error("{url} is too large: at least {size} bytes, and the limit is {limit}")]
    TooLarge {
        /// The file's URL.
        url: String,
        /// The announced or received bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// The response cannot be used.
    #[error("cannot use {url}: {reason}")]
    Invalid {
        /// The file's URL.
        url: String,
        /// The cause.
        reason: String,
    },
    /// A key, an environment variable or a file that one of them names is invalid.
    #[error("cannot use {name}: {reason}")]
    Setting {
        /// The key, variable or file.
        name: String,
        /// The cause.
        reason: String,
    },
}

impl DownloadError {
    /// Whether the server could not be reached. Any other error is an answer.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }
}
