//! Finds the nodes whose flags, patches, files, timers or encryption have yet to change, and what they have now.
//!
//! The record's plan takes the new settings before any node does. Until a node is done, the record therefore lists every
//! setting that it may have, so that an interrupted change can go on to any plan, also back to the first.

use regent_infra::lab::Record;
use regent_infra::site::Site;
use regent_model::plan::{ComponentSettings, IndexedPlan, NodePlan, NodeRole, Plan};

use crate::ReconcileError;

/// A node whose settings have yet to change.
#[derive(Debug, Clone)]
pub(crate) struct Pending<'a> {
    /// The node in the wanted plan.
    pub(crate) node: &'a NodePlan,
    /// The settings that it may have now, oldest first.
    pub(crate) possible: Vec<ComponentSettings>,
}

impl Pending<'_> {
    /// Whether an unfinished change may have given the node settings that `cluster.yaml` no longer has.
    pub(crate) fn has_withdrawn_settings(&self, wanted: &Plan) -> bool {
        let wanted = wanted.component_settings(self.node);
        self.possible.iter().skip(1).any(|given| *given != wanted)
    }
}

/// Whether a node has other settings in the `wanted` plan than it has as `recorded`, apart from the timers.
pub(crate) fn differs(now: &Plan, recorded: &NodePlan, wanted: &Plan, node: &NodePlan) -> bool {
    recorded.secrets != node.secrets || now.settings_on(recorded) != wanted.settings_on(node)
}

/// A node's settings in the plan `now`, if they must change. A new node counts as having those of its peers: it may get
/// them from a peer or from kubelet's ConfigMap, and applying a difference twice changes nothing.
fn outdated_settings(
    now: &IndexedPlan<'_>,
    wanted: &Plan,
    node: &NodePlan,
) -> Option<ComponentSettings> {
    let as_new = || NodePlan {
        settings: now.settings(node),
        secrets: match node.role {
            NodeRole::ControlPlane => now.secrets(),
            _ => node.secrets,
        },
        ..node.clone()
    };
    let recorded = now.node(&node.name).cloned().unwrap_or_else(as_new);
    let changes =
        differs(now, &recorded, wanted, node) || now.timers().differ_on(wanted.timers(), node);
    changes.then(|| now.component_settings(&recorded))
}

/// The nodes whose settings differ from the recorded ones or that an unfinished change has left, in the wanted plan's order.
pub(crate) fn pending<'a>(record: &Record, wanted: &'a Plan) -> Vec<Pending<'a>> {
    let Some(now) = &record.plan.as_ref().map(Plan::indexed) else {
        return Vec::new();
    };
    let pending = wanted.nodes.iter().filter_map(|node| {
        if let Some(possible) = record.reconfiguring.get(&node.name).cloned() {
            return Some(Pending { node, possible });
        }
        let mut possible = vec![outdated_settings(now, wanted, node)?];
        // Up to release 0.2, only its fingerprint shows that a lab's node has not had its turn in an unfinished change.
        let recorded = now.node(&node.name);
        let lagging = recorded.filter(|it| now.settings_on(it) != now.settings(it));
        if let Some((recorded, before)) = lagging.zip(record.before()) {
            possible.insert(0, before.component_settings(recorded));
        }
        Some(Pending { node, possible })
    });
    pending.collect()
}

/// Records the settings that the pending nodes have now, and returns those nodes. Must precede the first change of the
/// recorded plan.
pub(crate) fn begin(site: &Site) -> Result<Vec<Pending<'_>>, ReconcileError> {
    let record = site.lab.record();
    let pending = pending(&record, &site.plan);
    for Pending { node, possible } in &pending {
        for settings in possible {
            site.lab.may_have_settings(&node.name, settings)?;
        }
    }
    let pod_failover = record.plan.map(|now| now.timers().pod_failover);
    if pod_failover.is_some_and(|now| now != site.plan.timers().pod_failover) {
        site.events.note(
            "existing pods keep their tolerations of a lost node, so `podFailover` fully applies to a pod once it is recreated",
        );
    }
    Ok(pending)
}
