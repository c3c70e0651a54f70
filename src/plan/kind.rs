//! The kinds of node, and what regent may do to each.

use super::NodePlan;

/// What a node is. Callers ask for a capability, such as [`is_recreatable`](Self::is_recreatable), where one fits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeKind {
    /// A container or virtual machine in a lab, booted from the store's image.
    Lab,
    /// A system container on an existing server, booted from the store's image.
    ServerContainer,
    /// A server that its owner set up as a node before regent adopted the cluster.
    Adopted,
}

impl NodeKind {
    /// The kind of a node, from the two fields in which a plan stores it.
    pub(crate) fn of(on_server: bool, adopted: bool) -> Self {
        match (on_server, adopted) {
            (_, true) => Self::Adopted,
            (true, false) => Self::ServerContainer,
            (false, false) => Self::Lab,
        }
    }

    /// Whether regent may reset the node or delete its disk, and create it again.
    pub(crate) fn is_recreatable(self) -> bool {
        match self {
            Self::Lab | Self::ServerContainer => true,
            Self::Adopted => false,
        }
    }

    /// Whether the node boots regent's image, and so has regent's binaries, units and generated files.
    pub(crate) fn has_regent_image(self) -> bool {
        match self {
            Self::Lab | Self::ServerContainer => true,
            Self::Adopted => false,
        }
    }

    /// Whether the node has a server of its own, reached by SSH. Such a node may only seem to be off.
    pub(crate) fn is_on_server(self) -> bool {
        match self {
            Self::Lab => false,
            Self::ServerContainer | Self::Adopted => true,
        }
    }
}

impl NodePlan {
    /// The node's kind.
    pub(crate) fn kind(&self) -> NodeKind {
        NodeKind::of(self.machine.is_some(), self.adopted)
    }
}
