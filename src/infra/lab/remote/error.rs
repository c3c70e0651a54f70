//! The errors of SSH connections to other hosts.

use std::io;
use std::time::Duration;

/// Why an operation on another host failed.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// `ssh` could not be started.
    #[error("cannot run `{program}`")]
    Program {
        /// The program.
        program: String,
        /// The cause.
        source: io::Error,
    },
    /// SSH could not connect or authenticate.
    #[error("cannot log in to {host} by SSH: {said}")]
    Login {
        /// The host.
        host: String,
        /// The message of `ssh`.
        said: String,
        /// A command with which the user can test the login.
        attempt: String,
    },
    /// The SSH user is not root.
    #[error("the SSH user on {host} is not root")]
    NotRoot {
        /// The host.
        host: String,
    },
    /// The connection ended.
    #[error("lost the SSH connection to {host}: {said}")]
    Lost {
        /// The host.
        host: String,
        /// The message of `ssh`.
        said: String,
    },
    /// No answer came.
    #[error("{host} did not answer within {waited:.1?}")]
    Silent {
        /// The host.
        host: String,
        /// The timeout.
        waited: Duration,
    },
    /// The output exceeded the size limit.
    #[error("{host} sent too much output")]
    Endless {
        /// The host.
        host: String,
    },
    /// A script on the host failed.
    #[error("{doing} on {host}: {said}")]
    Refused {
        /// The host.
        host: String,
        /// The operation, such as `killing a VM`.
        doing: &'static str,
        /// The script's output.
        said: String,
    },
    /// The local relay to the nodes could not be set up.
    #[error("{doing}")]
    Relay {
        /// The operation.
        doing: &'static str,
        /// The cause.
        source: io::Error,
    },
}

impl RemoteError {
    /// Returns a function that adds the operation to an I/O error.
    pub(super) fn relay(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Relay { doing, source }
    }
}
