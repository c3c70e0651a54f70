//! Rules about the Kubernetes version: kubeadm's stored configuration, in-place upgrades, and the add-ons.

use regent_model::config::KubernetesVersion;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use super::{Action, Facts, Next, RefusalKind};
use crate::actions::addons;
use crate::observe::state::Stage;
use crate::operations::upgrade;

/// The cluster's version, if its owner has upgraded its host nodes beyond `cluster.yaml`. regent never rolls that back.
fn newer_version(facts: &Facts<'_>) -> Option<KubernetesVersion> {
    facts.wanted.hosts().next()?;
    let stored = facts.observed.api.observation()?.told.as_ref()?;
    let version = stored.version();
    version.filter(|version| *version > facts.wanted.kubernetes)
}

/// Refuses joins and configuration changes in a cluster that is newer than the plan. Either would use the older
/// version.
pub(super) fn refuse_older_nodes(facts: &Facts<'_>, next: &mut Next) {
    let (Some(version), Some(api)) = (newer_version(facts), facts.observed.api.observation())
    else {
        return;
    };
    let wanted = facts.wanted;
    let is_known = |node: &NodePlan| facts.api_node(&node.name).is_some();
    let comes = |node: &NodePlan| {
        let outside = !is_known(node) && !facts.is_at_stage(node, Stage::Whole);
        node.joins() && node.kind().is_installed_by_regent() && outside
    };
    let upgraded = Plan {
        kubernetes: version,
        ..wanted.clone()
    };
    let is_configured = api.told.as_ref().is_some_and(|it| it.fits(&upgraded));
    if is_configured && !wanted.nodes.iter().any(comes) {
        return;
    }
    next.refuse(RefusalKind::ClusterIsNewer {
        running: version,
        planned: wanted.kubernetes,
    });
}

/// Updates kubeadm's stored configuration, from which joining nodes take their version, names and flags.
pub(super) fn update_configuration(facts: &Facts<'_>, next: &mut Next) {
    if newer_version(facts).is_some() {
        return;
    }
    let stored = facts
        .observed
        .api
        .observation()
        .and_then(|api| api.told.as_ref());
    if stored.is_some_and(|stored| !stored.fits(facts.wanted)) {
        next.actions.push(Action::Configuration);
    }
}

/// The next in-place upgrades: control-plane nodes one at a time, then `workers_at_once` workers at a time. A node needs
/// one while any of its components is older than the plan: a package upgrade may have replaced only its kubelet.
pub(super) fn outdated(facts: &Facts<'_>) -> Vec<Action> {
    if newer_version(facts).is_some() || facts.observed.keeps_versions {
        return Vec::new();
    }
    let outdated = facts.nodes().filter(|node| {
        let known = facts.api_node(&node.name);
        let kubelet = known.and_then(|known| KubernetesVersion::any(&known.kubelet));
        // A patch may keep a static pod at its version. The health checks report that.
        let is_done = facts.observed.run.upgraded.contains(&node.name);
        let guest = facts.guest(node).filter(|_| !is_done);
        let versions = [kubelet, guest.and_then(|guest| guest.control_plane)];
        let oldest = versions.into_iter().flatten().min();
        oldest.is_some_and(|oldest| upgrade::is_in_place(facts.wanted, oldest))
    });
    let outdated: Vec<_> = outdated.collect();
    let workers = outdated.iter().all(|node| node.role == NodeRole::Worker);
    let together = if workers {
        facts.wanted.workers_at_once
    } else {
        1
    };
    let together = outdated.into_iter().take(together.into());
    together
        .map(|node| Action::Upgrade(node.name.clone()))
        .collect()
}

/// Whether CoreDNS and kube-proxy can and must be upgraded. That waits for all nodes: a node has only its own version's
/// images, and kube-proxy must not be newer than an API server. It also waits while a recorded node is missing from the
/// plan, because that node may be about to return.
pub(super) fn addons_are_outdated(facts: &Facts<'_>) -> bool {
    let Some(api) = facts.observed.api.observation() else {
        return false;
    };
    let version = facts.wanted.kubernetes.tag();
    let mut recorded = facts.recorded.into_iter().flat_map(|plan| &plan.nodes);
    let stays = |node: &NodePlan| facts.wanted_nodes.node(&node.name).is_some();
    !facts.observed.keeps_versions
        && recorded.all(stays)
        && api.nodes.iter().all(|node| node.kubelet == version)
        && !addons::outdated(facts.wanted, &api.addons).is_empty()
}

#[cfg(test)]
mod tests {
    use regent_model::config::UpgradeStrategy;

    use super::*;
    use crate::fixture::{api, guest};
    use crate::planner::fixture::{cluster, rounds};

    #[test]
    fn a_control_plane_is_upgraded_although_its_kubelet_is_already_new() {
        let (mut plan, mut observed) = cluster(3, 1);
        plan.upgrade = UpgradeStrategy::InPlace;
        guest(&mut observed, "m1").control_plane = Some(plan.kubernetes);
        for node in ["m2", "m3"] {
            guest(&mut observed, node).control_plane = KubernetesVersion::any("1.36.3");
        }
        let proxy = "registry.k8s.io/kube-proxy:v1.36.3".to_owned();
        api(&mut observed).addons = [("kube-proxy".to_owned(), proxy)].into();
        let mut rounds = rounds(&plan, Some(&plan), &observed);
        rounds.retain(|round| round != "settle" && !round.starts_with("stay"));
        assert_eq!(rounds, ["upgrade m2", "upgrade m3", "add-ons"]);
    }
}
