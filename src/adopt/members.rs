//! A cluster's nodes, and where each is reached.

use std::net::Ipv4Addr;

use serde_json::{Map, Value};

use super::{Cluster, Inventory, InventoryError, static_pods};
use crate::config::layout::API_PORT;
use crate::config::{Destination, MachineAddress, SshSpec};
use crate::name::NodeName;
use crate::plan::CONTROL_PLANE;

/// A Node as the file has it.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) address: Ipv4Addr,
    pub(super) control_plane: bool,
}

impl Cluster {
    /// The cluster's nodes. Unsupported settings are added to `beyond`.
    pub(super) fn members(&self, beyond: &mut Vec<String>) -> Vec<Member> {
        let version = &self.configuration["kubernetesVersion"];
        let mut members = Vec::new();
        for node in &self.nodes {
            let name = node["metadata"]["name"].as_str().unwrap_or_default();
            let status = &node["status"];
            let info = &status["nodeInfo"];
            if info["kubeletVersion"] != *version {
                beyond.push(format!(
                    "{name} runs Kubernetes {}, but the cluster runs {version}",
                    info["kubeletVersion"]
                ));
            }
            let runtime = info["containerRuntimeVersion"].as_str().unwrap_or_default();
            if !runtime.starts_with("containerd://") {
                beyond.push(format!(
                    "{name} uses the container runtime {runtime}, not containerd"
                ));
            }
            if let Some(other) = info["architecture"].as_str().filter(|its| *its != "amd64") {
                beyond.push(format!(
                    "{name} is {other}, but regent's binaries are for amd64"
                ));
            }
            if name.parse::<NodeName>().is_ok_and(|name| name.is_regents()) {
                beyond.push(format!(
                    "{name} is a name that regent reserves for its own nodes (rejoin the node under another host \
                     name)"
                ));
            }
            let server = static_pods::server(&self.pods, name);
            let port = server.map_or(API_PORT, |server| server.port());
            if port != API_PORT {
                beyond.push(format!(
                    "the API server of {name} has port {port}, not {API_PORT}"
                ));
            }
            // On a node with several interfaces, kubelet may report another address than the API server's.
            let address = server.map(|server| *server.ip()).or(internal(node));
            let Some(address) = address else {
                beyond.push(format!("{name} has no IPv4 address"));
                continue;
            };
            let alike = self
                .nodes
                .iter()
                .filter(|other| internal(other) == Some(address));
            if server.is_none() && alike.count() > 1 {
                beyond.push(format!(
                    "{name} shares the address {address} with another node: its kubelet needs `--node-ip`"
                ));
            }
            members.push(Member {
                name: name.to_owned(),
                address,
                control_plane: node["metadata"]["labels"].get(CONTROL_PLANE).is_some(),
            });
        }
        members
    }

    /// The shared `ssh` section, and the `adopted` entries of the control plane and of the workers.
    pub(super) fn adopted(
        &self,
        members: &[Member],
        through: &Destination,
        inventory: &Inventory,
    ) -> Result<(SshSpec, [Map<String, Value>; 2]), InventoryError> {
        // The endpoint may lead to another node later, so it is not recorded as this node's SSH host.
        let called = self
            .text("/controlPlaneEndpoint")
            .and_then(|name| name.split(':').next());
        let is_endpoint = called == Some(&through.host)
            || self
                .endpoint
                .is_some_and(|at| at.to_string() == through.host);
        let moves = is_endpoint && members.iter().filter(|one| one.control_plane).count() > 1;
        let machines = members.iter().map(
            |&Member {
                 ref name, address, ..
             }| {
                let (own, login) = (format!("{address}/"), through.clone());
                match !moves && self.addresses.iter().any(|one| one.starts_with(&own)) {
                    true => Ok(MachineAddress { address, login }),
                    false => inventory.machine(name, address, &through.ssh),
                }
            },
        );
        let machines: Vec<_> = machines.collect::<Result<_, _>>()?;
        let ssh = SshSpec::shared_by(machines.iter().map(|machine| &machine.login.ssh));
        let roles = [true, false].map(|control_plane| {
            let all = members.iter().zip(&machines);
            let all = all.filter(|(member, _)| member.control_plane == control_plane);
            all.map(|(member, machine)| (member.name.clone(), machine.written(&ssh)))
                .collect()
        });
        Ok((ssh, roles))
    }
}

/// A Node's IPv4 `InternalIP`.
fn internal(node: &Value) -> Option<Ipv4Addr> {
    let addresses = node["status"]["addresses"].as_array()?.iter();
    let mut internal = addresses.filter(|address| address["type"] == "InternalIP");
    internal.find_map(|address| address["address"].as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ssh_destination_is_kept_unless_it_is_the_endpoint() {
        let cluster = Cluster {
            addresses: vec!["192.0.2.1/24".to_owned()],
            endpoint: "192.0.2.9".parse().ok(),
            ..Cluster::default()
        };
        let members = [1, 2].map(|number| Member {
            name: format!("server{number}"),
            address: Ipv4Addr::new(192, 0, 2, number),
            control_plane: true,
        });
        for (through, first) in [
            (
                "u@a:2222",
                json!({ "address": "192.0.2.1", "host": "a", "user": "u" }),
            ),
            ("u@192.0.2.9:2222", json!("u@192.0.2.1")),
        ] {
            let adopted =
                cluster.adopted(&members, &through.parse().unwrap(), &Inventory::default());
            let wanted =
                json!([{ "port": 2222 }, [{ "server1": first, "server2": "u@192.0.2.2" }, {}]]);
            assert_eq!(json!(adopted.unwrap()), wanted);
        }
    }
}
