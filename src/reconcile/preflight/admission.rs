//! Checks that admission webhooks and policies would let an operation's writes through.

use std::collections::BTreeSet;
use std::time::Duration;

use regent_clients::kubernetes::{
    DryRun, Inventory, Kubernetes, KubernetesError, Rejection, retry_within,
};
use regent_infra::site::{Site, SkippableCheck};
use regent_model::config::CertificateMode;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};
use regent_model::wait::Wait;

use super::scope::Scope;
use super::{API_RETRY, Concern, Obstacle, PAUSE, RECOVERY};
use crate::ReconcileError;
use crate::error::refuse;
use crate::lookup::connect_api;

/// The wait for a webhook whose pod is only being replaced.
const WEBHOOK_RESTART: Duration = Duration::from_secs(3);

const KUBEADM_CONFIG: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";
const CLUSTER_INFO: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
const KUBE_PROXY: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy";
const COREDNS: &str = "/apis/apps/v1/namespaces/kube-system/deployments/coredns";

pub(super) async fn check(
    site: &Site,
    kubernetes: &Kubernetes,
    inventory: &Inventory,
    scope: &Scope<'_>,
) -> Result<Vec<Obstacle>, KubernetesError> {
    let mut writes = joins(scope.wanted, &scope.created());
    writes.extend(drains(inventory, scope));
    writes.extend(
        scope
            .leaving
            .keys()
            .map(|it| DryRun::delete_node(it.as_str())),
    );
    if scope.changes_configuration() {
        writes.push(DryRun::update(
            "update kubeadm's configuration",
            KUBEADM_CONFIG,
        ));
    }
    if scope.changes_version() {
        writes.push(DryRun::update("upgrade kube-proxy", KUBE_PROXY));
        writes.push(DryRun::update("upgrade CoreDNS", COREDNS));
    }
    if let Some(now) = scope.recorded {
        if now.control_plane_endpoint() != scope.wanted.control_plane_endpoint() {
            writes.push(DryRun::update("update cluster-info", CLUSTER_INFO));
        }
        if now.secrets() != scope.wanted.secrets() {
            writes.extend(kubernetes.secret_rewrites().await?);
        }
    }
    rejected(site, &writes).await
}

/// The writes that let these nodes join.
fn joins(plan: &Plan, nodes: &[&NodePlan]) -> Vec<DryRun> {
    let nodes = nodes.iter().filter(|node| node.joins());
    let registrations: Vec<_> = nodes
        .flat_map(|it| DryRun::register(it.name.as_str(), &it.labels))
        .collect();
    if registrations.is_empty() {
        return Vec::new();
    }
    let mut writes = DryRun::bootstrap();
    if plan.certificates == CertificateMode::Upload {
        writes.extend(DryRun::upload_certificates());
    }
    writes.extend(registrations);
    writes
}

/// The writes of the drains: one eviction for each controller, and one new pod for each namespace.
fn drains(inventory: &Inventory, scope: &Scope<'_>) -> Vec<DryRun> {
    let (mut controllers, mut namespaces) = (BTreeSet::new(), BTreeSet::new());
    let mut writes = Vec::new();
    for node in &scope.drained {
        writes.push(DryRun::cordon(node.as_str()));
        for evictable in inventory.evictable_pods(node.as_str()) {
            let namespace = &evictable.pod.namespace;
            if controllers.insert(evictable.controller) {
                writes.push(DryRun::evict(&evictable.pod));
            }
            if namespaces.insert(namespace.clone()) {
                writes.push(DryRun::create_pod(namespace, &evictable.labels));
            }
        }
    }
    writes
}

/// One obstacle for each distinct answer of admission control.
async fn rejected(site: &Site, writes: &[DryRun]) -> Result<Vec<Obstacle>, KubernetesError> {
    if writes.is_empty() || site.overrides.skip.contains(&SkippableCheck::Admission) {
        return Ok(Vec::new());
    }
    let kubeconfig = site.kubeconfig();
    let rejections =
        retry_within(API_RETRY, || Kubernetes::rejections(&kubeconfig, writes)).await?;
    let mut messages = BTreeSet::new();
    let distinct = rejections
        .into_iter()
        .filter(|it| messages.insert(it.message.clone()));
    Ok(distinct.map(obstacle).collect())
}

fn obstacle(rejection: Rejection) -> Obstacle {
    let concern = Concern::Skippable(SkippableCheck::Admission);
    let problem = format!("cannot {}: {}", rejection.purpose, rejection.message);
    match rejection.unreachable {
        true => {
            let fix = "restore the webhook's backend, or set its `failurePolicy` to Ignore";
            Obstacle::new(concern, None, problem, fix).may_clear_within(WEBHOOK_RESTART)
        }
        false => {
            let fix = "exempt this request from the webhook or policy";
            Obstacle::new(concern, None, problem, fix)
        }
    }
}

/// Refuses writes that are still rejected after `limit`. Passes if the API cannot be asked: the operation then fails by itself.
async fn require(site: &Site, writes: &[DryRun], limit: Duration) -> Result<(), ReconcileError> {
    let wait = Wait::new(limit, PAUSE);
    loop {
        let obstacles = rejected(site, writes).await.unwrap_or_default();
        let may_clear = !obstacles.is_empty() && obstacles.iter().all(|it| it.wait.is_some());
        if !may_clear || !wait.pause_for_retry().await {
            return refuse(obstacles.into_iter().map(|it| it.refusal).collect());
        }
    }
}

/// Refuses to take nodes out while they could not join again. Runs before each node of a rolling operation, and waits
/// for a webhook whose pod the previous drain has moved.
pub(crate) async fn require_rejoin(site: &Site, nodes: &[NodeName]) -> Result<(), ReconcileError> {
    let nodes: Vec<_> = nodes.iter().filter_map(|it| site.plan.node(it)).collect();
    require(site, &joins(&site.plan, &nodes), RECOVERY).await
}

/// A rotation that writes objects through the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rotation {
    Authorities,
    SecretsKey,
}

/// Refuses a rotation whose writes admission control would reject.
pub async fn require_for_rotation(site: &Site, rotation: Rotation) -> Result<(), ReconcileError> {
    let writes = match rotation {
        Rotation::Authorities => vec![DryRun::update("update cluster-info", CLUSTER_INFO)],
        Rotation::SecretsKey => {
            let listed = async { connect_api(site).await?.secret_rewrites().await };
            // An interrupted rotation may be what keeps the API from answering, and must be able to resume.
            listed.await.unwrap_or_default()
        }
    };
    require(site, &writes, WEBHOOK_RESTART).await
}
