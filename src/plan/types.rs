//! The types of a plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use camino::Utf8PathBuf;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::identifiers::{MacAddress, Uuid};
use crate::config::layout::{API_PORT, DNS_DOMAIN, ETCD_PORT};
use crate::config::{
    Budgets, CertificateMode, Connect, Driver, Endpoint, EndpointName, EtcdEndpoint, ExtraArgs,
    KubernetesVersion, Limit, MachineAddress, Memory, Period, PodNetwork, Recipient, SecretsCipher,
    Taint, Tuning, UpgradeStrategy, kubelet_may_set,
};
use crate::name::{ClusterName, NodeName};

/// Where kubeadm's patches are on a node: not below `/etc/kubernetes`, which `kubeadm reset` empties.
pub const PATCHES: &str = "/etc/regent/patches";

/// The key of the label and of the taint that kubeadm gives Nodes of the control plane.
pub const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Everything that can be known about a cluster before anything runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Plan {
    /// The cluster's name, and the lab's.
    pub cluster: ClusterName,
    /// The Kubernetes version of every node.
    pub kubernetes: KubernetesVersion,
    /// How nodes come to another version.
    #[serde(default)]
    pub upgrade: UpgradeStrategy,
    /// What the API servers are reached by.
    #[serde(default)]
    pub endpoint: Endpoint,
    /// How fast a dead node is noticed.
    pub tuning: Tuning,
    /// How further control-plane nodes get the cluster's certificates.
    pub certificates: CertificateMode,
    /// The kind of node, already decided.
    pub driver: Driver,
    /// Which libvirt.
    pub connect: Connect,
    /// The nodes' network.
    pub network: NetworkPlan,
    /// Every node: load balancers, nodes of an external etcd, control-plane nodes, workers, each in the order of their numbers.
    pub nodes: Vec<NodePlan>,
    /// How many workers are made anew at once.
    #[serde(default = "one")]
    pub workers_at_once: u8,
    /// How long the drain of one node may take in all. None: each pod gets its termination grace period plus three minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_timeout: Option<Limit>,
    /// The etcd that existed before the cluster, where it uses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub existing_etcd: Option<ExistingEtcd>,
    /// Further names and addresses in the API servers' certificates.
    #[serde(default)]
    pub extra_sans: Vec<String>,
    /// Further flags of kubeadm's components.
    #[serde(default)]
    pub extra_args: ExtraArgs,
    /// kubeadm's patches, in order: file name and text.
    #[serde(default)]
    pub patches: Vec<(String, String)>,
    /// Archives of images that every node which runs pods has.
    #[serde(default)]
    pub images: Vec<ImageArchive>,
    /// Backups; none where the file names nobody to encrypt them to.
    #[serde(default)]
    pub backup: Option<BackupPlan>,
    /// The manifests to apply last, in order: file name and text.
    pub manifests: Vec<(String, String)>,
    /// Labels on every object that a verification creates.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub verify_labels: BTreeMap<String, String>,
    /// What a verification may cost.
    pub budgets: Budgets,
}

/// As in plans that were recorded before this was in them.
fn one() -> u8 {
    1
}

/// An etcd that regent has not made and only looks at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ExistingEtcd {
    /// Where its members answer clients.
    pub endpoints: Vec<EtcdEndpoint>,
    /// What its clients show it, where that was looked at; the key is in no plan.
    pub client: Option<EtcdClient>,
}

/// The files of a client of an etcd that existed before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EtcdClient {
    /// The SHA-256 of its certificate.
    pub certificate: String,
    /// Where the CA's certificate, the client's and its key were found; none in a plan that was read back.
    #[serde(skip)]
    pub files: Option<[Utf8PathBuf; 3]>,
}

/// Backups that control-plane nodes make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BackupPlan {
    /// Whom they are encrypted to.
    pub recipient: Recipient,
    /// How often.
    pub every: Period,
    /// How many of them are kept on a node.
    pub keep: u8,
    /// Their directory on the nodes.
    pub to: Utf8PathBuf,
}

impl Plan {
    /// Copies the keys that configure regent's commands and not the cluster. They apply as soon as `cluster.yaml` has them, without `up`.
    pub(crate) fn take_command_options(&mut self, file: &Self) {
        self.drain_timeout = file.drain_timeout;
        self.verify_labels.clone_from(&file.verify_labels);
    }

    /// Returns the nodes of a role, in order.
    pub fn nodes_with(&self, role: NodeRole) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    /// Returns the control-plane nodes, in order.
    pub fn control_plane(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes_with(NodeRole::ControlPlane)
    }

    /// Returns the nodes that have a member of etcd, in order: control-plane nodes where it is stacked, else its own; none where it
    /// existed before.
    pub fn etcd_nodes(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(|node| node.has_member())
    }

    /// Returns where etcd's members answer clients, by their nodes; those of one that existed before are `etcd1`, `etcd2`…, in the
    /// order of its endpoints.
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

    /// Returns the SHA-256 of the certificate that API servers show an etcd which existed before, where that was looked at.
    pub fn etcd_client(&self) -> Option<&String> {
        let client = self.existing_etcd.as_ref()?.client.as_ref();
        client.map(|client| &client.certificate)
    }

    /// Returns what the keys begin with that API servers write to etcd, without a slash at the end.
    pub fn etcd_prefix(&self) -> &str {
        let prefix = self.extra_args.api_server.get("etcd-prefix");
        prefix.map_or("/registry", |prefix| prefix.trim_end_matches('/'))
    }

    /// Returns the workers, in order.
    pub fn workers(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes_with(NodeRole::Worker)
    }

    /// Returns the load balancers, in order: nodes of their own, or the control-plane nodes.
    pub fn load_balancers(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(|node| node.balances())
    }

    /// What API servers encrypt Secrets with.
    pub fn secrets(&self) -> SecretsCipher {
        let first = self.control_plane().next();
        first.map_or(SecretsCipher::None, |node| node.secrets)
    }

    /// Whether a load balancer that is not regent's has the control plane endpoint.
    pub fn external_balancer(&self) -> bool {
        self.endpoint == Endpoint::LoadBalancer && self.load_balancers().next().is_none()
    }

    /// Whether control-plane nodes are the load balancers.
    pub fn control_plane_balances(&self) -> bool {
        self.control_plane().any(NodePlan::balances)
    }

    /// Returns the nodes that somebody else has set up.
    pub fn adopted(&self) -> impl Iterator<Item = &NodePlan> {
        self.nodes.iter().filter(|node| node.adopted)
    }

    /// Returns the node of that name.
    pub fn node(&self, name: &NodeName) -> Option<&NodePlan> {
        self.nodes.iter().find(|node| node.name == *name)
    }

    /// Returns where the API servers are reached: the control plane endpoint, else the API server that everybody knows.
    pub fn endpoint(&self) -> SocketAddrV4 {
        let name = self.network.endpoint_called.as_ref();
        SocketAddrV4::new(
            self.network.endpoint,
            name.map_or(API_PORT, |name| name.port),
        )
    }

    /// Returns the same as nodes and the cluster's objects have it, `HOST:PORT`.
    pub fn called_endpoint(&self) -> String {
        match &self.network.endpoint_called {
            Some(name) => name.to_string(),
            None => self.endpoint().to_string(),
        }
    }

    /// Returns the host by which the cluster calls it, and which its certificates have, where that is not its address with the usual port.
    pub fn called_host(&self) -> Option<&str> {
        let name = self.network.endpoint_called.as_ref()?;
        Some(&name.host)
    }

    /// Returns the host name of the control plane endpoint, `<cluster>-api`: in every node's `/etc/hosts` and in the
    /// API servers' certificates.
    pub fn endpoint_name(&self) -> String {
        format!("{}-api", self.cluster)
    }

    /// Says what it means that there is only one load balancer, in a line; none where there are others, or none at all, and where it is
    /// on the only control-plane node, without which there is no API.
    pub fn warning(&self) -> Option<&'static str> {
        let only = self.nodes_with(NodeRole::LoadBalancer).count() == 1;
        only.then_some(match self.connect {
            Connect::Machines => {
                "one load balancer: nothing reaches the API while it is gone; another one below `loadBalancer.machines` takes its place"
            }
            _ => {
                "one load balancer: nothing reaches the API while it is gone; `loadBalancer: {count: 2}` adds another one"
            }
        })
    }

    /// Returns what kubeadm calls `controlPlaneEndpoint`; none where the only API server stands for itself.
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
    /// The nodes' range.
    pub cidr: Ipv4Net,
    /// The lab's own address on the bridge: the first of the range, every node's default route. On machines that exist nobody has it for that.
    pub gateway: Ipv4Addr,
    /// The address at which the API servers are reached: a virtual IP that one of the load balancers has, or an API server's own.
    pub endpoint: Ipv4Addr,
    /// What the cluster calls that address, where it is not `ADDRESS:6443`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint_called: Option<EndpointName>,
    /// Whether the network of pods is regent's in a twin alone, and somebody else's in the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stands_in: bool,
    /// The range of pods.
    pub pod_subnet: Ipv4Net,
    /// What gives them their network.
    #[serde(default, skip_serializing_if = "PodNetwork::is_bridge")]
    pub cni: PodNetwork,
    /// The range of services.
    pub service_subnet: Ipv4Net,
    /// The domain of their names, where the file names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_domain: Option<String>,
}

impl NetworkPlan {
    /// The domain of Services' names.
    pub fn domain(&self) -> &str {
        self.dns_domain.as_deref().unwrap_or(DNS_DOMAIN)
    }
}

/// An archive of container images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImageArchive {
    /// As the cluster's file names it.
    pub file: Utf8PathBuf,
    /// Where it was found, so that nodes can be made anew of a recorded plan; empty in one that an earlier regent has recorded.
    #[serde(default)]
    pub source: Utf8PathBuf,
    /// The SHA-256 of its bytes.
    pub sha256: String,
    /// Its images, by their whole names.
    pub names: BTreeSet<String>,
    /// Whether an image of such a name is this one, wherever it came from: regent's own have their version in it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub versioned: bool,
}

/// What a node is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NodeRole {
    /// haproxy in front of the API servers, and keepalived, which gives one of them the endpoint's address; nothing else.
    LoadBalancer,
    /// A member of an external etcd, and nothing else.
    Etcd,
    /// API server, controller manager, scheduler and, where etcd is stacked, a member of it.
    ControlPlane,
    /// Only pods.
    Worker,
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodePlan {
    /// `lb1`, `e1`…, `m1`…, `w1`…
    pub name: NodeName,
    /// libvirt's name for its domain: `<cluster>-<node>`.
    pub domain: String,
    /// What it is for.
    pub role: NodeRole,
    /// Of a control-plane node: whether etcd is external.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub external_etcd: bool,
    /// Of a control-plane node: what its API server encrypts Secrets with.
    #[serde(default, skip_serializing_if = "SecretsCipher::is_none")]
    pub secrets: SecretsCipher,
    /// Of a control-plane node: whether it is a load balancer too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balancer: bool,
    /// Its number within its role, from 1; 0 where somebody else has named it.
    pub number: u8,
    /// libvirt's identifier, by hash.
    pub uuid: Uuid,
    /// Its interface's MAC address, by hash, locally administered.
    pub mac: MacAddress,
    /// Its address.
    pub address: Ipv4Addr,
    /// The machine that it is on, where that exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineAddress>,
    /// Whether somebody else has set that machine up as the node, which has no files of regent's then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopted: bool,
    /// Its /24 of the pod range; none where no pods of the cluster run, or something else gives them their network.
    pub pod_subnet: Option<Ipv4Net>,
    /// Its memory.
    pub memory: Memory,
    /// Its processors.
    pub cpus: u8,
    /// Labels of its Node.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Taints of its Node, beside kubeadm's own.
    #[serde(default)]
    pub taints: Vec<Taint>,
    /// The fingerprint of what kubeadm's components on it are told besides ([`Plan::settings`]); empty in a plan that was recorded before
    /// this was in it.
    #[serde(default)]
    pub settings: String,
    /// Files that the recipe writes before the node joins, by path. None holds a secret.
    pub files: Vec<PlannedFile>,
}

impl NodePlan {
    /// Returns the labels that its kubelet registers it with. The planner's `labels` step sets the others through the API.
    pub(crate) fn kubelet_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.labels.clone();
        labels.retain(|key, _| kubelet_may_set(key));
        labels
    }

    /// Whether it has a member of etcd.
    pub fn has_member(&self) -> bool {
        match self.role {
            NodeRole::Etcd => true,
            NodeRole::ControlPlane => !self.external_etcd,
            NodeRole::LoadBalancer | NodeRole::Worker => false,
        }
    }

    /// Whether it is a load balancer: haproxy runs there, and keepalived, which may give it the endpoint's address.
    pub fn balances(&self) -> bool {
        match self.role {
            NodeRole::LoadBalancer => true,
            NodeRole::ControlPlane => self.balancer,
            NodeRole::Etcd | NodeRole::Worker => false,
        }
    }

    /// Whether it joins the cluster: the API knows its Node, and pods run there.
    pub fn joins(&self) -> bool {
        matches!(self.role, NodeRole::ControlPlane | NodeRole::Worker)
    }
}

/// A file on a node. Owner and group are root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlannedFile {
    /// Absolute path on the node.
    pub path: Utf8PathBuf,
    /// Permission bits.
    pub mode: u32,
    /// Content.
    pub content: String,
}
