//! How a kubeadm cluster would get over the loss of a node, as its API shows it. Whoever made it.

mod keys;
mod left;
mod starting;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use regent_load::{Endpoint, Outcome, certificate};
use tokio::time::{sleep, timeout};

use crate::certificate::end_of_der;
use crate::clients::kubernetes::{Kubernetes, KubernetesError, NodeStatus, PodStatus};
use crate::infra::host_checks::{Finding, State, doubtful, finding, fine, missing};

/// What the API shows of it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Seen {
    /// Every node.
    pub nodes: Vec<NodeStatus>,
    /// Whether kubeadm's configuration is there.
    pub by_kubeadm: bool,
    /// Its `controlPlaneEndpoint`.
    pub endpoint: Option<String>,
    /// The control-plane nodes whose API servers the `kubernetes` Service has.
    pub serving: BTreeSet<String>,
    /// The pods of etcd; none where it is elsewhere.
    pub members: Vec<PodStatus>,
    /// Where further members were, which etcd counts and which have no pod; none where its log could not be read.
    pub left: Option<BTreeSet<String>>,
    /// The pods of CoreDNS.
    pub dns: Vec<PodStatus>,
    /// The flags of an API server, and of a controller manager.
    pub flags: Vec<String>,
    /// The certificates that new connections were shown, one after the other; none where nobody answered.
    pub shown: Vec<Option<Vec<u8>>>,
    /// How many others were shown one that does not prove whose it is: most often it has ended.
    pub unproven: usize,
    /// When the first of them ends: each API server has its own.
    pub certified_until: Option<Timestamp>,
    /// Whether the keys are there by which control-plane nodes join; none where its user may not look.
    pub uploaded: Option<bool>,
}

/// So many new connections tell whom a load balancer leads them to, two seconds of them.
const CONNECTIONS: u32 = 20;

/// Who has said nothing by then is not there.
const ANSWER: Duration = Duration::from_secs(5);

/// Which API server answers each can be told by its certificate. How many met one that proves nothing comes second.
async fn shown(endpoint: &Endpoint) -> (Vec<Option<Vec<u8>>>, usize) {
    let connections = (0..CONNECTIONS).map(async |turn| {
        sleep(Duration::from_millis(100) * turn).await;
        let shown = timeout(ANSWER, certificate(endpoint)).await;
        shown.unwrap_or(Err(Outcome::Timeout))
    });
    let mut all = join_all(connections).await;
    all.retain(|shown| !matches!(shown, Err(Outcome::Tls)));
    let unproven = CONNECTIONS as usize - all.len();
    let all = all.into_iter().map(|shown| shown.ok().flatten());
    (all.collect(), unproven)
}

/// When the first of these certificates ends.
fn first_end(shown: &[Option<Vec<u8>>]) -> Option<Timestamp> {
    let shown = shown.iter().flatten();
    shown.filter_map(|shown| end_of_der(shown)).min()
}

/// Nodes with the addresses of their API servers, where they have one: on a machine in several networks its kubelet may name another one.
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

/// Looks at a cluster, and waits for a member of etcd that has only just started; changes nothing.
///
/// # Errors
/// When the API does not answer, or does not show its user what is in `kube-system`.
pub async fn look(kubernetes: &Kubernetes, endpoint: &Endpoint) -> Result<Seen, KubernetesError> {
    let members = starting::members(kubernetes).await?;
    let (nodes, founded, servers, dns, api_servers, controllers) = futures::try_join!(
        kubernetes.nodes(),
        kubernetes.founded(),
        kubernetes.servers(),
        kubernetes.dns_pods(),
        kubernetes.flags("kube-apiserver"),
        kubernetes.flags("kube-controller-manager"),
    )?;
    let nodes = located(nodes, &api_servers);
    let serves = |node: &&NodeStatus| {
        let address = node.address.as_ref();
        node.control_plane && address.is_some_and(|address| servers.contains(address))
    };
    let serving = nodes.iter().filter(serves);
    let serving = serving.map(|node| node.name.clone()).collect();
    let left = left::look(kubernetes, &nodes, &members).await;
    let (shown, unproven) = shown(endpoint).await;
    let lacks = "ConfigMap kube-system/kubeadm-config".to_owned();
    let one_of_each = [api_servers, controllers]
        .into_iter()
        .filter_map(|flags| flags.into_values().next());
    Ok(Seen {
        nodes,
        by_kubeadm: !founded.missing.contains(&lacks),
        endpoint: founded.endpoint.configuration,
        serving,
        members,
        left,
        dns,
        flags: one_of_each.flatten().collect(),
        certified_until: first_end(&shown),
        shown,
        unproven,
        uploaded: kubernetes.has_uploaded_keys().await.ok(),
    })
}

/// What each part means when a node is lost, and what to do about it.
pub fn examine(seen: &Seen, now: Timestamp) -> Vec<Finding> {
    let parts = [
        ("control plane", control_plane(seen)),
        ("endpoint", endpoint(seen)),
        ("connections", connections(seen)),
        ("etcd", etcd(seen)),
        ("API servers", api_servers(seen)),
        ("nodes", nodes(seen)),
        ("DNS", dns(seen)),
        ("lost workers", lost_workers(seen)),
        ("versions", versions(seen)),
        ("certificates", keys::certificates(seen, now)),
        ("uploaded keys", keys::uploaded(seen)),
    ];
    parts.map(|(subject, state)| finding(subject, state)).into()
}

fn control_plane_nodes(seen: &Seen) -> impl Iterator<Item = &NodeStatus> {
    seen.nodes.iter().filter(|node| node.control_plane)
}

fn control_plane(seen: &Seen) -> State {
    let names: Vec<_> = control_plane_nodes(seen)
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
            "run `regent adopt`, add two control-plane servers to the cluster.yaml that it writes, then run `regent up`; \
             manually: set up a control plane endpoint, then run `kubeadm join --control-plane`",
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

fn endpoint(seen: &Seen) -> State {
    if !seen.by_kubeadm {
        return doubtful(
            "kubeadm did not create this cluster, so its control plane endpoint is unknown",
            "check that the server in your kubeconfigs is not the address of a single node",
        );
    }
    let Some(endpoint) = &seen.endpoint else {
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
    match control_plane_nodes(seen).find(is_its_own) {
        Some(node) => missing(
            format!(
                "{endpoint} is {}'s own address: if that node fails, clients cannot reach the other API servers",
                node.name
            ),
            "run `regent adopt`, add a load balancer to the cluster.yaml that it writes, then run `regent up`, which switches \
             every node to it in place (step `repoint`); manually: put its address in `controlPlaneEndpoint` in ConfigMap \
             kubeadm-config, the API server certificates and every kubeconfig",
        ),
        None => fine(endpoint),
    }
}

/// Whether what is in front of the API servers leads to all of them, and to none that is gone.
fn connections(seen: &Seen) -> State {
    let mut answered: BTreeMap<&[u8], usize> = BTreeMap::new();
    for certificate in seen.shown.iter().flatten() {
        *answered.entry(certificate).or_default() += 1;
    }
    let (all, servers) = (seen.shown.len(), seen.serving.len());
    let lost = all - answered.values().sum::<usize>();
    let each: Vec<_> = answered.values().map(usize::to_string).collect();
    match each.len() {
        _ if lost > 0 => missing(
            format!("{lost} of {all} new connections got no response"),
            "configure the load balancer to check /readyz on each API server over TLS every few seconds, and to stop using a server that fails",
        ),
        known if known < servers => doubtful(
            format!("all {all} new connections went to only {known} of {servers} API servers"),
            "configure the load balancer for layer 4 round-robin, and check that this kubeconfig does not bypass it",
        ),
        _ => fine(format!(
            "{all} new connections, per API server: {}",
            each.join(", ")
        )),
    }
}

fn etcd(seen: &Seen) -> State {
    let external = "--etcd-servers=https://127.0.0.1";
    if seen.members.is_empty() {
        return match seen.flags.iter().any(|flag| flag.starts_with(external)) {
            true => missing(
                "no etcd pod exists",
                "run `kubectl get pods -n kube-system` to see why",
            ),
            false => fine("external, so it cannot be checked through the API"),
        };
    }
    let sick = seen.members.iter().filter(|member| !member.ready);
    let sick: Vec<_> = sick.map(|member| member.name.as_str()).collect();
    let (all, needed) = (seen.members.len(), seen.members.len() / 2 + 1);
    let well = all - sick.len();
    if let Some(left) = seen.left.as_ref().filter(|left| !left.is_empty()) {
        return left::count(left, all, well);
    }
    let unless = match seen.left {
        Some(_) => "",
        None => {
            ", unless etcd still lists a member that has no pod (not checked: run `etcdctl member list`)"
        }
    };
    match (sick.is_empty(), well > needed) {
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
        (false, spare) => missing(
            format!(
                "{} is not ready; ready members: {well}, quorum: {needed}{}",
                sick.join(", "),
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

fn api_servers(seen: &Seen) -> State {
    let absent = control_plane_nodes(seen).filter(|node| !seen.serving.contains(&node.name));
    let absent: Vec<_> = absent.map(|node| node.name.as_str()).collect();
    match absent.is_empty() {
        true => fine(format!("{} serving", seen.serving.len())),
        false => missing(
            format!(
                "{} is not serving; API servers left: {}",
                absent.join(", "),
                seen.serving.len()
            ),
            "run `kubectl get pods -n kube-system -l component=kube-apiserver` to see why",
        ),
    }
}

fn nodes(seen: &Seen) -> State {
    let away = seen.nodes.iter().filter(|node| !node.ready);
    let away: Vec<_> = away.map(|node| node.name.as_str()).collect();
    match away.is_empty() {
        true => fine(format!("{} are Ready", seen.nodes.len())),
        false => missing(
            format!("{} is not Ready", away.join(", ")),
            "run `kubectl describe node` to see why",
        ),
    }
}

/// What a flag says, in seconds.
fn seconds(seen: &Seen, flag: &str) -> Option<i64> {
    let mut flags = seen.flags.iter();
    let value = flags.find_map(|word| word.strip_prefix(flag)?.strip_prefix('='))?;
    let parsed = value.parse().ok();
    parsed.or_else(|| Some(value.parse::<SignedDuration>().ok()?.as_secs()))
}

/// How long the pods of a node that is lost are missed: until it is NotReady, and until they are given up. What says nothing has Kubernetes'
/// defaults.
fn missed_for(seen: &Seen) -> i64 {
    seconds(seen, "--node-monitor-grace-period").unwrap_or(50)
        + seconds(seen, "--default-unreachable-toleration-seconds").unwrap_or(300)
}

fn dns(seen: &Seen) -> State {
    let ready = seen.dns.iter().filter(|pod| pod.ready);
    let on: BTreeSet<_> = ready.filter_map(|pod| pod.node.as_deref()).collect();
    let mut on = on.into_iter();
    match (on.next(), on.next()) {
        (None, _) => missing(
            "no CoreDNS pod is ready: pods cannot resolve names",
            "run `kubectl get pods -n kube-system -l k8s-app=kube-dns` to see why",
        ),
        (Some(only), None) if seen.nodes.len() > 1 => missing(
            format!(
                "every CoreDNS pod is on {only}: if that node fails, DNS is down for {} s",
                missed_for(seen)
            ),
            "`regent up` spreads them when a control-plane node joins (step `settle`), if there are several replicas that may \
             run on any node; manually: run `kubectl rollout restart deployment coredns -n kube-system`, and add a pod \
             anti-affinity to keep them apart",
        ),
        (Some(_), None) => fine("on the only node"),
        (Some(_), Some(_)) => fine(format!("on {} nodes", on.count() + 2)),
    }
}

/// Longer than that is longer than most would wait for.
const PATIENCE: i64 = 120;

fn lost_workers(seen: &Seen) -> State {
    let missed = missed_for(seen);
    let what = format!("pods of a failed worker are rescheduled after {missed} s");
    match missed > PATIENCE {
        true => doubtful(
            what,
            "lower `--node-monitor-grace-period` on the controller manager and `--default-unreachable-toleration-seconds` on the API server",
        ),
        false => fine(what),
    }
}

fn versions(seen: &Seen) -> State {
    let versions: BTreeSet<_> = seen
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
