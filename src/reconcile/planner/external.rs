//! Rules for an external etcd, which is set up before the control plane. Control-plane nodes then hold no etcd data, so
//! a lost one is recreated as long as another has the cluster's keys.

use regent_model::plan::{NodePlan, NodeRole};

use super::{Action, Facts, Next, RefusalKind, ResetReason, control_plane, leave, lost};
use crate::observe::state::Stage;

/// Waits for an existing etcd's quorum. regent never changes that etcd, and does nothing without it.
pub(super) fn await_existing(facts: &Facts<'_>, next: &mut Next) {
    let etcd = &facts.observed.etcd;
    if etcd.quorum || facts.observed.etcd_answers_only_api_servers(facts.wanted) {
        return;
    }
    if !facts.observed.run.waited {
        next.actions.push(Action::AwaitEtcd(Vec::new()));
        return;
    }
    match etcd.members {
        None => next.refuse(RefusalKind::ExistingEtcdUnreachable {
            has_client_certificate: facts.wanted.etcd_client().is_some(),
        }),
        Some(_) => next.refuse(RefusalKind::ExistingEtcdWithoutQuorum {
            silent: &etcd.silent(),
        }),
    }
}

/// Repairs control-plane nodes that have no etcd member, before any node joins.
pub(super) fn repair_api_servers(facts: &Facts<'_>, next: &mut Next) {
    let servers = || facts.control_plane().filter(|node| node.external_etcd);
    let has_keys = |node: &NodePlan| {
        facts.shows(node, |guest| guest.kubeadm.restorable(node)) && !facts.is_foreign(node)
    };
    let lost =
        servers().next().is_some() && !facts.data_may_be_hidden() && !servers().any(has_keys);
    if lost && let Some(evidence) = facts.evidence().or_else(|| evidence_of_writes(facts)) {
        let lost = RefusalKind::ClusterKeysLost {
            evidence: &evidence,
        };
        next.refusals
            .push(leave::refuse_unlisted_data(facts).unwrap_or_else(|| lost.into()));
        return;
    }
    for node in servers() {
        let name = node.name.clone();
        match facts.observed.stage(node) {
            Some(Stage::Whole | Stage::Partial)
                if facts.is_foreign(node) && facts.healthy_control_plane().is_some() =>
            {
                next.reset(node, ResetReason::OtherClustersKeys);
            }
            Some(Stage::Partial) if has_keys(node) => next.actions.push(Action::Restore(name)),
            Some(Stage::Partial) if facts.healthy_control_plane().is_some() || lost => {
                next.reset(node, ResetReason::KeysMissing);
            }
            Some(Stage::Blank) if facts.api_node(&name).is_some() => {
                next.actions.push(Action::DeleteNode(name));
            }
            _ => {}
        }
    }
    // One node at a time, because a renewal briefly stops its API server.
    let client_certificate = facts.wanted.etcd_client();
    let other = servers().find(|node| {
        let guest = facts
            .guest(node)
            .filter(|_| facts.is_at_stage(node, Stage::Whole));
        client_certificate.is_some()
            && guest.is_some_and(|guest| guest.etcd_client.as_ref() != client_certificate)
    });
    next.act_on(other, Action::Renew);
}

/// Describes the evidence that a cluster has written to an external etcd that regent manages.
fn evidence_of_writes(facts: &Facts<'_>) -> Option<String> {
    let mut statuses = facts.observed.etcd.statuses.iter();
    let (node, _) = statuses.find(|(_, status)| status.revision > 1)?;
    let own = facts.wanted.existing_etcd.is_none();
    own.then(|| format!("etcd on {node} has a cluster's data"))
}

/// Creates etcd's first member. The others join like any later member, so that etcd is never half bootstrapped.
pub(super) fn bootstrap(facts: &Facts<'_>, next: &mut Next) {
    let (etcd, role) = (&facts.observed.etcd, NodeRole::Etcd);
    let is_new = etcd.members.is_none() && control_plane::without_data(facts, role);
    if is_new && next.refusals.is_empty() && !facts.ca_node_unreachable() {
        // Condition 4: if the first node failed, another one would create a second cluster.
        let first = facts
            .nodes_with_role(role)
            .next()
            .filter(|node| node.number == 1);
        next.act_on(first, Action::FoundEtcd);
    }
}

/// Joins the other members. etcd admits them one at a time.
pub(super) fn join(facts: &Facts<'_>, next: &mut Next) {
    let etcd = &facts.observed.etcd;
    let outside = facts
        .nodes_with_role(NodeRole::Etcd)
        .filter(|node| facts.is_at_stage(node, Stage::Blank));
    let outside = outside.filter(|_| etcd.quorum);
    let silent = etcd.silent();
    for name in outside.map(|node| node.name.clone()) {
        match silent.is_empty() {
            true => next.actions.push(Action::JoinEtcd(name)),
            false => next.refuse(RefusalKind::EtcdJoinBlocked {
                node: &name,
                silent: &silent,
                alternatives: &lost::alternatives(facts),
            }),
        }
    }
}

#[cfg(test)]
mod tests;
