//! The errors of SSH connections and commands on nodes.

use std::fmt;
use std::net::SocketAddrV4;
use std::time::Duration;

use camino::Utf8PathBuf;
use regent_model::name::NodeName;

/// Why an operation on a node failed. Every variant but [`NodeError::Key`] names the node.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A key could not be generated or read.
    #[error("the SSH key `{what}` is unusable")]
    Key {
        /// Its public half or its comment.
        what: String,
        /// The cause.
        source: russh::keys::ssh_key::Error,
    },
    /// The connection failed.
    #[error("{node}: cannot connect to {address} by SSH")]
    Unreachable {
        /// The node.
        node: NodeName,
        /// The node's SSH address.
        address: SocketAddrV4,
        /// The cause.
        source: russh::Error,
    },
    /// Connecting took longer than allowed.
    #[error("{node}: cannot connect to {address} by SSH within {limit:.1?}")]
    ConnectDeadline {
        /// The node.
        node: NodeName,
        /// The node's SSH address.
        address: SocketAddrV4,
        /// The timeout.
        limit: Duration,
    },
    /// Another machine answered, or the node lost its identity.
    #[error(
        "{node}: {address} presents the host key {found}, not the one that regent generated for it"
    )]
    HostKey {
        /// The node.
        node: NodeName,
        /// The node's SSH address.
        address: SocketAddrV4,
        /// The fingerprint of the key it showed.
        found: String,
    },
    /// The node does not know regent's key.
    #[error("{node}: {address} rejects regent's SSH key for this cluster")]
    Refused {
        /// The node.
        node: NodeName,
        /// The node's SSH address.
        address: SocketAddrV4,
    },
    /// The node answered no attempt before the deadline.
    #[error("{node}: did not answer within {deadline:?}")]
    NeverReachable {
        /// The node.
        node: NodeName,
        /// The deadline.
        deadline: Duration,
        /// The error of the last attempt.
        #[source]
        last: Box<Self>,
    },
    /// A command failed.
    #[error(transparent)]
    Command(Box<CommandError>),
    /// A file's path is not absolute, or is that of a directory.
    #[error("{node}: `{path}` is not an absolute file path")]
    Path {
        /// The node.
        node: NodeName,
        /// The invalid path.
        path: Utf8PathBuf,
    },
}

/// A failed command, with the end of its output.
#[derive(Debug)]
pub struct CommandError {
    /// The node.
    pub node: NodeName,
    /// The command's first line.
    pub command: String,
    /// How it ended.
    pub failure: CommandFailure,
    /// The last lines of standard output.
    pub stdout: String,
    /// The last lines of standard error.
    pub stderr: String,
}

/// How a command failed.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum CommandFailure {
    /// It exited with a status other than 0.
    #[display("exited with status {_0}")]
    Status(u32),
    /// It was killed by a signal, named without `SIG`.
    #[display("was killed by SIG{_0}")]
    Signal(String),
    /// It missed its deadline.
    #[display("timed out after {_0:?}")]
    Deadline(Duration),
    /// It was stopped after printing more than this many bytes.
    #[display("printed more than {} MiB", _0 >> 20)]
    TooMuch(usize),
    /// It was stopped because this machine could not write its output to a file.
    #[display(
        "printed more than {} could take: {_0}",
        regent_model::file::spool_directory()
    )]
    NotStored(std::io::ErrorKind),
    /// The connection was lost first, so the outcome is unknown.
    #[display("was interrupted: the SSH connection was lost")]
    LinkLost,
    /// The node's SSH server refused to start it, or root's login shell exited first.
    #[display("was not started by the SSH server or by root's login shell")]
    NotStarted,
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: `{}` {}", self.node, self.command, self.failure)?;
        for (stream, text) in [("stderr", &self.stderr), ("stdout", &self.stdout)] {
            if !text.is_empty() {
                write!(f, "\n  {stream}:")?;
                for line in text.lines() {
                    write!(f, "\n    {line}")?;
                }
            }
        }
        Ok(())
    }
}

impl std::error::Error for CommandError {}

impl NodeError {
    /// Whether the node answers, but its keys differ from the lab's.
    pub fn is_of_other_keys(&self) -> bool {
        match self {
            Self::NeverReachable { last, .. } => last.is_of_other_keys(),
            Self::HostKey { .. } | Self::Refused { .. } => true,
            _ => false,
        }
    }

    /// Returns the exit status, if a command ended with one.
    pub fn status(&self) -> Option<u32> {
        match self {
            Self::Command(error) => match error.failure {
                CommandFailure::Status(status) => Some(status),
                _ => None,
            },
            _ => None,
        }
    }
}

/// Returns the last lines of a stream, for a message: at most 20 lines and 4000 bytes, which fill a screen.
pub(super) fn tail(stream: &[u8]) -> String {
    const BYTES: usize = 4000;
    regent_model::text::last_lines(&stream[stream.len().saturating_sub(BYTES)..])
}
