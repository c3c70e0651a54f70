//! Why the recipe stopped.

use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use camino::Utf8PathBuf;

use crate::clients::etcd::EtcdError;
use crate::clients::kubernetes::KubernetesError;
use crate::config::yaml;
use crate::event::chain;
use crate::infra::lab::LabError;
use crate::infra::node::NodeError;
use crate::infra::provider::ProviderError;
use crate::name::NodeName;
use crate::plan::Change;
use crate::reconcile::actions::connectivity::Link;
use crate::reconcile::planner::Refusal;
use crate::store::image::{ImageError, LockError};

/// Why the recipe stopped. What was done until then stays; `up` again goes on from there.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReconcileError {
    /// Something on a node failed.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// etcd did not answer as hoped.
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    /// What regent will not do by itself.
    #[error("{}", lines(.0))]
    Refused(Vec<Refusal>),
    /// The operation would delete user data or pods that nothing recreates. Other reasons to refuse it are listed too.
    #[error("{}", lines(.0))]
    DataAtRisk(Vec<Refusal>),
    /// Several things failed, each on its own.
    #[error("{}", lines(&.0.iter().map(|error| chain(error)).collect::<Vec<_>>()))]
    Several(Vec<Self>),
    /// A node that runs does not answer.
    #[error("{node} runs and does not answer{}", .console.as_ref().map(|said| format!("; its console said last:\n{said}")).unwrap_or_default())]
    Silent {
        /// The node.
        node: NodeName,
        /// The end of its console, where it has one.
        console: Option<String>,
        /// What the last try to reach it met.
        source: Box<NodeError>,
    },
    /// A kubelet was started and its Node does not appear.
    #[error("{node}: its kubelet was restarted, and after {}s the API does not know the Node: {last}", .after.as_secs())]
    Unregistered {
        /// The node.
        node: NodeName,
        /// How long regent waited.
        after: Duration,
        /// What the last look saw.
        last: String,
    },
    /// An archive of images cannot be read any more.
    #[error("cannot read {path}")]
    Archive {
        /// Which.
        path: Utf8PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// Something with a domain or the network failed.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// A node was started and did not come up.
    #[error("{node} does not come up; its console said last:\n{console}")]
    Boot {
        /// The node.
        node: NodeName,
        /// The end of its console.
        console: String,
        /// What the last try to reach it met.
        source: Box<NodeError>,
    },
    /// The lab's record could not be read or written.
    #[error(transparent)]
    Lab(Box<LabError>),
    /// The lock file in force cannot be read.
    #[error(transparent)]
    LockFile(#[from] LockError),
    /// What nodes of a version are made of is not known.
    #[error(transparent)]
    Image(Box<ImageError>),
    /// The API did not answer as hoped.
    #[error(transparent)]
    Kubernetes(#[from] KubernetesError),
    /// A kubeadm run failed.
    #[error("{node}: {what} failed\n{log}")]
    Kubeadm {
        /// Where.
        node: NodeName,
        /// `kubeadm init`, `kubeadm join`…
        what: &'static str,
        /// The end of its log; kubeadm prints no secret there unless asked to.
        log: String,
    },
    /// What would have been done to a node might lose data, as things are now.
    #[error("nothing was done to {node}: {why}")]
    Kept {
        /// Which.
        node: NodeName,
        /// What speaks against it.
        why: String,
    },
    /// A member of etcd's has not come back in time.
    #[error("{node}'s etcd member has not caught up after {} s: {last}", after.as_secs())]
    Behind {
        /// Its node.
        node: NodeName,
        /// How long it was waited for.
        after: Duration,
        /// What was last seen of it.
        last: String,
    },
    /// Pods of a node that is to go have no controller.
    #[error("{node} is to go, and pods on it that nothing would make again: {}", .pods.join(", "))]
    WouldLose {
        /// The node.
        node: NodeName,
        /// The pods, `namespace/name`.
        pods: Vec<String>,
    },
    /// A node that is to be deleted has volumes on its disk. Kept for compatibility: regent reports this as [`Self::DataAtRisk`].
    #[error("{node} is to go with its disk, which has the only copy of volumes in use: {}", .volumes.join(", "))]
    Volumes {
        /// The node.
        node: NodeName,
        /// The volumes, `namespace/claim (volume)`.
        volumes: Vec<String>,
    },
    /// Something keeps a Node that was deleted.
    #[error("the Node {node} was deleted, and is kept by {finalizers}")]
    Finalizers {
        /// The node.
        node: NodeName,
        /// Who was to do something before.
        finalizers: String,
    },
    /// Pods of a node that is to go have not left it.
    #[error("{node} is not drained after {}s: {}", .after.as_secs(), .left.join("; "))]
    Drain {
        /// The node.
        node: NodeName,
        /// How long regent waited.
        after: Duration,
        /// The pods that were left, each with what is known of why.
        left: Vec<String>,
    },
    /// Nodes that must reach each other do not.
    #[error("no connection: {}", .0.iter().map(Link::to_string).collect::<Vec<_>>().join(", "))]
    Connectivity(Vec<Link>),
    /// A load balancer that is not regent's does not lead to the cluster.
    #[error("the load balancer at {endpoint} does not lead to this cluster's API servers")]
    Unbalanced {
        /// Where it should be.
        endpoint: SocketAddrV4,
        /// The API servers' addresses.
        servers: String,
    },
    /// Manifests were not applied, whole or in part.
    #[error("{}", lines(&.refused.iter().map(|(file, said)| format!("manifests: {file}: {said}")).collect::<Vec<_>>()))]
    Manifests {
        /// Where kubectl ran.
        node: NodeName,
        /// The files, and what was said about each.
        refused: Vec<(String, String)>,
    },
    /// The cluster did not become healthy in time.
    #[error("not healthy after {}s: {}", .after.as_secs(), .checks.join("; "))]
    Unhealthy {
        /// How long regent waited.
        after: Duration,
        /// The checks that did not hold, as last seen.
        checks: Vec<String>,
    },
    /// The same step was found undone again and again after it had reported success.
    #[error("still to do after {rounds} rounds: {left}")]
    NotConverging {
        /// How often regent looked.
        rounds: usize,
        /// What was left.
        left: String,
    },
    /// The plan has changed in a way that this version cannot carry out on a running cluster.
    #[error("the running cluster cannot become this: {}", .0.iter().map(Change::to_string).collect::<Vec<_>>().join("; "))]
    Changed(Vec<Change>),
    /// A file of the lab could not be read or written.
    #[error("{path}")]
    File {
        /// Which.
        path: camino::Utf8PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// A generated document could not be written as text.
    #[error("cannot write a kubeadm document")]
    Render(#[from] yaml::Error),
    /// The operating system gave no randomness.
    #[error("no randomness from the operating system")]
    Randomness(#[source] std::io::Error),
    /// An action names a node that the plan does not have, or needs a member where there is none: the caller's plan
    /// and site do not belong together.
    #[error("the plan and the site do not fit: {0}")]
    Mismatch(String),
}

impl From<ImageError> for ReconcileError {
    fn from(error: ImageError) -> Self {
        Self::Image(Box::new(error))
    }
}

impl From<LabError> for ReconcileError {
    fn from(error: LabError) -> Self {
        Self::Lab(Box::new(error))
    }
}

/// Refuses what something speaks against.
pub(super) fn refuse(refusals: Vec<Refusal>) -> Result<(), ReconcileError> {
    match refusals.is_empty() {
        true => Ok(()),
        false => Err(ReconcileError::Refused(refusals)),
    }
}

fn lines<T: ToString>(all: &[T]) -> String {
    let all: Vec<String> = all.iter().map(ToString::to_string).collect();
    all.join("\n")
}

impl ReconcileError {
    /// All of them as one; none where there are none.
    pub(super) fn all(mut errors: Vec<Self>) -> Option<Self> {
        match errors.len() {
            0 => None,
            1 => errors.pop(),
            _ => Some(Self::Several(errors)),
        }
    }
}
