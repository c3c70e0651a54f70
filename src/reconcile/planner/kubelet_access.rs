//! The rule that keeps `kubectl logs` and `exec` working when kubeadm changes the API servers' kubelet client.
//!
//! Since 1.33.12, 1.34.8, 1.35.5 and 1.36.1, kubeadm issues that certificate without the administrators' group. It then
//! needs a binding that only `kubeadm init` and `kubeadm upgrade apply` create (kubernetes/kubernetes#138957).

use regent_clients::kubernetes::KUBELET_CLIENT;
use regent_model::plan::NodePlan;

use super::{Action, Facts, Next, version};
use crate::observe::state::NodeObservation;

/// Creates the binding if a control-plane node has such a certificate, or may get one by joining or by an upgrade. Any
/// other cluster is left as it is.
pub(super) fn bind(facts: &Facts<'_>, next: &mut Next) {
    let api = facts.observed.api.observation();
    if !api.is_some_and(|api| api.lacks_kubelet_client_binding) {
        return;
    }
    let without_group = format!("CN={KUBELET_CLIENT}");
    let has_no_group = |guest: &NodeObservation| {
        let mut certificates = guest.certificates.iter();
        certificates.any(|(subject, _)| *subject == without_group)
    };
    let needs_it = |node: &NodePlan| facts.has_to_join(node) || facts.shows(node, has_no_group);
    if facts.control_plane().any(needs_it) || !version::outdated(facts).is_empty() {
        next.actions.push(Action::KubeletAccess);
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::fixture::{api, guest};
    use crate::planner::fixture::{cluster, planned, rounds};

    #[test]
    fn the_binding_is_created_for_a_certificate_without_a_group() {
        let (plan, mut observed) = cluster(3, 1);
        api(&mut observed).lacks_kubelet_client_binding = true;
        for (group, expected) in [
            ("O=kubeadm:cluster-admins, ", &[][..]),
            ("", &["kubelet access"]),
        ] {
            let certificate = (format!("{group}CN={KUBELET_CLIENT}"), Timestamp::MAX);
            guest(&mut observed, "m2").certificates = vec![certificate];
            assert_eq!(rounds(&plan, Some(&plan), &observed), expected);
        }
    }

    #[test]
    fn the_binding_is_created_before_a_control_plane_node_joins() {
        let (before, mut observed) = cluster(3, 1);
        api(&mut observed).lacks_kubelet_client_binding = true;
        let rounds = rounds(&planned(5, 1), Some(&before), &observed).join(", ");
        let (first, _) = rounds.split_once("join control plane").unwrap();
        assert!(first.contains("kubelet access"), "{rounds}");
    }
}
