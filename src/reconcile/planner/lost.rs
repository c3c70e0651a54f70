//! Members that do not answer while the others have a quorum. None is given up unless the user says so.

use super::control_plane::{await_etcd, is_blank};
use super::{Action, Facts, Next};
use crate::config::Connect;
use crate::infra::provider::DomainState;
use crate::plan::NodePlan;

/// Nodes that the user gives up, and whose members do not answer in their time, are ended for certain. New ones take their places,
/// and then the members go as those of any lost disk.
pub(super) fn set_aside(facts: &Facts<'_>, next: &mut Next) {
    let run = &facts.world.run;
    let lost: Vec<_> = silent(facts)
        .filter(|node| run.gives_up(&node.name))
        .filter(|node| facts.world.domains.contains_key(&node.name))
        .filter(|node| !is_blank(facts, node.name.as_str()))
        .map(|node| Action::SetAside(node.name.clone()))
        .collect();
    match run.waited || lost.is_empty() {
        true => next.actions.extend(lost),
        false => next.actions.push(await_etcd(facts)),
    }
}

/// How to go on without those that do not answer, as the end of a refusal.
pub(super) fn way_on(facts: &Facts<'_>) -> String {
    let (somebodys, own): (Vec<_>, Vec<_>) =
        silent(facts).partition(|node| is_somebodys(facts, node));
    let names = |nodes: &[&NodePlan], between: &str| {
        let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
        names.join(between)
    };
    let mut way = String::new();
    if !own.is_empty() {
        way = format!(
            "; what is gone for good is made anew by {}",
            way_to_give_up(facts, "up", &names(&own, ","))
        );
    }
    if !somebodys.is_empty() {
        way.push_str(&format!(
            "; or take `{}` out of `adopted`, then `regent up`, and it leaves the cluster",
            names(&somebodys, "`, `")
        ));
    }
    way
}

/// Whether a node's member is nobody's to end but of whoever has set the node up, which runs.
fn is_somebodys(facts: &Facts<'_>, node: &NodePlan) -> bool {
    node.adopted && facts.world.domain(&node.name) == DomainState::Running
}

/// How the user says that these nodes are gone for good. A server that says nothing cannot be set aside, nor one that somebody else has set up.
pub(super) fn way_to_give_up(facts: &Facts<'_>, command: &str, names: &str) -> String {
    let off = |name: &str| {
        let mut domains = facts.world.domains.iter();
        domains.any(|(node, state)| node.as_str() == name && *state == DomainState::Off)
    };
    if facts.wanted.connect == Connect::Machines && names.split(',').any(off) {
        return format!("`regent up --lost {names}`, once the file names other servers for them");
    }
    let stays = |node: &&NodePlan| {
        let name = node.name.as_str();
        let is_named = names.split(',').any(|named| named == name);
        is_named && is_somebodys(facts, node) && !is_blank(facts, name)
    };
    let stays = facts.wanted.adopted().filter(stays);
    let stays: Vec<_> = stays.map(|node| node.name.as_str()).collect();
    let way = format!("`regent {command} --accept-data-loss {names}`");
    match stays.is_empty() {
        true => way,
        false => format!(
            "{way}, once etcd's data on {} is saved elsewhere and `kubeadm reset` was run there",
            stays.join(", ")
        ),
    }
}

/// Planned nodes whose members do not answer and can be done without.
fn silent<'a>(facts: &Facts<'a>) -> impl Iterator<Item = &'a NodePlan> {
    let etcd = &facts.world.etcd;
    facts.wanted.etcd_nodes().filter(|node| {
        let member = etcd.member(node);
        member.is_some_and(|member| !etcd.answers(member) && etcd.can_lose(member).is_ok())
    })
}

#[cfg(test)]
mod tests {
    use crate::reconcile::observe::state::ObservedState;
    use crate::reconcile::planner::fixture::{actions, cluster, name, planned};
    use crate::reconcile::planner::preview;

    /// m2's member does not answer, in its time, and the file has one node less.
    fn stuck() -> ObservedState {
        let (_, mut world) = cluster(3, 0);
        world.checks.clear();
        world.run.waited = true;
        world.etcd.statuses.remove(&name("m2"));
        world
    }

    #[test]
    fn who_is_given_up_makes_way_for_others() {
        let (recorded, wanted) = (planned(3, 0), planned(2, 0));
        let mut world = stuck();
        world.run.lost.insert(name("m2"));
        // As `up --dry-run` foresees it.
        world.run.waited = false;
        let rounds = preview(&wanted, Some(&recorded), &world).concat();
        let order: Vec<_> = rounds.iter().map(ToString::to_string).collect();
        assert_eq!(
            order,
            [
                "configure lb1",
                "await etcd",
                "set aside m2",
                "start m2",
                "configure m2",
                "forget member m2",
                "delete node m2",
                "drain m3",
                "forget member m3",
                "remove m3",
                "delete node m3",
                "configure m1",
                "connectivity",
                "join control plane m2",
                "settle"
            ]
        );
    }

    /// Time comes first, and whoever answers stays, named or not.
    #[test]
    fn nobody_is_given_up_who_answers() {
        let plan = planned(3, 0);
        let mut world = stuck();
        world.run.lost = ["m1", "m2"].map(name).into();
        assert_eq!(actions(&plan, &world), ["set aside m2"]);
        world.run.waited = false;
        assert_eq!(actions(&plan, &world), ["await etcd"]);
        // What is new by now is not ended again.
        world.run.set_aside.insert(name("m2"));
        assert_eq!(actions(&plan, &world), ["settle"]);
    }
}
