//! What whoever joins is told, the version of Kubernetes first of all; and the add-ons, which follow once every node is of it.

use super::{Action, Facts, Next, Refusal};
use crate::clients::kubernetes::KubeadmSettings;
use crate::config::KubernetesVersion;
use crate::plan::{NodePlan, NodeRole, Plan};
use crate::reconcile::actions::addons;
use crate::reconcile::observe::state::Stage;
use crate::reconcile::operations::upgrade;

/// The version to which somebody has brought a cluster of his own since the file was written. regent does not take that back.
fn ahead(facts: &Facts<'_>) -> Option<KubernetesVersion> {
    facts.wanted.adopted().next()?;
    let told = facts.world.api.seen()?.told.as_ref()?;
    let version = told.version();
    version.filter(|version| *version > facts.wanted.kubernetes)
}

/// Nobody of the file's version can join such a cluster, and what whoever joins is told is not changed there: its version would be, too.
pub(super) fn left_behind(facts: &Facts<'_>, next: &mut Next) {
    let (Some(version), Some(api)) = (ahead(facts), facts.world.api.seen()) else {
        return;
    };
    let wanted = facts.wanted;
    let is_known = |node: &NodePlan| api.node(&node.name).is_some();
    let comes = |node: &NodePlan| {
        let outside = !is_known(node) && !facts.at(node, Stage::Whole);
        node.joins() && !node.adopted && outside
    };
    let planned = KubeadmSettings::of(&Plan {
        kubernetes: version,
        ..wanted.clone()
    });
    let is_told = planned.is_ok_and(|planned| api.told == Some(planned));
    if is_told && !wanted.nodes.iter().any(comes) {
        return;
    }
    let mut control_plane = wanted.control_plane();
    let mend = match control_plane.any(|node| !node.adopted && is_known(node)) {
        true => {
            let adopted: Vec<_> = wanted.adopted().map(|node| node.name.as_str()).collect();
            format!(
                "take {} out of `adopted` and `regent up`, which leaves the cluster to regent's own nodes; then put the new version into the file",
                adopted.join(", ")
            )
        }
        false => "take regent's own nodes out of the file and `regent up`; then `regent down` forgets the cluster, which stays as it is, and \
                  `regent adopt` describes it anew, in another file"
            .to_owned(),
    };
    next.refusals.push(Refusal {
        node: None,
        seen: format!(
            "somebody has brought the cluster to Kubernetes {version}, and nobody can join it with {}, which the file has",
            wanted.kubernetes
        ),
        mend,
    });
}

/// kubeadm joins whoever comes with the version, the names and the flags that its configuration has.
pub(super) fn announce(facts: &Facts<'_>, next: &mut Next) {
    if ahead(facts).is_some() {
        return;
    }
    let told = facts.world.api.seen().and_then(|api| api.told.as_ref());
    if told
        .is_some_and(|told| KubeadmSettings::of(facts.wanted).is_ok_and(|wanted| *told != wanted))
    {
        next.actions.push(Action::Configuration);
    }
}

/// Who is upgraded where he is, at the same time: one control-plane node after the other, then so many workers.
pub(super) fn outdated(facts: &Facts<'_>) -> Vec<Action> {
    let (Some(api), None) = (facts.world.api.seen(), ahead(facts)) else {
        return Vec::new();
    };
    let outdated = facts.nodes().filter(|node| {
        let known = api.node(&node.name);
        let now = known.and_then(|known| KubernetesVersion::any(&known.kubelet));
        now.is_some_and(|now| upgrade::is_in_place(facts.wanted, now))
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

/// Whether CoreDNS and kube-proxy are of an earlier version than all nodes. Nodes have the images of their own version only, and a proxy
/// may not be newer than an API server. Who is not planned any more may be about to come back.
pub(super) fn leaves_addons(facts: &Facts<'_>) -> bool {
    let Some(api) = facts.world.api.seen() else {
        return false;
    };
    let version = facts.wanted.kubernetes.tag();
    let mut recorded = facts.recorded.into_iter().flat_map(|plan| &plan.nodes);
    let stays = |node: &NodePlan| facts.wanted.node(&node.name).is_some();
    recorded.all(stays)
        && api.nodes.iter().all(|node| node.kubelet == version)
        && !addons::outdated(facts.wanted, &api.addons).is_empty()
}
