//! The errors of a lab's kubeconfig context and host ports.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use camino::Utf8PathBuf;

/// The key of `cluster.yaml` that sets the API's port on the host.
pub(super) const API_PORT_KEY: &str = "kubeconfig.port";

/// Why the host cannot be connected to a lab.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// A host port is in use, or the host lacks the address.
    #[error("cannot listen on {address} for `{key}`")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The key of `cluster.yaml` that sets it.
        key: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// regent found no port for the API.
    #[error("no port from 20000 to 29999 is free for the lab's API")]
    NoFreePort,
    /// The user's home directory or `KUBECONFIG` is unusable.
    #[error("cannot find your kubeconfig")]
    NoKubeconfig(#[source] io::Error),
    /// A user's kubeconfig cannot be read or written. It was not changed.
    #[error("cannot update the kubeconfig {path}")]
    Kubeconfig {
        /// The file.
        path: Utf8PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A user's kubeconfig is malformed. It was not changed.
    #[error("{path} is not a valid kubeconfig: {why}")]
    Malformed {
        /// The file.
        path: Utf8PathBuf,
        /// The problem, without the file's content.
        why: String,
    },
    /// kubectl's lock file did not go away.
    #[error("the kubeconfig is locked by {0}")]
    Locked(Utf8PathBuf),
    /// The routes to Services could not be added in the lab's network.
    #[error("cannot add the routes for `ports` in the lab's network")]
    Routes(#[source] io::Error),
}

impl AccessError {
    /// What the user can do about it.
    pub fn remedy(&self) -> String {
        const OTHER_FILE: &str =
            "or set KUBECONFIG to another file, or remove `kubeconfig` from cluster.yaml";
        match self {
            Self::Listen {
                address,
                key,
                source,
            } if source.kind() == ErrorKind::AddrInUse => {
                let other = match *key {
                    API_PORT_KEY => "write another port as `kubeconfig.port`",
                    _ => "change the entry's `hostPort`",
                };
                let port = address.port();
                format!("stop the program that `ss -ltnp sport = {port}` shows, or {other}")
            }
            Self::Listen { .. } => {
                "`address` must be one of this host's addresses, or `0.0.0.0`".to_owned()
            }
            Self::NoFreePort => "write a free port as `kubeconfig.port`".to_owned(),
            Self::NoKubeconfig(_) => "set KUBECONFIG to the file's path".to_owned(),
            Self::Kubeconfig { source, .. } => match source.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                    format!("the file is unchanged; free some space on its disk, {OTHER_FILE}")
                }
                _ => format!(
                    "the file is unchanged; make it and its directory writable for your own user, {OTHER_FILE}"
                ),
            },
            Self::Malformed { .. } => format!("the file is unchanged; repair it, {OTHER_FILE}"),
            Self::Locked(lock) => format!("if no kubectl is running, run `rm {lock}`"),
            Self::Routes(_) => {
                "the kernel needs policy routing (CONFIG_IP_MULTIPLE_TABLES)".to_owned()
            }
        }
    }
}
