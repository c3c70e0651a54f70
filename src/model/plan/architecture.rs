//! Which binaries and images a plan's nodes get.

use super::Plan;
use crate::config::Architecture;
use crate::name::NodeName;

impl Plan {
    /// Whether new host nodes import kubeadm's images from the store. In an adopted cluster they pull the cluster's own.
    pub fn uses_store_images(&self) -> bool {
        self.adopted().next().is_none()
    }

    /// The architecture of a node; amd64 for one that the plan lacks.
    pub fn architecture_of(&self, name: &NodeName) -> Architecture {
        self.node(name)
            .map(|node| node.architecture)
            .unwrap_or_default()
    }
}
