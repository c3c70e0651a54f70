//! The preflight: everything that could stop an operation on a running cluster, checked before its first change.
//!
//! [`Scope`] lists the nodes that the operation deletes, drains and joins. Each submodule checks one concern for that
//! scope and returns [`Obstacle`]s. A dry run reports them; a real run calls [`require`], which refuses to start.

mod admission;
mod data;
mod drains;
mod flag_files;
mod members;
mod network;
mod node_addresses;
mod peers;
mod scope;
mod servers;
mod tools;
mod unprotected;

pub(super) use admission::require_rejoin;
pub use admission::{Rotation, require_for_rotation};
pub(super) use data::guard_disk;
pub(super) use scope::Request;

use std::time::{Duration, Instant};

use regent_clients::kubernetes::{Kubernetes, KubernetesError, NodeStatus, retry_within};
use regent_infra::provider::DomainState;
use regent_infra::site::{Site, SkippableCheck};
use regent_model::event::{Event, by_cause, chain};
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan, Plan};

use crate::actions::setup;
use crate::lookup::{connect_api, domains};
use crate::operations::{etcd_quota, recreation, upgrade};
use crate::{ReconcileError, Refusal};
use scope::Scope;

/// The wait for the API, and for pods that a webhook or a budget needs, after a node has started or was drained.
const RECOVERY: Duration = Duration::from_secs(120);

/// The wait for a load balancer to drop an API server that has just stopped.
const API_RETRY: Duration = Duration::from_secs(2);

const PAUSE: Duration = Duration::from_secs(1);

/// A reason not to start an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Obstacle {
    refusal: Refusal,
    concern: Concern,
    /// How long to wait for it to clear by itself. None if only the user can clear it.
    wait: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Concern {
    /// Data or a pod would be lost. No option skips this check.
    Loss,
    Skippable(SkippableCheck),
}

impl Obstacle {
    fn new(concern: Concern, node: Option<&NodeName>, problem: String, fix: &str) -> Self {
        Self {
            refusal: Refusal::new(node, problem, fix),
            concern,
            wait: None,
        }
    }

    fn may_clear_within(self, wait: Duration) -> Self {
        let wait = Some(wait);
        Self { wait, ..self }
    }
}

/// The result of one pass of all checks.
#[derive(Debug, Default)]
pub(super) struct Report {
    obstacles: Vec<Obstacle>,
    /// Consequences that the user should know of, and that stop nothing.
    warnings: Vec<String>,
    /// Why the checks that need the API did not run.
    api_error: Option<String>,
    /// Nodes that stay in the cluster and are powered off. The operation starts them first.
    stopped: Vec<NodeName>,
}

impl Report {
    /// Emits the warnings and returns the refusals.
    pub(super) fn conclude(self, site: &Site) -> Vec<Refusal> {
        let skipped = self.api_error.map(|error| {
            format!("the preflight could not inspect the cluster, so each step checks for itself: {error}")
        });
        for warning in by_cause(self.warnings.into_iter().chain(skipped)) {
            site.events.warn(warning);
        }
        self.obstacles.into_iter().map(|it| it.refusal).collect()
    }

    /// Fails with the `others` and all obstacles, if there are any.
    fn into_result(
        self,
        site: &Site,
        mut others: Vec<Refusal>,
        usage: bool,
    ) -> Result<(), ReconcileError> {
        let loses = self.obstacles.iter().any(|it| it.concern == Concern::Loss);
        others.extend(self.conclude(site));
        match others {
            none if none.is_empty() => Ok(()),
            all if loses && usage => Err(ReconcileError::DataAtRisk(all)),
            all => Err(ReconcileError::Refused(all)),
        }
    }

    /// Whether some obstacle stays until the user acts.
    fn is_final(&self) -> bool {
        self.obstacles.iter().any(|it| it.wait.is_none())
    }

    /// Whether there is nothing to refuse and nothing left unchecked.
    fn is_clear(&self) -> bool {
        self.obstacles.is_empty() && self.api_error.is_none()
    }

    fn skip(&mut self, site: &Site) {
        self.obstacles.retain(|obstacle| match obstacle.concern {
            Concern::Loss => true,
            Concern::Skippable(check) => !site.overrides.skip.contains(&check),
        });
    }
}

/// The checks of the wanted plan itself, regardless of the cluster's workloads. Waiting clears none of them.
async fn check_plan(site: &Site, request: &Request<'_>) -> Vec<Refusal> {
    let (Some(now), false) = (site.lab.record().plan, request.is_replacement()) else {
        return Vec::new();
    };
    let wanted = request.wanted;
    let resized = recreation::resized(Some(&now), wanted);
    let mut refusals = upgrade::obstacles_now(site, &now, wanted, request.removed_apis).await;
    refusals.extend(recreation::only_copy(&resized, wanted));
    refusals.extend(etcd_quota::check(site, wanted).await);
    refusals.extend(nothing_to_renew(wanted).filter(|_| request.renewal));
    refusals
}

/// Refuses `--renew` if regent has installed nodes, but can recreate none from an image.
fn nothing_to_renew(plan: &Plan) -> Option<Refusal> {
    let mut kinds = plan.nodes.iter().map(NodePlan::kind);
    let can_renew = kinds.clone().any(NodeKind::is_recreatable);
    (!can_renew && kinds.any(NodeKind::is_installed_by_regent)).then(|| Refusal::of_cluster(
        "`--renew` recreates nodes from a new image, which regent does only in a lab",
        "update the servers with their package manager; to install a host node again, run `regent replace NODE`; to convert container nodes, set `install: host`",
    ))
}

/// Runs every check of the nodes and workloads once. Changes nothing.
pub(super) async fn check(site: &Site, request: &Request<'_>) -> Result<Report, ReconcileError> {
    let record = site.lab.record();
    let domains = domains(site).await?;
    let mut report = Report::default();
    let mut scope = Scope::of(request, &record, &domains, &[]);
    if scope.is_empty() && !request.may_find_outdated_nodes(&record) {
        return Ok(report);
    }
    let (mut api, mut known) = (None, Vec::new());
    if record.plan.is_some() {
        report.stopped = scope.stopped(&domains);
        let is_running = |node: &NodePlan| domains.get(&node.name) == Some(&DomainState::Running);
        let is_off = !record.nodes().any(is_running);
        let connected = match is_off {
            true => Err("no node is running".to_owned()),
            false => connect(site).await.map_err(|error| chain(&error)),
        };
        match connected {
            Ok((kubernetes, nodes)) => {
                scope = Scope::of(request, &record, &domains, &nodes);
                (api, known) = (Some(kubernetes), nodes);
            }
            // Without a node to delete or drain, this is a repair, and the API is what it repairs.
            Err(_) if !scope.is_disruptive() => {}
            Err(error) => report.api_error = Some(error),
        }
    }
    let workloads = async {
        match &api {
            Some(kubernetes) => check_workloads(site, kubernetes, &scope).await,
            None => Ok(Report::default()),
        }
    };
    let (workloads, files, tools, members, servers, peers, network) = futures::join!(
        workloads,
        flag_files::check(site, api.as_ref(), &scope),
        tools::check(site, &scope),
        Box::pin(members::check(site, &scope, &domains)),
        Box::pin(servers::check(site, &scope, &known)),
        Box::pin(peers::check(site, api.as_ref(), &scope)),
        Box::pin(network::check(site, api.as_ref(), &scope, &known)),
    );
    match workloads {
        Ok(found) => (report.obstacles, report.warnings) = (found.obstacles, found.warnings),
        Err(error) => report.api_error = Some(chain(&error)),
    }
    let addresses = node_addresses::check(scope.wanted, &scope.configured());
    let containers = servers::missing_containers(scope.wanted, &domains);
    let found = [
        containers,
        addresses,
        files,
        tools,
        members,
        servers,
        peers.obstacles,
        network.obstacles,
    ];
    report.obstacles.extend(found.concat());
    report
        .warnings
        .extend([peers.warnings, network.warnings].concat());
    let unprotected = unprotected::warnings(scope.recorded, scope.wanted);
    report.warnings.extend(unprotected);
    report.skip(site);
    Ok(report)
}

async fn connect(site: &Site) -> Result<(Kubernetes, Vec<NodeStatus>), KubernetesError> {
    let kubernetes = connect_api(site).await?;
    let nodes = retry_within(API_RETRY, || kubernetes.nodes()).await?;
    Ok((kubernetes, nodes))
}

/// The checks that depend on what runs in the cluster.
async fn check_workloads(
    site: &Site,
    kubernetes: &Kubernetes,
    scope: &Scope<'_>,
) -> Result<Report, KubernetesError> {
    let inventory = match scope.is_disruptive() {
        true => retry_within(API_RETRY, || kubernetes.inventory()).await?,
        false => Default::default(),
    };
    let mut report = drains::check(&inventory, scope);
    let (data, admission) = futures::join!(
        data::check(site, &inventory, scope),
        admission::check(site, kubernetes, &inventory, scope),
    );
    report.obstacles.extend(data);
    match admission {
        Ok(obstacles) => report.obstacles.extend(obstacles),
        // What was found so far still stands.
        Err(error) => report.warnings.push(format!(
            "the preflight could not check admission control: {}",
            chain(&error)
        )),
    }
    Ok(report)
}

/// Refuses an operation that cannot finish or would lose data.
pub(super) async fn require(site: &Site, request: &Request<'_>) -> Result<(), ReconcileError> {
    require_with(site, request, check_plan(site, request).await).await
}

/// Like [`require`], for a caller that has checked the plan itself and found the `others` reasons.
///
/// An obstacle that may clear by itself gets its time. Stopped nodes are started for that, since a webhook or a replica
/// may be on one of them, and the operation would start them anyway.
pub(super) async fn require_with(
    site: &Site,
    request: &Request<'_>,
    others: Vec<Refusal>,
) -> Result<(), ReconcileError> {
    let mut report = check(site, request).await?;
    let mut at_least = None;
    if others.is_empty() && !report.is_final() && !report.is_clear() {
        at_least = start(site, &report.stopped).await.then_some(RECOVERY);
    }
    let began = Instant::now();
    let mut reported = None;
    while others.is_empty() && !report.is_final() && !report.is_clear() {
        let waits = report.obstacles.iter().filter_map(|it| it.wait);
        let limit = waits.min().max(at_least).unwrap_or_default();
        if node_time::since(began) >= limit {
            break;
        }
        let first = report
            .obstacles
            .first()
            .map(|it| it.refusal.problem.clone());
        if let Some(what) = first.filter(|what| reported.as_ref() != Some(what)) {
            reported = Some(what.clone());
            let subject = "waiting".to_owned();
            site.events.emit(Event::Observed { subject, what });
        }
        node_time::sleep(PAUSE).await;
        report = check(site, request).await?;
    }
    report.into_result(site, others, request.loss_is_usage_error(site))
}

/// Starts stopped nodes, and returns whether any started. The operation itself reports those that do not.
async fn start(site: &Site, stopped: &[NodeName]) -> bool {
    let Some(image) = site.lab.record().image.filter(|_| !stopped.is_empty()) else {
        return false;
    };
    if site.provider.ensure_network().await.is_err() {
        return false;
    }
    let started = stopped.iter().map(|node| setup::start(site, &image, node));
    on_nodes(started).await.iter().any(Result::is_ok)
}

/// Refuses at once what only the user can clear. `up` calls this before it builds an image or records its target.
pub(super) async fn check_before_build(
    site: &Site,
    request: &Request<'_>,
) -> Result<(), ReconcileError> {
    let others = check_plan(site, request).await;
    let report = check(site, request).await?;
    // A webhook that is down while every node runs is not worth a build either.
    let is_down = |it: &Obstacle| it.concern == Concern::Skippable(SkippableCheck::Admission);
    if report.is_final() || !others.is_empty() {
        report.into_result(site, others, request.loss_is_usage_error(site))
    } else if report.stopped.is_empty() && report.obstacles.iter().any(is_down) {
        require_with(site, request, others).await
    } else {
        Ok(())
    }
}

/// Why a new cluster could not start with its flags. Needs neither a lab nor an image.
pub fn check_new_cluster(plan: &Plan) -> Vec<Refusal> {
    let mut created = Vec::from_iter(&plan.nodes);
    created.retain(|node| node.kind().is_installed_by_regent());
    let mut obstacles = node_addresses::check(plan, &created);
    obstacles.extend(flag_files::check_new_cluster(plan));
    obstacles.into_iter().map(|it| it.refusal).collect()
}
