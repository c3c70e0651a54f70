//! The kinds of node, and what regent may do to each.

use super::{NodePlan, NodeRole, Plan};
use crate::config::{Install, UpgradeStrategy};
use crate::name::NodeName;

/// What a node is. Callers ask for a capability, such as [`is_recreatable`](Self::is_recreatable), where one fits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    /// A container or virtual machine in a lab, booted from the store's image.
    Lab,
    /// A system container on an existing server, which an earlier release created from the store's image. regent creates none.
    ServerContainer,
    /// A server on which regent installed containerd and kubelet as ordinary services.
    Host,
    /// A server that its owner set up as a node before regent adopted the cluster.
    Adopted,
}

impl NodeKind {
    /// The kind of a node, from the fields in which a plan stores it.
    pub fn of(on_server: bool, adopted: bool, install: Install) -> Self {
        match (on_server, adopted, install) {
            (_, true, _) => Self::Adopted,
            (_, false, Install::Host) => Self::Host,
            (true, false, Install::Container) => Self::ServerContainer,
            (false, false, Install::Container) => Self::Lab,
        }
    }

    /// Whether the node is the server itself, whoever installed it.
    pub fn is_host(self) -> bool {
        match self {
            Self::Host | Self::Adopted => true,
            Self::Lab | Self::ServerContainer => false,
        }
    }

    /// Whether regent installs, configures, joins and removes the node. Any other has no planned files but those of
    /// its API proxy and its renewal of certificates.
    pub fn is_installed_by_regent(self) -> bool {
        match self {
            Self::Lab | Self::ServerContainer | Self::Host => true,
            Self::Adopted => false,
        }
    }

    /// Whether regent may delete the node's disk, and create the node again from an image.
    pub fn is_recreatable(self) -> bool {
        match self {
            Self::Lab => true,
            Self::ServerContainer | Self::Host | Self::Adopted => false,
        }
    }

    /// Whether the node boots regent's image, and so has regent's tools and units.
    pub fn has_regent_image(self) -> bool {
        match self {
            Self::Lab | Self::ServerContainer => true,
            Self::Host | Self::Adopted => false,
        }
    }

    /// Whether the node has a server of its own, reached by SSH. Such a node may only seem to be off.
    pub fn is_on_server(self) -> bool {
        match self {
            Self::Lab => false,
            Self::ServerContainer | Self::Host | Self::Adopted => true,
        }
    }
}

impl NodePlan {
    /// The node's kind.
    pub fn kind(&self) -> NodeKind {
        NodeKind::of(self.machine.is_some(), self.adopted, self.install)
    }

    /// Whether the node gets a new version while it stays, whatever `upgrade.strategy` says.
    pub fn upgrades_in_place(&self) -> bool {
        self.in_place || !self.kind().is_recreatable()
    }

    /// Returns the short name of a host node or its twin, such as `m1`, if its own name differs. Commands accept both.
    pub fn alias(&self) -> Option<NodeName> {
        let short = self.role.node_name(self.number);
        (self.number > 0 && short != self.name).then_some(short)
    }
}

impl NodeRole {
    /// Returns the name of this role's node with a number, such as `m1`.
    pub fn node_name(self, number: u8) -> NodeName {
        let prefix = match self {
            Self::LoadBalancer => "lb",
            Self::Etcd => "e",
            Self::ControlPlane => "m",
            Self::Worker => "w",
        };
        #[expect(
            clippy::expect_used,
            reason = "a letter or two and a number of at most three digits are a node name"
        )]
        let name = format!("{prefix}{number}")
            .parse()
            .expect("a letter and digits");
        name
    }

    /// Returns the role and number for which [`node_name`](Self::node_name) gives this name.
    pub fn of_short_name(name: &NodeName) -> Option<(Self, u8)> {
        let digits = name.as_str().trim_start_matches(char::is_alphabetic);
        let number = digits.parse().ok()?;
        let roles = [
            Self::LoadBalancer,
            Self::Etcd,
            Self::ControlPlane,
            Self::Worker,
        ];
        let role = roles.into_iter().find(|it| it.node_name(number) == *name)?;
        Some((role, number))
    }
}

impl Plan {
    /// Whether nodes are upgraded in place. One strategy holds for all, because the control plane must come first.
    pub fn upgrades_in_place(&self) -> bool {
        self.upgrade == UpgradeStrategy::InPlace
            || self.nodes.iter().any(NodePlan::upgrades_in_place)
    }

    /// Returns the Kubernetes nodes that are servers themselves: those that regent installed, and adopted ones.
    pub fn hosts(&self) -> impl Iterator<Item = &NodePlan> {
        let nodes = self.nodes.iter();
        nodes.filter(|node| node.joins() && node.kind().is_host())
    }

    /// Whether regent installs any node on its server, if only a load balancer.
    pub fn installs_hosts(&self) -> bool {
        self.nodes.iter().any(|node| node.kind() == NodeKind::Host)
    }
}
