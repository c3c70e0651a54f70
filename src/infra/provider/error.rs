//! The errors of providers.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::file::ReadError;
use regent_model::name::NodeName;
use regent_model::xml::XmlError;

use super::{DomainState, Fault};
use crate::lab::RemoteError;

pub(super) type Result<T, E = ProviderError> = std::result::Result<T, E>;

/// Why a provider's operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    /// libvirt cannot be reached.
    #[error("libvirt does not answer at {uri}: {message} (libvirt error {code})")]
    Connect {
        /// The libvirt URI.
        uri: String,
        /// libvirt's error number.
        code: u32,
        /// libvirt's message.
        message: String,
    },
    /// The lab's own libvirtd has ended.
    #[error("the lab's libvirtd has died; the nodes keep running, and `regent up` restarts it")]
    DaemonDead,
    /// The lab's own libvirtd ended during a call.
    #[error(
        "the lab's libvirtd died while {doing} {name} ({message}); the nodes keep running, and `regent up` restarts it"
    )]
    DaemonDied {
        /// `starting`, `defining`…
        doing: &'static str,
        /// The domain or network.
        name: String,
        /// libvirt's message.
        message: String,
    },
    /// The connection to another host's libvirt ended during a call.
    #[error("lost the connection to libvirt on {host} while {doing} {name} ({message})")]
    Lost {
        /// The host.
        host: String,
        /// `starting`, `defining`…
        doing: &'static str,
        /// The domain or network.
        name: String,
        /// libvirt's message.
        message: String,
    },
    /// libvirt did not answer in time, and the call was abandoned.
    #[error("libvirt did not answer within {} s while {doing}", .waited.as_secs())]
    Silent {
        /// The operation.
        doing: &'static str,
        /// The timeout.
        waited: Duration,
    },
    /// A network has the lab's name, but not its identifier.
    #[error("the libvirt network {0} already exists and does not belong to this lab")]
    ForeignNetwork(String),
    /// A state file on this host is damaged.
    #[error(transparent)]
    File(#[from] ReadError),
    /// An operation on the nodes' remote host failed.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The libvirt of another host runs no virtual machines.
    #[error("libvirt on {host} cannot run QEMU: {message}")]
    NoQemu {
        /// The host.
        host: String,
        /// libvirt's message.
        message: String,
    },
    /// QEMU on the remote host runs as a user that cannot read a lab's files.
    #[error("QEMU runs as {owner} on {host}, but only root can read a lab's files")]
    QemuOwner {
        /// The host.
        host: String,
        /// Numbers of user and group.
        owner: String,
    },
    /// An unrelated storage pool has the name that regent needs.
    #[error(
        "{host} has a storage pool `{pool}` that regent did not create; regent leaves it alone"
    )]
    ForeignPool {
        /// The host.
        host: String,
        /// The pool.
        pool: String,
    },
    /// A file could not be sent to another host.
    #[error("sending {file} to {host}: {message}")]
    Upload {
        /// The local file.
        file: Utf8PathBuf,
        /// The host.
        host: String,
        /// libvirt's message, or the system's.
        message: String,
    },
    /// libvirt refused something.
    #[error("{doing} {name}: {message} (libvirt error {code})")]
    Libvirt {
        /// `starting`, `defining`…
        doing: &'static str,
        /// The domain or network.
        name: String,
        /// libvirt's error number.
        code: u32,
        /// libvirt's message.
        message: String,
    },
    /// A domain has the name that a node needs, and is not regent's.
    #[error(
        "{node}: libvirt has a domain `{domain}` that does not belong to this lab; regent leaves it alone"
    )]
    Foreign {
        /// The node that needs the name.
        node: NodeName,
        /// The domain.
        domain: String,
    },
    /// The server runs a node of another cluster.
    #[error("{node}: its server runs a node of another cluster, which regent leaves alone")]
    Taken {
        /// The node that was planned for it.
        node: NodeName,
    },
    /// Nodes could not be removed from their servers. Maps each node to its server and the cause.
    #[error("not removed: {}", .0.iter().map(|(node, left)| format!("{node} on {left}")).collect::<Vec<_>>().join("; "))]
    Left(BTreeMap<NodeName, String>),
    /// The node's state does not allow the action.
    #[error("cannot {action} {node}: it is {state}")]
    State {
        /// The node.
        node: NodeName,
        /// Its domain's state.
        state: DomainState,
        /// `cut`, `stop`…
        action: &'static str,
    },
    /// The provider does not support the action.
    #[error("cannot {action} {node}: {why}")]
    Missing {
        /// The node.
        node: NodeName,
        /// `reset`, `slow down`…
        action: &'static str,
        /// The reason.
        why: &'static str,
    },
    /// The node did not reach the state in time.
    #[error("{node} did not become {wanted} within {waited:.1?}: it is still {last}")]
    Deadline {
        /// The node.
        node: NodeName,
        /// The expected state.
        wanted: DomainState,
        /// The last observed state.
        last: DomainState,
        /// The time waited.
        waited: Duration,
    },
    /// A node's process outlived a SIGKILL.
    #[error("{node}: its process (PID {pid} on its host) does not exit after SIGKILL")]
    Unkillable {
        /// The node.
        node: NodeName,
        /// The PID on the host.
        pid: u32,
    },
    /// A file operation failed.
    #[error("{subject}: {doing} {path}")]
    Io {
        /// The node, or the network.
        subject: String,
        /// `creating`, `copying`…
        doing: &'static str,
        /// The file or directory.
        path: Utf8PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The image is for another kind of node.
    #[error("{node}: there is no {wanted} to boot")]
    Media {
        /// The node.
        node: NodeName,
        /// `container root` or `machine image`.
        wanted: &'static str,
    },
    /// The store lacks something that a host node needs.
    #[error("cannot install {node}")]
    Part {
        /// The node.
        node: NodeName,
        /// The cause.
        source: Box<regent_store::image::ImageError>,
    },
    /// The images could not be copied into the node.
    #[error("{node}: copying the container images")]
    Copy {
        /// The node.
        node: NodeName,
        /// The cause.
        source: regent_store::FileError,
    },
    /// A program of the host failed.
    #[error("{node}: {program}: {said}")]
    Program {
        /// The node.
        node: NodeName,
        /// The command line.
        program: String,
        /// Its standard error, or its exit status.
        said: String,
    },
    /// libvirt XML could not be written or parsed.
    #[error("{doing} the XML of {name}")]
    Xml {
        /// `writing` or `reading`.
        doing: &'static str,
        /// The domain or network.
        name: String,
        /// The cause.
        source: XmlError,
    },
    /// The work was dropped by its runtime.
    #[error("regent is shutting down")]
    Dropped,
}

impl ProviderError {
    /// The error for a fault that cannot be injected into a node.
    pub fn unsupported(node: &NodeName, fault: Fault, why: &'static str) -> Self {
        Self::cannot(fault.verb(), node, why)
    }

    /// The error for an action that the provider does not support.
    pub(super) fn cannot(action: &'static str, node: &NodeName, why: &'static str) -> Self {
        let node = node.clone();
        Self::Missing { node, action, why }
    }

    /// The error for an action that the node's state does not allow.
    pub(super) fn in_state(action: &'static str, node: &NodeName, state: DomainState) -> Self {
        Self::State {
            node: node.clone(),
            state,
            action,
        }
    }

    /// Returns a function that adds the subject, the operation and the path to an I/O error.
    pub(super) fn io(
        subject: &impl ToString,
        doing: &'static str,
        path: impl AsRef<Utf8Path>,
    ) -> impl FnOnce(io::Error) -> Self {
        let (subject, path) = (subject.to_string(), path.as_ref().to_owned());
        move |source| Self::Io {
            subject,
            doing,
            path,
            source,
        }
    }

    /// Returns a function that adds the operation and the domain, network or storage pool to an XML error.
    pub(super) fn xml(doing: &'static str, name: &str) -> impl FnOnce(XmlError) -> Self {
        let name = name.to_owned();
        move |source| Self::Xml {
            doing,
            name,
            source,
        }
    }
}
