//! Why a use case could not be begun.

use camino::Utf8PathBuf;

use crate::config::KubernetesVersion;
use crate::infra::fault::FaultError;
use crate::infra::lab::{LabError, LockFile};
use crate::name::{ClusterName, NodeName};
use crate::reconcile::ReconcileError;
use crate::store::image::ImageError;

/// Why a use case could not be begun. Nothing was changed then.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpsError {
    /// The lab could not be found, held or entered.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// There is no such lab, or it has ended.
    #[error("no lab `{0}` is running")]
    NotRunning(ClusterName),
    /// The plan is not one that the running cluster can become.
    #[error(transparent)]
    Recipe(#[from] ReconcileError),
    /// What nodes would boot cannot be found out.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// A node could not be paused, or go on.
    #[error(transparent)]
    Fault(Box<FaultError>),
    /// A snapshot would have a fault for good.
    #[error("{node} has a fault, which a snapshot would keep; `{revert}` reverts it")]
    Faulty {
        /// The node.
        node: NodeName,
        /// The command that reverts it.
        revert: String,
    },
    /// Their disks are not the lab's own.
    #[error("the lab's nodes are in {0}: a snapshot is of nodes that are in the lab's own libvirt")]
    Elsewhere(String),
    /// A component would not start.
    #[error("`kubeadm.extraArgs` has what Kubernetes {version} does not take: {}", .refused.join("; "))]
    Flags {
        /// Its version.
        version: KubernetesVersion,
        /// What each component says.
        refused: Vec<String>,
    },
    /// The running nodes boot something else than this regent and this lock file would make.
    #[error(
        "the lab's nodes boot what {recorded} made; {current} makes other ones of {}; nothing was changed", .parts.join(", ")
    )]
    OtherImage {
        /// The parts that differ.
        parts: Vec<String>,
        /// Whose image they boot.
        recorded: String,
        /// Whose they would boot now.
        current: String,
    },
    /// The running nodes boot what was in another store, by its path there.
    #[error(
        "the lab's nodes boot what was in the store {recorded}, and this one is {current}; nothing was changed"
    )]
    OtherStore {
        /// Where it was.
        recorded: Utf8PathBuf,
        /// Where this one is.
        current: Utf8PathBuf,
    },
}

impl From<FaultError> for OpsError {
    fn from(error: FaultError) -> Self {
        Self::Fault(Box::new(error))
    }
}

/// A regent and a lock file, in words.
pub(super) fn maker(regent: &str, lock: Option<&LockFile>) -> String {
    let Some(LockFile { path, sha256 }) = lock else {
        return format!("regent {regent}");
    };
    let hash = sha256.get(..12).unwrap_or(sha256);
    match path {
        Some(path) => format!("regent {regent} with {path} (sha256 {hash}…)"),
        None => format!("regent {regent} with its built-in lock file (sha256 {hash}…)"),
    }
}
