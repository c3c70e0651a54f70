//! The programs of a node that Kubernetes needs there.

use std::fmt;
use std::str::FromStr;

use crate::plan::{NodePlan, NodeRole};

/// One of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Component {
    /// The node's API server.
    ApiServer,
    /// Its member of etcd.
    Etcd,
    /// Its kubelet.
    Kubelet,
    /// What runs its containers, which live on without it.
    Containerd,
    /// Its load balancer.
    Haproxy,
}

impl Component {
    const ALL: [Self; 5] = [
        Self::ApiServer,
        Self::Etcd,
        Self::Kubelet,
        Self::Containerd,
        Self::Haproxy,
    ];

    /// The name of its process, and of its service if it has one.
    pub fn name(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::Etcd => "etcd",
            Self::Kubelet => "kubelet",
            Self::Containerd => "containerd",
            Self::Haproxy => "haproxy",
        }
    }

    /// Whether a planned node has it.
    pub fn runs_on(self, node: &NodePlan) -> bool {
        match self {
            Self::ApiServer => node.role == NodeRole::ControlPlane,
            Self::Etcd => node.has_member(),
            Self::Kubelet | Self::Containerd => node.role != NodeRole::LoadBalancer,
            Self::Haproxy => node.balances(),
        }
    }

    /// Whether systemd runs it; the others are pods of kubelet's own.
    pub fn is_service(self) -> bool {
        !matches!(self, Self::ApiServer | Self::Etcd)
    }
}

impl fmt::Display for Component {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Component {
    type Err = String;
    fn from_str(name: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|one| one.name() == name);
        known.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("`{name}` is none of {names}")
        })
    }
}
