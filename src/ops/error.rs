//! Errors of opening, entering and saving a lab.

use camino::Utf8PathBuf;
use regent_infra::fault::FaultError;
use regent_infra::lab::{LabError, LockFile};
use regent_model::config::KubernetesVersion;
use regent_model::name::{ClusterName, NodeName};
use regent_reconcile::ReconcileError;
use regent_store::image::ImageError;

use super::command_error::from_boxed;

/// Why a lab could not be opened, entered or saved. The cluster was not changed.
#[derive(Debug, thiserror::Error)]
pub enum OpsError {
    /// The lab could not be found, locked or entered.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// There is no such lab, or it has stopped.
    #[error("no lab or cluster `{0}` is running")]
    NotRunning(ClusterName),
    /// `regent stop` or a reboot of the host has stopped the lab, and `regent start` can start it.
    #[error("the lab `{0}` is stopped")]
    Stopped(ClusterName),
    /// The running cluster cannot be changed to the plan.
    #[error(transparent)]
    Reconcile(#[from] ReconcileError),
    /// The node image cannot be determined or built.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// A node could not be paused or resumed.
    #[error(transparent)]
    Fault(Box<FaultError>),
    /// A snapshot would preserve an active fault.
    #[error("{node} has an active fault, which a snapshot would keep; run `{revert}` first")]
    Faulty {
        /// The node.
        node: NodeName,
        /// The command that reverts it.
        revert: String,
    },
    /// The nodes run in a shared libvirt or on servers, so the lab does not own their disks.
    #[error("cannot snapshot nodes in {0}: snapshots need the lab's private libvirt")]
    Elsewhere(String),
    /// A component rejects a flag, and would not start.
    #[error("Kubernetes {version} rejects flags in `kubeadm.extraArgs`: {}", .refused.join("; "))]
    Flags {
        /// The Kubernetes version that was asked.
        version: KubernetesVersion,
        /// Each component's own message.
        refused: Vec<String>,
    },
    /// The nodes' image is gone from the store, and the user asks for the other source.
    #[error(
        "the nodes' image has the source `{now}` and is not in the store; set the source to `{now}` to get it again, or run `regent up --renew` to change to `{wanted}`"
    )]
    OtherSource {
        /// The source of the nodes' image.
        now: regent_model::config::Source,
        /// The source in `REGENT_SOURCE` or `cluster.yaml`.
        wanted: regent_model::config::Source,
    },
    /// The nodes' image is gone from the store, and this regent and lock file would build a different one.
    #[error(
        "the nodes' image, built by {recorded}, is not in the store, and {current} builds a different {}; nothing was changed", .parts.join(", ")
    )]
    OtherImage {
        /// The parts that differ.
        parts: Vec<String>,
        /// The regent and lock file that built the nodes' image.
        recorded: String,
        /// The regent and lock file in use now.
        current: String,
    },
    /// The nodes' disks refer to an image in another store, by its absolute path.
    #[error(
        "the nodes' image was in the store {recorded}, but the store is now {current}; nothing was changed"
    )]
    OtherStore {
        /// The store that held the image.
        recorded: Utf8PathBuf,
        /// The store in use now.
        current: Utf8PathBuf,
    },
}

from_boxed!(OpsError: Fault(FaultError));

/// Names a regent version and its lock file, for messages.
pub(super) fn describe_builder(regent: &str, lock: Option<&LockFile>) -> String {
    let Some(LockFile { path, sha256 }) = lock else {
        return format!("regent {regent}");
    };
    let hash = sha256.get(..12).unwrap_or(sha256);
    match path {
        Some(path) => format!("regent {regent} with {path} (sha256 {hash}…)"),
        None => format!("regent {regent} with its built-in lock file (sha256 {hash}…)"),
    }
}
