//! etcd without a quorum: what can still come back has its time, and nothing is given up that the user does not name.

use super::control_plane::{await_etcd, is_blank, restore};
use super::lost::way_to_give_up;
use super::{Action, Facts, Next, Refusal, leave};
use crate::clients::etcd::{self, Member};
use crate::name::NodeName;
use crate::plan::NodePlan;
use crate::reconcile::observe::state::Stage;

/// There is data, and etcd does not agree on anything.
pub(super) fn lost(facts: &Facts<'_>, next: &mut Next, holders: &[&NodePlan]) {
    for node in holders {
        if facts.at(node, Stage::Partial) {
            restore(facts, next, node);
        }
    }
    leave::start(facts, next);
    if !next.actions.is_empty() || !next.refusals.is_empty() {
        return;
    }
    let (etcd, waited) = (&facts.world.etcd, facts.world.run.waited);
    let mut voters: Vec<_> = etcd
        .voters()
        .map(|member| (node_of(facts, member), member))
        .collect();
    voters.sort_unstable_by_key(|(name, _)| order(facts, name));
    let unplanned = unplanned(facts);
    if !unplanned.is_empty() && waited {
        next.refusals.push(Refusal {
            node: None,
            seen: format!(
                "etcd has no quorum, and may have one with {}: nobody starts or gives up a node that the file does not have",
                unplanned.join(", ")
            ),
            mend: "nothing was removed; have them in the file, then `regent up`; they can go when etcd has its quorum again"
                .to_owned(),
        });
        return;
    }
    let names = voters.iter().map(|(name, _)| *name);
    let blank: Vec<_> = names.filter(|name| is_blank(facts, name)).collect();
    let (voting, needed) = (voters.len(), voters.len() / 2 + 1);
    // No waiting brings these back.
    if voting - blank.len() < needed && !blank.is_empty() && unplanned.is_empty() {
        let left = voters.iter().filter(|(name, _)| !blank.contains(name));
        let silent = left.clone().filter(|(_, member)| !etcd.answers(member));
        let silent: Vec<_> = silent.map(|(name, _)| *name).collect();
        // Of one alone nobody need know how much it has.
        if left.count() > 1 && is_somebody_late(facts, next, &silent) {
            return;
        }
        let seen = format!(
            "etcd has lost its quorum: there is no data on {} any more, and {} of {voting} voting members are left where {needed} \
             are needed",
            blank.join(", "),
            voting - blank.len()
        );
        let mend = "nothing was removed; put the disks of these nodes back, then `regent up`";
        // Who is named and stays silent could come back with what it has.
        let lost = voters.iter().map(|(name, _)| *name).filter(|name| {
            blank.contains(name) || (silent.contains(name) && is_named(facts, name))
        });
        let lost: Vec<_> = lost.collect();
        return go_on_without(facts, next, holders, &lost, (seen, mend));
    }
    if !waited {
        next.actions.push(await_etcd(facts));
        return;
    }
    if etcd.members.is_none() {
        return unheard(facts, next, holders);
    }
    let silent = voters.iter().filter(|(_, member)| !etcd.answers(member));
    let silent: Vec<_> = silent.map(|(name, _)| *name).collect();
    let who = if silent.is_empty() {
        "none of its members answers".to_owned()
    } else {
        format!("its members on {} do not answer", silent.join(", "))
    };
    let seen = format!("etcd has data and no quorum: {who}");
    go_on_without(facts, next, holders, &silent, (seen, MEND));
}

/// What to do about members that do not answer.
const MEND: &str =
    "nothing was removed; see why with `regent logs NODE`, mend that node, then `regent up`";

/// Nodes that may have the missing members, and of which no plan says more than the name: an `up` that has not come to its end has brought them.
/// Where no member says who the others are, who is to go may have one as well.
fn unplanned<'a>(facts: &Facts<'a>) -> Vec<&'a str> {
    let etcd = &facts.world.etcd;
    if etcd.members.is_none() {
        return leave::others(facts, NodePlan::has_member);
    }
    let plans: Vec<_> = facts.recorded.into_iter().chain([facts.wanted]).collect();
    let mut missing = etcd.unplanned(&plans);
    missing.retain(|member| !member.learner && !etcd.answers(member));
    let names = missing.into_iter().map(|member| member.name.as_str());
    // One that was never started has no name.
    names
        .filter(|name| !name.is_empty() && !is_named(facts, name))
        .filter(|name| order(facts, name) == usize::MAX)
        .collect()
}

/// No member says anything. That is also how the last one is left of a quorum that is lost, once its node has booted: etcd serves no client
/// before a quorum has heard of it (`ReadyNotify` in its `server/embed/serve.go`). So the plan says who the others are.
fn unheard(facts: &Facts<'_>, next: &mut Next, holders: &[&NodePlan]) {
    // An API that answers has a quorum behind it: nobody is to be given up for a port that is closed to regent.
    if facts.world.api.seen().is_some() {
        next.refusals.push(Refusal {
            node: None,
            seen: "the API answers, so etcd has its quorum, and none of its members answers regent"
                .to_owned(),
            mend: "nothing was changed; have port 2379 of the nodes with etcd open to this machine, then `regent up`"
                .to_owned(),
        });
        return;
    }
    let run = &facts.world.run;
    let left = holders.iter().filter(|node| !run.gives_up(&node.name));
    let left: Vec<_> = left.map(|node| node.name.as_str()).collect();
    let names = facts.wanted.etcd_nodes().map(|node| node.name.as_str());
    let mut lost: Vec<_> = match left.first() {
        Some(first) => names.filter(|name| name != first).collect(),
        None => Vec::new(),
    };
    // The file has one member, and no more those whose servers are gone.
    if lost.is_empty() && !left.is_empty() {
        let gone = run.lost.iter().map(NodeName::as_str);
        lost.extend(gone.filter(|name| order(facts, name) == usize::MAX));
    }
    let mut seen = "etcd has data and no quorum: none of its members answers".to_owned();
    if let (Some(first), false) = (left.first(), lost.is_empty()) {
        let others = lost.join(", ");
        seen.push_str(&format!(", as that on {first} cannot without {others}"));
    }
    if left.len() > 1 {
        seen.push_str(&format!(
            "; how much {} have, `cp /var/lib/etcd/member/snap/db /var/tmp && etcdutl snapshot status /var/tmp/db` says there",
            left.join(", ")
        ));
    }
    go_on_without(facts, next, holders, &lost, (seen, MEND));
}

/// Whether one of several members, of which these are silent, has yet to say how much data it has: it may be more than what the others have, also where its
/// node says nothing. Each has its time, and who stays silent is to be named too.
fn is_somebody_late(facts: &Facts<'_>, next: &mut Next, silent: &[&str]) -> bool {
    let run = &facts.world.run;
    if run.lost.is_empty() || silent.is_empty() {
        return false;
    }
    if !run.waited {
        next.actions.push(await_etcd(facts));
        return true;
    }
    let unnamed = silent.iter().copied();
    let unnamed: Vec<_> = unnamed.filter(|name| !is_named(facts, name)).collect();
    if unnamed.is_empty() {
        return false;
    }
    next.refusals.push(Refusal {
        node: None,
        seen: format!(
            "etcd's member on {} does not answer, and may have more than the others",
            unnamed.join(", ")
        ),
        mend: format!(
            "nothing was removed; see why with `regent logs NODE`; if it is gone for good, name it too: {}",
            way(facts, &unnamed)
        ),
    });
    true
}

/// Whether the user gives up what a node has.
fn is_named(facts: &Facts<'_>, name: &str) -> bool {
    let mut lost = facts.world.run.lost.iter();
    lost.any(|lost| lost.as_str() == name)
}

/// The place of a node in the plan.
fn order(facts: &Facts<'_>, name: &str) -> usize {
    let mut nodes = facts.wanted.nodes.iter();
    let at = nodes.position(|node| node.name.as_str() == name);
    at.unwrap_or(usize::MAX)
}

/// The node of a member: by its address, else the one that it names.
fn node_of<'a>(facts: &Facts<'a>, member: &'a Member) -> &'a str {
    let at = |node: &&NodePlan| etcd::peer_url(node.address) == member.peer;
    let node = facts.wanted.etcd_nodes().find(at);
    node.map_or(&member.name, |node| node.name.as_str())
}

/// Members are lost: who gives them up for good goes on with what is left, once nobody can come back with their data. Else it is
/// refused, for what was `seen` and with what `mend`s it.
fn go_on_without(
    facts: &Facts<'_>,
    next: &mut Next,
    holders: &[&NodePlan],
    lost: &[&str],
    (seen, mend): (String, &str),
) {
    let run = &facts.world.run;
    let is_lost = |node: &NodePlan| {
        let silent = facts.world.etcd.progress(&node.name).is_none();
        lost.contains(&node.name.as_str()) || (silent && run.gives_up(&node.name))
    };
    let others = holders.iter().copied().filter(|node| !is_lost(node));
    let etcd = &facts.world.etcd;
    // No disk goes before a member that answers is there to go on with; where none can, its node's disk is read first.
    let answers = |node: &&NodePlan| {
        let blank = lost.iter().all(|name| is_blank(facts, name));
        blank || etcd.members.is_none() || etcd.progress(&node.name).is_some()
    };
    let survivor = survivor(facts, others).filter(answers);
    if run.backup {
        let (machines, refusal) = from_backup(facts, holders, survivor);
        next.actions.extend(machines);
        next.refusals.extend(refusal);
        return;
    }
    let survivor = survivor.filter(|_| !lost.is_empty());
    match survivor {
        Some(survivor) if lost.iter().all(|name| is_named(facts, name)) => {
            next.actions.extend(give_up(facts, lost, survivor));
        }
        _ => {
            let way = survivor.map_or(String::new(), |survivor| offer(facts, lost, survivor));
            next.refusals.push(Refusal {
                node: None,
                seen,
                mend: format!("{mend}{way}"),
            });
        }
    }
}

/// Ends for certain what is left of the nodes that are given up; once nothing is, etcd goes on with what the survivor has.
fn give_up(facts: &Facts<'_>, lost: &[&str], survivor: &NodePlan) -> Vec<Action> {
    let run = &facts.world.run;
    let there = |name: &&NodeName| {
        let still = run.gives_up(name);
        still && facts.world.domains.contains_key(name) && !is_blank(facts, name.as_str())
    };
    let lost = run.lost.iter().filter(|name| lost.contains(&name.as_str()));
    let machines: Vec<_> = lost.filter(there).cloned().collect();
    match machines.is_empty() {
        true => vec![Action::Revive(survivor.name.clone())],
        false => machines.into_iter().map(Action::SetAside).collect(),
    }
}

/// How the user gives up all of these.
fn way(facts: &Facts<'_>, lost: &[&str]) -> String {
    let known = |name: &&str| {
        let recorded = facts.recorded.map(|plan| &*plan.nodes);
        recorded.is_none_or(|nodes| nodes.iter().any(|node| node.name.as_str() == *name))
    };
    // `restore` is of the cluster on record, which may have been on its way to more nodes.
    let command = match lost.iter().all(known) {
        true => "restore",
        false => "up",
    };
    way_to_give_up(facts, command, &lost.join(","))
}

/// How somebody goes on with what the survivor has.
fn offer(facts: &Facts<'_>, lost: &[&str], survivor: &NodePlan) -> String {
    format!(
        "; if they are gone for good, {} goes on with what {} has{}",
        way(facts, lost),
        survivor.name,
        revision(facts, survivor)
    )
}

/// Before a backup nobody may be left who has data: what can still be gone on with is, and who cannot serve it has to be named.
fn from_backup(
    facts: &Facts<'_>,
    holders: &[&NodePlan],
    survivor: Option<&NodePlan>,
) -> (Vec<Action>, Option<Refusal>) {
    let refusal = |seen: String, mend: String| {
        let node = None;
        (Vec::new(), Some(Refusal { node, seen, mend }))
    };
    if let Some(survivor) = survivor {
        return refusal(
            format!(
                "{} has etcd's data{}, and a backup has less",
                survivor.name,
                revision(facts, survivor)
            ),
            "`regent restore` without `--from` goes on with that".to_owned(),
        );
    }
    let unnamed: Vec<_> = holders
        .iter()
        .map(|node| &node.name)
        .filter(|name| !facts.world.run.lost.contains(*name))
        .collect();
    if !unnamed.is_empty() {
        let names: Vec<_> = unnamed.iter().map(|name| name.as_str()).collect();
        let names = names.join(",");
        return refusal(
            format!("{names} has etcd's data, of which no member answers"),
            format!("if it is of no use, name its nodes too: `--accept-data-loss {names}`"),
        );
    }
    let machines = holders
        .iter()
        .map(|node| Action::SetAside(node.name.clone()));
    (machines.collect(), None)
}

/// The node that has the most of etcd's data, of those that can serve it: by raft's term and index, as its members say
/// themselves.
fn survivor<'a>(
    facts: &Facts<'a>,
    holders: impl Iterator<Item = &'a NodePlan>,
) -> Option<&'a NodePlan> {
    let etcd = &facts.world.etcd;
    let whole: Vec<_> = holders
        .filter(|node| facts.at(node, Stage::Whole))
        .collect();
    // The first of equals.
    let most = whole.into_iter().rev();
    most.max_by_key(|node| etcd.progress(&node.name))
}

fn revision(facts: &Facts<'_>, node: &NodePlan) -> String {
    let status = facts.world.etcd.statuses.get(&node.name);
    status.map_or(String::new(), |status| {
        format!(", up to revision {}", status.revision)
    })
}

#[cfg(test)]
mod tests;
