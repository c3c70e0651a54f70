//! Rules for etcd without a quorum. Members get time to come back, and none is given up unless the user names it
//! (condition 5).

use regent_clients::etcd::{self, Member};
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;

use super::control_plane::{await_etcd, is_blank, restore};
use super::lost::give_up_command;
use super::refusal::QuorumLoss;
use super::{Action, Facts, Next, RefusalKind, leave};
use crate::observe::state::Stage;
use crate::observe::state::etcd::{Database, MemberDisk};

/// Handles an etcd that has data, on the nodes `holders`, but no quorum.
pub(super) fn recover(facts: &Facts<'_>, next: &mut Next, holders: &[&NodePlan]) {
    for node in holders {
        if facts.is_at_stage(node, Stage::Partial) {
            restore(facts, next, node);
        }
    }
    leave::start(facts, next);
    if !next.actions.is_empty() || !next.refusals.is_empty() {
        return;
    }
    let (etcd, waited) = (&facts.observed.etcd, facts.observed.run.waited);
    let mut voters: Vec<_> = etcd
        .voters()
        .map(|member| (node_of(facts, member), member))
        .collect();
    voters.sort_unstable_by_key(|(name, _)| order(facts, name));
    let unplanned = unplanned(facts);
    if !unplanned.is_empty() && waited {
        next.refuse(RefusalKind::QuorumNeedsUnlistedNodes { nodes: &unplanned });
        return;
    }
    let names = voters.iter().map(|(name, _)| *name);
    let blank: Vec<_> = names.filter(|name| is_blank(facts, name)).collect();
    let (voting, needed) = (voters.len(), voters.len() / 2 + 1);
    // Waiting cannot bring back members that have lost their data.
    if voting - blank.len() < needed && !blank.is_empty() && unplanned.is_empty() {
        let left = voters.iter().filter(|(name, _)| !blank.contains(name));
        let silent = left.clone().filter(|(_, member)| !etcd.answers(member));
        let silent: Vec<_> = silent.map(|(name, _)| *name).collect();
        // With a single survivor, there is no data to compare.
        if left.count() > 1 && awaits_silent_member(facts, next, &silent) {
            return;
        }
        let loss = QuorumLoss::DisksLost {
            nodes: &blank,
            voting,
        };
        // A named member that stays silent could come back with its data, so it counts as lost too.
        let lost = voters.iter().map(|(name, _)| *name).filter(|name| {
            blank.contains(name) || (silent.contains(name) && is_named(facts, name))
        });
        let lost: Vec<_> = lost.collect();
        return continue_without(facts, next, holders, &lost, loss);
    }
    if !waited {
        next.actions.push(await_etcd(facts));
        return;
    }
    if etcd.members.is_none() {
        return recover_without_answers(facts, next, holders);
    }
    let silent = voters.iter().filter(|(_, member)| !etcd.answers(member));
    let silent: Vec<_> = silent.map(|(name, _)| *name).collect();
    let loss = QuorumLoss::MembersSilent(&silent);
    // A silent member's database may be the best that is left.
    let kept = best_to_keep(facts, holders).filter(|node| is_sound(facts, node));
    let mut lost = silent.clone();
    lost.retain(|name| silent.len() == 1 || kept.is_none_or(|node| node.name.as_str() != *name));
    continue_without(facts, next, holders, &lost, loss);
}

/// Nodes in no plan that may run the missing members. An unfinished `up` created them. If no member list is available,
/// leaving nodes count too.
fn unplanned<'a>(facts: &Facts<'a>) -> Vec<&'a str> {
    let etcd = &facts.observed.etcd;
    if etcd.members.is_none() {
        return leave::unlisted_holders(facts, NodePlan::has_member);
    }
    let plans: Vec<_> = facts.recorded.into_iter().chain([facts.wanted]).collect();
    let mut missing = etcd.unplanned(&plans);
    missing.retain(|member| !member.learner && !etcd.answers(member));
    let names = missing.into_iter().map(|member| member.name.as_str());
    // A member that never started has no name.
    names
        .filter(|name| !name.is_empty() && !is_named(facts, name))
        .filter(|name| order(facts, name) == usize::MAX)
        .collect()
}

/// Handles an etcd in which no member answers. That includes a lone survivor after a reboot: etcd serves no client
/// until it has reached a quorum (`ReadyNotify` in its `server/embed/serve.go`). The plan then stands in for the member
/// list.
fn recover_without_answers(facts: &Facts<'_>, next: &mut Next, holders: &[&NodePlan]) {
    // An API that answers has a quorum behind it. No member may be given up because a port is closed to regent.
    if facts.observed.api.observation().is_some() {
        next.refuse(RefusalKind::EtcdPortClosed);
        return;
    }
    let run = &facts.observed.run;
    let Some(kept) = best_to_keep(facts, holders) else {
        return continue_without(facts, next, holders, &[], QuorumLoss::NoAnswer);
    };
    let others = facts
        .wanted
        .etcd_nodes()
        .filter(|node| node.name != kept.name);
    let mut lost: Vec<_> = others.map(|node| node.name.as_str()).collect();
    // The plan has a single member, and no longer lists the lost servers.
    if lost.is_empty() {
        let gone = run.lost.iter().map(NodeName::as_str);
        lost.extend(gone.filter(|name| order(facts, name) == usize::MAX));
    }
    if lost.is_empty() && !run.backup && is_sound(facts, kept) && has_crashed(facts, kept) {
        // The only member gives up its write-ahead log, and continues from its database.
        let (node, findings) = (&kept.name, &describe_disks(facts, holders));
        return match run.is_declared_lost(node) {
            true => next.actions.push(Action::Revive(node.clone())),
            false => next.refuse(RefusalKind::OnlyMemberCrashed {
                name: node,
                findings,
            }),
        };
    }
    continue_without(facts, next, holders, &lost, QuorumLoss::NoAnswer);
}

/// Whether regent has seen a node's member exit over its data.
fn has_crashed(facts: &Facts<'_>, node: &NodePlan) -> bool {
    let disk = facts.observed.etcd.disks.get(&node.name);
    disk.is_some_and(|disk| disk.crash.is_some())
}

/// The best survivor that the user has not given up. Failing that, a sound one that the user should keep after all.
fn best_to_keep<'a>(facts: &Facts<'a>, holders: &[&'a NodePlan]) -> Option<&'a NodePlan> {
    let (run, holders) = (&facts.observed.run, holders.iter().copied());
    let left = holders
        .clone()
        .filter(|node| !run.is_declared_lost(&node.name));
    survivor(facts, left).or_else(|| survivor(facts, holders.filter(|node| is_sound(facts, node))))
}

/// Whether regent has checked a node's database, and found it sound.
fn is_sound(facts: &Facts<'_>, node: &NodePlan) -> bool {
    let database = facts.observed.etcd.database(&node.name);
    matches!(database, Some(Database::Sound(_)))
}

/// Waits or refuses, and returns true, if a silent member may have newer data than the others. After the wait, the user
/// must name each member that is still silent.
fn awaits_silent_member(facts: &Facts<'_>, next: &mut Next, silent: &[&str]) -> bool {
    let run = &facts.observed.run;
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
    next.refuse(RefusalKind::SilentMemberMayBeNewer {
        nodes: &unnamed,
        command: &command_for(facts, &unnamed),
    });
    true
}

/// Whether the user accepts the loss of this node's data.
fn is_named(facts: &Facts<'_>, name: &str) -> bool {
    let mut lost = facts.observed.run.lost.iter();
    lost.any(|lost| lost.as_str() == name)
}

/// The node's position in the plan, or `usize::MAX` if it is not planned.
fn order(facts: &Facts<'_>, name: &str) -> usize {
    let mut nodes = facts.wanted.nodes.iter();
    let at = nodes.position(|node| node.name.as_str() == name);
    at.unwrap_or(usize::MAX)
}

/// The name of a member's node: by peer address, or else the member's own name.
fn node_of<'a>(facts: &Facts<'a>, member: &'a Member) -> &'a str {
    let at = |node: &&NodePlan| etcd::peer_url(node.address) == member.peer;
    let node = facts.wanted.etcd_nodes().find(at);
    node.map_or(&member.name, |node| node.name.as_str())
}

/// Continues with the surviving data if the user has named every lost member. Otherwise refuses with `loss`.
fn continue_without(
    facts: &Facts<'_>,
    next: &mut Next,
    holders: &[&NodePlan],
    lost: &[&str],
    loss: QuorumLoss<'_>,
) {
    let run = &facts.observed.run;
    let is_lost = |node: &NodePlan| {
        let silent = facts.observed.etcd.progress(&node.name).is_none();
        lost.contains(&node.name.as_str()) || (silent && run.is_declared_lost(&node.name))
    };
    let (etcd, findings) = (&facts.observed.etcd, &describe_disks(facts, holders));
    let is_unchecked = |node: &&NodePlan| {
        let database = etcd.database(&node.name);
        matches!(database, Some(Database::Unchecked(_))) && !run.is_declared_lost(&node.name)
    };
    if holders.iter().any(is_unchecked) {
        return next.refuse(RefusalKind::DatabaseUnchecked { findings });
    }
    let others = holders.iter().copied().filter(|node| !is_lost(node));
    // No disk is set aside until a survivor answers. If no member can answer, the survivor's disk is read first.
    let answers = |node: &&NodePlan| {
        let blank = lost.iter().all(|name| is_blank(facts, name));
        blank || etcd.members.is_none() || etcd.revision_of(&node.name).is_some()
    };
    let survivor = survivor(facts, others).filter(answers);
    if run.backup {
        return from_backup(facts, next, holders, survivor);
    }
    if let Some(survivor) = survivor
        && !lost.is_empty()
        && lost.iter().all(|name| is_named(facts, name))
    {
        return next.actions.extend(give_up(facts, lost, survivor));
    }
    if are_all_damaged(facts, holders) {
        let names: Vec<_> = holders.iter().map(|node| node.name.as_str()).collect();
        let command = "restore --from FILE --identity KEY";
        let command = give_up_command(facts, command, &names.join(","));
        let is_stacked = facts.control_plane().all(|node| !node.external_etcd);
        let restore = is_stacked.then_some(&*command);
        return next.refuse(RefusalKind::AllDatabasesDamaged { findings, restore });
    }
    let named_by_mistake = || {
        let sound = best_to_keep(facts, holders).filter(|node| is_sound(facts, node));
        sound.filter(|node| !lost.contains(&node.name.as_str()))
    };
    let advised = survivor
        .or_else(named_by_mistake)
        .filter(|_| !lost.is_empty());
    let recovery = advised.map(|node| (command_for(facts, lost), describe_data(facts, node)));
    next.refuse(RefusalKind::NoQuorum {
        loss,
        findings,
        recovery: recovery
            .as_ref()
            .map(|(command, data)| (&**command, &**data)),
    });
}

/// Whether every member's node answers, and none has a sound database.
fn are_all_damaged(facts: &Facts<'_>, holders: &[&NodePlan]) -> bool {
    let is_useless = |node: &NodePlan| {
        let database = facts.observed.etcd.database(&node.name);
        matches!(database, Some(Database::Damaged(_))) || is_blank(facts, node.name.as_str())
    };
    !holders.is_empty() && facts.wanted.etcd_nodes().all(is_useless)
}

/// What regent has found on each checked disk, as a suffix for a refusal's problem.
fn describe_disks(facts: &Facts<'_>, holders: &[&NodePlan]) -> String {
    let describe = |node: &&NodePlan| {
        let name = &node.name;
        let MemberDisk { database, crash } = facts.observed.etcd.disks.get(name)?;
        Some(match (database, crash) {
            (Database::Damaged(_), _) | (_, None) => format!("; {name}: {database}"),
            (_, Some(error)) => format!("; {name}: etcd exits ({error}), and {database}"),
        })
    };
    holders.iter().filter_map(describe).collect()
}

/// Sets aside the lost nodes that could still come back. Once none is left, restarts etcd from the survivor's data.
fn give_up(facts: &Facts<'_>, lost: &[&str], survivor: &NodePlan) -> Vec<Action> {
    let run = &facts.observed.run;
    let there = |name: &&NodeName| {
        let still = run.is_declared_lost(name);
        still && facts.observed.domains.contains_key(name) && !is_blank(facts, name.as_str())
    };
    let lost = run.lost.iter().filter(|name| lost.contains(&name.as_str()));
    let machines: Vec<_> = lost.filter(there).cloned().collect();
    match machines.is_empty() {
        true => vec![Action::Revive(survivor.name.clone())],
        false => machines.into_iter().map(Action::SetAside).collect(),
    }
}

/// The command with which the user gives up these nodes.
fn command_for(facts: &Facts<'_>, lost: &[&str]) -> String {
    let known = |name: &&str| {
        let recorded = facts.recorded.map(|plan| &*plan.nodes);
        recorded.is_none_or(|nodes| nodes.iter().any(|node| node.name.as_str() == *name))
    };
    // `restore` works on the recorded plan, which lacks the nodes of an unfinished scale-up.
    let command = match lost.iter().all(known) {
        true => "restore",
        false => "up",
    };
    give_up_command(facts, command, &lost.join(","))
}

/// Prepares a restore from a backup. Refuses if a survivor can serve its data, or if the user has not named every node
/// that has data.
fn from_backup(
    facts: &Facts<'_>,
    next: &mut Next,
    holders: &[&NodePlan],
    survivor: Option<&NodePlan>,
) {
    if let Some(survivor) = survivor {
        let data = &describe_data(facts, survivor);
        return next.refuse(RefusalKind::DataIsNewerThanBackup { data });
    }
    let names = holders.iter().map(|node| &node.name);
    let mut unnamed: Vec<_> = names.clone().map(NodeName::as_str).collect();
    unnamed.retain(|name| !is_named(facts, name));
    match unnamed.is_empty() {
        true => next.actions.extend(names.cloned().map(Action::SetAside)),
        false => next.refuse(RefusalKind::BackupWouldReplaceData { nodes: &unnamed }),
    }
}

/// The fully joined node with the newest etcd data, by revision and then by raft term and index. A database that is
/// damaged, or could not be checked, does not count.
fn survivor<'a>(
    facts: &Facts<'a>,
    holders: impl Iterator<Item = &'a NodePlan>,
) -> Option<&'a NodePlan> {
    let etcd = &facts.observed.etcd;
    let joined: Vec<_> = holders
        .filter(|node| facts.is_at_stage(node, Stage::Whole))
        .filter(|node| etcd.database(&node.name).is_none() || is_sound(facts, node))
        .collect();
    // On a tie, the first node wins.
    let most = joined.into_iter().rev();
    most.max_by_key(|node| {
        let (name, starts) = (&node.name, !has_crashed(facts, node));
        (etcd.revision_of(name), etcd.progress(name), starts)
    })
}

/// Names a node's etcd data in a message, with its revision if known.
fn describe_data(facts: &Facts<'_>, node: &NodePlan) -> String {
    let name = &node.name;
    match facts.observed.etcd.revision_of(name) {
        Some(revision) => format!("the data on {name} (up to revision {revision})"),
        None => format!("the data on {name}"),
    }
}

#[cfg(test)]
mod tests;
