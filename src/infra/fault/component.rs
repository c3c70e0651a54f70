//! The Kubernetes components that a fault can target.

use std::str::FromStr;

use regent_model::plan::{NodePlan, NodeRole};

/// A Kubernetes component of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("{}", self.name())]
pub enum Component {
    /// The API server.
    ApiServer,
    /// The etcd member.
    Etcd,
    /// The kubelet.
    Kubelet,
    /// The container runtime. Containers keep running without it.
    Containerd,
    /// The load balancer.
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

    /// The names of all components, separated by commas.
    pub(super) fn names() -> String {
        Self::ALL.map(Self::name).join(", ")
    }

    /// The name of the component's process, and of its service if it has one.
    pub fn name(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::Etcd => "etcd",
            Self::Kubelet => "kubelet",
            Self::Containerd => "containerd",
            Self::Haproxy => "haproxy",
        }
    }

    /// Whether a planned node runs the component.
    pub fn runs_on(self, node: &NodePlan) -> bool {
        match self {
            Self::ApiServer => node.role == NodeRole::ControlPlane,
            Self::Etcd => node.has_member(),
            Self::Kubelet | Self::Containerd => node.role != NodeRole::LoadBalancer,
            Self::Haproxy => node.balances(),
        }
    }

    /// Whether the component is a systemd service. The others are static pods.
    pub fn is_service(self) -> bool {
        !matches!(self, Self::ApiServer | Self::Etcd)
    }
}

impl FromStr for Component {
    type Err = String;
    fn from_str(name: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|one| one.name() == name);
        known.ok_or_else(|| {
            format!(
                "unknown component `{name}`: expected one of {}",
                Self::names()
            )
        })
    }
}
