//! The servers in a lab's record, and the conversion of a container node to a host node.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use regent_model::name::NodeName;
use regent_model::plan::derive::{KnownServer, ServerState};
use regent_model::plan::{NodeKind, NodeRole};
use serde::{Deserialize, Serialize};

use super::Record;

/// A container node that is being replaced by a host node on the same server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Conversion {
    /// The container node. The host node gets its number, and its Node's labels and taints.
    pub from: NodeName,
    pub address: Ipv4Addr,
}

impl Record {
    /// Returns every server that has or had a node: those of the running plan, of an unfinished `up`, and of earlier
    /// unfinished ones, which have left only a name.
    pub fn servers(&self) -> Vec<KnownServer> {
        let planned = self.nodes().map(|node| KnownServer {
            address: node.address,
            name: node.name.clone(),
            place: Some((node.role, node.number)),
            state: match node.machine {
                Some(_) => ServerState::Has(node.kind()),
                None => ServerState::Forgotten,
            },
        });
        let connection = &self.connection;
        let others = connection.machines.iter();
        let others = others.filter(|(name, _)| self.node(name).is_none());
        let others = others.map(|(name, machine)| {
            let kind = match name {
                _ if connection.adopted.contains(name) => NodeKind::Adopted,
                _ if connection.hosts.contains(name) => NodeKind::Host,
                _ => NodeKind::ServerContainer,
            };
            KnownServer {
                address: machine.address,
                name: name.clone(),
                place: NodeRole::of_short_name(name).filter(|_| !kind.is_host()),
                state: ServerState::Has(kind),
            }
        });
        let converting = self.converting.iter().map(|it| KnownServer {
            address: it.address,
            name: it.from.clone(),
            place: NodeRole::of_short_name(&it.from),
            state: ServerState::Converting,
        });
        planned.chain(others).chain(converting).collect()
    }

    /// Returns the addresses of the servers that have container nodes.
    pub(super) fn container_servers(&self) -> BTreeSet<Ipv4Addr> {
        let has_container =
            |server: &KnownServer| server.state == ServerState::Has(NodeKind::ServerContainer);
        let servers = self.servers().into_iter().filter(has_container);
        servers.map(|server| server.address).collect()
    }
}
