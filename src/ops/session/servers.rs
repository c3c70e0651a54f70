//! Completes a plan for servers with the names and numbers that the lab's record and the servers know.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use regent_infra::lab::Record;
use regent_infra::server_checks;
use regent_model::config::Connect;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_model::plan::derive::{self, ServerConflict, Servers};

use super::Session;
use crate::cluster_file::ClusterFile;
use crate::{CommandError, NOTHING_CHANGED, resolve_node};

/// How a command finds the names of nodes on servers.
#[derive(Debug, Clone, Copy, Default)]
pub struct Naming<'a> {
    /// Whether to ask new servers for their host names. Otherwise their nodes have short names such as `m1`.
    pub ask: bool,
    /// The nodes whose servers are permanently lost, as the user named them.
    pub lost: &'a [NodeName],
}

impl Session<'_> {
    /// Names and numbers the file's nodes, if they are on servers.
    pub(crate) fn name_servers(
        &self,
        file: &mut ClusterFile,
        naming: Naming<'_>,
    ) -> Result<(), CommandError> {
        if file.plan.connect != Connect::Machines {
            return Ok(());
        }
        let record = self.readable_record(&file.plan.cluster);
        let resolve =
            |name: &NodeName| resolve_node(name.clone(), record.iter().flat_map(Record::nodes));
        let mut servers = Servers {
            known: record.iter().flat_map(Record::servers).collect(),
            lost: naming.lost.iter().map(resolve).collect(),
            unnamed: file.unnamed.clone(),
            host_names: BTreeMap::new(),
        };
        // A twin's commands never contact the real servers.
        if naming.ask && !self.twin {
            servers.host_names = self.host_names(&file.plan, &servers)?;
        }
        file.converted = derive::assign(&mut file.plan, &servers)?;
        let nodes = file.plan.nodes.iter();
        let unasked = nodes.filter(|node| {
            servers.needs_host_name(node) && !servers.host_names.contains_key(&node.address)
        });
        file.unnamed = unasked.map(|node| node.address).collect();
        Ok(())
    }

    /// Asks the servers whose nodes have no name yet.
    fn host_names(
        &self,
        plan: &Plan,
        servers: &Servers,
    ) -> Result<BTreeMap<Ipv4Addr, NodeName>, CommandError> {
        let nodes = plan.nodes.iter();
        let unnamed = nodes.filter(|node| servers.needs_host_name(node));
        let machines: Vec<_> = unnamed.filter_map(|node| node.machine.as_ref()).collect();
        let requests = machines.iter().map(|it| server_checks::host_name(it));
        let answers = self.wait(NOTHING_CHANGED, on_nodes(requests))?;
        let mut names = BTreeMap::new();
        for (machine, answer) in machines.into_iter().zip(answers) {
            let address = machine.address;
            let name = NodeName::of_host(&answer?).map_err(|error| {
                let why = error.to_string().escape_debug().to_string();
                ServerConflict::InvalidName { address, why }
            })?;
            names.insert(address, name);
        }
        Ok(names)
    }
}
