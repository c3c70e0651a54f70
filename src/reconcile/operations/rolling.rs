//! `up` as a whole: reconciles the cluster, then reconfigures or recreates, one at a time, the nodes whose size, flags,
//! Kubernetes version or image has changed.

use std::collections::BTreeSet;
use std::time::Duration;

use regent_clients::kubernetes::API_RETRY_TIMEOUT;
use regent_infra::provider::{Boot, Capabilities};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use regent_store::image::NodeImage;

use crate::actions::dispatch::Reconciler;
use crate::actions::{etcd_patch, in_place};
use crate::control_loop::{
    Outcome, ReconcileTarget, check_reachable, reconcile_to_plan, reconcile_until_api_answers,
    recorded,
};
use crate::lookup::list_nodes;
use crate::operations::after_failure::clean_up_on_error;
use crate::operations::replace::{self, recreate};
use crate::operations::{reconfiguration, recreation, rotate, upgrade};
use crate::preflight::{self, Request};
use crate::{Action, ReconcileError, confirm, lab_services};

/// The losses and risks that the user accepts for one `up`.
#[derive(Debug, Clone, Default)]
pub struct UpOptions {
    /// Nodes to replace if their etcd members do not answer and the others have a quorum.
    pub lost: BTreeSet<NodeName>,
    /// Whether to upgrade although clients use an API that the next Kubernetes version does not serve.
    pub removed_apis: bool,
    /// Whether to recreate nodes that match the plan but boot another image.
    pub renewal: bool,
}

/// Brings the cluster from any state to the site's plan. All other changes come before an upgrade. `image` has the
/// plan's version. Runs on the lab's runtime.
///
/// # Errors
/// When a step fails, or a node that needs recreating cannot be replaced.
pub async fn up(
    site: &Site,
    image: &NodeImage,
    options: &UpOptions,
) -> Result<Outcome, ReconcileError> {
    check_reachable(site.lab.paths(), &site.plan)?;
    let mut request = options.request(&site.plan);
    if options.renewal {
        let (_, replaceable) = on_other_images(site, image).await?;
        request.recreate = replaceable.iter().map(|node| node.name.clone()).collect();
    }
    // This comes before any repair: an API server that is recreated forgets which removed APIs clients asked for.
    Box::pin(preflight::require(site, &request)).await?;
    upgrade::warn_if_cluster_is_newer(site, &site.plan).await;
    let result = Box::pin(carry_out(site, image, options, &request)).await;
    clean_up_on_error(site, result).await
}

/// Refuses what [`up`] would refuse for the `wanted` plan until the user acts. Needs no image, and changes nothing.
pub async fn check_before_build(
    site: &Site,
    wanted: &Plan,
    options: &UpOptions,
) -> Result<(), ReconcileError> {
    Box::pin(preflight::check_before_build(
        site,
        &options.request(wanted),
    ))
    .await
}

impl UpOptions {
    fn request<'a>(&self, wanted: &'a Plan) -> Request<'a> {
        Request {
            renewal: self.renewal,
            removed_apis: self.removed_apis,
            lost: self.lost.clone(),
            ..Request::to(wanted)
        }
    }
}

/// [`up`] after its preflight.
async fn carry_out(
    site: &Site,
    image: &NodeImage,
    options: &UpOptions,
    request: &Request<'_>,
) -> Result<Outcome, ReconcileError> {
    let record = site.lab.record();
    let now = record
        .plan
        .filter(|now| now.kubernetes != site.plan.kubernetes);
    let mut outcome = match now.zip(record.image) {
        Some((now, before)) => {
            // A rollback follows a failed upgrade, so it cannot wait for a healthy cluster first.
            let forward = now.kubernetes < site.plan.kubernetes;
            let mut lost = options.lost.clone();
            if forward {
                let mut as_it_is = site.clone();
                as_it_is.plan.kubernetes = now.kubernetes;
                Box::pin(roll_out(&as_it_is, &before, &std::mem::take(&mut lost))).await?;
                let refusals =
                    upgrade::obstacles(&as_it_is, &site.plan, options.removed_apis).await?;
                // The repairs may have brought back an API that the first preflight could not ask.
                Box::pin(preflight::require_with(site, request, refusals)).await?;
                Box::pin(in_place::try_new_version(site, &before, image)).await?;
                Box::pin(etcd_patch::before_upgrade(&as_it_is, &site.plan, image)).await?;
                site.lab.record_initial_plan(&as_it_is.plan)?;
            } else if site.plan.hosts().next().is_some() {
                // Done first: later, the newer version would look like an upgrade by the cluster's owner, which is
                // kept.
                let run = Reconciler::new(site, image);
                run.act(&Action::Configuration).await?;
            }
            upgrade::begin(site, image)?;
            Box::pin(roll_out(site, image, &lost)).await?
        }
        None => Box::pin(roll_out(site, image, &options.lost)).await?,
    };
    if options.renewal && Box::pin(renew(site, image)).await? == Outcome::Changed {
        outcome = Outcome::Changed;
    }
    if Box::pin(confirm(site)).await? == Outcome::Changed {
        outcome = Outcome::Changed;
    }
    site.lab.record_final_plan(&site.plan)?;
    Ok(outcome)
}

/// The nodes that boot another image than this one: those that cannot be replaced, and those that can.
async fn on_other_images<'a>(
    site: &'a Site,
    image: &NodeImage,
) -> Result<(Vec<&'a NodePlan>, Vec<&'a NodePlan>), ReconcileError> {
    let mut old = Vec::new();
    for node in &site.plan.nodes {
        let boots = site.provider.boots(&node.name).await?;
        if boots.is_some_and(|boots| boots != Boot::of(image, node)) {
            old.push(node);
        }
    }
    let only = |node: &&NodePlan| replace::refusal(&site.plan, node).is_some();
    Ok(old.into_iter().partition(only))
}

/// Recreates the nodes that boot another image, batch by batch. The provider reports each node's image, so an
/// interrupted run can resume. The only node of a role is skipped.
async fn renew(site: &Site, image: &NodeImage) -> Result<Outcome, ReconcileError> {
    let (only, old) = on_other_images(site, image).await?;
    for node in only {
        site.events.warn(format!(
            "{} keeps its old image: no other node could take over while it is recreated",
            node.name
        ));
    }
    if old.is_empty() {
        return Ok(Outcome::Unchanged);
    }
    if site.lab.record().image.as_ref() != Some(image) {
        upgrade::begin(site, image)?;
    }
    for together in batches(old.into_iter(), site.plan.workers_at_once) {
        let names: Vec<_> = together.iter().map(|node| node.name.clone()).collect();
        recreate(site, image, &names).await?;
    }
    Ok(Outcome::Changed)
}

/// Reconciles the cluster with its nodes' current settings, then recreates the changed nodes batch by batch. The record
/// or the API shows each node's progress at once, so an interrupted run can resume.
async fn roll_out(
    site: &Site,
    image: &NodeImage,
    lost: &BTreeSet<NodeName>,
) -> Result<Outcome, ReconcileError> {
    let before = recorded(site)?;
    reconfiguration::begin(site)?;
    let mut step = site.clone();
    if let Some(now) = &before {
        step.plan = recreation::with_current_settings(now, &site.plan);
    }
    let mut left = upgrade::left(site, Duration::ZERO).await;
    let (mut repaired, mut timeout) = (false, API_RETRY_TIMEOUT);
    if left.is_err() {
        // Only the API knows which nodes are outdated, and which images new nodes need.
        if let Some(outcome) = repair_api(&step, image, before.as_ref()).await? {
            repaired = outcome == Outcome::Changed;
            timeout = Capabilities::of(&site.plan).timeouts.api_start;
        }
        left = upgrade::left(site, timeout).await;
    }
    step.plan
        .images
        .extend(upgrade::images_of_addons(site, timeout).await?);
    let mut outside = left.unwrap_or_default().outside;
    if let Some(now) = &before {
        outside.extend(joining_with_old_flags(site, now).await);
    }
    let pending = reconfiguration::pending(&site.lab.record(), &site.plan);
    let stays = |name: &NodeName| site.plan.node(name).is_some_and(NodePlan::changes_in_place);
    // A node that its old settings keep from starting would also keep the cluster from becoming healthy.
    let (stuck, pending): (Vec<_>, Vec<_>) = pending
        .into_iter()
        .partition(|it| it.changes_in_place() && outside.contains(&it.name));
    outside.retain(|name| !stays(name));
    for node in &stuck {
        recreation::apply_wanted_settings(&mut step.plan, &[*node]);
        Box::pin(reconfiguration::reconfigure(&step, image, &node.name)).await?;
    }
    for name in &outside {
        recreate(&step, image, std::slice::from_ref(name)).await?;
    }
    let outcome = reconcile_to_plan(&Reconciler::with_lost_nodes(&step, image, lost)).await?;
    for node in &pending {
        // Any other node gets only its timers here, and is recreated below for the rest.
        if node.changes_in_place() {
            recreation::apply_wanted_settings(&mut step.plan, &[*node]);
        }
        Box::pin(reconfiguration::reconfigure(&step, image, &node.name)).await?;
    }
    // The record now includes the nodes that were just added.
    let others = recreation::others(recorded(site)?.as_ref(), &site.plan);
    let left = upgrade::left(site, API_RETRY_TIMEOUT).await?;
    let mut outdated = left.outdated;
    outdated.retain(|name| !stays(name));
    let to_recreate =
        |node: &&NodePlan| others.contains(&node.name) || outdated.contains(&node.name);
    let mut to_recreate: Vec<_> = site.plan.nodes.iter().filter(to_recreate).collect();
    if left.back {
        // No kubelet may be newer than an API server.
        to_recreate.sort_by_key(|node| node.role != NodeRole::Worker);
    }
    for together in batches(to_recreate.into_iter(), site.plan.workers_at_once) {
        recreation::apply_wanted_settings(&mut step.plan, &together);
        let names: Vec<_> = together.iter().map(|node| node.name.clone()).collect();
        recreate(&step, image, &names).await?;
    }
    let sealed = rotate::seal(site).await?;
    let to_recreate = [others, outdated, outside].concat();
    match to_recreate.is_empty() && stuck.is_empty() && pending.is_empty() && !sealed && !repaired {
        true => Ok(outcome),
        false => Ok(Outcome::Changed),
    }
}

/// Reconciles until the API answers, or returns none. An error is dropped here, because it recurs and is reported
/// later.
async fn repair_api(
    site: &Site,
    image: &NodeImage,
    before: Option<&Plan>,
) -> Result<Option<Outcome>, ReconcileError> {
    let services = lab_services::ensure(site).await?;
    let run = Reconciler::new(site, image);
    let repaired = reconcile_until_api_answers(&run, before).await.ok();
    Ok(repaired.map(|outcome| match outcome {
        Outcome::Unchanged => services,
        changed => changed,
    }))
}

/// The nodes that began to join with other flags than `cluster.yaml` now has, and that have no Node yet. The old flags
/// may keep a component from starting.
async fn joining_with_old_flags(site: &Site, now: &Plan) -> Vec<NodeName> {
    let others = site.plan.nodes.iter().filter(|node| {
        let stays = node.joins() && !node.changes_in_place() && now.node(&node.name).is_some();
        stays && now.settings(node) != site.plan.settings(node)
    });
    let mut others: Vec<_> = others.map(|node| node.name.clone()).collect();
    if others.is_empty() {
        return others;
    }
    let Ok(known) = list_nodes(site).await else {
        return Vec::new();
    };
    others.retain(|name| known.iter().all(|node| node.name != name.as_str()));
    others
}

/// Groups the nodes to recreate: up to `workers` workers at a time, and every other node alone.
fn batches<'a>(nodes: impl Iterator<Item = &'a NodePlan>, workers: u8) -> Vec<Vec<&'a NodePlan>> {
    let mut batches: Vec<Vec<&NodePlan>> = Vec::new();
    for node in nodes {
        let all_workers = |batch: &&mut Vec<&NodePlan>| {
            let mut all = batch.iter().chain([&node]);
            all.all(|node| node.role == NodeRole::Worker) && batch.len() < workers.into()
        };
        match batches.last_mut().filter(all_workers) {
            Some(batch) => batch.push(node),
            None => batches.push(vec![node]),
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn only_workers_are_recreated_in_batches() {
        let plan = planned(|spec| spec.workers.count = 5);
        let names = |workers| -> Vec<String> {
            let nodes = plan.nodes.iter().filter(|node| node.joins());
            let batches = batches(nodes, workers).into_iter();
            let names = batches.map(|batch| batch.iter().map(|node| node.name.as_str()).collect());
            names.map(|names: Vec<_>| names.join("+")).collect()
        };
        assert_eq!(names(1), ["m1", "m2", "m3", "w1", "w2", "w3", "w4", "w5"]);
        assert_eq!(names(2), ["m1", "m2", "m3", "w1+w2", "w3+w4", "w5"]);
        assert_eq!(names(9), ["m1", "m2", "m3", "w1+w2+w3+w4+w5"]);
    }
}
