//! Changes the settings of nodes that are not recreated for it, one node at a time. Timers change in place on every kind
//! of node.
//!
//! The record's plan takes the new settings before any node does. Until a node is done, the record therefore lists every
//! setting that it may have, so that an interrupted change can go on to any plan, also back to the first.

use regent_infra::lab::Record;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{IndexedPlan, NodePlan, Plan};
use regent_store::image::NodeImage;

use crate::actions::dispatch::Reconciler;
use crate::control_loop::{ReconcileTarget, reconcile_to_plan};
use crate::{Action, ReconcileError};

/// Whether a node's settings in the `wanted` plan differ from those in the recorded one, and change in place.
pub(crate) fn differs(now: &IndexedPlan<'_>, wanted: &Plan, node: &NodePlan) -> bool {
    let recorded = now.node(&node.name).filter(|_| node.changes_in_place());
    recorded.is_some_and(|it| {
        it.secrets != node.secrets || now.settings_on(it) != wanted.settings_on(node)
    })
}

/// The nodes whose settings have yet to change, in the plan's order. A node that joins while the timers change is among
/// them, because it starts with those of its peers.
pub(crate) fn pending<'a>(record: &Record, wanted: &'a Plan) -> Vec<&'a NodePlan> {
    let now = record.plan.as_ref().map(Plan::indexed);
    let timers = record.plan.as_ref().map(Plan::timers);
    let is_pending = |node: &&NodePlan| {
        record.reconfiguring.contains_key(&node.name)
            || timers.is_some_and(|now| now.differ_on(wanted.timers(), node))
            || now.as_ref().is_some_and(|now| differs(now, wanted, node))
    };
    wanted.nodes.iter().filter(is_pending).collect()
}

/// Records the settings that the pending nodes have now. Must precede the first change of the recorded plan.
pub(crate) fn begin(site: &Site) -> Result<(), ReconcileError> {
    let record = site.lab.record();
    let Some(now) = &record.plan else {
        return Ok(());
    };
    for node in pending(&record, &site.plan) {
        if !record.reconfiguring.contains_key(&node.name) {
            let settings = match now.node(&node.name) {
                Some(recorded) => now.component_settings(recorded),
                None => {
                    let planned = site.plan.component_settings(node);
                    planned.with_timers_of(&now.component_settings(node))
                }
            };
            site.lab.may_have_settings(&node.name, &settings)?;
        }
    }
    if now.timers().pod_failover != site.plan.timers().pod_failover {
        site.events.note(
            "existing pods keep their tolerations of a lost node, so `podFailover` fully applies to a pod once it is recreated",
        );
    }
    Ok(())
}

/// Gives a node the settings of the site's plan, and waits until the cluster is healthy.
pub(crate) async fn reconfigure(
    site: &Site,
    image: &NodeImage,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let run = Reconciler::new(site, image);
    run.act(&Action::Reconfigure(node.clone())).await?;
    reconcile_to_plan(&run).await?;
    Ok(site.lab.has_planned_settings(node)?)
}

/// Adds the pending nodes to a preview's rounds. Settings change before the version does.
pub(crate) fn foresee(record: &Record, wanted: &Plan, rounds: &mut Vec<Vec<Action>>) {
    let upgrades = |round: &Vec<Action>| matches!(round.first(), Some(Action::Upgrade(_)));
    let at = rounds.iter().position(upgrades).unwrap_or(rounds.len());
    let pending = pending(record, wanted).into_iter();
    let added = pending.map(|node| vec![Action::Reconfigure(node.name.clone())]);
    rounds.splice(at..at, added);
}
