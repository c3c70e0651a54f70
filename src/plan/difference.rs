//! What distinguishes one plan from another, in the words and units of `cluster.yaml`. Pure.

mod nodes;

use std::collections::BTreeSet;
use std::fmt;

use super::{BackupPlan, ImageArchive, NetworkPlan, NodeRole, Plan};
use crate::config::{BalancerNodes, Budgets, Endpoint, EndpointName, ExtraArgs, SECRETS_FLAG};

/// The key of a [`Change`] of what the API servers are reached by.
pub const ENDPOINT: &str = "controlPlane.endpoint";

/// The key of a [`Change`] of the version of Kubernetes.
pub const KUBERNETES: &str = "kubernetes";

/// The key of a [`Change`] of what API servers encrypt Secrets with.
pub const ENCRYPTION: &str = "encryption.secrets";

/// One thing that two plans say differently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Its path in `cluster.yaml`, or what else names it.
    pub key: String,
    /// What the first plan says.
    pub now: String,
    /// What the second says.
    pub wanted: String,
    /// Whether a running cluster can become so.
    pub reach: Reach,
}

/// Whether a running cluster can become what another plan says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// `up` brings it there.
    Up,
    /// It is settled for a cluster's life.
    Never,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} → {}", self.key, self.now, self.wanted)
    }
}

/// Returns what `wanted` says differently from `now`, in the order of the file's keys; nothing if the two are the same.
/// What follows from another difference is left out: files that name a new node, addresses in another range.
pub fn difference(now: &Plan, wanted: &Plan) -> Vec<Change> {
    // Every field by name, so that a new one cannot be forgotten here.
    let Plan {
        cluster,
        kubernetes,
        endpoint,
        tuning,
        certificates,
        driver,
        connect,
        network,
        nodes,
        // How a cluster changes, not what it is.
        upgrade: _,
        workers_at_once: _,
        drain_timeout: _,
        verify_labels: _,
        // Where it is, and what it is shown.
        existing_etcd: _,
        extra_sans,
        extra_args,
        patches,
        images,
        backup,
        manifests,
        budgets,
    } = now;
    let mut found = Found::default();
    let never = Reach::Never;
    found.compare("name", cluster, &wanted.cluster, never);
    let there = match kubernetes.leads_to(wanted.kubernetes) {
        true => Reach::Up,
        false => never,
    };
    found.compare(KUBERNETES, kubernetes, &wanted.kubernetes, there);
    // A cluster that clients know by a load balancer's address cannot do without it.
    let there = match wanted.endpoint {
        Endpoint::LoadBalancer => Reach::Up,
        Endpoint::None => never,
    };
    found.compare(ENDPOINT, endpoint, &wanted.endpoint, there);
    found.role(NodeRole::ControlPlane, nodes, &wanted.nodes);
    // What is apart cannot come together, nor can data move.
    let (place, other) = (place_of_etcd(now), place_of_etcd(wanted));
    found.compare("etcd", &place, &other, never);
    if place == other {
        found.role(NodeRole::Etcd, nodes, &wanted.nodes);
        found.etcd_client(now.etcd_client(), wanted.etcd_client());
    }
    found.role(NodeRole::Worker, nodes, &wanted.nodes);
    // API servers leave the port to a load balancer beside them, or have it. There is none beside those that somebody else has named.
    let (place, other) = (place_of_balancers(now), place_of_balancers(wanted));
    if now.control_plane().any(|node| node.number > 0) {
        found.compare("loadBalancer.on", &place, &other, never);
    }
    // Its load balancer comes with the endpoint, and its address.
    let same = *endpoint == wanted.endpoint;
    if same {
        let (whose, other) = (whose_balancer(now), whose_balancer(wanted));
        found.compare("loadBalancer.external", &whose, &other, never);
    }
    if same && place == other {
        found.role(NodeRole::LoadBalancer, nodes, &wanted.nodes);
    }
    found.compare("loadBalancer.tuning", tuning, &wanted.tuning, never);
    found.network(network, &wanted.network, same);
    let sans = (
        or_none(extra_sans.clone()),
        or_none(wanted.extra_sans.clone()),
    );
    found.compare("network.extraSans", &sans.0, &sans.1, Reach::Up);
    found.compare("hypervisor.driver", driver, &wanted.driver, never);
    found.compare("hypervisor.connect", connect, &wanted.connect, never);
    // Only who joins gets them.
    found.compare(
        "certificates",
        certificates,
        &wanted.certificates,
        Reach::Up,
    );
    let cipher = now.secrets();
    let there = match cipher.is_none() {
        true => Reach::Up,
        false => never,
    };
    found.compare(ENCRYPTION, &cipher, &wanted.secrets(), there);
    let there = reach_of_flags(extra_args, &wanted.extra_args);
    found.compare("kubeadm.extraArgs", extra_args, &wanted.extra_args, there);
    found.patches(patches, &wanted.patches);
    // What is left of a node follows from the above, unless another regent made the plan.
    if found.0.is_empty() {
        found.identities(nodes, &wanted.nodes);
        found.files(nodes, &wanted.nodes);
    }
    found.images(images, &wanted.images);
    found.backup(backup.as_ref(), wanted.backup.as_ref());
    found.manifests(manifests, &wanted.manifests);
    found.budgets(budgets, &wanted.budgets);
    found.0
}

#[derive(Default)]
struct Found(Vec<Change>);

impl Found {
    fn compare<T: PartialEq + fmt::Display>(
        &mut self,
        key: impl Into<String>,
        now: &T,
        wanted: &T,
        reach: Reach,
    ) {
        if now != wanted {
            self.add(key, now, wanted, reach);
        }
    }

    fn add(
        &mut self,
        key: impl Into<String>,
        now: &impl ToString,
        wanted: &impl ToString,
        reach: Reach,
    ) {
        self.0.push(Change {
            key: key.into(),
            now: now.to_string(),
            wanted: wanted.to_string(),
            reach,
        });
    }

    fn network(&mut self, now: &NetworkPlan, wanted: &NetworkPlan, same_endpoint: bool) {
        let NetworkPlan {
            name,
            bridge,
            uuid,
            mac,
            cidr,
            gateway,
            endpoint,
            endpoint_called,
            stands_in: _,
            pod_subnet,
            service_subnet,
            dns_domain: _,
            cni,
        } = now;
        let never = Reach::Never;
        self.compare("network.cidr", cidr, &wanted.cidr, never);
        self.compare("network.podSubnet", pod_subnet, &wanted.pod_subnet, never);
        self.compare(
            "network.serviceSubnet",
            service_subnet,
            &wanted.service_subnet,
            never,
        );
        self.compare("network.dnsDomain", &now.domain(), &wanted.domain(), never);
        self.compare("network.cni", cni, &wanted.cni, never);
        if cidr == &wanted.cidr {
            self.compare("the network's gateway", gateway, &wanted.gateway, never);
        }
        if cidr == &wanted.cidr && same_endpoint {
            self.compare("the endpoint's address", endpoint, &wanted.endpoint, never);
            let called = |name: &Option<EndpointName>| match name {
                Some(name) => name.to_string(),
                None => "its address".to_owned(),
            };
            let (old, new) = (called(endpoint_called), called(&wanted.endpoint_called));
            self.compare("loadBalancer.name", &old, &new, never);
        }
        self.compare("the network's name", name, &wanted.name, never);
        self.compare("the network's bridge", bridge, &wanted.bridge, never);
        self.compare("the network's UUID", uuid, &wanted.uuid, never);
        self.compare("the network's MAC address", mac, &wanted.mac, never);
    }

    /// Compares what API servers show an etcd that existed before, where both were looked at.
    fn etcd_client(&mut self, now: Option<&String>, wanted: Option<&String>) {
        if now.zip(wanted).is_some_and(|(now, wanted)| now != wanted) {
            let key = "etcd.external.certFile";
            self.add(key, &"as it is", &"another one", Reach::Up);
        }
    }

    fn patches(&mut self, now: &[(String, String)], wanted: &[(String, String)]) {
        for (name, words) in differing(now, wanted) {
            let key = format!("kubeadm.patches, {name}");
            // Only `kubeadm init` makes these.
            let addons = ["corednsdeployment", "kubeproxydaemonset"];
            let reach = match addons.iter().any(|addon| name.starts_with(addon)) {
                true => Reach::Never,
                false => Reach::Up,
            };
            self.add(key, &words.0, &words.1, reach);
        }
    }

    fn images(&mut self, now: &[ImageArchive], wanted: &[ImageArchive]) {
        let of = |all: &[ImageArchive]| {
            let all = all.iter();
            all.map(|one| (one.file.to_string(), one.sha256.clone()))
                .collect::<Vec<_>>()
        };
        for (name, words) in differing(&of(now), &of(wanted)) {
            self.add(format!("images, {name}"), &words.0, &words.1, Reach::Up);
        }
    }

    fn backup(&mut self, now: Option<&BackupPlan>, wanted: Option<&BackupPlan>) {
        let words = |plan: Option<&BackupPlan>| {
            plan.map_or("none".to_owned(), |plan| {
                let BackupPlan {
                    recipient,
                    every,
                    keep,
                    to,
                } = plan;
                format!("every {every} to {recipient}, {keep} in {to}")
            })
        };
        self.compare("backup", &words(now), &words(wanted), Reach::Up);
    }

    fn manifests(&mut self, now: &[(String, String)], wanted: &[(String, String)]) {
        for (name, (now, wanted)) in differing(now, wanted) {
            let wanted = match wanted {
                "gone" => "gone, and what it made stays",
                wanted => wanted,
            };
            self.add(format!("manifest {name}"), &now, &wanted, Reach::Up);
        }
    }

    fn budgets(&mut self, now: &Budgets, wanted: &Budgets) {
        for ((key, now), (_, wanted)) in now.limits().zip(wanted.limits()) {
            self.compare(format!("budgets.{key}"), &now, &wanted, Reach::Up);
        }
    }
}

/// Flags with which API servers that have others do not serve the same cluster: what one writes the other does not find or cannot
/// decrypt, or the tokens that one gives the other refuses.
const OF_ALL: [&str; 3] = ["etcd-prefix", SECRETS_FLAG, "service-account-issuer"];

/// Nodes come to other flags one by one.
fn reach_of_flags(now: &ExtraArgs, wanted: &ExtraArgs) -> Reach {
    let same = |flag: &&str| now.api_server.get(*flag) == wanted.api_server.get(*flag);
    match OF_ALL.iter().all(same) {
        true => Reach::Up,
        false => Reach::Never,
    }
}

/// The files of a directory that differ: name, and how it is and shall be in words.
fn differing<'a>(
    now: &'a [(String, String)],
    wanted: &'a [(String, String)],
) -> Vec<(&'a String, (&'static str, &'static str))> {
    let text = |all: &'a [(String, String)], name: &str| {
        let found = all.iter().find(|(known, _)| known == name);
        found.map(|(_, text)| text)
    };
    let names: BTreeSet<_> = now.iter().chain(wanted).map(|(name, _)| name).collect();
    let differs = names.into_iter().filter_map(|name| {
        let words = match (text(now, name), text(wanted, name)) {
            (Some(now), Some(wanted)) if now == wanted => return None,
            (Some(_), Some(_)) => ("as applied", "changed"),
            (Some(_), None) => ("as applied", "gone"),
            (None, _) => ("not there", "new"),
        };
        Some((name, words))
    });
    differs.collect()
}

/// Words in one line; `none` if there are none.
fn or_none(words: Vec<String>) -> String {
    match words.is_empty() {
        true => "none".to_owned(),
        false => words.join(", "),
    }
}

/// Where etcd is, in words.
pub(super) fn place_of_etcd(plan: &Plan) -> String {
    if let Some(etcd) = &plan.existing_etcd {
        let endpoints: Vec<_> = etcd.endpoints.iter().map(ToString::to_string).collect();
        return format!("external, at {}", endpoints.join(" "));
    }
    match plan.nodes_with(NodeRole::Etcd).next() {
        Some(_) => "external, on nodes of its own".to_owned(),
        None => "stacked".to_owned(),
    }
}

/// Whose load balancer has the endpoint.
fn whose_balancer(plan: &Plan) -> &'static str {
    match plan.external_balancer() {
        true => "one that is there already",
        false => "one of regent's",
    }
}

/// Where load balancers are.
fn place_of_balancers(plan: &Plan) -> BalancerNodes {
    match plan.control_plane_balances() {
        true => BalancerNodes::ControlPlane,
        false => BalancerNodes::Own,
    }
}

#[cfg(test)]
mod tests;
