//! Removes nodes that are no longer in `cluster.yaml`, or that no plan lists.

use regent_clients::etcd::Member;
use regent_clients::kubernetes::{Leaving, NodeStatus};
use regent_infra::provider::DomainState;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};

use super::{Action, Facts, Next, Refusal, RefusalKind, balance, control_plane, endpoint};
use crate::observe::state::{ApiObservation, Stage};

/// Removes recorded nodes that are no longer in `cluster.yaml`, one at a time: first the pods, then the etcd member,
/// the node itself and its Node (condition 9). A node that is not Ready cannot stop its pods, so it is removed before
/// its Node is deleted and the pods start elsewhere.
pub(super) fn remove_recorded(facts: &Facts<'_>, next: &mut Next) {
    if let Some(refusal) = refuse_last_copy(facts) {
        next.refusals.push(refusal);
        return;
    }
    let (Some(api), etcd) = (facts.observed.api.observation(), &facts.observed.etcd) else {
        return;
    };
    if facts.leaving().next().is_none() || api.hides_nodes() {
        return;
    }
    // First the load balancers stop sending requests to the leaving nodes.
    if let Some(ca) = facts.authority {
        balance(facts, ca, next);
    }
    // The others keep their old files for now, so a new peer would hear no VRRP message and take the address too.
    if let Some(now) = facts.recorded.filter(|now| now.control_plane_balances()) {
        let is_known = |action: &Action| action.node().is_none_or(|it| now.node(it).is_some());
        next.actions.retain(is_known);
    }
    if !next.actions.is_empty() {
        return;
    }
    let given_up = &facts.observed.run.given_up;
    let leaving = facts.leaving().filter(|node| {
        !given_up.contains(&node.name) && !endpoint::may_still_be_endpoint(facts, node)
    });
    // Silent members go first: removing them costs no vote, and makes it safe to remove the others.
    let answers = |node: &&NodePlan| etcd.member(node).is_none_or(|member| etcd.answers(member));
    let Some(node) = leaving.min_by_key(answers) else {
        return;
    };
    let (name, known) = (node.name.clone(), api.node(&node.name));
    // The Node of a lost server stays Ready for a while, and for as long as etcd has no quorum.
    let is_there = facts.observed.domains.contains_key(&node.name);
    // A server that appears to be off may only be slow to answer.
    let is_off = !node.kind().is_on_server() && facts.observed.domain(&name) == DomainState::Off;
    let serves = is_there && !is_off && known.is_some_and(serves);
    let member = etcd.member(node);
    // Condition 2 is checked before the drain stops the node's API server, which may be the only one.
    let needed = |member: &&Member| !serves || etcd.can_lose(member).is_err();
    if let Some(member) = member.filter(needed) {
        control_plane::forget(facts, next, name, member);
    } else if serves {
        next.actions.push(Action::Drain(name));
    } else if is_there {
        next.actions.push(match node.kind().is_host() {
            true => Action::Release(name),
            false => Action::Remove(name),
        });
    } else {
        next.actions.push(Action::DeleteNode(name));
    }
}

/// Whether pods may still run on a leaving node.
fn serves(known: &NodeStatus) -> bool {
    known.ready && known.leaving != Some(Leaving::Drained)
}

/// Refuses to remove nodes unless a remaining node has the cluster's data and keys (condition 9).
pub(super) fn refuse_last_copy(facts: &Facts<'_>) -> Option<Refusal> {
    let member = facts
        .etcd_nodes()
        .find(|node| facts.is_at_stage(node, Stage::Whole) && facts.votes(node));
    let kept = |role| match role {
        NodeRole::ControlPlane => facts.healthy_control_plane().is_some(),
        NodeRole::Etcd => member.is_some(),
        NodeRole::LoadBalancer | NodeRole::Worker => true,
    };
    let leaving = facts.leaving().filter(|node| !kept(node.role));
    let mut leaving: Vec<_> = leaving.map(|node| node.name.as_str()).collect();
    leaving.sort_unstable();
    (!leaving.is_empty()).then(|| RefusalKind::RemovesLastCopy { nodes: &leaving }.into())
}

/// Starts leaving nodes that are off, because etcd needs their members for a quorum.
pub(super) fn start(facts: &Facts<'_>, next: &mut Next) {
    let given_up = &facts.observed.run.given_up;
    let off = facts
        .leaving()
        .filter(|node| node.has_member() && facts.observed.domain(&node.name) == DomainState::Off)
        .filter(|node| !given_up.contains(&node.name));
    next.act_on(off, Action::Start);
}

/// Nodes that are neither planned nor recorded. An unfinished `up` created them.
fn unknown<'a>(facts: &Facts<'a>) -> impl Iterator<Item = &'a NodeName> {
    facts.observed.domains.keys().filter(move |name| {
        let mut plans = facts.recorded_nodes.iter().chain([&facts.wanted_nodes]);
        plans.all(|plan| plan.node(name).is_none())
    })
}

/// Existing nodes that are not in `cluster.yaml` and may have data. `holds` selects among the recorded ones. Of an
/// unrecorded node only the name is known, so it counts unless it is named like a worker or a load balancer.
pub(super) fn unlisted_holders<'a>(
    facts: &Facts<'a>,
    holds: fn(&NodePlan) -> bool,
) -> Vec<&'a str> {
    let there = |node: &&NodePlan| facts.observed.domains.contains_key(&node.name);
    let leaving = facts.leaving().filter(|node| holds(node)).filter(there);
    let leaving = leaving.map(|node| &node.name);
    let unknown = unknown(facts).filter(|name| !name.has_no_data());
    let mut names: Vec<_> = leaving.chain(unknown).map(NodeName::as_str).collect();
    names.sort_unstable();
    names
}

/// Refuses to declare the data lost while a node outside `cluster.yaml` may have it (condition 4).
pub(super) fn refuse_unlisted_data(facts: &Facts<'_>) -> Option<Refusal> {
    let names = unlisted_holders(facts, |node| {
        matches!(node.role, NodeRole::ControlPlane | NodeRole::Etcd)
    });
    (!names.is_empty()).then(|| RefusalKind::DataOnUnlistedNodes { nodes: &names }.into())
}

/// Removes the nodes of a scale-up that failed and was rolled back, one step per node and round.
pub(super) fn remove_unplanned(facts: &Facts<'_>, next: &mut Next) {
    let observed = facts.observed;
    let given_up = &observed.run.given_up;
    let unknown: Vec<_> = unknown(facts)
        .filter(|name| !given_up.contains(*name))
        .collect();
    // After a cluster-wide refusal, these nodes may hold the missing data.
    let refused = next.refuses_cluster();
    let hidden = observed
        .api
        .observation()
        .is_some_and(ApiObservation::hides_nodes);
    // Until the endpoint has settled, clients may still connect through one of them.
    if unknown.is_empty() || refused || hidden || !endpoint::is_settled(facts) {
        return;
    }
    let never_founded =
        facts.evidence().is_none() && !facts.etcd_nodes().any(|node| facts.has_etcd_data(node));
    for name in unknown {
        let listed = observed
            .etcd
            .members
            .iter()
            .flatten()
            .any(|member| member.name == name.as_str());
        let known = facts.api_node(name);
        if listed {
            // The rule for unplanned members removes its member first.
        } else if known.is_some_and(serves) {
            // The node joined, so it may run pods.
            next.actions.push(Action::Drain(name.clone()));
        } else if known.is_some() {
            next.actions.push(Action::DeleteNode(name.clone()));
        } else if (observed.etcd.quorum && observed.api.observation().is_some()) || never_founded {
            next.actions.push(Action::Remove(name.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
