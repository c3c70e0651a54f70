//! How far a fault within a node may go.

use std::net::Ipv4Addr;

use crate::config::Driver;
use crate::plan::{NodePlan, Plan};

/// What a fault within a node may hit: what is the node's alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// All of a lab's node.
    Lab {
        /// The kind of node: containers share the host's disk and clock.
        driver: Driver,
        /// From where regent comes by SSH to lift it again, which therefore is not hit.
        spared: Ipv4Addr,
    },
    /// What is Kubernetes' on a server that exists: others are reached at the same address.
    Server {
        /// The address.
        address: Ipv4Addr,
        /// The port of the control plane endpoint.
        endpoint: u16,
        /// Whether the node is the server itself, which somebody else has set up. Else it is a container, to which neither disk nor clock
        /// belong.
        adopted: bool,
    },
}

impl Reach {
    /// That of a fault within a planned node.
    pub fn of(plan: &Plan, node: &NodePlan) -> Self {
        match node.machine {
            Some(_) => Self::Server {
                address: node.address,
                endpoint: plan.endpoint().port(),
                adopted: node.adopted,
            },
            None => Self::Lab {
                driver: plan.driver,
                spared: plan.network.gateway,
            },
        }
    }
}
