//! The guards of etcd's data: what may be done to a node that has a member, and in which order.
//!
//! * A node that has data which the cluster counts is never reset; what is missing around it is made anew.
//! * A member goes before its data does, and only while the others have a quorum without it.
//! * One member at a time: the arithmetic is of what was seen.

use super::{Action, Facts, Next, Refusal, UNFINISHED, adopted, external, leave, lost, quorum};
use crate::clients::etcd::{self, Member};
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::observe::state::{NodeObservation, Stage};

/// What must be done to etcd's members and their nodes before anybody joins.
pub(super) fn settle_members(facts: &Facts<'_>, next: &mut Next) {
    if facts.wanted.existing_etcd.is_some() {
        return external::await_existing(facts, next);
    }
    let etcd = &facts.world.etcd;
    let mut foreign = facts.etcd_nodes().filter(|node| facts.foreign(node));
    // Whoever answers may be another cluster, and the lab's own on nodes that do not.
    if etcd.members.is_some() && facts.authority().is_none() && foreign.next().is_some() {
        return;
    }
    let holders: Vec<_> = facts.etcd_nodes().filter(|node| facts.data(node)).collect();
    if holders.is_empty() && etcd.members.is_none() {
        never_founded(facts, next);
    } else if etcd.members.is_none() || !etcd.quorum {
        quorum::lost(facts, next, &holders);
    } else {
        with_quorum(facts, next);
    }
}

/// Nobody who stays has etcd's data.
fn never_founded(facts: &Facts<'_>, next: &mut Next) {
    if let Some(refusal) = leave::last_copy(facts) {
        next.refusals.push(refusal);
        return;
    }
    let run = &facts.world.run;
    if run.backup {
        let dark = facts.wanted.control_plane();
        let dark = dark.filter(|node| facts.guest(node).is_none() && run.gives_up(&node.name));
        let machines = dark.filter(|node| facts.world.domains.contains_key(&node.name));
        next.actions
            .extend(machines.map(|node| Action::SetAside(node.name.clone())));
    }
    if facts.withheld() {
        return;
    }
    if let Some(evidence) = facts.evidence() {
        let lost = Refusal {
            node: None,
            seen: format!("no node has etcd's data, and yet {evidence}: the data is lost"),
            mend: "put the nodes' disks back if you have them; from a backup `regent restore --from FILE --identity KEY` makes it \
                   anew; a new, empty cluster is made by `regent down` and `regent up`"
                .to_owned(),
        };
        let refusal = leave::elsewhere(facts).or(Some(lost).filter(|_| !run.backup));
        if let Some(refusal) = refusal {
            next.refusals.push(refusal);
            return;
        }
    }
    let partial = facts.etcd_nodes();
    for node in partial.filter(|node| facts.at(node, Stage::Partial)) {
        let data = facts.guest(node).is_some_and(|guest| guest.kubeadm.data);
        match data {
            true => next.refusals.push(only_another(node)),
            false => next.reset(node, UNFINISHED),
        }
    }
    if run.backup && next.actions.is_empty() && next.refusals.is_empty() {
        let first = facts.control_plane().next();
        next.actions
            .extend(first.map(|node| Action::Recover(node.name.clone())));
    }
}

/// Whether a node answers and has none of etcd's data.
pub(super) fn is_blank(facts: &Facts<'_>, name: &str) -> bool {
    let mut nodes = facts.wanted.etcd_nodes();
    nodes.any(|node| {
        let answers = facts.guest(node).is_some() && !facts.at(node, Stage::Busy);
        node.name.as_str() == name && answers && !facts.data(node)
    })
}

/// Somebody has begun another cluster on a node, and this one's data is nowhere else: what is there may be what he wants.
fn only_another(node: &NodePlan) -> Refusal {
    let name = &node.name;
    Refusal {
        node: Some(name.clone()),
        seen: "it has etcd's data of another cluster, and no node has this one's".to_owned(),
        mend: format!(
            "nothing was removed; if it is of no use, `kubeadm reset` on {name} removes it, and `regent up` begins anew"
        ),
    }
}

/// Gives the members on nodes that answer their time.
pub(super) fn await_etcd(facts: &Facts<'_>) -> Action {
    let nodes = facts.etcd_nodes().filter(|node| facts.data(node));
    Action::AwaitEtcd(nodes.map(|node| node.name.clone()).collect())
}

/// Makes anew what is missing around data that counts.
pub(super) fn restore(facts: &Facts<'_>, next: &mut Next, node: &NodePlan) {
    let found = facts.guest(node).map(|guest| &guest.kubeadm);
    if let Some(found) = found.filter(|found| found.restorable(node)) {
        return match adopted::without_static_pods(node, found) {
            Some(refusal) => next.refusals.push(refusal),
            None => next.actions.push(Action::Restore(node.name.clone())),
        };
    }
    next.refusals.push(Refusal {
        node: Some(node.name.clone()),
        seen: "it has etcd's data, and not the keys below /etc/kubernetes/pki that the rest could be made of".to_owned(),
        mend: "nothing was removed; put the keys back".to_owned(),
    });
}

fn with_quorum(facts: &Facts<'_>, next: &mut Next) {
    lost::set_aside(facts, next);
    if !next.actions.is_empty() {
        return;
    }
    if let Some((node, member)) = settle_nodes(facts, next) {
        forget(facts, next, node.name.clone(), member);
    } else if let Some((name, member)) = unplanned(facts) {
        match adopted::is_somebodys(facts, &name, member) {
            true => next.refusals.push(adopted::unnamed(name)),
            false => forget(facts, next, name, member),
        }
    }
    make_way(facts, next);
}

/// Does what each node needs for what it has of etcd's. Returns the first node whose member has to go, with that.
fn settle_nodes<'a>(facts: &Facts<'a>, next: &mut Next) -> Option<(&'a NodePlan, &'a Member)> {
    let (etcd, api) = (&facts.world.etcd, facts.world.api.seen());
    let mut losing = None;
    for node in facts.etcd_nodes() {
        let (Some(guest), Some(stage)) = (facts.guest(node), facts.world.stage(node)) else {
            continue;
        };
        let member = etcd.member(node).filter(|_| stage != Stage::Busy);
        // Its data is of another cluster, or of a member that never voted.
        let useless =
            |member: &Member| member.learner || etcd.stray(&node.name) || facts.foreign(node);
        match (stage, member) {
            (Stage::Busy, _) => {}
            (Stage::Whole | Stage::Partial, member)
                if node.adopted && member.is_none_or(useless) =>
            {
                next.reset(node, uncounted(node));
            }
            (Stage::Whole | Stage::Partial, Some(member)) if useless(member) => {
                losing = losing.or(Some((node, member)));
            }
            (Stage::Whole, Some(_)) => {}
            // The disk may be away that it is on, or somebody has it elsewhere: no other would join in its place.
            (Stage::Partial, Some(_)) if node.adopted && !guest.kubeadm.data => {
                next.reset(
                    node,
                    "etcd counts its member, and /var/lib/etcd has none of its data",
                );
            }
            (Stage::Partial, Some(member)) => {
                if !goes_on(facts, next, (node, guest), member) {
                    losing = losing.or(Some((node, member)));
                }
            }
            (Stage::Blank, Some(member)) => losing = losing.or(Some((node, member))),
            // The cluster does not count it, and has a quorum: what it has is of no use.
            (Stage::Whole | Stage::Partial, None) => next.reset(node, uncounted(node)),
            (Stage::Blank, None) => {
                if api.is_some_and(|api| api.node(&node.name).is_some()) {
                    next.actions.push(Action::DeleteNode(node.name.clone()));
                }
            }
        }
    }
    losing
}

/// Whether a member goes on once what its node lacks is made anew, which has its turn. Else the node had better join again.
fn goes_on(
    facts: &Facts<'_>,
    next: &mut Next,
    (node, guest): (&NodePlan, &NodeObservation),
    member: &Member,
) -> bool {
    let etcd = &facts.world.etcd;
    // Its etcd ends for a moment where it would found a cluster: one after the other.
    let ends = guest.kubeadm.founds && guest.kubeadm.data;
    let waits = |action: &Action| matches!(action, Action::Restore(_) | Action::AwaitEtcd(_));
    if ends && next.actions.iter().any(waits) {
        return true;
    }
    if ends && !facts.world.run.waited && etcd.can_miss(member).is_err() {
        next.actions.push(await_etcd(facts));
        return true;
    }
    let only = etcd.can_lose(member).is_err() || !joins_again(facts, node);
    let stays = guest.kubeadm.restorable(node) || (only && guest.kubeadm.data);
    if stays {
        restore(facts, next, node);
    }
    stays
}

/// Before somebody joins: kubeadm asks every member, and etcd takes one learner at a time.
fn make_way(facts: &Facts<'_>, next: &mut Next) {
    let etcd = &facts.world.etcd;
    let joining = facts
        .etcd_nodes()
        .any(|node| facts.at(node, Stage::Blank) && etcd.member(node).is_none());
    if !joining || !next.actions.is_empty() {
        return;
    }
    // Who has gone silent as a learner never gets a vote.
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
    if next.actions.is_empty() && silent && !facts.world.run.waited {
        next.actions.push(await_etcd(facts));
    }
}

fn uncounted(node: &NodePlan) -> String {
    let peer = etcd::peer_url(node.address);
    format!("it has data of etcd's, which counts no member of this cluster at {peer}")
}

/// Whether another node has all that this one would join with: what is lost here may be lost everywhere, by whoever removes keys on
/// purpose.
fn joins_again(facts: &Facts<'_>, node: &NodePlan) -> bool {
    match node.role {
        // Nobody here would have it join.
        _ if node.adopted => false,
        NodeRole::Etcd => facts
            .with(NodeRole::Etcd)
            .any(|other| facts.at(other, Stage::Whole)),
        _ => facts.sound().is_some(),
    }
}

pub(super) fn forget(facts: &Facts<'_>, next: &mut Next, node: NodeName, member: &Member) {
    match facts.world.etcd.can_lose(member) {
        Ok(()) => next.actions.push(Action::Forget {
            node,
            peer: member.peer.clone(),
        }),
        // Members that have just started may not answer yet.
        Err(_) if !facts.world.run.waited => next.actions.push(await_etcd(facts)),
        Err(why) => next.refusals.push(Refusal {
            node: Some(node),
            seen: format!("its etcd member cannot be taken out: {why}"),
            mend: format!(
                "nothing was removed; mend the other nodes with a member first, then `regent up`{}",
                lost::way_on(facts)
            ),
        }),
    }
}

/// A member on no planned or recorded node.
fn unplanned<'a>(facts: &Facts<'a>) -> Option<(NodeName, &'a Member)> {
    let plans: Vec<_> = facts.recorded.into_iter().chain([facts.wanted]).collect();
    let unknown = facts.world.etcd.unplanned(&plans);
    unknown.into_iter().find_map(|member| {
        // A member that never started has no name, and its node's is of no importance.
        let name = if member.name.is_empty() {
            "unknown"
        } else {
            &member.name
        };
        Some((name.parse().ok()?, member))
    })
}

/// Whether no node of a role has etcd's data, as far as every one can be asked: something may begin there.
pub(super) fn without_data(facts: &Facts<'_>, role: NodeRole) -> bool {
    let mut nodes = facts.wanted.nodes_with(role);
    nodes.all(|node| facts.guest(node).is_some_and(|guest| !guest.kubeadm.data))
}

/// Where the first `init` will be: where the CA is.
pub(super) fn first(facts: &Facts<'_>) -> Option<NodeName> {
    if !without_data(facts, NodeRole::ControlPlane) {
        return None;
    }
    let with_ca = |node: &&NodePlan| facts.guest(node).is_some_and(|guest| guest.ca.is_some());
    Some(facts.control_plane().find(with_ca)?.name.clone())
}

#[cfg(test)]
mod tests;
