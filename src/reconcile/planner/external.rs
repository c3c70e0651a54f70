//! Where etcd is external it comes first, and control-plane nodes have nothing that it has: one that is lost is made anew, as
//! long as another has the cluster's keys.

use super::{Action, Facts, Next, Refusal, control_plane, leave, lost};
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::observe::state::Stage;

/// An etcd that existed before: regent does nothing to it, and nothing without it.
pub(super) fn await_existing(facts: &Facts<'_>, next: &mut Next) {
    let etcd = &facts.world.etcd;
    if etcd.quorum {
        return;
    }
    if !facts.world.run.waited {
        next.actions.push(Action::AwaitEtcd(Vec::new()));
        return;
    }
    let unnamed = facts.wanted.etcd_client().is_none();
    let seen = match &etcd.members {
        None if unnamed => "none of the endpoints of `etcd.external` answers, or no control-plane node has a certificate that it takes (`caFile`, `certFile` and `keyFile` there name one)".to_owned(),
        None => "none of the endpoints of `etcd.external` answers, or none takes the client's certificate".to_owned(),
        Some(_) => format!("etcd has no quorum: {} does not answer", etcd.silent().join(", ")),
    };
    next.refusals.push(Refusal {
        node: None,
        seen,
        mend: "regent only looks at an etcd that it has not made: see that it runs and that nodes reach it, then `regent up`".to_owned(),
    });
}

/// What must be done to control-plane nodes without a member before anybody joins.
pub(super) fn settle_servers(facts: &Facts<'_>, next: &mut Next) {
    let servers = || facts.control_plane().filter(|node| node.external_etcd);
    let has_keys = |node: &NodePlan| {
        let guest = facts.guest(node);
        guest.is_some_and(|guest| guest.kubeadm.restorable(node)) && !facts.foreign(node)
    };
    let lost = servers().next().is_some() && !facts.withheld() && !servers().any(has_keys);
    if let Some(evidence) = facts.evidence().or_else(|| written(facts)).filter(|_| lost) {
        let lost = Refusal {
            node: None,
            seen: format!(
                "no control-plane node has the cluster's keys, and yet {evidence}: they are lost"
            ),
            mend: "put a control-plane node's disk back if you have it; a new, empty cluster is made by `regent down` and `regent up`"
                .to_owned(),
        };
        next.refusals.push(leave::elsewhere(facts).unwrap_or(lost));
        return;
    }
    let api = facts.world.api.seen();
    for node in servers() {
        let name = node.name.clone();
        match facts.world.stage(node) {
            Some(Stage::Whole | Stage::Partial)
                if facts.foreign(node) && facts.sound().is_some() =>
            {
                next.reset(node, "it has the keys of another cluster");
            }
            Some(Stage::Partial) if has_keys(node) => next.actions.push(Action::Restore(name)),
            Some(Stage::Partial) if facts.sound().is_some() || lost => {
                next.reset(node, "it lacks keys of the cluster's");
            }
            Some(Stage::Blank) if api.is_some_and(|api| api.node(&name).is_some()) => {
                next.actions.push(Action::DeleteNode(name));
            }
            _ => {}
        }
    }
    // One after the other: it ends the node's API server for a moment.
    let shown = facts.wanted.etcd_client();
    let other = servers().find(|node| {
        let guest = facts.guest(node).filter(|_| facts.at(node, Stage::Whole));
        shown.is_some() && guest.is_some_and(|guest| guest.etcd_client.as_ref() != shown)
    });
    next.actions
        .extend(other.map(|node| Action::Renew(node.name.clone())));
}

/// Whether somebody has written to an etcd that nobody else uses.
fn written(facts: &Facts<'_>) -> Option<String> {
    let mut said = facts.world.etcd.statuses.iter();
    let (node, _) = said.find(|(_, status)| status.revision > 1)?;
    let own = facts.wanted.existing_etcd.is_none();
    own.then(|| format!("etcd on {node} has a cluster's data"))
}

/// etcd's first member. The others join it as they would later, so that there is never one that is half founded.
pub(super) fn found(facts: &Facts<'_>, next: &mut Next) {
    let (etcd, role) = (&facts.world.etcd, NodeRole::Etcd);
    let nobody = etcd.members.is_none() && control_plane::without_data(facts, role);
    if nobody && next.refusals.is_empty() && !facts.dark() {
        // Another one would begin beside what has failed there.
        let first = facts.with(role).next().filter(|node| node.number == 1);
        next.actions
            .extend(first.map(|node| Action::FoundEtcd(node.name.clone())));
    }
}

/// The other members: etcd lets them in one by one.
pub(super) fn join(facts: &Facts<'_>, next: &mut Next) {
    let etcd = &facts.world.etcd;
    let outside = facts
        .with(NodeRole::Etcd)
        .filter(|node| facts.at(node, Stage::Blank));
    let outside = outside.filter(|_| etcd.quorum);
    let silent = etcd.silent();
    for name in outside.map(|node| node.name.clone()) {
        match silent.is_empty() {
            true => next.actions.push(Action::JoinEtcd(name)),
            false => next
                .refusals
                .push(Refusal::to_join(name, &silent, &lost::way_on(facts))),
        }
    }
}

#[cfg(test)]
mod tests;
