//! The errors of reconciliation.

use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use camino::Utf8PathBuf;
use regent_clients::etcd::EtcdError;
use regent_clients::kubernetes::KubernetesError;
use regent_infra::lab::LabError;
use regent_infra::node::NodeError;
use regent_infra::provider::ProviderError;
use regent_model::config::yaml;
use regent_model::event::{by_cause, chain};
use regent_model::name::NodeName;
use regent_model::plan::Change;
use regent_model::wait::Late;
use regent_store::image::{ImageError, LockError};

use crate::actions::connectivity::Link;
use crate::planner::Refusal;

/// Why reconciliation stopped. Finished steps stay in place, and the next `up` resumes from there.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// A command or connection to a node failed.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A request to etcd failed.
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    /// regent refuses to continue automatically.
    #[error("{}", lines(.0))]
    Refused(Vec<Refusal>),
    /// The operation would delete user data or pods that nothing recreates. Other reasons to refuse it are listed too.
    #[error("{}", lines(.0))]
    DataAtRisk(Vec<Refusal>),
    /// Several independent failures.
    #[error("{}", lines(&.0.iter().map(|error| chain(error)).collect::<Vec<_>>()))]
    Several(Vec<Self>),
    /// A running node does not answer.
    #[error("{node} is running but does not answer{}", .console.as_ref().map(|output| format!("; last console output:\n{output}")).unwrap_or_default())]
    Silent {
        /// The node.
        node: NodeName,
        /// The last console output, if the node has a console.
        console: Option<String>,
        /// The error of the last connection attempt.
        source: Box<NodeError>,
    },
    /// A kubelet was restarted, but did not register its Node.
    #[error("{node}: the kubelet was restarted, but has not registered its Node after {}s: {last}", .after.as_secs())]
    Unregistered {
        /// The node.
        node: NodeName,
        /// How long regent waited.
        after: Duration,
        /// The last observed state.
        last: String,
    },
    /// An image archive cannot be read.
    #[error("cannot read {path}")]
    Archive {
        /// The archive.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The provider failed to manage a node or the network.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// A node was started but did not boot.
    #[error("{node} did not boot; last console output:\n{console}")]
    Boot {
        /// The node.
        node: NodeName,
        /// The last console output.
        console: String,
        /// The error of the last connection attempt.
        source: Box<NodeError>,
    },
    /// The lab's record could not be read or written.
    #[error(transparent)]
    Lab(Box<LabError>),
    /// The lock file cannot be read.
    #[error(transparent)]
    LockFile(#[from] LockError),
    /// The node image of a version cannot be determined or built.
    #[error(transparent)]
    Image(Box<ImageError>),
    /// A request to the Kubernetes API failed.
    #[error(transparent)]
    Kubernetes(#[from] KubernetesError),
    /// A kubeadm run failed.
    #[error("{node}: {what} failed\n{log}")]
    Kubeadm {
        /// The node.
        node: NodeName,
        /// The command, such as `kubeadm init` or `kubeadm join`.
        what: &'static str,
        /// The cause from its log, and where the whole log is. kubeadm prints no secret there unless asked to.
        log: String,
    },
    /// An action was skipped, because it could lose data in the current state.
    #[error("{node} was left unchanged: {why}")]
    Kept {
        /// The node.
        node: NodeName,
        /// Why the action is unsafe.
        why: String,
    },
    /// An etcd member did not catch up in time.
    #[error("{node}'s etcd member has not caught up after {} s: {last}", after.as_secs())]
    Behind {
        /// The member's node.
        node: NodeName,
        /// How long regent waited.
        after: Duration,
        /// The member's last observed state.
        last: String,
    },
    /// A node that is being removed runs pods without a controller.
    #[error("cannot drain {node}: no controller would recreate these pods: {}", .pods.join(", "))]
    WouldLose {
        /// The node.
        node: NodeName,
        /// The pods, `namespace/name`.
        pods: Vec<String>,
    },
    /// Finalizers block the deletion of a Node.
    #[error("the deletion of Node {node} is blocked by finalizers: {finalizers}")]
    Finalizers {
        /// The node.
        node: NodeName,
        /// The finalizers' names.
        finalizers: String,
    },
    /// A drain did not finish in time.
    #[error("{node} is not drained after {}s: {}", .after.as_secs(), .left.join("; "))]
    Drain {
        /// The node.
        node: NodeName,
        /// How long regent waited.
        after: Duration,
        /// The remaining pods, each with the reason if known.
        left: Vec<String>,
    },
    /// Nodes that must reach each other cannot.
    #[error("no connection: {}", .0.iter().map(Link::to_string).collect::<Vec<_>>().join(", "))]
    Connectivity(Vec<Link>),
    /// An external load balancer does not forward to the cluster.
    #[error("the load balancer at {endpoint} does not forward to this cluster's API servers")]
    Unbalanced {
        /// The load balancer's address.
        endpoint: SocketAddrV4,
        /// The API servers' addresses.
        servers: String,
    },
    /// Some or all manifests could not be applied.
    #[error("{}", lines(&.refused.iter().map(|(file, said)| format!("manifests: {file}: {said}")).collect::<Vec<_>>()))]
    Manifests {
        /// The node on which kubectl ran.
        node: NodeName,
        /// Each rejected file, with its error message.
        refused: Vec<(String, String)>,
    },
    /// An add-on's object could not be read, applied or deleted.
    #[error("add-ons: {object}: {problem}")]
    Addon {
        /// Its kind and name.
        object: String,
        /// The API server's message.
        problem: String,
    },
    /// The cluster did not become healthy in time.
    #[error("not healthy after {}s: {}", .after.as_secs(), .checks.join("; "))]
    Unhealthy {
        /// How long regent waited.
        after: Duration,
        /// The checks that failed in the last observation.
        checks: Vec<String>,
        /// The nodes whose etcd members did not vote or answer, while the others had a quorum.
        failed_members: Vec<NodeName>,
    },
    /// The cluster does not become healthy, for these reasons.
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; "))]
    Caused(Vec<crate::Diagnosis>),
    /// A step kept coming back although it reported success.
    #[error("the cluster did not converge after {rounds} rounds; still pending: {left}")]
    NotConverging {
        /// The number of rounds.
        rounds: usize,
        /// The pending actions.
        left: String,
    },
    /// The plan has changes that this version of regent cannot apply to a running cluster.
    #[error("these changes cannot be applied to a running cluster: {}", .0.iter().map(Change::to_string).collect::<Vec<_>>().join("; "))]
    Changed(Vec<Change>),
    /// A file of the lab could not be read or written.
    #[error("cannot access {path}")]
    File {
        /// The file.
        path: camino::Utf8PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A generated document could not be serialised.
    #[error("cannot serialise a kubeadm document")]
    Render(#[from] yaml::Error),
    /// The operating system's random number generator failed.
    #[error("cannot get random bytes from the operating system")]
    Randomness(#[source] std::io::Error),
    /// The cluster is not in the state that an action needs: for example, the plan lacks the action's node, or no node
    /// is an etcd member.
    #[error("unexpected cluster state: {0}")]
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

/// Fails if there is any refusal.
pub(super) fn refuse(refusals: Vec<Refusal>) -> Result<(), ReconcileError> {
    match refusals.is_empty() {
        true => Ok(()),
        false => Err(ReconcileError::Refused(refusals)),
    }
}

fn lines<T: ToString>(all: &[T]) -> String {
    by_cause(all.iter().map(ToString::to_string)).join("\n")
}

impl ReconcileError {
    /// The error for one refusal that concerns the whole cluster.
    pub(crate) fn refused(problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::Refused(vec![Refusal::of_cluster(problem, fix)])
    }

    /// The error for one refusal that concerns a node.
    pub(crate) fn refused_on(node: &NodeName, problem: String, fix: impl Into<String>) -> Self {
        Self::Refused(vec![Refusal::on(node, problem, fix)])
    }

    /// The error for an etcd member that has not caught up.
    pub(crate) fn not_caught_up(node: &NodeName, Late { after, last }: Late) -> Self {
        let node = node.clone();
        Self::Behind { node, after, last }
    }

    /// Combines errors into one. Returns `None` if there are none.
    pub(super) fn all(mut errors: Vec<Self>) -> Option<Self> {
        match errors.len() {
            0 => None,
            1 => errors.pop(),
            _ => Some(Self::Several(errors)),
        }
    }
}
