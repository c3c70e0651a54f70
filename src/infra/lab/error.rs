//! The errors of labs.

use std::io;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::file::ReadError;
use regent_model::name::{ClusterName, NodeName, SnapshotName};

use super::RemoteError;
use crate::node::NodeError;
use crate::provider::ProviderError;

/// Why a lab could not be entered, found or taken down.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// A file operation failed.
    #[error("{doing} {path}")]
    Io {
        /// `reading`, `writing`…
        doing: &'static str,
        /// The file or directory.
        path: Utf8PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file of the lab or the registry is damaged, or from a later regent. Nothing was written.
    #[error(transparent)]
    File(#[from] ReadError),
    /// The lab's record is another lab's.
    #[error("{path} belongs to the cluster `{cluster}`")]
    OtherLab {
        /// The record.
        path: Utf8PathBuf,
        /// The lab that the record belongs to.
        cluster: ClusterName,
    },
    /// The lab's directory is a copy, and its nodes are those of the original.
    #[error("{copy} is a copy of {root}, which owns the cluster's nodes")]
    Copy {
        /// The copy.
        copy: Utf8PathBuf,
        /// The original.
        root: Utf8PathBuf,
    },
    /// The lab's directory holds files that regent did not create. Nothing in it was touched.
    #[error("{root} is not a lab directory: regent did not create {found}")]
    Foreign {
        /// The directory.
        root: Utf8PathBuf,
        /// One of those files.
        found: Utf8PathBuf,
    },
    /// Only one of the lab's record and its secrets exists.
    #[error("{missing} is missing, although {present} exists")]
    Incomplete {
        /// The file that is missing.
        missing: Utf8PathBuf,
        /// The file that exists.
        present: Utf8PathBuf,
    },
    /// The lab's secrets are older than a node, or were changed.
    #[error("{path} has no host key for {node}, which is in the cluster")]
    NoKey {
        /// The secrets.
        path: Utf8PathBuf,
        /// The node.
        node: NodeName,
    },
    /// Another process is changing the lab.
    #[error("the cluster is locked by {holder}; the lock file is {path}")]
    Busy {
        /// The lock.
        path: Utf8PathBuf,
        /// The process that holds the lock.
        holder: String,
    },
    /// Another operator, or another process, holds the lock on the cluster's servers.
    #[error("the cluster is locked by {0}")]
    Locked(String),
    /// The servers have the record of another cluster of this name than this machine has, or than each other.
    #[error("{one} and {other} have the records of two different clusters named `{cluster}`")]
    TwoClusters {
        cluster: ClusterName,
        /// A server.
        one: String,
        /// Another server, or the lab's directory.
        other: String,
    },
    /// A lab with this name runs from another state directory.
    #[error("this host already runs or manages a cluster named `{cluster}`, from {root}")]
    NameTaken {
        /// The name.
        cluster: ClusterName,
        /// The other lab's directory.
        root: Utf8PathBuf,
    },
    /// The host lacks a program or a library.
    #[error("{tool} is not installed; it comes with the package {package}")]
    Missing {
        /// The missing program or library.
        tool: String,
        /// Debian's name for the package that has it.
        package: &'static str,
    },
    /// The lab's namespaces could not be created.
    #[error("cannot create the namespaces of the lab in {root}: {log}")]
    Holder {
        /// The lab's directory.
        root: Utf8PathBuf,
        /// The holder's standard error.
        log: String,
    },
    /// A daemon did not start.
    #[error("{daemon} did not start in the lab: {said}")]
    Daemon {
        /// `virtlogd` or `libvirtd`.
        daemon: &'static str,
        /// The daemon's standard error.
        said: String,
    },
    /// The lab's kubeconfig context or one of its host ports cannot be set up.
    #[error(transparent)]
    Access(#[from] super::AccessError),
    /// One of the lab's services did not start.
    #[error("the lab's service `{name}` did not start: {said}; its log is {log}")]
    Service {
        /// The service's name.
        name: String,
        /// The cause, and the end of its log.
        said: String,
        /// Its log.
        log: Utf8PathBuf,
    },
    /// The routes or the firewall of the lab's own network namespace could not be set.
    #[error("cannot apply `network.egress` in the lab's network namespace: {said}")]
    Egress {
        /// The standard error of `ip` or `iptables`.
        said: String,
    },
    /// Processes of the lab outlived a SIGKILL, which a stuck file system or disk can cause.
    #[error("process {pid} of the lab in {root} does not exit after SIGKILL")]
    Unkillable {
        /// The lab's directory.
        root: Utf8PathBuf,
        /// The process.
        pid: u32,
    },
    /// A process without the lab's lock tried to change its record.
    #[error("cannot update the record in {root}: this process does not hold its lock")]
    NotHeld {
        /// The lab's directory.
        root: Utf8PathBuf,
    },
    /// A snapshot of that name exists.
    #[error("this lab already has a snapshot `{0}`")]
    SnapshotTaken(SnapshotName),
    /// A snapshot is damaged.
    #[error("the snapshot `{name}` is damaged")]
    Snapshot {
        /// The snapshot.
        name: SnapshotName,
        /// The damage.
        source: Box<Self>,
    },
    /// There is no such snapshot.
    #[error("there is no snapshot `{0}` of this lab")]
    NoSnapshot(SnapshotName),
    /// The store no longer has the snapshot's node image. Nothing was changed.
    #[error("the node image of the snapshot `{0}` is no longer in the store")]
    SnapshotImage(SnapshotName),
    /// The lab's nodes run outside a private lab, so no snapshot contains them. Nothing was changed.
    #[error(
        "the cluster's nodes now run outside a private lab ({0}), and restoring the snapshot would remove them"
    )]
    SnapshotElsewhere(String),
    /// A key could not be generated.
    #[error(transparent)]
    Key(#[from] NodeError),
    /// An operation on the nodes' remote host failed.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The lab's own nodes belong to an adopted cluster, which outlives the lab.
    #[error("this would remove {own} from a cluster that also has adopted nodes ({adopted})")]
    Shared {
        /// The lab's own nodes.
        own: String,
        /// The adopted nodes.
        adopted: String,
    },
    /// Removing the lab would delete a cluster on servers, and the user has not confirmed that.
    #[error("`{0}` runs on real servers: this would delete the cluster, with etcd's data")]
    Unconfirmed(ClusterName),
    /// The lab's domains and network could not be removed from an external libvirt.
    #[error("cleaning up in {uri}")]
    Libvirt {
        /// The libvirt.
        uri: String,
        /// The cause.
        source: Box<ProviderError>,
    },
}

impl LabError {
    /// Returns a function that adds the operation and the path to an I/O error.
    pub(super) fn io(doing: &'static str, path: &Utf8Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io {
            doing,
            path,
            source,
        }
    }
}
