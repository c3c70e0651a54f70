//! Replaces a node with a new one of the same name.

use regent_clients::kubernetes::API_RETRY_TIMEOUT;
use regent_infra::lab::ActiveFault;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan, NodeRole, Plan};
use regent_store::image::NodeImage;

use crate::actions::dispatch::{self, Reconciler};
use crate::actions::{etcd_patch, images};
use crate::control_loop::{Outcome, ReconcileTarget, drive, reconcile_to_plan, recorded};
use crate::error::refuse;
use crate::lookup::planned;
use crate::observe::state::ObservedState;
use crate::operations::after_failure::clean_up_on_error;
use crate::operations::{adopted, upgrade};
use crate::preflight::{self, Request};
use crate::{Action, Preview, ReconcileError, Refusal, confirm_traffic};

/// The reconciler while a node is being removed. It ignores failing health checks, which the new node will fix.
struct DuringRemoval<'a>(Reconciler<'a>);

impl ReconcileTarget for DuringRemoval<'_> {
    async fn observe(&self) -> Result<ObservedState, ReconcileError> {
        let mut observed = self.0.observe().await?;
        for check in &mut observed.checks {
            check.problem = None;
        }
        // No node may be upgraded in place meanwhile: etcd would be without two members.
        observed.keeps_versions = true;
        Ok(observed)
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        self.0.act(action).await
    }
}

/// Removes a node and its disk, then creates it again. A host node is uninstalled and installed again, and its server
/// keeps its other data. If this is interrupted, `up` creates the missing node. Runs on
/// the lab's runtime.
///
/// # Errors
/// When a PodDisruptionBudget, etcd's quorum or the endpoint needs the node; when the new node's image or an image
/// archive is missing; or when other nodes would be deleted too.
pub async fn replace(
    site: &Site,
    image: &NodeImage,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let nodes = std::slice::from_ref(node);
    check_replaceable(site, image, nodes)?;
    refuse(active_faults(site, std::slice::from_ref(node)))?;
    refuse_unrecorded_nodes(site).await?;
    Box::pin(preflight::require(site, &request(site, node))).await?;
    let mut step = site.clone();
    let images = upgrade::images_of_addons(site, API_RETRY_TIMEOUT).await?;
    step.plan.images.extend(images);
    clean_up_on_error(site, Box::pin(recreate(&step, image, nodes)).await).await?;
    Box::pin(confirm_traffic(site)).await?;
    // An unfinished upgrade stays on record, and can still be rolled back.
    Ok(site.lab.record_applied_plan(&site.plan)?)
}

/// What [`replace`] would do and refuse. Changes nothing.
pub async fn preview_replace(
    site: &Site,
    image: &NodeImage,
    node: &NodeName,
) -> Result<Preview, ReconcileError> {
    check_replaceable(site, image, std::slice::from_ref(node))?;
    refuse(active_faults(site, std::slice::from_ref(node)))?;
    refuse_unrecorded_nodes(site).await?;
    let observed = dispatch::observe_for_preview(site).await?;
    let mut preview = Preview::of_replacement(&site.plan, node, observed);
    let report = Box::pin(preflight::check(site, &request(site, node))).await?;
    preview.refusals.extend(report.conclude(site));
    Ok(preview)
}

/// Refuses to take `nodes` down while a fault is active on another.
pub(super) fn active_faults(site: &Site, nodes: &[NodeName]) -> Vec<Refusal> {
    let faults = site.lab.with_record(|it| it.faults.clone()).into_iter();
    let on_others = faults.filter(|it| !nodes.contains(&it.node));
    let refusal = |it: ActiveFault| {
        Refusal::on(
            &it.node,
            format!("the fault {} is active", it.fault),
            format!("run `{}` to revert it", it.revert),
        )
    };
    on_others.map(refusal).collect()
}

fn request<'a>(site: &'a Site, node: &NodeName) -> Request<'a> {
    Request {
        recreate: vec![node.clone()],
        ..Request::to(&site.plan)
    }
}

/// Refuses nodes that the cluster cannot do without, or whose successors could not be created. Returns whether any is a
/// Node.
fn check_replaceable(
    site: &Site,
    image: &NodeImage,
    nodes: &[NodeName],
) -> Result<bool, ReconcileError> {
    need(image, &site.plan)?;
    let mut joins = false;
    for node in nodes {
        let node = planned(site, node)?;
        if let Some(refusal) = refusal(&site.plan, node) {
            return Err(ReconcileError::Refused(vec![refusal]));
        }
        joins |= node.joins();
    }
    if joins {
        images::check(&site.plan.images)?;
        images::check(site.plan.addons.images.values())?;
    }
    Ok(joins)
}

/// Recreates nodes on the way to another plan. They leave and come back together.
pub(crate) async fn recreate(
    site: &Site,
    image: &NodeImage,
    nodes: &[NodeName],
) -> Result<(), ReconcileError> {
    let joins = check_replaceable(site, image, nodes)?;
    preflight::require_rejoin(site, nodes).await?;
    Box::pin(etcd_patch::before_replacement(site, nodes)).await?;
    let without = site.without_nodes(nodes);
    let recorded = recorded(site)?;
    let run = DuringRemoval(Reconciler::new(&without, image));
    let left = drive(&without.plan, recorded.as_ref(), &run).await;
    if let Err(error) = left {
        let there = run.observe().await?.domains;
        if nodes.iter().any(|node| there.contains_key(node)) {
            return Err(error);
        }
        // The nodes are gone, so the error has another cause. It is reported again once the new nodes exist.
    }
    let run = Reconciler::new(site, image);
    let secrets = async {
        if joins {
            run.prepare_joins(&without).await;
        }
    };
    let (came, ()) = futures::join!(reconcile_to_plan(&run), secrets);
    came.map(drop)
}

/// Refuses while nodes exist that are not in the record: the planner would delete them as unplanned.
async fn refuse_unrecorded_nodes(site: &Site) -> Result<(), ReconcileError> {
    let there = site.provider.nodes().await?;
    let others = there.iter().map(|(name, _)| name);
    let others = others.filter(|name| site.plan.node(name).is_none());
    let others: Vec<_> = others.map(NodeName::as_str).collect();
    if others.is_empty() {
        return Ok(());
    }
    let problem = format!(
        "{} would be deleted too, because the previous `regent up` did not finish",
        others.join(", ")
    );
    let fix = "nothing was changed; run `regent up` or `regent rollback` first";
    Err(ReconcileError::refused(problem, fix))
}

/// Refuses if the image for new nodes is missing from the store.
pub(crate) fn need(image: &NodeImage, plan: &Plan) -> Result<(), ReconcileError> {
    let is_recreatable = |node: &NodePlan| node.kind().is_recreatable();
    let creates_nodes = plan.installs_hosts() || plan.nodes.iter().any(is_recreatable);
    if !creates_nodes || image.is_in_store() {
        return Ok(());
    }
    let problem = "the image for a new node is missing from the store; nothing was changed";
    let fix = format!(
        "run `regent up` with Kubernetes {} in cluster.yaml to rebuild it",
        plan.kubernetes
    );
    Err(ReconcileError::refused(problem, fix))
}

/// Refuses to recreate an adopted node, a container node on a server, or the only node of a role other than worker.
pub(crate) fn refusal(plan: &Plan, node: &NodePlan) -> Option<Refusal> {
    if !node.kind().is_installed_by_regent() {
        return Some(adopted::not_recreatable(node));
    }
    if node.kind() == NodeKind::ServerContainer {
        let problem = "it is a container node, and regent no longer creates those on servers";
        let fix = format!(
            "replace it by a host node: write `{{address: {}, install: host}}` in cluster.yaml, and run `regent up`",
            node.address
        );
        return Some(Refusal::on(&node.name, problem, fix));
    }
    if plan.nodes_with(node.role).count() > 1 {
        return None;
    }
    let name = &node.name;
    let (problem, fix) = match node.role {
        NodeRole::LoadBalancer => (
            "the API is unreachable without its only load balancer",
            format!(
                "add a second one to cluster.yaml and run `regent up`; or reboot it from its disk with `regent node \
                 power-cut {name}` and `regent up`"
            ),
        ),
        NodeRole::ControlPlane => (
            "it has the only copy of the cluster's data or keys",
            "add control-plane nodes to cluster.yaml and run `regent up`, then replace it"
                .to_owned(),
        ),
        NodeRole::Etcd => (
            "it has the only copy of the cluster's data",
            "etcd nodes can be replaced only in a cluster that has three of them".to_owned(),
        ),
        NodeRole::Worker => return None,
    };
    Some(Refusal::on(name, problem, fix))
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;
    use crate::fixture::{assert_contains, lost_image};
    use crate::plan_tests::servers::containers;

    /// Such a cluster can be restored even if the local store was cleared.
    #[test]
    fn container_nodes_need_no_image() {
        assert!(need(&lost_image(), &planned(|_| {})).is_err());
        assert!(need(&lost_image(), &containers(&["1"], &[])).is_ok());
    }

    #[test]
    fn a_container_node_is_not_deleted_to_be_recreated() {
        let plan = containers(&["1", "2", "3"], &["4"]);
        for node in &plan.nodes {
            assert_contains(&refusal(&plan, node).unwrap().remedy, "install: host");
        }
        assert!(plan.upgrades_in_place());
    }
}
