//! The phases of `up`, in their order. The [real run](super::rolling) and the [dry run](super::forecast) both go through
//! these lists.

use std::cmp::Ordering;

use regent_model::plan::Plan;

/// A part of `up`. Each can be repeated, so an interrupted run starts again from the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Applies every change except the version, in the steps of [`ROLL_OUT`].
    RollOutAtOldVersion,
    /// Repeats the preflight: the repairs may have brought back an API that it could not ask.
    CheckUpgrade,
    /// Starts the new binaries in a sandbox, with the nodes' settings.
    TryNewVersion,
    /// Gives etcd the patch release that its next minor version requires.
    PatchEtcd,
    /// Makes `rollback` keep the changes so far.
    RecordRollbackTarget,
    /// Writes the old version into kubeadm's configuration. Later, the newer one would look like an upgrade by the
    /// owner of the host nodes, which is kept.
    RestoreConfiguration,
    /// From here on, nodes are created with the wanted version.
    RecordVersion,
    /// Applies the wanted plan, in the steps of [`ROLL_OUT`].
    RollOut,
    /// Recreates the nodes that boot another image.
    RenewImages,
    /// Waits for the end-to-end checks, and records the plan as final.
    Confirm,
}

const CHANGE: &[Phase] = &[Phase::RollOut];

const UPGRADE: &[Phase] = &[
    Phase::RollOutAtOldVersion,
    Phase::CheckUpgrade,
    Phase::TryNewVersion,
    Phase::PatchEtcd,
    Phase::RecordRollbackTarget,
    Phase::RecordVersion,
    Phase::RollOut,
];

/// A rollback follows a failed upgrade, so it cannot wait for a healthy cluster first.
const ROLLBACK: &[Phase] = &[
    Phase::RestoreConfiguration,
    Phase::RecordVersion,
    Phase::RollOut,
];

/// Follows any of the others, for `up --renew`.
const RENEWAL: &[Phase] = &[Phase::RenewImages];

/// The phases that lead from the `recorded` plan to the `wanted` one.
pub(crate) fn between(recorded: Option<&Plan>, wanted: &Plan, renews: bool) -> Vec<Phase> {
    let first = match recorded.map(|now| wanted.kubernetes.cmp(&now.kubernetes)) {
        None | Some(Ordering::Equal) => CHANGE,
        Some(Ordering::Greater) => UPGRADE,
        Some(Ordering::Less) => ROLLBACK,
    };
    let renewal = if renews { RENEWAL } else { &[] };
    [first, renewal, &[Phase::Confirm]].concat()
}

/// A part of a [roll-out](super::roll_out).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Restarts the nodes that have run out of memory with the larger size that the file gives them.
    GrowStarvedNodes,
    /// Gives etcd a new quota, and clears its alarm. Every later step may write to etcd.
    RaiseEtcdQuota,
    /// Asks the API which nodes have another version, and repairs it first if it does not answer.
    FindOutdatedNodes,
    /// Reconfigures or recreates the nodes that an unfinished change has broken. They would keep the cluster from
    /// becoming healthy.
    RepairStuckNodes,
    /// Runs the planner, while existing nodes keep their settings and size.
    Reconcile,
    /// Changes the nodes' settings in place, one node at a time.
    Reconfigure,
    /// Recreates the nodes that need another size or version. Their new settings have been proven by now.
    Recreate,
    /// Rewrites the Secrets once every API server has the first key.
    EncryptSecrets,
}

pub(crate) const ROLL_OUT: [Step; 8] = [
    Step::GrowStarvedNodes,
    Step::RaiseEtcdQuota,
    Step::FindOutdatedNodes,
    Step::RepairStuckNodes,
    Step::Reconcile,
    Step::Reconfigure,
    Step::Recreate,
    Step::EncryptSecrets,
];
