//! Nodes on their way out: what the file has no more, and what nobody planned.

use super::{Action, Facts, Next, Refusal, balance, control_plane, endpoint};
use crate::clients::etcd::Member;
use crate::clients::kubernetes::{Leaving, NodeStatus};
use crate::infra::provider::DomainState;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::observe::state::{ApiObservation, Stage};

/// Who is in the file no more goes, one after the other: its pods first, then its member, itself, and its Node. One that
/// is not ready has nobody who could end its pods; it is off for certain before its Node goes and others take its place.
pub(super) fn recorded(facts: &Facts<'_>, next: &mut Next) {
    if let Some(refusal) = last_copy(facts) {
        next.refusals.push(refusal);
        return;
    }
    let (Some(api), etcd) = (facts.world.api.seen(), &facts.world.etcd) else {
        return;
    };
    if facts.leaving().next().is_none() || api.hides_nodes() {
        return;
    }
    // Nobody is sent there any more.
    if let Some(ca) = facts.authority() {
        balance(facts, ca, next);
    }
    if !next.actions.is_empty() {
        return;
    }
    let given_up = &facts.world.run.given_up;
    let going = facts
        .leaving()
        .filter(|node| !given_up.contains(&node.name) && !endpoint::still_leads_to(facts, node));
    // Who does not answer is not missed, and the others then can be.
    let answers = |node: &&NodePlan| etcd.member(node).is_none_or(|member| etcd.answers(member));
    let Some(node) = going.min_by_key(answers) else {
        return;
    };
    let (name, known) = (node.name.clone(), api.node(&node.name));
    // The Node of a machine that is gone stays Ready for a while, and for as long as etcd had no quorum.
    let is_there = facts.world.domains.contains_key(&node.name);
    // A server that counts as off may only be slow to answer.
    let is_off = node.machine.is_none() && facts.world.domain(&name) == DomainState::Off;
    let serves = is_there && !is_off && known.is_some_and(serves);
    let member = etcd.member(node);
    // Asked before its API server ends, which may be the only one.
    let needed = |member: &&Member| !serves || etcd.can_lose(member).is_err();
    if let Some(member) = member.filter(needed) {
        control_plane::forget(facts, next, name, member);
    } else if serves {
        next.actions.push(Action::Drain(name));
    } else if is_there {
        next.actions.push(Action::Remove(name));
    } else {
        next.actions.push(Action::DeleteNode(name));
    }
}

/// Whether pods may run on a node that has to go.
fn serves(known: &NodeStatus) -> bool {
    known.ready && known.leaving != Some(Leaving::Drained)
}

/// Without a node that stays and has the cluster's data or its keys, those that are to go may have the last copy of them.
pub(super) fn last_copy(facts: &Facts<'_>) -> Option<Refusal> {
    let member = facts
        .etcd_nodes()
        .find(|node| facts.at(node, Stage::Whole) && facts.votes(node));
    let kept = |role| match role {
        NodeRole::ControlPlane => facts.sound().is_some(),
        NodeRole::Etcd => member.is_some(),
        NodeRole::LoadBalancer | NodeRole::Worker => true,
    };
    let going = facts.leaving().filter(|node| !kept(node.role));
    let mut going: Vec<_> = going.map(|node| node.name.as_str()).collect();
    going.sort_unstable();
    (!going.is_empty()).then(|| Refusal {
        node: None,
        seen: format!(
            "no control-plane node that stays has the cluster's data, and {}, which the file has no more, may have it",
            going.join(", ")
        ),
        mend: "put them back into the file, then `regent up`; they can go when the others are members".to_owned(),
    })
}

/// Nodes that are to go and are off, while etcd cannot do without their members.
pub(super) fn start(facts: &Facts<'_>, next: &mut Next) {
    let given_up = &facts.world.run.given_up;
    let off = facts
        .leaving()
        .filter(|node| node.has_member() && facts.world.domain(&node.name) == DomainState::Off)
        .filter(|node| !given_up.contains(&node.name));
    next.actions
        .extend(off.map(|node| Action::Start(node.name.clone())));
}

/// Nodes that are neither wanted nor recorded: an `up` that has not come to its end has brought them.
fn unknown<'a>(facts: &Facts<'a>) -> impl Iterator<Item = &'a NodeName> {
    let Facts {
        wanted,
        recorded,
        world,
    } = *facts;
    world.domains.keys().filter(move |name| {
        wanted.node(name).is_none() && recorded.is_none_or(|plan| plan.node(name).is_none())
    })
}

/// Nodes that are there and not in the file, and may have data: of recorded ones those that `holds` says, and of those on no record, of which nothing
/// but their names is known, whoever is not called a worker or load balancer.
pub(super) fn others<'a>(facts: &Facts<'a>, holds: fn(&NodePlan) -> bool) -> Vec<&'a str> {
    let there = |node: &&NodePlan| facts.world.domains.contains_key(&node.name);
    let going = facts.leaving().filter(|node| holds(node)).filter(there);
    let going = going.map(|node| &node.name);
    let unknown = unknown(facts).filter(|name| !name.has_no_data());
    let mut names: Vec<_> = going.chain(unknown).map(NodeName::as_str).collect();
    names.sort_unstable();
    names
}

/// Refuses to take for lost what nobody has who is to stay, while others may have it.
pub(super) fn elsewhere(facts: &Facts<'_>) -> Option<Refusal> {
    let names = others(facts, |node| {
        matches!(node.role, NodeRole::ControlPlane | NodeRole::Etcd)
    });
    (!names.is_empty()).then(|| Refusal {
        node: None,
        seen: format!(
            "{} may have the cluster's data, and nobody else has it any more",
            names.join(", ")
        ),
        mend: "nothing was removed; have them in the file, then `regent up`; where they have nothing either, `regent up --from FILE --identity KEY` \
               begins from a backup"
            .to_owned(),
    })
}

/// A growth that failed and was taken back. One step of the way for each.
pub(super) fn unwanted(facts: &Facts<'_>, next: &mut Next) {
    let world = facts.world;
    let given_up = &world.run.given_up;
    let unknown: Vec<_> = unknown(facts)
        .filter(|name| !given_up.contains(*name))
        .collect();
    // They may have what the cluster was refused for.
    let refused = next.refusals.iter().any(|refusal| refusal.node.is_none());
    let hidden = world.api.seen().is_some_and(ApiObservation::hides_nodes);
    // Somebody may still be sent through one of them.
    if unknown.is_empty() || refused || hidden || !endpoint::is_settled(facts) {
        return;
    }
    let never_founded =
        facts.evidence().is_none() && !facts.etcd_nodes().any(|node| facts.data(node));
    for name in unknown {
        let listed = world
            .etcd
            .members
            .iter()
            .flatten()
            .any(|member| member.name == name.as_str());
        let known = world.api.seen().and_then(|api| api.node(name));
        if listed {
            // Its member goes first, by the rule for members that nobody planned.
        } else if known.is_some_and(serves) {
            // It had joined, and pods may have come since.
            next.actions.push(Action::Drain(name.clone()));
        } else if known.is_some() {
            next.actions.push(Action::DeleteNode(name.clone()));
        } else if (world.etcd.quorum && world.api.seen().is_some()) || never_founded {
            next.actions.push(Action::Remove(name.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
