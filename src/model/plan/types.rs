//! The types of a plan.

mod node;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use camino::Utf8PathBuf;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::addons::AddonsPlan;
use super::identifiers::{MacAddress, Uuid};
use crate::config::layout::{DNS_DOMAIN, ETCD_PORT};
use crate::config::{
    BinaryCache, Budgets, CertificateMode, Connect, Driver, Endpoint, EndpointName, EtcdEndpoint,
    ExtraArgs, KubernetesVersion, Limit, Memory, PackageSource, Period, PodFailover, PodNetwork,
    Recipient, Registries, SecretsCipher, SourceSettings, Tuning, UpgradeStrategy,
};
use crate::name::{ClusterName, NodeName};

pub use node::{NodePlan, NodeRole, PlannedFile};

/// The directory of kubeadm's patches on a node. It is outside `/etc/kubernetes`, which `kubeadm reset` empties.
pub const PATCHES: &str = "/etc/regent/patches";

/// The key of kubeadm's label and taint for control-plane Nodes.
pub const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Everything that can be known about a cluster before anything runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Plan {
    /// The cluster's name, and the lab's.
    pub cluster: ClusterName,
    /// The Kubernetes version of every node.
    pub kubernetes: KubernetesVersion,
    /// Where its binaries and images come from.
    #[serde(default, skip_serializing_if = "SourceSettings::is_default")]
    pub sources: SourceSettings,
    /// The upgrade strategy.
    #[serde(default)]
    pub upgrade: UpgradeStrategy,
    /// The kind of control plane endpoint.
    #[serde(default)]
    pub endpoint: Endpoint,
    /// The timers for the loss of a control-plane node.
    pub tuning: Tuning,
    /// The timers for pods.
    pub pod_failover: PodFailover,
    /// How joining control-plane nodes get the cluster's certificates.
    pub certificates: CertificateMode,
    /// Whether control-plane nodes renew their certificates, if the file says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renews_certificates: Option<bool>,
    /// The selected driver.
    pub driver: Driver,
    /// How many times slower than the host's the clocks of virtual machines run.
    #[serde(
        default = "one",
        skip_serializing_if = "crate::config::slowdown::is_real_time"
    )]
    pub slowdown: u8,
    /// The size of a new virtual machine's disk, if it is not the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_mib: Option<u64>,
    /// The libvirt daemon, or servers.
    pub connect: Connect,
    /// The nodes' network.
    pub network: NetworkPlan,
    /// Every node: load balancers, nodes of an external etcd, control-plane nodes, workers, each in the order of their
    /// numbers.
    pub nodes: Vec<NodePlan>,
    /// The number of workers that are recreated at the same time.
    #[serde(default = "one")]
    pub workers_at_once: u8,
    /// The timeout for draining one node. With `None`, each pod gets its termination grace period plus three minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_timeout: Option<Limit>,
    /// Where new host nodes of an adopted cluster get Kubernetes.
    #[serde(default, skip_serializing_if = "PackageSource::is_store")]
    pub packages: PackageSource,
    /// The settings of image registries. Passwords appear only by reference.
    #[serde(default, skip_serializing_if = "Registries::is_empty")]
    pub registries: Registries,
    /// The binary caches, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub caches: Vec<BinaryCache>,
    /// The existing external etcd, if the cluster uses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existing_etcd: Option<ExistingEtcd>,
    /// Extra host names and addresses for the API server certificates.
    #[serde(default)]
    pub extra_sans: Vec<String>,
    /// The API port, the directories and the image repository.
    #[serde(default, skip_serializing_if = "super::Layout::is_default")]
    pub layout: super::Layout,
    /// Extra flags of kubeadm's components.
    #[serde(default)]
    pub extra_args: ExtraArgs,
    /// kubeadm's patches, in order: file name and text.
    #[serde(default)]
    pub patches: Vec<(String, String)>,
    /// Extra volumes and files, and kube-proxy's mode.
    #[serde(default, skip_serializing_if = "super::CustomSettings::is_empty")]
    pub custom: super::CustomSettings,
    /// The image archives for every node that runs pods.
    #[serde(default)]
    pub images: Vec<ImageArchive>,
    /// The add-ons.
    #[serde(default, skip_serializing_if = "AddonsPlan::is_empty")]
    pub addons: AddonsPlan,
    /// The pull-through image cache, if the lab has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_cache: Option<super::ImageCachePlan>,
    /// The backup settings, or `None` without a recipient.
    #[serde(default)]
    pub backup: Option<BackupPlan>,
    /// The manifests to apply last, in order: file name and text.
    pub manifests: Vec<(String, String)>,
    /// Labels on every object that a verification creates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub verify_labels: BTreeMap<String, String>,
    /// The ways from the host into the lab.
    #[serde(default, skip_serializing_if = "super::AccessPlan::is_empty")]
    pub access: super::AccessPlan,
    /// The limits for `regent verify`.
    pub budgets: Budgets,
}

/// The default for records that predate the field.
fn one() -> u8 {
    1
}

/// An existing external etcd, which regent only observes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExistingEtcd {
    /// The client URLs of its members.
    pub endpoints: Vec<EtcdEndpoint>,
    /// The client certificate, if its files were read. A plan never contains the key.
    pub client: Option<EtcdClient>,
}

/// The client certificate for an existing etcd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EtcdClient {
    /// The SHA-256 of its certificate.
    pub certificate: String,
    /// The paths of the CA certificate, client certificate and key. They are not stored in the record.
    #[serde(skip)]
    pub files: Option<[Utf8PathBuf; 3]>,
}

/// The backup settings of control-plane nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupPlan {
    /// The age public key that backups are encrypted to.
    pub recipient: Recipient,
    /// The interval between backups.
    pub every: Period,
    /// The number of backups that each node keeps.
    pub keep: u8,
    /// Their directory on the nodes.
    pub to: Utf8PathBuf,
    /// The storage that also gets them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<crate::config::Bucket>,
    /// Its region, if the file names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3_region: Option<String>,
}

impl Plan {
    /// Copies the keys that configure regent's commands and not the cluster. They apply as soon as `cluster.yaml` has
    /// them, without `up`.
    pub fn take_command_options(&mut self, file: &Self) {
        self.caches.clone_from(&file.caches);
        self.drain_timeout = file.drain_timeout;
        self.packages = file.packages;
        self.sources.clone_from(&file.sources);
        self.verify_labels.clone_from(&file.verify_labels);
    }

    /// Whether only regent can have given a node this name. Some owners also call their servers `m1` or `w1`.
    pub fn has_generated(&self, name: &NodeName) -> bool {
        name.is_generated() && !self.adopted().any(|node| node.name.is_generated())
    }

    /// Whether the nodes' clocks run slower than the host's.
    pub fn is_slowed(&self) -> bool {
        self.slowdown > 1
    }

    /// The size of a new virtual machine's disk.
    pub fn disk_size(&self) -> Memory {
        self.disk_mib
            .map_or(crate::config::disk::DEFAULT, Memory::mib)
    }

    /// The lifetime of a bootstrap token: 30 minutes of the nodes' time. It expires by the date, which is never slowed.
    pub fn token_minutes(&self) -> u32 {
        30 * u32::from(self.slowdown)
    }

    /// Returns the nodes of a role, in order.
    pub fn nodes_with(&self, role: NodeRole) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    /// Returns the control-plane nodes, in order.
    pub fn control_plane(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes_with(NodeRole::ControlPlane)
    }

    /// Returns the nodes that run an etcd member, in order: control-plane nodes if etcd is stacked, dedicated nodes if
    /// it is external, and none for an existing etcd.
    pub fn etcd_nodes(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(|node| node.has_member())
    }

    /// Returns each etcd member's node and client address. The members of an existing etcd are named `etcd1`, `etcd2`
    /// and so on, in the order of its endpoints.
    pub fn members(&self) -> Vec<(NodeName, SocketAddr)> {
        let nodes = self.etcd_nodes();
        let mut members: Vec<_> = nodes
            .map(|node| {
                (
                    node.name.clone(),
                    SocketAddr::from((node.address, ETCD_PORT)),
                )
            })
            .collect();
        let existing = self.existing_etcd.iter().flat_map(|etcd| &etcd.endpoints);
        members.extend((1..).zip(existing).filter_map(|(number, endpoint)| {
            let name = format!("etcd{number}").parse().ok()?;
            Some((name, endpoint.0.into()))
        }));
        members
    }

    /// Returns the SHA-256 of the client certificate for an existing etcd, if it was read.
    pub fn etcd_client(&self) -> Option<&String> {
        let client = self.existing_etcd.as_ref()?.client.as_ref();
        client.map(|client| &client.certificate)
    }

    /// Returns the API servers' key prefix in etcd, without a trailing slash.
    pub fn etcd_prefix(&self) -> &str {
        let prefix = self.extra_args.api_server.get("etcd-prefix");
        prefix.map_or("/registry", |prefix| prefix.trim_end_matches('/'))
    }

    /// Returns the workers, in order.
    pub fn workers(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes_with(NodeRole::Worker)
    }

    /// Returns the load balancers, in order: dedicated nodes or control-plane nodes.
    pub fn load_balancers(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(|node| node.balances())
    }

    /// Returns the number of nodes that are only load balancers, if there are any.
    pub fn dedicated_balancers(&self) -> Option<u8> {
        let count = self.nodes_with(NodeRole::LoadBalancer).count();
        u8::try_from(count).ok().filter(|count| *count > 0)
    }

    /// Returns the encryption provider for Secrets.
    pub fn secrets(&self) -> SecretsCipher {
        let first = self.control_plane().next();
        first.map_or(SecretsCipher::None, |node| node.secrets)
    }

    /// Whether the control plane endpoint is an external load balancer.
    pub fn external_balancer(&self) -> bool {
        self.endpoint == Endpoint::LoadBalancer && self.load_balancers().next().is_none()
    }

    /// Whether control-plane nodes are the load balancers.
    pub fn control_plane_balances(&self) -> bool {
        self.control_plane().any(NodePlan::balances)
    }

    /// Returns the adopted nodes.
    pub fn adopted(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(|node| node.adopted)
    }

    /// Returns the node of that name.
    pub fn node(&self, name: &NodeName) -> Option<&NodePlan> {
        self.nodes.iter().find(|node| node.name == *name)
    }

    /// Returns the address of the control plane endpoint: a load balancer, or one API server.
    pub fn endpoint(&self) -> SocketAddrV4 {
        let name = self.network.endpoint_called.as_ref();
        SocketAddrV4::new(
            self.network.endpoint,
            name.map_or(self.layout.api_port, |name| name.port),
        )
    }

    /// Returns the endpoint as nodes and cluster objects name it: `HOST:PORT`.
    pub fn called_endpoint(&self) -> String {
        match &self.network.endpoint_called {
            Some(name) => name.to_string(),
            None => self.endpoint().to_string(),
        }
    }

    /// Returns the endpoint's host in kubeconfigs and certificates, unless it is the address with the API port.
    pub fn called_host(&self) -> Option<&str> {
        let name = self.network.endpoint_called.as_ref()?;
        Some(&name.host)
    }

    /// Returns the host name of the control plane endpoint, `<cluster>-api`: in every node's `/etc/hosts` and in the
    /// API servers' certificates.
    pub fn endpoint_name(&self) -> String {
        format!("{}-api", self.cluster)
    }

    /// Returns a warning if the only load balancer is a single point of failure. There is none if it runs on the only
    /// control-plane node.
    pub fn warning(&self) -> Option<&'static str> {
        let only = self.dedicated_balancers() == Some(1);
        only.then_some(match self.connect {
            Connect::Machines => {
                "the only load balancer is a single point of failure; add a second server to `loadBalancer.machines`"
            }
            _ => {
                "the only load balancer is a single point of failure; `loadBalancer: {count: 2}` adds a second one"
            }
        })
    }

    /// Returns kubeadm's `controlPlaneEndpoint`, or `None` if clients use the only API server directly.
    pub fn control_plane_endpoint(&self) -> Option<String> {
        let alone = self.endpoint == Endpoint::None && self.control_plane().count() < 2;
        (!alone).then(|| self.called_endpoint())
    }
}

/// The nodes' network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NetworkPlan {
    /// libvirt's name for it: `regent-<cluster>`.
    pub name: String,
    /// The bridge's interface name: `rg` and a hash of the cluster's name, 15 characters at most (`IFNAMSIZ`).
    pub bridge: String,
    /// libvirt's identifier, by hash of the cluster's name.
    pub uuid: Uuid,
    /// The bridge's MAC address.
    pub mac: MacAddress,
    /// The nodes' range. Servers may be outside it.
    pub cidr: Ipv4Net,
    /// The first address of the range: the lab's side of the bridge, and every node's default route. Unused on servers.
    pub gateway: Ipv4Addr,
    /// The address of the control plane endpoint: a virtual IP, or an API server's own address.
    pub endpoint: Ipv4Addr,
    /// The endpoint's name, if it is not the address with the API port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint_called: Option<EndpointName>,
    /// True in the twin of a cluster on servers. It replaces their CNI plugin, and what a backup says about their kubelets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stands_in: bool,
    /// True in the twin of a cluster whose pods do not use their node's API proxy, as with Calico.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bypasses_proxies: bool,
    /// The pod range.
    pub pod_subnet: Ipv4Net,
    /// The IPv6 pod range of a dual-stack cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_subnet_v6: Option<crate::config::Ipv6Range>,
    /// The CNI plugin.
    #[serde(default, skip_serializing_if = "PodNetwork::is_bridge")]
    pub cni: PodNetwork,
    /// The Service range.
    pub service_subnet: Ipv4Net,
    /// The IPv6 Service range of a dual-stack cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_subnet_v6: Option<crate::config::Ipv6Range>,
    /// The DNS domain, if `cluster.yaml` sets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_domain: Option<String>,
    /// Whether a lab's nodes and pods reach the network outside the lab.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub egress: bool,
}

impl NetworkPlan {
    /// Returns the cluster's DNS domain.
    pub fn domain(&self) -> &str {
        self.dns_domain.as_deref().unwrap_or(DNS_DOMAIN)
    }
}

/// An archive of container images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImageArchive {
    /// The path as written in `cluster.yaml`.
    pub file: Utf8PathBuf,
    /// The absolute path, for recreating nodes from a recorded plan. Empty in records of earlier versions.
    #[serde(default)]
    pub source: Utf8PathBuf,
    /// The SHA-256 of its bytes.
    pub sha256: String,
    /// The fully qualified names of its images.
    pub names: BTreeSet<String>,
    /// Whether the name alone identifies the image, as for regent's own images, whose names contain their version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub versioned: bool,
}
