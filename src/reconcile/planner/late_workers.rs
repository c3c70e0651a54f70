//! In a large new lab, most workers boot next to `kubeadm init`, which mostly waits, instead of delaying it.
//!
//! The first workers boot with the control plane, so the connectivity check covers every role. The others are copies of
//! the same image on the same bridge.

use regent_infra::provider::DomainState;
use regent_model::plan::{NodeKind, NodePlan, NodeRole};

use super::{Action, Facts, Next};
use crate::observe::state::Kubeconfig;

/// The number of workers that boot with the control plane.
const EARLY_WORKERS: u8 = 2;

/// Late workers need one more round for their files, which pays off only beyond this number of workers.
const FEW_WORKERS: usize = 4;

impl Facts<'_> {
    /// Whether the lab is new and large, and nothing has failed. After a failure, `kubeadm init` may never run.
    pub(super) fn find_late_workers(&self) -> bool {
        self.recorded.is_none()
            && self.observed.kubeconfig == Kubeconfig::Missing
            && self.observed.run.given_up.is_empty()
            && self.wanted.workers().nth(FEW_WORKERS).is_some()
    }

    /// Whether a node is left uncreated until `kubeadm init` starts.
    pub(super) fn boots_late(&self, node: &NodePlan) -> bool {
        self.has_late_workers
            && (node.role, node.kind()) == (NodeRole::Worker, NodeKind::Lab)
            && node.number > EARLY_WORKERS
            && self.observed.domain(&node.name) == DomainState::Undefined
    }
}

/// Starts the workers that have waited for `kubeadm init`.
pub(super) fn start(facts: &Facts<'_>, next: &mut Next) {
    let late = facts.nodes().filter(|node| facts.boots_late(node));
    next.act_on(late, Action::Start);
}

#[cfg(test)]
mod tests {
    use crate::observe::state::ObservedState;
    use crate::planner::fixture::{name, planned, rounds};
    use crate::planner::{Action, next};

    #[test]
    fn most_workers_of_a_large_lab_boot_next_to_init() {
        let empty = ObservedState::default();
        assert_eq!(
            rounds(&planned(1, 5), None, &empty),
            [
                "start lb1, start m1, start w1, start w2",
                "configure lb1, configure m1, configure w1, configure w2",
                "connectivity, certificate authority m1",
                "load balancer lb1",
                "init m1, start w3, start w4, start w5",
                "configure w3, configure w4, configure w5",
                "join worker w1, join worker w2, join worker w3, join worker w4, join worker w5",
                "settle",
                "manifests",
            ]
        );
        assert!(rounds(&planned(1, 4), None, &empty)[0].ends_with("start w4"));
    }

    #[test]
    fn a_failed_control_plane_node_does_not_keep_workers_from_starting() {
        let mut observed = ObservedState::default();
        observed.run.given_up.insert(name("m1"));
        let actions = next(&planned(1, 5), None, &observed).actions;
        assert!(actions.contains(&Action::Start(name("w5"))), "{actions:?}");
    }
}
