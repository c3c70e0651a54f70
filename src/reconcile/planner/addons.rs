//! The planner's rules for add-ons. Their work overlaps with kubeadm's, so that it adds little time to the first `up`.

use super::{Action, Facts, Next};
use crate::observe::addons::pending;

/// Loads the add-on images that nodes lack.
pub(super) fn load_images(facts: &Facts<'_>, next: &mut Next) {
    for node in facts.nodes() {
        let mut archives = facts.wanted.addon_archives(node);
        let guest = facts.guest(node);
        if guest.is_some_and(|guest| archives.any(|archive| !guest.loaded(archive))) {
            next.actions.push(Action::Load(node.name.clone()));
        }
    }
}

/// Whether an add-on has to be installed, updated or removed.
pub(super) fn are_pending(facts: &Facts<'_>) -> bool {
    let api = facts.observed.api.observation();
    api.is_some_and(|api| !pending(facts.wanted, &api.installed_addons).is_empty())
}

/// Installs the add-ons of a new cluster while its nodes join. In a running cluster they wait, so that a failure cannot
/// hold up a repair.
pub(super) fn install_early(facts: &Facts<'_>, next: &mut Next) {
    let is_join = |it: &Action| matches!(it, Action::JoinWorker(_) | Action::JoinControlPlane(_));
    if facts.recorded.is_none() && next.actions.iter().any(is_join) && are_pending(facts) {
        next.actions.push(Action::InstallAddons);
    }
}

#[cfg(test)]
mod tests {
    use regent_model::config::PodNetwork;
    use regent_model::fixture::planned;
    use regent_model::plan::Plan;

    use super::super::{after_up, before_up, next};
    use super::*;
    use crate::planner::fixture::rounds;

    fn with_storage(on: bool) -> Plan {
        planned(|spec| {
            (spec.control_plane.count, spec.workers.count) = (1, 1);
            spec.addons.storage = on;
        })
    }

    #[test]
    fn addons_add_no_round_to_the_first_up() {
        let [off, on] = [false, true].map(with_storage);
        let [without, with] = [&off, &on].map(|plan| rounds(plan, None, &before_up(plan)));
        assert_eq!(with.len(), without.len(), "{with:?}");
        for round in [
            "init m1, images m1, images w1",
            "join worker w1, install add-ons",
        ] {
            assert!(with.iter().any(|it| it == round), "{with:?}");
        }
    }

    #[test]
    fn addons_are_switched_on_and_off_in_a_running_cluster() {
        let [off, on] = [false, true].map(with_storage);
        assert_eq!(next(&on, Some(&on), &after_up(&on)), Next::default());
        assert_eq!(
            rounds(&on, Some(&off), &after_up(&off)),
            ["images m1, images w1", "install add-ons"]
        );
        assert_eq!(rounds(&off, Some(&on), &after_up(&on)), ["install add-ons"]);
    }

    #[test]
    fn flannel_is_installed_before_a_single_node_must_be_ready() {
        let plan = planned(|spec| {
            (spec.control_plane.count, spec.workers.count) = (1, 0);
            spec.network.cni = PodNetwork::Flannel;
        });
        let rounds = rounds(&plan, None, &before_up(&plan));
        assert_eq!(rounds[rounds.len() - 2..], ["install add-ons", "settle"]);
    }
}
