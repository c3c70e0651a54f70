//! Rules that protect etcd's data: what may be done to a node with a member, and in which order. They keep the
//! [planner's](super) safety conditions 1 to 4.

use regent_clients::etcd::Member;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};

use super::{
    Action, Facts, Next, RefusalKind, ResetReason, adopted, external, leave, lost, quorum,
};
use crate::actions::init_together;
use crate::observe::state::{NodeObservation, Stage};

/// Repairs etcd's members and their nodes before any node joins.
pub(super) fn repair_members(facts: &Facts<'_>, next: &mut Next) {
    if facts.wanted.existing_etcd.is_some() {
        return external::await_existing(facts, next);
    }
    let etcd = &facts.observed.etcd;
    let mut foreign = facts.etcd_nodes().filter(|node| facts.is_foreign(node));
    // Condition 7: the members that answer may be another cluster's, while the lab's own are unreachable.
    if etcd.members.is_some() && facts.authority.is_none() && foreign.next().is_some() {
        return;
    }
    let holders: Vec<_> = facts
        .etcd_nodes()
        .filter(|node| facts.has_etcd_data(node))
        .collect();
    if holders.is_empty() && etcd.members.is_none() {
        without_any_data(facts, next);
    } else if etcd.members.is_none() || !etcd.quorum {
        quorum::recover(facts, next, &holders);
    } else {
        with_quorum(facts, next);
    }
}

/// Handles the case that no planned node has etcd's data (condition 4).
fn without_any_data(facts: &Facts<'_>, next: &mut Next) {
    if let Some(refusal) = leave::refuse_last_copy(facts) {
        next.refusals.push(refusal);
        return;
    }
    let run = &facts.observed.run;
    if run.backup {
        let unreachable = facts.wanted.control_plane();
        let unreachable = unreachable
            .filter(|node| facts.guest(node).is_none() && run.is_declared_lost(&node.name));
        let machines = unreachable.filter(|node| facts.observed.domains.contains_key(&node.name));
        next.act_on(machines, Action::SetAside);
    }
    if facts.data_may_be_hidden() {
        return;
    }
    if let Some(evidence) = facts.evidence() {
        let lost = RefusalKind::EtcdDataLost {
            evidence: &evidence,
        };
        let refusal =
            leave::refuse_unlisted_data(facts).or_else(|| (!run.backup).then(|| lost.into()));
        if let Some(refusal) = refusal {
            next.refusals.push(refusal);
            return;
        }
    }
    let partial = facts.etcd_nodes();
    for node in partial.filter(|node| facts.is_at_stage(node, Stage::Partial)) {
        let data = facts.shows(node, |guest| guest.kubeadm.data);
        match data {
            // The other cluster was created by hand, and its data may be what the user wants.
            true => next.refuse(RefusalKind::OnlyOtherClustersData { node: &node.name }),
            false => next.reset(node, ResetReason::Incomplete),
        }
    }
    if run.backup && next.actions.is_empty() && next.refusals.is_empty() {
        let first = facts.control_plane().next();
        next.act_on(first, Action::Recover);
    }
}

/// Whether a node answers and has none of etcd's data.
pub(super) fn is_blank(facts: &Facts<'_>, name: &str) -> bool {
    let mut nodes = facts.wanted.etcd_nodes();
    nodes.any(|node| {
        let answers = facts.guest(node).is_some() && !facts.is_at_stage(node, Stage::Busy);
        node.name.as_str() == name && answers && !facts.has_etcd_data(node)
    })
}

/// The action that waits for the members of all reachable nodes with data.
pub(super) fn await_etcd(facts: &Facts<'_>) -> Action {
    let nodes = facts.etcd_nodes().filter(|node| facts.has_etcd_data(node));
    Action::AwaitEtcd(nodes.map(|node| node.name.clone()).collect())
}

/// Regenerates the missing files of a node whose data must be kept (condition 1).
pub(super) fn restore(facts: &Facts<'_>, next: &mut Next, node: &NodePlan) {
    let found = facts.guest(node).map(|guest| &guest.kubeadm);
    if let Some(found) = found.filter(|found| found.restorable(node)) {
        return match adopted::refuse_missing_static_pods(node, found) {
            Some(refusal) => next.refusals.push(refusal),
            None => next.actions.push(Action::Restore(node.name.clone())),
        };
    }
    next.refuse(RefusalKind::NodeKeysMissing { node: &node.name });
}

fn with_quorum(facts: &Facts<'_>, next: &mut Next) {
    lost::set_aside(facts, next);
    if !next.actions.is_empty() {
        return;
    }
    if let Some((node, member)) = repair_nodes(facts, next) {
        forget(facts, next, node.name.clone(), member);
    } else if let Some((name, member)) = unplanned(facts) {
        match adopted::was_joined_by_owner(facts, &name, member) {
            true => next.refuse(RefusalKind::UnlistedControlPlaneNode { node: &name }),
            false => forget(facts, next, name, member),
        }
    }
    prepare_for_join(facts, next);
}

/// Chooses each etcd node's repair. Returns only the first node whose member must be removed (condition 3).
fn repair_nodes<'a>(facts: &Facts<'a>, next: &mut Next) -> Option<(&'a NodePlan, &'a Member)> {
    let (etcd, api) = (&facts.observed.etcd, facts.observed.api.observation());
    let mut losing = None;
    for node in facts.etcd_nodes() {
        let (Some(guest), Some(stage)) = (facts.guest(node), facts.observed.stage(node)) else {
            continue;
        };
        let member = etcd.member(node).filter(|_| stage != Stage::Busy);
        // The node's data is another cluster's, or that of a member that never voted.
        let useless = |member: &Member| {
            member.learner || etcd.is_in_another_cluster(&node.name) || facts.is_foreign(node)
        };
        match (stage, member) {
            (Stage::Busy, _) => {}
            (Stage::Whole | Stage::Partial, member)
                if !node.kind().is_installed_by_regent() && member.is_none_or(useless) =>
            {
                next.reset(node, ResetReason::NotEtcdMember(node.address));
            }
            (Stage::Whole | Stage::Partial, Some(member)) if useless(member) => {
                losing = losing.or(Some((node, member)));
            }
            (Stage::Whole, Some(_)) => {}
            // The data disk may be unmounted, or the data kept elsewhere. No other node would join in its place.
            (Stage::Partial, Some(_))
                if !node.kind().is_installed_by_regent() && !guest.kubeadm.data =>
            {
                next.reset(node, ResetReason::EtcdDataMissing);
            }
            (Stage::Partial, Some(member)) => {
                if !keep_member(facts, next, (node, guest), member) {
                    losing = losing.or(Some((node, member)));
                }
            }
            (Stage::Blank, Some(member)) => losing = losing.or(Some((node, member))),
            // etcd has a quorum and does not list this node, so its data is useless.
            (Stage::Whole | Stage::Partial, None) => {
                next.reset(node, ResetReason::NotEtcdMember(node.address));
            }
            (Stage::Blank, None) => {
                if api.is_some_and(|api| api.node(&node.name).is_some()) {
                    next.actions.push(Action::DeleteNode(node.name.clone()));
                }
            }
        }
    }
    losing
}

/// Keeps an incomplete node's member and schedules the repair, if possible. Returns false if the node should join again
/// instead.
fn keep_member(
    facts: &Facts<'_>,
    next: &mut Next,
    (node, guest): (&NodePlan, &NodeObservation),
    member: &Member,
) -> bool {
    let etcd = &facts.observed.etcd;
    // Repairing a member that would bootstrap a new cluster restarts its etcd, so those go one at a time.
    let restarts = guest.kubeadm.founds && guest.kubeadm.data;
    let waits = |action: &Action| matches!(action, Action::Restore(_) | Action::AwaitEtcd(_));
    if restarts && next.actions.iter().any(waits) {
        return true;
    }
    if restarts && !facts.observed.run.waited && etcd.can_miss(member).is_err() {
        next.actions.push(await_etcd(facts));
        return true;
    }
    let only = etcd.can_lose(member).is_err() || !can_rejoin(facts, node);
    let stays = guest.kubeadm.restorable(node) || (only && guest.kubeadm.data);
    if stays {
        restore(facts, next, node);
    }
    stays
}

/// Prepares etcd for a join: kubeadm contacts every member, and etcd accepts one learner at a time.
fn prepare_for_join(facts: &Facts<'_>, next: &mut Next) {
    let etcd = &facts.observed.etcd;
    let joining = facts
        .etcd_nodes()
        .any(|node| facts.is_at_stage(node, Stage::Blank) && etcd.member(node).is_none());
    if !joining || !next.actions.is_empty() {
        return;
    }
    // A learner on an unreachable node will never be promoted.
    let mut silent = facts
        .wanted
        .etcd_nodes()
        .filter(|node| facts.guest(node).is_none());
    let stuck = silent.find_map(|node| Some((node, etcd.member(node).filter(|one| one.learner)?)));
    if let Some((node, member)) = stuck {
        forget(facts, next, node.name.clone(), member);
    }
    let mut members = etcd.members.iter().flatten();
    let silent = members.any(|member| !etcd.answers(member));
    if next.actions.is_empty() && silent && !facts.observed.run.waited {
        next.actions.push(await_etcd(facts));
    }
}

/// Whether another node has everything that this one needs to join again. Keys that were removed on purpose may be
/// missing on every node.
fn can_rejoin(facts: &Facts<'_>, node: &NodePlan) -> bool {
    match node.role {
        // regent cannot join an adopted node.
        _ if !node.kind().is_installed_by_regent() => false,
        NodeRole::Etcd => facts
            .nodes_with_role(NodeRole::Etcd)
            .any(|other| facts.is_at_stage(other, Stage::Whole)),
        _ => facts.healthy_control_plane().is_some(),
    }
}

/// Removes a member if the others keep a quorum without it (condition 2).
pub(super) fn forget(facts: &Facts<'_>, next: &mut Next, node: NodeName, member: &Member) {
    match facts.observed.etcd.can_lose(member) {
        Ok(()) => next.actions.push(Action::Forget {
            node,
            peer: member.peer.clone(),
        }),
        // Members that have just started may not answer yet.
        Err(_) if !facts.observed.run.waited => next.actions.push(await_etcd(facts)),
        Err(why) => next.refuse(RefusalKind::MemberNotRemovable {
            node: &node,
            why: &why,
            alternatives: &lost::alternatives(facts),
        }),
    }
}

/// A member on no planned or recorded node.
fn unplanned<'a>(facts: &Facts<'a>) -> Option<(NodeName, &'a Member)> {
    let plans: Vec<_> = facts.recorded.into_iter().chain([facts.wanted]).collect();
    let unknown = facts.observed.etcd.unplanned(&plans);
    unknown.into_iter().find_map(|member| {
        // A member that never started has no name, and its node's name does not matter.
        let name = if member.name.is_empty() {
            "unknown"
        } else {
            &member.name
        };
        Some((name.parse().ok()?, member))
    })
}

/// Whether every node of a role answers and has no etcd data, so that a new cluster may be created (condition 4).
pub(super) fn without_data(facts: &Facts<'_>, role: NodeRole) -> bool {
    let mut nodes = facts.wanted.nodes_with(role);
    nodes.all(|node| facts.shows(node, |guest| !guest.kubeadm.data))
}

/// Whether a new cluster's control-plane nodes can start together: none has been touched, and the first has the keys.
/// Many workers join faster while there is only one member and one API server.
pub(super) fn can_init_together(facts: &Facts<'_>) -> bool {
    let (wanted, given_up) = (facts.wanted, &facts.observed.run.given_up);
    let is_untouched =
        |it: &NodePlan| facts.is_at_stage(it, Stage::Blank) && !given_up.contains(&it.name);
    let has_keys = |it: &NodePlan| {
        facts.shows(it, |guest| {
            guest.kubeadm.has(&init_together::shared_keys(it))
        })
    };
    init_together::is_possible(wanted)
        && !facts.has_late_workers
        && wanted.control_plane().all(is_untouched)
        && wanted.control_plane().next().is_some_and(has_keys)
}

/// The node for the first `kubeadm init`: the one that has the CA.
pub(super) fn bootstrap_node(facts: &Facts<'_>) -> Option<NodeName> {
    if !without_data(facts, NodeRole::ControlPlane) {
        return None;
    }
    let with_ca = |node: &&NodePlan| facts.shows(node, |guest| guest.ca.is_some());
    Some(facts.control_plane().find(with_ca)?.name.clone())
}

#[cfg(test)]
mod tests;
