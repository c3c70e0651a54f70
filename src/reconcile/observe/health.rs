//! The health checks that `up`, `status`, `doctor` and `verify` share. Those in this file say whether every part runs, and
//! are pure functions of one observation. [`end_to_end`] and [`versions`] have the others.
//!
//! After a power cut the API still shows the old state. So a Node's status counts only if the node has reported since
//! it booted, and a pod's only if its containers are running.

pub(crate) mod end_to_end;
mod etcd;
pub(crate) mod versions;

use std::collections::BTreeSet;

use regent_clients::kubernetes::{Kubernetes, NodeStatus, PodStatus};
use regent_infra::provider::DomainState;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};
use serde::Serialize;

use crate::actions::addons;
use crate::observe::state::{Api, ApiObservation, Inside, NodeObservation, ObservedState};
use crate::observe::{ObserveTimeouts, observe};

pub(crate) use etcd::failed_members;

/// How many nodes a problem names.
const MAX_NAMED: usize = 8;

/// The problem of a check that needs the API's state, and has none.
pub(crate) const UNKNOWN: &str = "unknown, because the check API fails";

/// The result of one health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// What was checked.
    #[serde(rename = "name")]
    pub kind: CheckKind,
    /// The problem in one line, or `None` if the check passes.
    #[serde(rename = "missing")]
    pub problem: Option<String>,
}

/// The health checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display, Serialize)]
#[display("{}", self.name())]
#[serde(into = "&'static str")]
pub enum CheckKind {
    Domains,
    LoadBalancer,
    Etcd,
    Api,
    Controllers,
    Nodes,
    Dns,
    KubeProxy,
    Certificates,
    Addons,
    ApiServers,
    Kubelets,
    PodNetwork,
    Services,
    Versions,
}

impl CheckKind {
    /// The checks that cover the control plane, as opposed to workers and their pods.
    pub(crate) const CONTROL_PLANE: [Self; 4] =
        [Self::LoadBalancer, Self::Etcd, Self::Api, Self::Controllers];

    /// The stable name, which programs read from JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Domains => "domains",
            Self::LoadBalancer => "load balancer",
            Self::Etcd => "etcd",
            Self::Api => "API",
            Self::Controllers => "controllers",
            Self::Nodes => "nodes",
            Self::Dns => "DNS",
            Self::KubeProxy => "kube-proxy",
            Self::Certificates => "certificates",
            Self::Addons => "add-ons",
            Self::ApiServers => "API servers",
            Self::Kubelets => "kubelets",
            Self::PodNetwork => "pod network",
            Self::Services => "Services",
            Self::Versions => "versions",
        }
    }

    /// What a pass shows, where the name alone promises more.
    pub fn scope(self) -> Option<&'static str> {
        match self {
            Self::Controllers | Self::Dns | Self::KubeProxy => Some("the pods run"),
            Self::Certificates => Some("none has expired"),
            Self::ApiServers => Some("each reports that it is ready"),
            _ => None,
        }
    }

    /// This check's result: its problem, or `None` if it passes.
    pub fn result(self, problem: Option<String>) -> Check {
        let kind = self;
        Check { kind, problem }
    }
}

impl From<CheckKind> for &'static str {
    fn from(kind: CheckKind) -> Self {
        kind.name()
    }
}

impl Check {
    /// Whether the check passes.
    pub fn ok(&self) -> bool {
        self.problem.is_none()
    }

    /// The check's name and problem as one line, unless it passes.
    pub fn failure_line(&self) -> Option<String> {
        Some(format!("{}: {}", self.kind, self.problem.as_ref()?))
    }
}

/// Adds the end-to-end checks and that of the versions to an observation. If the endpoint fails although etcd works, one
/// API server may be at fault, so each is asked.
pub async fn add_end_to_end_checks(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    observed: &mut ObservedState,
) {
    let is_up = |node: &NodePlan| observed.guest(&node.name).is_some();
    let Some(kubernetes) = kubernetes else {
        return;
    };
    if observed.api.observation().is_none() {
        if observed.etcd.quorum {
            let nodes = Vec::from_iter(site.plan.control_plane().filter(|it| is_up(it)));
            let (check, _) = Box::pin(end_to_end::api_servers(site, &nodes)).await;
            observed.checks.push(check);
        }
        return;
    }
    let (traffic, versions) = futures::join!(
        Box::pin(end_to_end::of_site(site, is_up)),
        Box::pin(versions::of_site(site, kubernetes)),
    );
    observed.checks.extend(traffic);
    observed.checks.push(versions);
}

/// Runs the checks that need only a kubeconfig, for a cluster that has no `cluster.yaml`.
pub async fn check_through_endpoint(kubernetes: &Kubernetes) -> Vec<Check> {
    let mut checks = Box::pin(end_to_end::of_endpoint(kubernetes)).await;
    checks.push(versions::of_endpoint(kubernetes).await);
    checks
}

/// Observes the cluster and checks that it works, in dependency order. It may be in the middle of an upgrade. Also returns
/// the reachable nodes whose files have changed since `up` wrote them.
pub async fn check(site: &Site, kubernetes: &Kubernetes) -> (Vec<Check>, Vec<NodeName>) {
    let timeouts = ObserveTimeouts::of(&site.plan);
    match observe(site, Some(kubernetes), timeouts).await {
        Ok(mut observed) => {
            if observed.healthy() {
                let traffic = Box::pin(end_to_end::of_site(site, |_| true)).await;
                observed.checks.extend(traffic);
            }
            let changed = changed(&site.plan, &observed);
            (observed.checks, changed)
        }
        Err(error) => {
            let check = CheckKind::Domains.result(Some(chain(&error)));
            (vec![check], Vec::new())
        }
    }
}

/// The nodes whose files differ from the plan.
fn changed(plan: &Plan, observed: &ObservedState) -> Vec<NodeName> {
    let is_changed = |node: &&NodePlan| {
        let guest = observed
            .guest(&node.name)
            .filter(|_| !node.files.is_empty());
        guest.is_some_and(|guest| !guest.has_files_of(node))
    };
    names(plan.nodes.iter().filter(is_changed))
        .cloned()
        .collect()
}

/// A check that needs the API's state.
type ApiCheck = fn(&Plan, &ObservedState, &ApiObservation) -> Option<String>;

/// Runs every check on an observation.
pub(crate) fn checks(plan: &Plan, observed: &ObservedState) -> Vec<Check> {
    // Only the API check reports why it does not answer.
    let with_api = |check: ApiCheck| match observed.api.observation() {
        Some(api) => check(plan, observed, api),
        None => Some(UNKNOWN.to_owned()),
    };
    // These checks confirm the API's state on each node. They fail for a silent node, which may only be slow.
    let on = |nodes: &[&NodePlan], check: ApiCheck| {
        let is_silent =
            |name: &&NodeName| matches!(observed.nodes.get(*name), Some(Inside::Silent(_)));
        let silent = names(nodes.iter().copied()).filter(is_silent);
        join_problems([listed("could not check", silent), Some(with_api(check)?)])
    };
    let control_plane = Vec::from_iter(plan.control_plane());
    let joined = Vec::from_iter(plan.nodes.iter().filter(|node| node.joins()));
    let named = [
        (CheckKind::Domains, domains(plan, observed)),
        (CheckKind::LoadBalancer, balancer(plan, observed)),
        (CheckKind::Etcd, etcd::members(plan, observed)),
        (CheckKind::Api, ready(observed)),
        (CheckKind::Controllers, on(&control_plane, controllers)),
        (CheckKind::Nodes, on(&joined, nodes)),
        (CheckKind::Dns, on(&joined, dns)),
        (CheckKind::KubeProxy, on(&joined, proxies)),
        (CheckKind::Certificates, certificates(plan, observed)),
        (CheckKind::Addons, super::addons::problem(plan, observed)),
    ];
    let balanced = plan.load_balancers().next().is_some();
    named
        .into_iter()
        .filter(|(kind, _)| *kind != CheckKind::LoadBalancer || balanced)
        .filter(|(kind, _)| *kind != CheckKind::Addons || plan.enabled_addons().next().is_some())
        .map(|(kind, problem)| kind.result(problem))
        .collect()
}

/// Formats `WHAT: a, b`, or returns `None` for an empty list.
pub(super) fn listed<T: ToString>(
    what: &str,
    names: impl IntoIterator<Item = T>,
) -> Option<String> {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    (!names.is_empty()).then(|| format!("{what}: {}", names.join(", ")))
}

/// Joins all problems into one line.
pub(super) fn join_problems(missing: impl IntoIterator<Item = Option<String>>) -> Option<String> {
    let missing: Vec<String> = missing.into_iter().flatten().collect();
    (!missing.is_empty()).then(|| missing.join("; "))
}

fn names<'a>(nodes: impl Iterator<Item = &'a NodePlan>) -> impl Iterator<Item = &'a NodeName> {
    nodes.map(|node| &node.name)
}

fn domains(plan: &Plan, observed: &ObservedState) -> Option<String> {
    let is_off = |node: &&NodePlan| observed.domain(&node.name) != DomainState::Running;
    // Nothing tells whether a server is off or only cut off.
    let (unreachable, off): (Vec<_>, Vec<_>) = plan
        .nodes
        .iter()
        .filter(is_off)
        .partition(|node| node.kind().is_host());
    let unreachable = unreachable.iter().map(|node| node.name.to_string());
    let silent = observed
        .nodes
        .iter()
        .filter_map(|(name, inside)| match inside {
            Inside::Silent(why) => Some(format!("{name} ({why})")),
            Inside::Answers(_) => None,
        });
    let plan = plan.indexed();
    let unplanned = observed
        .domains
        .keys()
        .filter(|name| plan.node(name).is_none());
    join_problems([
        listed("not running", names(off.into_iter())),
        listed("does not answer", unreachable.chain(silent)),
        listed("unplanned", unplanned),
    ])
}

fn balancer(plan: &Plan, observed: &ObservedState) -> Option<String> {
    let each = plan.load_balancers().map(|node| {
        let Some(guest) = observed.guest(&node.name) else {
            return Some(format!("{} does not answer", node.name));
        };
        if guest.is_closed {
            return Some(format!("{} accepts no connection", node.name));
        }
        let down = names(plan.control_plane()).filter(|name| !guest.servers.contains(name));
        listed(&format!("{}: server not up", node.name), down)
    });
    let holders: Vec<_> = observed.endpoint_holders().collect();
    let address = plan.network.endpoint;
    // An unreachable load balancer may hold the address, and is already reported.
    let all_answer = plan
        .load_balancers()
        .all(|node| observed.guest(&node.name).is_some());
    let held = match holders.len() {
        0 if !all_answer => None,
        0 => Some(format!(
            "no load balancer holds the endpoint's address {address}"
        )),
        1 => None,
        _ => listed(
            &format!("more than one node holds the endpoint's address {address}"),
            holders,
        ),
    };
    join_problems(each.chain([held]))
}

fn ready(observed: &ObservedState) -> Option<String> {
    match &observed.api {
        Api::Silent(why) => Some(why.clone()),
        Api::Answers(api) if api.ready => {
            listed("objects of `kubeadm init` are missing", &api.unfounded)
        }
        Api::Answers(_) => Some("/readyz through the load balancer is not ok".to_owned()),
    }
}

/// The static pods that run next to each API server.
pub(crate) const CONTROLLERS: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];

/// Without the controllers no pod is scheduled and no dead node is noticed, although everything else looks healthy.
/// They report ready only 10 s after they start, so running is enough.
fn controllers(plan: &Plan, observed: &ObservedState, api: &ApiObservation) -> Option<String> {
    let wanted = names(plan.control_plane())
        .flat_map(|node| CONTROLLERS.map(|controller| format!("{controller}-{node}")));
    let runs = |name: &String| {
        let mut pods = api.controller_pods.iter();
        pods.any(|pod| pod.name == *name && runs(observed, pod))
    };
    listed("not seen running", wanted.filter(|name| !runs(name)))
}

fn nodes(plan: &Plan, observed: &ObservedState, api: &ApiObservation) -> Option<String> {
    let wanted = || plan.nodes.iter().filter(|node| node.joins());
    let by_name = observed.api_nodes();
    let known = |name: &NodeName| by_name.get(name.as_str()).copied();
    let ready = |name: &NodeName| known(name).is_some_and(|node| node.ready);
    let unready = names(wanted()).filter(|name| !ready(name));
    let without_network = |name: &&NodeName| known(name).is_some_and(|node| node.without_network);
    let (without_network, unready): (Vec<_>, Vec<_>) = unready.partition(without_network);
    // A node that was cordoned or tainted by hand is not unhealthy.
    let unmarked = names(plan.control_plane())
        .filter(|name| known(name).is_some_and(|node| !node.control_plane));
    let old = names(wanted()).filter(|name| ready(name) && !observed.reported(api, name));
    // This happens when a kubelet registers a deleted Node again.
    let without_range = addons::without_range(plan, &api.nodes).into_iter();
    // Such a node is Ready, but its kubelet evicts pods and accepts no new ones.
    let pressed = names(wanted()).filter_map(known).flat_map(|node| {
        let conditions = node.conditions.iter();
        let pressures = conditions.filter(|condition| condition.ends_with("Pressure"));
        pressures.map(|pressure| format!("{} ({pressure})", node.name))
    });
    let stopped = names(wanted()).flat_map(|name| {
        let units = observed
            .guest(name)
            .into_iter()
            .flat_map(|it| &it.stopped_units);
        units.map(move |unit| format!("{name} ({unit})"))
    });
    join_problems([
        listed("not ready", unready),
        listed("CNI plugin not ready", without_network),
        listed("no recent report from kubelet", old),
        listed("short of resources", pressed),
        listed("no pod CIDR", without_range.map(|(name, _)| name)),
        listed("no control-plane label", unmarked),
        listed("service stopped", stopped),
    ])
}

fn dns(plan: &Plan, observed: &ObservedState, api: &ApiObservation) -> Option<String> {
    let Some(rollout) = api.dns else {
        return (!api.without_coredns).then(|| "no deployment kube-system/coredns".to_owned());
    };
    let living = || {
        api.dns_pods
            .iter()
            .filter(|pod| is_ready_now(observed, pod))
    };
    let lives = i32::try_from(living().count()).unwrap_or(i32::MAX);
    let available = rollout.available.min(lives);
    let on: BTreeSet<_> = living().filter_map(|pod| pod.node.as_ref()).collect();
    let has_none = |node: &&NodeStatus| !on.contains(&node.name);
    let closed = addons::closed(plan, &api.nodes).filter(has_none).count();
    // The Deployment may have been scaled down. An adopted cluster's owner may want fewer replicas, and pinned replicas
    // may not all fit. Every cluster needs at least one.
    let planned = i32::try_from(addons::replicas(plan)).unwrap_or(0);
    let wanted = match plan.adopted().next() {
        _ if rollout.pinned => 1,
        None => rollout.wanted.max(planned),
        Some(_) => rollout.wanted,
    };
    let wanted = (wanted - i32::try_from(closed).unwrap_or(0)).max(1);
    if !rollout.observed {
        Some("the Deployment coredns has changed, and kube-controller-manager has not observed the change".to_owned())
    } else if rollout.is_held {
        Some("the rollout of coredns is paused; `regent kubectl --namespace kube-system rollout resume deployment coredns` finishes it".to_owned())
    } else if available < wanted {
        let waiting = api.dns_pods.iter().filter(|pod| !pod.terminating);
        let waiting = waiting.filter(|pod| !is_ready_now(observed, pod));
        let nodes = BTreeSet::from_iter(waiting.filter_map(|pod| pod.node.as_ref()));
        join_problems([
            Some(format!("coredns {available} of {wanted}")),
            // If none runs, the nodes are not to blame.
            listed("not ready on", nodes).filter(|_| available > 0),
        ])
    } else {
        // An adopted cluster is left as it is until it is made highly available. A single CoreDNS replica is the
        // owner's choice.
        let has_own = plan
            .control_plane()
            .any(|node| node.kind().is_installed_by_regent());
        let may_part =
            has_own && !rollout.pinned && lives > 1 && addons::replicas(plan) > closed + 1;
        let only = on.first().filter(|_| may_part && on.len() == 1);
        only.map(|only| format!("all coredns pods are on {only}"))
    }
}

/// Without kube-proxy, a node's Services stop working or are no longer updated.
fn proxies(plan: &Plan, observed: &ObservedState, api: &ApiObservation) -> Option<String> {
    if api.without_proxy {
        return None;
    }
    let hosts = plan.nodes.iter().filter(|node| node.joins());
    let living = api
        .proxy_pods
        .iter()
        .filter(|pod| is_ready_now(observed, pod));
    let with: BTreeSet<_> = living.filter_map(|pod| pod.node.as_deref()).collect();
    let without = hosts.filter(|node| !with.contains(node.name.as_str()));
    listed("not seen running", names(without))
}

/// Whether a pod is ready now. If the API shows it as ready but its containers are not running, the status is stale: it
/// dates from before the node's last boot or reset.
fn is_ready_now(observed: &ObservedState, pod: &PodStatus) -> bool {
    pod.ready && !pod.terminating && runs(observed, pod)
}

/// Whether all containers of a pod are running on its node. For a node that regent does not manage, only the API's
/// status is available.
fn runs(observed: &ObservedState, pod: &PodStatus) -> bool {
    let node: Option<NodeName> = pod.node.as_deref().and_then(|node| node.parse().ok());
    if let Some(node) = &node
        && !observed.domains.contains_key(node)
    {
        return !pod.containers.is_empty();
    }
    let guest = node.and_then(|node| observed.guest(&node));
    let there = |container| guest.is_some_and(|guest| guest.containers.contains(container));
    !pod.containers.is_empty() && pod.containers.iter().all(there)
}

/// Names expired certificates, which otherwise show only as errors in other checks.
fn certificates(plan: &Plan, observed: &ObservedState) -> Option<String> {
    let expired = names(plan.nodes.iter()).flat_map(|name| {
        let ended = observed
            .guest(name)
            .into_iter()
            .flat_map(NodeObservation::expired_certificates);
        ended.map(move |(subject, end)| format!("{name}: {subject} expired {end}"))
    });
    listed("expired", expired)
}

#[cfg(test)]
mod tests;
