//! The checks of `regent doctor --cluster`: would any kubeadm cluster survive the loss of a node, judging by its API?

mod etcd_timers;
mod failover;
mod keys;
mod left;
mod starting;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use regent_load::{Endpoint, Outcome, certificate};

pub use self::workloads::{ClusterFinding, predict};
pub use crate::fsync::{examine_fsync, members_without_fsync};
pub use etcd_timers::examine_etcd_timers;
pub use failover::examine_failover;
use regent_clients::kubernetes::{Kubernetes, KubernetesError, NodeStatus, PodStatus};
use regent_infra::host_checks::{Finding, State, doubtful, finding, fine, missing};
use regent_model::certificate::end_of_der;

use crate::fsync::disables_fsync;
use crate::timers::NodeTimers;

/// The cluster's state, as its API shows it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ObservedCluster {
    /// Every node.
    pub nodes: Vec<NodeStatus>,
    /// Whether ConfigMap kubeadm-config exists.
    pub by_kubeadm: bool,
    /// kubeadm's `controlPlaneEndpoint`.
    pub endpoint: Option<String>,
    /// The nodes that can serve that endpoint, if regent manages them. The API does not show them.
    pub balancers: Vec<String>,
    /// The control-plane nodes whose API servers are endpoints of the `kubernetes` Service.
    pub serving: BTreeSet<String>,
    /// The etcd pods; empty with external etcd.
    pub members: Vec<PodStatus>,
    /// The nodes whose etcd pod has the flag `--unsafe-no-fsync`.
    pub without_fsync: Vec<String>,
    /// The addresses of etcd members that have no pod; None if etcd's log could not be read.
    pub left: Option<BTreeSet<String>>,
    /// The pods of CoreDNS.
    pub dns: Vec<PodStatus>,
    /// The flags of an API server, and of a controller manager.
    pub flags: Vec<String>,
    /// The server certificate of each new connection, in order; None for a connection without a response.
    pub shown: Vec<Option<Vec<u8>>>,
    /// The number of further connections that failed TLS verification, usually because of an expired certificate.
    pub unproven: usize,
    /// The earliest expiry of those certificates. Each API server has its own.
    pub certified_until: Option<Timestamp>,
    /// Whether Secret kubeadm-certs, which joining control-plane nodes need, exists; None if the user may not read it.
    pub uploaded: Option<bool>,
}

/// The number of connections, spread over 2 s, that show how the load balancer distributes clients.
const CONNECTIONS: u32 = 20;

/// The timeout of each connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns each connection's certificate, which identifies its API server, and the number of TLS failures.
async fn shown(endpoint: &Endpoint) -> (Vec<Option<Vec<u8>>>, usize) {
    let connections = (0..CONNECTIONS).map(async |turn| {
        node_time::sleep(Duration::from_millis(100) * turn).await;
        let shown = node_time::timeout(CONNECT_TIMEOUT, certificate(endpoint)).await;
        shown.unwrap_or(Err(Outcome::Timeout))
    });
    let mut all = join_all(connections).await;
    all.retain(|shown| !matches!(shown, Err(Outcome::Tls)));
    let unproven = CONNECTIONS as usize - all.len();
    let all = all.into_iter().map(|shown| shown.ok().flatten());
    (all.collect(), unproven)
}

/// The earliest expiry of these certificates.
fn first_expiry(shown: &[Option<Vec<u8>>]) -> Option<Timestamp> {
    let shown = shown.iter().flatten();
    shown.filter_map(|shown| end_of_der(shown)).min()
}

/// Gives each node its API server's advertise address, if it has one. On a host in several networks the kubelet may
/// report another.
fn located(
    mut nodes: Vec<NodeStatus>,
    api_servers: &BTreeMap<String, Vec<String>>,
) -> Vec<NodeStatus> {
    for node in &mut nodes {
        let mut flags = api_servers.get(&node.name).into_iter().flatten();
        let own = flags.find_map(|flag| flag.strip_prefix("--advertise-address="));
        if let Some(own) = own {
            node.address = Some(own.to_owned());
        }
    }
    nodes
}

/// Observes a cluster without changing it. Waits for an etcd member that has just started.
///
/// # Errors
/// The API does not respond, or the user may not read `kube-system`.
pub async fn observe_cluster(
    kubernetes: &Kubernetes,
    endpoint: &Endpoint,
) -> Result<ObservedCluster, KubernetesError> {
    let members = starting::members(kubernetes).await?;
    let (nodes, founded, servers, dns, api_servers, controllers, mut etcd) = futures::try_join!(
        kubernetes.nodes(),
        kubernetes.init_objects(),
        kubernetes.servers(),
        kubernetes.dns_pods(),
        kubernetes.flags("kube-apiserver"),
        kubernetes.flags("kube-controller-manager"),
        kubernetes.flags("etcd"),
    )?;
    etcd.retain(|_, flags| disables_fsync(flags.iter().map(String::as_str)));
    let nodes = located(nodes, &api_servers);
    let serves = |node: &&NodeStatus| {
        let address = node.address.as_ref();
        node.control_plane && address.is_some_and(|address| servers.contains(address))
    };
    let serving = nodes.iter().filter(serves);
    let serving = serving.map(|node| node.name.clone()).collect();
    let left = left::observe(kubernetes, &nodes, &members).await;
    let (shown, unproven) = shown(endpoint).await;
    let lacks = "ConfigMap kube-system/kubeadm-config".to_owned();
    let one_of_each = [api_servers, controllers]
        .into_iter()
        .filter_map(|flags| flags.into_values().next());
    Ok(ObservedCluster {
        nodes,
        by_kubeadm: !founded.missing.contains(&lacks),
        endpoint: founded.endpoint.configuration,
        balancers: Vec::new(),
        serving,
        members,
        without_fsync: etcd.into_keys().collect(),
        left,
        dns,
        flags: one_of_each.flatten().collect(),
        certified_until: first_expiry(&shown),
        shown,
        unproven,
        uploaded: kubernetes.has_uploaded_keys().await.ok(),
    })
}

/// Returns a finding for each component: what the loss of a node would mean, and how to fix that.
pub fn examine(cluster: &ObservedCluster, now: Timestamp) -> Vec<Finding> {
    examine_as(cluster, now, false)
}

/// Like [`examine`]. If regent manages the cluster already, the advice is to edit `cluster.yaml` and not to adopt it.
pub fn examine_as(cluster: &ObservedCluster, now: Timestamp, is_managed: bool) -> Vec<Finding> {
    let parts = [
        ("control plane", control_plane(cluster, is_managed)),
        ("endpoint", endpoint(cluster, is_managed)),
        ("connections", connections(cluster)),
        ("etcd", etcd(cluster)),
        ("API servers", api_servers(cluster)),
        ("nodes", nodes(cluster)),
        ("DNS", dns(cluster)),
        ("lost workers", lost_workers(cluster, is_managed)),
        ("versions", versions(cluster)),
        ("certificates", keys::certificates(cluster, now)),
        ("uploaded keys", keys::uploaded(cluster)),
    ];
    let findings = parts.map(|(subject, state)| finding(subject, state));
    let fsync = examine_fsync(&cluster.without_fsync);
    findings.into_iter().chain(fsync).collect()
}

fn control_plane_nodes(cluster: &ObservedCluster) -> impl Iterator<Item = &NodeStatus> {
    cluster.nodes.iter().filter(|node| node.control_plane)
}

fn control_plane(cluster: &ObservedCluster, is_managed: bool) -> State {
    let names: Vec<_> = control_plane_nodes(cluster)
        .map(|node| node.name.as_str())
        .collect();
    match *names {
        [] => doubtful(
            "no node has the control-plane role",
            "the control plane is managed elsewhere: check its availability with its provider",
        ),
        [only] => missing(
            format!(
                "{only} is the only control-plane node: if it fails, the API is down, and it holds the only copy of etcd's data"
            ),
            match is_managed {
                true => {
                    "set `controlPlane.count` to 3 in cluster.yaml (on servers, add two to `controlPlane.machines`), then run `regent up`"
                }
                false => {
                    "run `regent adopt`, add two control-plane servers to the cluster.yaml that it writes, then run `regent up`; \
             manually: set up a control plane endpoint, then run `kubeadm join --control-plane`"
                }
            },
        ),
        _ if names.len().is_multiple_of(2) => doubtful(
            format!(
                "{} control-plane nodes tolerate no more failures than {}",
                names.len(),
                names.len() - 1
            ),
            "add a control-plane node to cluster.yaml and run `regent up` (step `join control plane`); manually: `kubeadm join --control-plane`",
        ),
        _ => fine(names.join(", ")),
    }
}

fn endpoint(cluster: &ObservedCluster, is_managed: bool) -> State {
    if !cluster.by_kubeadm {
        return doubtful(
            "kubeadm did not create this cluster, so its control plane endpoint is unknown",
            "check that the server in your kubeconfigs is not the address of a single node",
        );
    }
    let Some(endpoint) = &cluster.endpoint else {
        return missing(
            "`controlPlaneEndpoint` is not set: nodes and clients use a single API server, and kubeadm refuses to join another control-plane node",
            "name a free address for the endpoint in cluster.yaml, and `regent up` adds it in place; manually: set up a \
             load balancer or virtual IP, then add it to `controlPlaneEndpoint` in ConfigMap kubeadm-config, the API \
             server certificate and every kubeconfig",
        );
    };
    let host = endpoint
        .rsplit_once(':')
        .map_or(&**endpoint, |(host, _)| host);
    let is_its_own =
        |node: &&NodeStatus| node.name == host || node.address.as_deref() == Some(host);
    match control_plane_nodes(cluster).find(is_its_own) {
        Some(node) => missing(
            format!(
                "{endpoint} is {}'s own address: if that node fails, clients cannot reach the other API servers",
                node.name
            ),
            format!(
                "{}, then run `regent up`, which switches every node to it in place (step `repoint`); manually: put its \
                 address in `controlPlaneEndpoint` in ConfigMap kubeadm-config, the API server certificates and every kubeconfig",
                match is_managed {
                    true => "add a load balancer to cluster.yaml",
                    false =>
                        "run `regent adopt`, add a load balancer to the cluster.yaml that it writes",
                }
            ),
        ),
        None => balancers(cluster, endpoint),
    }
}

fn balancers(cluster: &ObservedCluster, endpoint: &str) -> State {
    // A single control-plane node has its own finding.
    let is_control_plane = |name: &String| control_plane_nodes(cluster).any(|it| it.name == *name);
    match &*cluster.balancers {
        [] => fine(format!(
            "{endpoint}, unless a single machine serves it (not checked)"
        )),
        [only] if !is_control_plane(only) => missing(
            format!("{only} is the only load balancer: if it fails, nothing answers at {endpoint}"),
            "set `loadBalancer.count` to 2 in cluster.yaml (on servers, add one to `loadBalancer.machines`), then run `regent up`",
        ),
        all => fine(format!("{endpoint}, on {}", all.join(", "))),
    }
}

/// Judges an external etcd by the addresses that an API server has for it.
fn external_etcd(cluster: &ObservedCluster) -> State {
    let mut flags = cluster.flags.iter();
    match flags.find_map(|flag| flag.strip_prefix("--etcd-servers=")) {
        Some(servers) if servers.split(',').count() < 3 => doubtful(
            format!(
                "the API servers know only {servers}: fewer than three members tolerate no failure"
            ),
            "run three members, and give the API servers the address of each",
        ),
        _ => fine("external, so it cannot be checked through the API"),
    }
}

/// Checks that the load balancer uses every API server, and no dead one.
fn connections(cluster: &ObservedCluster) -> State {
    let mut answered: BTreeMap<&[u8], usize> = BTreeMap::new();
    for certificate in cluster.shown.iter().flatten() {
        *answered.entry(certificate).or_default() += 1;
    }
    let (all, servers) = (cluster.shown.len(), cluster.serving.len());
    let lost = all - answered.values().sum::<usize>();
    let each: Vec<_> = answered.values().map(usize::to_string).collect();
    match each.len() {
        _ if lost > 0 => missing(
            format!("{lost} of {all} new connections got no response"),
            match cluster.balancers.is_empty() {
                true => {
                    "configure the load balancer to check /readyz on each API server over TLS every few seconds, and to stop using a server that fails"
                }
                false => "`regent status` checks the load balancers and each API server",
            },
        ),
        known if known < servers => doubtful(
            format!("all {all} new connections went to only {known} of {servers} API servers"),
            match cluster.balancers.is_empty() {
                true => {
                    "check that the load balancer reaches every API server, that it uses layer 4 round-robin, and that this kubeconfig does not bypass it"
                }
                false => "`regent status` names a server that the load balancers leave out",
            },
        ),
        _ => fine(format!(
            "{all} new connections, per API server: {}",
            each.join(", ")
        )),
    }
}

fn etcd(cluster: &ObservedCluster) -> State {
    let external = "--etcd-servers=https://127.0.0.1";
    if cluster.members.is_empty() {
        return match cluster.flags.iter().any(|flag| flag.starts_with(external)) {
            true => missing(
                "no etcd pod exists",
                "run `kubectl get pods -n kube-system` to see why",
            ),
            false => external_etcd(cluster),
        };
    }
    let unready = cluster.members.iter().filter(|member| !member.ready);
    // No pod counts as ready while its kubelet does not report.
    let are_unreported = unready.clone().all(|member| {
        let mut nodes = cluster.nodes.iter();
        nodes.any(|node| !node.ready && member.node.as_ref() == Some(&node.name))
    });
    let unready: Vec<_> = unready.map(|member| member.name.as_str()).collect();
    let (all, needed) = (cluster.members.len(), cluster.members.len() / 2 + 1);
    let ready = all - unready.len();
    if let Some(left) = cluster.left.as_ref().filter(|left| !left.is_empty()) {
        return left::count(left, all, ready);
    }
    let unless = match cluster.left {
        Some(_) => "",
        None => {
            ", unless etcd still lists a member that has no pod (not checked: run `etcdctl member list`)"
        }
    };
    match (unready.is_empty(), ready > needed) {
        (true, _) if all > 2 => fine(format!(
            "{all} members, of which {} can fail{unless}",
            all - needed
        )),
        (true, _) => doubtful(
            match all {
                1 => "etcd has one member and tolerates no failure",
                _ => "etcd has two members and tolerates no failure",
            },
            "use three control-plane nodes, which tolerate one failure",
        ),
        (false, _) if are_unreported => missing(
            format!(
                "the state of {} is unknown, because its Node is not ready; other ready members: {ready}, quorum: {needed}",
                unready.join(", ")
            ),
            "etcd may still run there; repair that Node before you take another member down",
        ),
        (false, spare) => missing(
            format!(
                "the pod {} is not ready; ready members: {ready}, quorum: {needed}{}",
                unready.join(", "),
                if spare {
                    ""
                } else {
                    "; no further member can fail"
                }
            ),
            "run `kubectl logs -n kube-system` on that pod to see why",
        ),
    }
}

fn api_servers(cluster: &ObservedCluster) -> State {
    let absent = control_plane_nodes(cluster).filter(|node| !cluster.serving.contains(&node.name));
    let absent: Vec<_> = absent.map(|node| node.name.as_str()).collect();
    match absent.is_empty() {
        true => fine(format!("{} serving", cluster.serving.len())),
        false => missing(
            format!(
                "{} is not serving; API servers left: {}",
                absent.join(", "),
                cluster.serving.len()
            ),
            "run `kubectl get pods -n kube-system -l component=kube-apiserver` to see why",
        ),
    }
}

fn nodes(cluster: &ObservedCluster) -> State {
    let away = cluster.nodes.iter().filter(|node| !node.ready);
    let away: Vec<_> = away.map(|node| node.name.as_str()).collect();
    match away.is_empty() {
        true => fine(format!("{} are Ready", cluster.nodes.len())),
        false => missing(
            format!("{} is not Ready", away.join(", ")),
            "run `kubectl describe node` to see why",
        ),
    }
}

/// The seconds until a lost node's pods are evicted.
fn eviction_seconds(cluster: &ObservedCluster) -> i64 {
    NodeTimers::of(&cluster.flags).eviction_s().into()
}

fn dns(cluster: &ObservedCluster) -> State {
    let ready = cluster.dns.iter().filter(|pod| pod.ready);
    let on: BTreeSet<_> = ready.filter_map(|pod| pod.node.as_deref()).collect();
    let mut on = on.into_iter();
    match (on.next(), on.next()) {
        (None, _) => missing(
            "no CoreDNS pod is ready: pods cannot resolve names",
            "run `kubectl get pods -n kube-system -l k8s-app=kube-dns` to see why",
        ),
        (Some(only), None) if cluster.nodes.len() > 1 => missing(
            format!(
                "every CoreDNS pod is on {only}: if that node fails, DNS is down for {} s",
                eviction_seconds(cluster)
            ),
            "`regent up` spreads them when a control-plane node joins (step `settle`), if there are several replicas that may \
             run on any node; manually: run `kubectl rollout restart deployment coredns -n kube-system`, and add a pod \
             anti-affinity to keep them apart",
        ),
        (Some(_), None) => fine("on the only node"),
        (Some(_), Some(_)) => fine(format!("on {} nodes", on.count() + 2)),
    }
}

/// The longest acceptable time until pods are rescheduled, in seconds.
const MAX_RESCHEDULE_SECONDS: i64 = 120;

fn lost_workers(cluster: &ObservedCluster, is_managed: bool) -> State {
    let missed = eviction_seconds(cluster);
    let what = format!("pods of a failed worker are rescheduled after {missed} s");
    match missed > MAX_RESCHEDULE_SECONDS {
        true => doubtful(
            what,
            match is_managed {
                true => {
                    "if your workloads may move after 30 s, set `podFailover: fast` in cluster.yaml, and run `regent up`"
                }
                false => {
                    "lower `--node-monitor-grace-period` on the controller manager and `--default-unreachable-toleration-seconds` on the API server"
                }
            },
        ),
        false => fine(what),
    }
}

fn versions(cluster: &ObservedCluster) -> State {
    let versions: BTreeSet<_> = cluster
        .nodes
        .iter()
        .map(|node| node.kubelet.as_str())
        .collect();
    let versions: Vec<_> = versions.into_iter().collect();
    match versions.len() {
        0 | 1 => fine(versions.concat()),
        _ => doubtful(
            format!("kubelet versions differ: {}", versions.join(" and ")),
            "finish the upgrade",
        ),
    }
}

#[cfg(test)]
mod tests;
