//! The limits of an in-node fault.

use std::net::Ipv4Addr;

use regent_model::config::Driver;
use regent_model::plan::{NodePlan, Plan};

/// The resources that an in-node fault may affect: only those that the node does not share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// A lab node, all of which may be affected.
    Lab {
        /// The lab's driver. Containers share the host's disk and clock.
        driver: Driver,
        /// The source address of regent's SSH connections, which are exempt so that the fault can be reverted.
        spared: Ipv4Addr,
    },
    /// A node on an existing server, where other services use the same address.
    Server {
        /// The server's address.
        address: Ipv4Addr,
        /// The port of the control plane endpoint.
        endpoint: u16,
        /// The port of the API servers.
        api: u16,
        /// Whether the node is the server itself. Otherwise it is a container without its own disk and clock.
        is_host: bool,
    },
}

impl Reach {
    /// The limits for a planned node.
    pub fn of(plan: &Plan, node: &NodePlan) -> Self {
        match node.kind().is_on_server() {
            true => Self::Server {
                address: node.address,
                endpoint: plan.endpoint().port(),
                api: plan.layout.api_port,
                is_host: node.kind().is_host(),
            },
            false => Self::Lab {
                driver: plan.driver,
                spared: plan.network.gateway,
            },
        }
    }

    /// Whether the node is the server itself, whoever installed it.
    pub(super) fn is_host(self) -> bool {
        matches!(self, Self::Server { is_host: true, .. })
    }

    pub(super) fn is_server_container(self) -> bool {
        matches!(self, Self::Server { is_host: false, .. })
    }

    pub(super) fn is_lab_container(self) -> bool {
        matches!(self, Self::Lab { driver, .. } if driver == Driver::Lxc)
    }
}
