//! The plan of one node.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use camino::Utf8PathBuf;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::config::{
    Architecture, Install, MachineAddress, Memory, SecretsCipher, Taint, kubelet_may_set,
};
use crate::name::NodeName;
use crate::plan::identifiers::{MacAddress, Uuid};
use crate::plan::mounts::Mount;
use crate::plan::render::node_proxy;

/// The role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NodeRole {
    /// A dedicated node for haproxy and keepalived.
    LoadBalancer,
    /// A dedicated member of an external etcd.
    Etcd,
    /// Runs an API server, a controller manager, a scheduler and, with stacked etcd, an etcd member.
    ControlPlane,
    /// Runs only workloads.
    Worker,
}

impl NodeRole {
    /// The role's name in tables.
    pub fn title(self) -> &'static str {
        match self {
            Self::LoadBalancer => "load balancer",
            Self::Etcd => "etcd",
            Self::ControlPlane => "control plane",
            Self::Worker => "worker",
        }
    }
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodePlan {
    /// `lb1`, `e1`…, `m1`…, `w1`…; for a host node or an adopted node, its Node's name.
    pub name: NodeName,
    /// libvirt's name for its domain: `<cluster>-<node>`.
    pub domain: String,
    /// Its role.
    pub role: NodeRole,
    /// For a control-plane node, whether etcd is external.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub external_etcd: bool,
    /// For a control-plane node, the encryption provider for Secrets.
    #[serde(default, skip_serializing_if = "SecretsCipher::is_none")]
    pub secrets: SecretsCipher,
    /// For a control-plane node, whether it also runs a load balancer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub balancer: bool,
    /// Its number within its role, from 1. Adopted nodes have 0.
    pub number: u8,
    /// libvirt's identifier, by hash.
    pub uuid: Uuid,
    /// Its interface's MAC address, by hash, locally administered.
    pub mac: MacAddress,
    /// Its address.
    pub address: Ipv4Addr,
    /// The server that it runs on, or `None` in a lab.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineAddress>,
    /// Whether the node is adopted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopted: bool,
    /// How regent installs the node on its server. Lab nodes and adopted nodes have the default.
    #[serde(default, skip_serializing_if = "Install::is_container")]
    pub install: Install,
    /// Its server's CPU architecture.
    #[serde(default, skip_serializing_if = "Architecture::is_amd64")]
    pub architecture: Architecture,
    /// In a twin, whether the node stands for a host node, and so is upgraded in place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_place: bool,
    /// Its /24 of the pod range. `None` if it runs no pods, or another CNI plugin assigns addresses.
    pub pod_subnet: Option<Ipv4Net>,
    /// Its memory.
    pub memory: Memory,
    /// Its number of CPUs.
    pub cpus: u8,
    /// Labels of its Node.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The taints of its Node, in addition to kubeadm's.
    #[serde(default)]
    pub taints: Vec<Taint>,
    /// For a control-plane node, whether it runs ordinary pods and backs load balancers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub schedulable: bool,
    /// The directories of the host that it sees, sorted by their paths on the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// The fingerprint of its kubeadm settings ([`Plan::settings`](super::Plan::settings)). Empty in records that predate the field.
    #[serde(default)]
    pub settings: String,
    /// The files that `up` writes before the node joins, sorted by path. None contains a secret.
    pub files: Vec<PlannedFile>,
}

impl NodePlan {
    /// Returns the labels that its kubelet registers it with. The planner's `labels` step sets the others through the
    /// API.
    pub fn kubelet_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.labels.clone();
        labels.retain(|key, _| kubelet_may_set(key));
        labels
    }

    /// Whether `up` writes this file on it.
    pub fn has_file(&self, path: &str) -> bool {
        self.files.iter().any(|file| file.path == path)
    }

    /// Whether it has [a proxy](node_proxy) for the API. A plan that an earlier release recorded has none.
    pub fn has_proxy(&self) -> bool {
        self.has_file(node_proxy::SOCKET[0])
    }

    /// Whether it runs an etcd member.
    pub fn has_member(&self) -> bool {
        match self.role {
            NodeRole::Etcd => true,
            NodeRole::ControlPlane => !self.external_etcd,
            NodeRole::LoadBalancer | NodeRole::Worker => false,
        }
    }

    /// Whether it runs haproxy and keepalived, and so can hold the virtual IP.
    pub fn balances(&self) -> bool {
        match self.role {
            NodeRole::LoadBalancer => true,
            NodeRole::ControlPlane => self.balancer,
            NodeRole::Etcd | NodeRole::Worker => false,
        }
    }

    /// Whether it joins the cluster as a Kubernetes Node.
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

impl PlannedFile {
    /// A file with mode 0644.
    pub(crate) fn new(path: &str, content: String) -> Self {
        Self {
            path: path.into(),
            mode: 0o644,
            content,
        }
    }

    pub(crate) fn with_mode(self, mode: u32) -> Self {
        Self { mode, ..self }
    }
}
