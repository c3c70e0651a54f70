//! Compares two plans, and reports the differences with the keys and units of `cluster.yaml`.

mod addons;
mod host_services;
mod kind;
mod mounts;
mod nodes;

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;

pub use self::kind::ChangeKind;
use self::kind::ChangeKind::{
    Backups, CertificateNames, ComponentSettings, Encryption, HostService, Timers, Version,
};
use self::kind::Setting;
use super::{BackupPlan, CustomSettings, ImageArchive, NetworkPlan, NodeRole, Plan};
use crate::config::Registries;
use crate::config::{BalancerNodes, Connect, Endpoint, EndpointName, ExtraArgs, SECRETS_FLAG};

/// The key of the version of Kubernetes.
pub const KUBERNETES: &str = "kubernetes";

/// One difference between two plans.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{key}: {now} → {wanted}")]
pub struct Change {
    /// What it concerns.
    pub kind: ChangeKind,
    /// The key path in `cluster.yaml`, or a description if there is no key.
    pub key: String,
    /// The current value.
    pub now: String,
    /// The desired value.
    pub wanted: String,
    /// Whether the change can be applied to a running cluster.
    pub reach: Reach,
}

impl Change {
    /// Whether `up` applies the change without an action of the planner, so that a dry run must list it separately.
    pub fn is_applied_without_action(&self) -> bool {
        self.kind == HostService
    }
}

/// Whether a change can be applied to a running cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// `regent up` applies it.
    Up,
    /// The value cannot be changed after the cluster is created.
    Never,
}

/// Returns the changes from `now` to `wanted`, in the order of the file's keys. Omits changes that follow from others,
/// such as files that mention a new node or addresses in a new range.
pub fn difference(now: &Plan, wanted: &Plan) -> Vec<Change> {
    // Every field by name, so that a new one cannot be forgotten here.
    let Plan {
        cluster,
        kubernetes,
        endpoint,
        tuning,
        // Compared below, with its default.
        pod_failover: _,
        certificates,
        renews_certificates,
        driver,
        slowdown,
        disk_mib: _,
        connect,
        network,
        nodes,
        // These control operations, and are not part of the cluster's state.
        upgrade: _,
        sources: _,
        workers_at_once: _,
        drain_timeout: _,
        packages: _,
        caches: _,
        verify_labels: _,
        budgets: _,
        // Compared below: the endpoints and the client certificate.
        existing_etcd: _,
        extra_sans,
        layout,
        extra_args,
        patches,
        custom,
        images,
        image_cache,
        registries,
        addons,
        backup,
        manifests,
        access,
    } = now;
    let mut found = Changes::default();
    let never = Reach::Never;
    found.compare("name", cluster, &wanted.cluster, never);
    let reach = match kubernetes.leads_to(wanted.kubernetes) {
        true => Reach::Up,
        false => never,
    };
    found.compare(
        Version.at(KUBERNETES),
        kubernetes,
        &wanted.kubernetes,
        reach,
    );
    // A load balancer cannot be removed once clients use its address.
    let reach = match wanted.endpoint {
        Endpoint::LoadBalancer => Reach::Up,
        Endpoint::None => never,
    };
    let setting = ChangeKind::Endpoint.at("controlPlane.endpoint");
    found.compare(setting, endpoint, &wanted.endpoint, reach);
    found.role(NodeRole::ControlPlane, nodes, &wanted.nodes);
    // regent cannot change the etcd topology or move etcd's data.
    let (place, other) = (etcd_topology(now), etcd_topology(wanted));
    found.compare("etcd", &place, &other, never);
    if place == other {
        found.role(NodeRole::Etcd, nodes, &wanted.nodes);
        found.etcd_client(now.etcd_client(), wanted.etcd_client());
    }
    found.role(NodeRole::Worker, nodes, &wanted.nodes);
    // The placement decides whether an API server shares its port with a local load balancer. Adopted nodes never run
    // one, so a cluster can return to having only them and no endpoint.
    let (place, other) = (balancer_placement(now), balancer_placement(wanted));
    let has_own_nodes = |plan: &Plan| plan.control_plane().any(|node| node.number > 0);
    if has_own_nodes(now) && (has_own_nodes(wanted) || wanted.endpoint != Endpoint::None) {
        found.compare("loadBalancer.on", &place, &other, never);
    }
    // A change of the endpoint implies the new load balancer and its address.
    let same = *endpoint == wanted.endpoint;
    if same {
        let (whose, other) = (balancer_kind(now), balancer_kind(wanted));
        found.compare("loadBalancer.external", &whose, &other, never);
    }
    if same && place == other {
        found.role(NodeRole::LoadBalancer, nodes, &wanted.nodes);
    }
    found.compare(
        Timers.at("loadBalancer.tuning"),
        tuning,
        &wanted.tuning,
        Reach::Up,
    );
    let [old, new] = [now, wanted].map(|plan| plan.timers().pod_failover);
    found.compare(Timers.at("podFailover"), &old, &new, Reach::Up);
    found.network(
        network,
        &wanted.network,
        same,
        *connect == Connect::Machines,
        now.external_balancer(),
    );
    let [old, new] = [extra_sans, &wanted.extra_sans].map(|names| or_none(names.clone()));
    found.compare(
        CertificateNames.at("network.extraSans"),
        &old,
        &new,
        Reach::Up,
    );
    found.compare("hypervisor.driver", driver, &wanted.driver, never);
    found.compare("hypervisor.slowdown", slowdown, &wanted.slowdown, never);
    found.compare("hypervisor.connect", connect, &wanted.connect, never);
    // These two affect only nodes that are created later.
    found.compare(
        "hypervisor.disk",
        &now.disk_size(),
        &wanted.disk_size(),
        Reach::Up,
    );
    found.compare(
        "certificates",
        certificates,
        &wanted.certificates,
        Reach::Up,
    );
    let [old, new] = [*renews_certificates, wanted.renews_certificates]
        .map(|renews| renews.map_or("default".to_owned(), |it| it.to_string()));
    found.compare("controlPlane.renewCertificates", &old, &new, Reach::Up);
    let cipher = now.secrets();
    let reach = match cipher.is_none() {
        true => Reach::Up,
        false => never,
    };
    found.compare(
        Encryption.at("encryption.secrets"),
        &cipher,
        &wanted.secrets(),
        reach,
    );
    for ((key, now), (_, wanted)) in layout.keys().iter().zip(&wanted.layout.keys()) {
        found.compare(ComponentSettings.at(*key), now, wanted, never);
    }
    let (old, new) = (layout.repository(), wanted.layout.repository());
    found.compare(
        ComponentSettings.at("kubeadm.imageRepository"),
        &old,
        &new,
        never,
    );
    let reach = reach_of_flags(extra_args, &wanted.extra_args);
    found.compare(
        ComponentSettings.at("kubeadm.extraArgs"),
        extra_args,
        &wanted.extra_args,
        reach,
    );
    found.patches(patches, &wanted.patches);
    found.custom(custom, &wanted.custom);
    found.image_cache(image_cache.as_ref(), wanted.image_cache.as_ref());
    // Other node fields follow from the keys above, unless another regent version made the plan.
    if found.0.is_empty() {
        found.identities(nodes, &wanted.nodes);
        found.files(nodes, &wanted.nodes);
    }
    found.images(images, &wanted.images);
    found.registries(registries, &wanted.registries);
    found.mounts(now, wanted);
    found.addons(addons, &wanted.addons);
    found.backup(backup.as_ref(), wanted.backup.as_ref());
    found.manifests(manifests, &wanted.manifests);
    found.access(access, &wanted.access);
    found.0
}

#[derive(Default)]
struct Changes(Vec<Change>);

impl Changes {
    fn compare<T: PartialEq + fmt::Display>(
        &mut self,
        setting: impl Into<Setting>,
        now: &T,
        wanted: &T,
        reach: Reach,
    ) {
        if now != wanted {
            self.add(setting, now, wanted, reach);
        }
    }

    fn add(
        &mut self,
        setting: impl Into<Setting>,
        now: &impl ToString,
        wanted: &impl ToString,
        reach: Reach,
    ) {
        let Setting { kind, key } = setting.into();
        self.0.push(Change {
            kind,
            key,
            now: now.to_string(),
            wanted: wanted.to_string(),
            reach,
        });
    }

    fn network(
        &mut self,
        now: &NetworkPlan,
        wanted: &NetworkPlan,
        same_endpoint: bool,
        on_servers: bool,
        is_external: bool,
    ) {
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
            bypasses_proxies: _,
            pod_subnet: _,
            pod_subnet_v6: _,
            service_subnet: _,
            service_subnet_v6: _,
            dns_domain: _,
            egress,
            cni,
        } = now;
        let never = Reach::Never;
        // Servers have their own addresses, so the range only says which of them share a subnet.
        let reach = if on_servers { Reach::Up } else { never };
        self.compare("network.cidr", cidr, &wanted.cidr, reach);
        let (old, new) = (now.pod_ranges(), wanted.pod_ranges());
        self.compare("network.podSubnet", &old, &new, never);
        let (old, new) = (now.service_ranges(), wanted.service_ranges());
        self.compare("network.serviceSubnet", &old, &new, never);
        self.compare("network.dnsDomain", &now.domain(), &wanted.domain(), never);
        self.compare("network.cni", cni, &wanted.cni, never);
        self.compare(
            HostService.at("network.egress"),
            egress,
            &wanted.egress,
            Reach::Up,
        );
        if cidr == &wanted.cidr {
            self.compare("the network's gateway", gateway, &wanted.gateway, never);
        }
        if (on_servers || cidr == &wanted.cidr) && same_endpoint {
            // Nodes follow an external load balancer's DNS name. Only regent needs its address.
            let name = endpoint_called.as_ref().filter(|_| is_external);
            let (key, reach) = match name.is_some_and(|it| it.host.parse::<Ipv4Addr>().is_err()) {
                true => ("loadBalancer.external", Reach::Up),
                false => ("the endpoint's address", never),
            };
            self.compare(key, endpoint, &wanted.endpoint, reach);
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

    /// Compares the client certificates for an existing etcd, if both plans have read them.
    fn etcd_client(&mut self, now: Option<&String>, wanted: Option<&String>) {
        if now.zip(wanted).is_some_and(|(now, wanted)| now != wanted) {
            let key = "etcd.external.certFile";
            self.add(key, &"current", &"new certificate", Reach::Up);
        }
    }

    fn patches(&mut self, now: &[(String, String)], wanted: &[(String, String)]) {
        for (name, words) in differing(now, wanted) {
            let key = match name.as_str() {
                super::custom::KUBELET_PATCH => "kubeadm.kubeletConfig".to_owned(),
                _ => format!("kubeadm.patches, {name}"),
            };
            // Only `kubeadm init` creates these add-ons.
            let addons = ["corednsdeployment", "kubeproxydaemonset"];
            let reach = match addons.iter().any(|addon| name.starts_with(addon)) {
                true => Reach::Never,
                false => Reach::Up,
            };
            self.add(ComponentSettings.at(key), &words.0, &words.1, reach);
        }
    }

    fn custom(&mut self, now: &CustomSettings, wanted: &CustomSettings) {
        if now.files != wanted.files {
            self.add(
                ComponentSettings.at("kubeadm.files"),
                &"as applied",
                &"changed",
                Reach::Up,
            );
        } else if now.volumes != wanted.volumes {
            self.add(
                ComponentSettings.at("kubeadm.extraVolumes"),
                &"as applied",
                &"changed",
                Reach::Up,
            );
        }
        let [old, new] = [now, wanted].map(|it| it.kube_proxy.unwrap_or_default());
        self.compare(
            ComponentSettings.at("kubeadm.kubeProxy"),
            &old,
            &new,
            Reach::Never,
        );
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

    fn registries(&mut self, now: &Registries, wanted: &Registries) {
        let of = |all: &Registries| {
            Vec::from_iter(all.iter().map(|(host, it)| (host.clone(), it.to_string())))
        };
        for (host, words) in differing(&of(now), &of(wanted)) {
            self.add(format!("registries, {host}"), &words.0, &words.1, Reach::Up);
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
                    s3,
                    s3_region,
                } = plan;
                let bucket = s3.iter().map(|bucket| format!(" and {bucket}"));
                let region = s3_region.iter().map(|region| format!(" ({region})"));
                let offsite: String = bucket.chain(region).collect();
                format!("every {every} to {recipient}, {keep} in {to}{offsite}")
            })
        };
        self.compare(Backups.at("backup"), &words(now), &words(wanted), Reach::Up);
    }

    fn manifests(&mut self, now: &[(String, String)], wanted: &[(String, String)]) {
        for (name, (now, wanted)) in differing(now, wanted) {
            let wanted = match wanted {
                "removed" => "removed (its objects stay)",
                wanted => wanted,
            };
            self.add(format!("manifest {name}"), &now, &wanted, Reach::Up);
        }
    }
}

/// Flags that must be equal on all API servers. Otherwise one cannot find or decrypt what another writes, or rejects
/// its tokens.
const CLUSTER_WIDE_FLAGS: [&str; 3] = ["etcd-prefix", SECRETS_FLAG, "service-account-issuer"];

/// Flags change one node at a time, so those that must be equal everywhere can never change.
fn reach_of_flags(now: &ExtraArgs, wanted: &ExtraArgs) -> Reach {
    let same = |flag: &&str| now.api_server.get(*flag) == wanted.api_server.get(*flag);
    match CLUSTER_WIDE_FLAGS.iter().all(same) {
        true => Reach::Up,
        false => Reach::Never,
    }
}

/// Returns the files that differ, each with its old and new state in words.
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
            (Some(_), None) => ("as applied", "removed"),
            (None, _) => ("absent", "new"),
        };
        Some((name, words))
    });
    differs.collect()
}

/// Joins words with commas, or returns `none`.
fn or_none(words: Vec<String>) -> String {
    match words.is_empty() {
        true => "none".to_owned(),
        false => words.join(", "),
    }
}

/// Describes the etcd topology.
pub(super) fn etcd_topology(plan: &Plan) -> String {
    if let Some(etcd) = &plan.existing_etcd {
        let endpoints: Vec<_> = etcd.endpoints.iter().map(ToString::to_string).collect();
        return format!("external, at {}", endpoints.join(" "));
    }
    match plan.nodes_with(NodeRole::Etcd).next() {
        Some(_) => "external, on dedicated nodes".to_owned(),
        None => "stacked".to_owned(),
    }
}

/// Describes which kind of load balancer holds the endpoint.
fn balancer_kind(plan: &Plan) -> &'static str {
    match plan.external_balancer() {
        true => "external",
        false => "managed by regent",
    }
}

/// Returns the placement of the load balancers.
fn balancer_placement(plan: &Plan) -> BalancerNodes {
    match plan.control_plane_balances() {
        true => BalancerNodes::ControlPlane,
        false => BalancerNodes::Own,
    }
}

#[cfg(test)]
mod tests;
