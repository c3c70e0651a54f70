//! Why a verification or rehearsal was refused, or could not finish. `cli` adds the hints and exit codes.

use std::io;

use camino::Utf8PathBuf;
use regent_infra::fault::FaultError;
use regent_infra::lab::ActiveFault;
use regent_model::config::KubernetesVersion;
use regent_model::name::{ClusterName, NodeName, SnapshotName};
use regent_verify::{BaselineError, LeftError, LocateError, MatrixError, Target, VerifyError};

use crate::command_error::{CommandError, from_boxed};

/// A request that does not fit the cluster or contradicts itself. Nothing was changed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("`--no-heal` leaves the fault in place, so no second run could start")]
    SeriesWithoutHeal,
    #[error("on servers every fault ends by itself after 30 minutes")]
    HoldTooLong,
    #[error(
        "`{0}` is not a node of this cluster: regent does not change an external etcd that it did not create"
    )]
    UnmanagedEtcd(Target),
    #[error("etcd has only one member, so there is no follower")]
    NoFollower,
    #[error("the target `host` exists only in a lab, not on servers")]
    NoHost,
    #[error("the cluster has no worker")]
    NoWorker { remedy: String },
    #[error("the cluster has no load balancer that regent manages")]
    NoLoadBalancer,
    #[error("the cluster has no second load balancer")]
    NoStandby { remedy: String },
    /// A cell of a matrix is invalid, or its twin is.
    #[error("{0}")]
    InvalidCell(String),
    #[error("the matrix was started on the cluster `{started_on}`, but this is `{cluster}`")]
    OtherCluster {
        started_on: ClusterName,
        cluster: ClusterName,
    },
    /// A check's `from` names no node.
    #[error("{0}")]
    UnknownOrigin(String),
    /// The names of the checks that were added, removed or changed.
    #[error("these checks have changed since the matrix was started: {}", .0.join(", "))]
    OtherChecks(Vec<String>),
    /// A `pod:` or `lease:` target that nothing would create in a twin.
    #[error(
        "a twin would have nothing that matches `{0}`: it does not copy what was applied with kubectl"
    )]
    NotInTwin(String),
    #[error("a twin cannot have a twin of its own")]
    TwinOfTwin,
    #[error(
        "`sudo` drops the variables that direct the command to the twin instead of the real cluster"
    )]
    Sudo,
    #[error("nothing to rehearse: the cluster already matches its cluster.yaml")]
    NoChange,
    #[error("the cluster already runs Kubernetes {0}")]
    SameVersion(KubernetesVersion),
}

/// The error of a verification, a rehearsal or a `regent node` command.
#[derive(Debug, thiserror::Error)]
pub enum VerificationError {
    #[error(transparent)]
    Command(Box<CommandError>),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Run(Box<VerifyError>),
    #[error(transparent)]
    Fault(Box<FaultError>),
    #[error(transparent)]
    Locate(Box<LocateError>),
    #[error(transparent)]
    Matrix(Box<MatrixError>),
    #[error(transparent)]
    Reopen(Box<LeftError>),
    #[error(transparent)]
    ReadBaseline(Box<BaselineError>),
    #[error(transparent)]
    WriteBaseline(Box<BaselineError>),
    /// This machine is too much slower or faster than the baseline's.
    #[error(transparent)]
    OtherMachine(Box<BaselineError>),
    #[error("cannot read {path}")]
    ReadMatrix {
        path: Utf8PathBuf,
        source: io::Error,
    },
    #[error("cannot write {path}")]
    WriteMatrix {
        path: Utf8PathBuf,
        source: io::Error,
    },
    #[error("a fault is already active: {} on {}", .0.fault, .0.node)]
    FaultActive(Box<ActiveFault>),
    #[error("cannot inject {fault} in {place}: {why}")]
    Unsupported {
        fault: &'static str,
        place: &'static str,
        why: &'static str,
    },
    /// A signal ended a run with a fault. `unhealed` lists the nodes that could not be healed, with the reason.
    #[error("interrupted")]
    Interrupted {
        evidence: Option<Utf8PathBuf>,
        unhealed: Vec<(NodeName, String)>,
    },
    #[error("the cluster is unhealthy before the first run: {0}")]
    Unhealthy(String),
    #[error("the cluster is still unhealthy after its repair: {0}")]
    StillUnhealthy(String),
    /// The repair failed that was needed after this cell of a matrix.
    #[error("cannot repair the cluster after {cell}")]
    Repair { cell: String, source: Box<Self> },
    /// A matrix stopped early, and can be resumed from `directory`.
    #[error("the matrix in {directory} is incomplete")]
    MatrixStopped {
        directory: Utf8PathBuf,
        restore: Option<SnapshotName>,
        source: Box<Self>,
    },
    #[error("there is no cluster to rehearse on")]
    NothingToCopy(#[source] Box<Self>),
    #[error("`{0}` already has a twin")]
    TwinExists(ClusterName),
    #[error("the work in the twin panicked")]
    TwinPanicked,
    /// An error in the twin: the commands that it suggests need `--twin`.
    #[error(transparent)]
    InTwin(Box<Self>),
}

impl<E> From<E> for VerificationError
where
    CommandError: From<E>,
{
    fn from(error: E) -> Self {
        Self::Command(Box::new(error.into()))
    }
}

from_boxed!(VerificationError:
    Run(VerifyError),
    Fault(FaultError),
    Locate(LocateError),
    Matrix(MatrixError)
);
