//! Rules for silent etcd members while the others have a quorum. None is given up unless the user names it (condition
//! 5).

use regent_infra::provider::{Capabilities, DomainState};
use regent_model::plan::NodePlan;

use super::control_plane::{await_etcd, is_blank};
use super::{Action, Facts, Next};

/// Sets aside the named nodes whose members are still silent after the wait. New nodes replace them, and the old
/// members are then removed as after any lost disk.
pub(super) fn set_aside(facts: &Facts<'_>, next: &mut Next) {
    let run = &facts.observed.run;
    let lost: Vec<_> = silent(facts)
        .filter(|node| run.is_declared_lost(&node.name))
        .filter(|node| facts.observed.domains.contains_key(&node.name))
        .filter(|node| !is_blank(facts, node.name.as_str()))
        .map(|node| Action::SetAside(node.name.clone()))
        .collect();
    match run.waited || lost.is_empty() {
        true => next.actions.extend(lost),
        false => next.actions.push(await_etcd(facts)),
    }
}

/// The ways to continue without the silent members, as a suffix for a refusal's fix.
pub(super) fn alternatives(facts: &Facts<'_>) -> String {
    let (adopted, own): (Vec<_>, Vec<_>) =
        silent(facts).partition(|node| is_running_adopted_node(facts, node));
    let names = |nodes: &[&NodePlan], between: &str| {
        let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
        names.join(between)
    };
    let mut text = String::new();
    if !own.is_empty() {
        text = format!(
            "; to recreate permanently lost nodes, run {}",
            give_up_command(facts, "up", &names(&own, ","))
        );
    }
    if !adopted.is_empty() {
        text.push_str(&format!(
            "; or remove `{}` from `adopted` and run `regent up` to take it out of the cluster",
            names(&adopted, "`, `")
        ));
    }
    text
}

/// True for a running adopted node: regent must not stop its etcd.
fn is_running_adopted_node(facts: &Facts<'_>, node: &NodePlan) -> bool {
    !node.kind().is_installed_by_regent()
        && facts.observed.domain(&node.name) == DomainState::Running
}

/// The command that declares these nodes permanently lost. regent cannot set aside an unreachable server or an adopted
/// node, so those need more from the user.
pub(super) fn give_up_command(facts: &Facts<'_>, command: &str, names: &str) -> String {
    let off = |name: &str| {
        let mut domains = facts.observed.domains.iter();
        domains.any(|(node, state)| node.as_str() == name && *state == DomainState::Off)
    };
    if Capabilities::of(facts.wanted).existing_servers && names.split(',').any(off) {
        return format!(
            "`regent up --lost {names}`, after giving them other servers in cluster.yaml"
        );
    }
    let stays = |node: &&NodePlan| {
        let name = node.name.as_str();
        let is_named = names.split(',').any(|named| named == name);
        is_named && is_running_adopted_node(facts, node) && !is_blank(facts, name)
    };
    let stays = facts.wanted.adopted().filter(stays);
    let stays: Vec<_> = stays.map(|node| node.name.as_str()).collect();
    let text = format!("`regent {command} --accept-data-loss {names}`");
    match stays.is_empty() {
        true => text,
        false => format!(
            "{text}, after saving etcd's data on {} elsewhere and running `kubeadm reset` there",
            stays.join(", ")
        ),
    }
}

/// Planned nodes whose members are silent and not needed for the quorum.
fn silent<'a>(facts: &Facts<'a>) -> impl Iterator<Item = &'a NodePlan> {
    let etcd = &facts.observed.etcd;
    facts.wanted.etcd_nodes().filter(|node| {
        let member = etcd.member(node);
        member.is_some_and(|member| !etcd.answers(member) && etcd.can_lose(member).is_ok())
    })
}

#[cfg(test)]
mod tests {
    use crate::observe::state::ObservedState;
    use crate::planner::fixture::{actions, cluster, name, planned};
    use crate::planner::preview;

    /// m2's member is still silent after the wait.
    fn stuck() -> ObservedState {
        let (_, mut observed) = cluster(3, 0);
        observed.checks.clear();
        observed.run.waited = true;
        observed.etcd.statuses.remove(&name("m2"));
        observed
    }

    #[test]
    fn a_lost_member_is_replaced_before_another_leaves() {
        let (recorded, wanted) = (planned(3, 0), planned(2, 0));
        let mut observed = stuck();
        observed.run.lost.insert(name("m2"));
        // The preview of `up --dry-run` starts before the wait.
        observed.run.waited = false;
        let rounds = preview(&wanted, Some(&recorded), &observed).concat();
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

    /// The wait comes first, and a member that answers stays even if the user names it.
    #[test]
    fn a_member_that_answers_is_never_given_up() {
        let plan = planned(3, 0);
        let mut observed = stuck();
        observed.run.lost = ["m1", "m2"].map(name).into();
        assert_eq!(actions(&plan, &observed), ["set aside m2"]);
        observed.run.waited = false;
        assert_eq!(actions(&plan, &observed), ["await etcd"]);
        // The replacement node is not set aside again.
        observed.run.set_aside.insert(name("m2"));
        assert_eq!(actions(&plan, &observed), ["settle"]);
    }
}
