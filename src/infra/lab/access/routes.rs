//! Lets a process in the lab's network choose, for each connection, the node through which it reaches the cluster.
//!
//! Cluster IPs and pod addresses exist only behind a node, and one fixed route would fail with that node. So each node
//! gets a source address on the lab's side, and a routing rule sends packets from that address through that node.

use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::process::Stdio;

use camino::Utf8PathBuf;
use regent_model::file::write_json;
use regent_model::plan::Plan;
use serde::{Deserialize, Serialize};

use super::AccessError;
use crate::lab::instance::private_directory;
use crate::lab::services::Services;
use crate::lab::{Lab, LabError};

/// The number of a node's routing table and rule, less the last byte of its address.
const FIRST_TABLE: u32 = 1000;

/// A node that runs kube-proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EntryNode {
    pub(super) name: String,
    pub(super) address: Ipv4Addr,
}

impl EntryNode {
    /// The source address that selects this node. It is link-local, so no range of `cluster.yaml` contains it.
    pub(super) fn source(&self) -> Ipv4Addr {
        Ipv4Addr::new(169, 254, 64, self.address.octets()[3])
    }
}

/// The list of entry nodes. The relays read it for each connection, so adding a node restarts none of them.
pub(super) fn nodes_file(services: &Services) -> Utf8PathBuf {
    services.file("entry-nodes", "json")
}

/// Adds the routes through the plan's nodes, and lists those nodes for the relays.
pub(super) fn ensure(lab: &Lab, services: &Services, plan: &Plan) -> Result<(), LabError> {
    let nodes = plan.nodes.iter().filter(|node| node.joins());
    let nodes = nodes.map(|node| EntryNode {
        name: node.name.to_string(),
        address: node.address,
    });
    let nodes: Vec<_> = nodes.collect();
    let rules = ip(lab, "rule show\n").map_err(AccessError::Routes)?;
    ip(lab, &commands(&nodes, &plan.network.bridge, &rules)).map_err(AccessError::Routes)?;
    private_directory(&lab.paths().services())?;
    let path = nodes_file(services);
    write_json(&path, &nodes).map_err(LabError::io("writing", &path))
}

/// The input for `ip -batch`, given the output of `ip rule show`. Rules have no `replace`.
fn commands(nodes: &[EntryNode], bridge: &str, rules: &str) -> String {
    let mut commands = String::new();
    for node in nodes {
        let (source, address) = (node.source(), node.address);
        let table = FIRST_TABLE + u32::from(address.octets()[3]);
        commands += &format!("address replace {source}/32 dev lo scope host\n");
        commands += &format!("route replace default via {address} dev {bridge} table {table}\n");
        if !rules.contains(&format!("from {source} ")) {
            commands += &format!("rule add from {source} lookup {table} priority {table}\n");
        }
    }
    commands
}

fn ip(lab: &Lab, commands: &str) -> io::Result<String> {
    let mut child = lab
        .command("ip")
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let written = child
        .stdin
        .take()
        .map(|mut it| it.write_all(commands.as_bytes()));
    let output = child.wait_with_output()?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if !output.status.success() {
        return Err(io::Error::other(text(&output.stderr)));
    }
    written.transpose()?;
    Ok(text(&output.stdout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_rule_is_not_added_again() {
        let nodes = [("m1", 21), ("w180", 210)].map(|(name, host)| EntryNode {
            name: name.to_owned(),
            address: [198, 18, 0, host].into(),
        });
        let rules = "1210:\tfrom 169.254.64.210 lookup 1210";
        assert_eq!(
            commands(&nodes, "rg0", rules).lines().collect::<Vec<_>>(),
            [
                "address replace 169.254.64.21/32 dev lo scope host",
                "route replace default via 198.18.0.21 dev rg0 table 1021",
                "rule add from 169.254.64.21 lookup 1021 priority 1021",
                "address replace 169.254.64.210/32 dev lo scope host",
                "route replace default via 198.18.0.210 dev rg0 table 1210",
            ]
        );
    }
}
