//! A cluster's nodes, and where each is reached.

use std::net::Ipv4Addr;

use regent_model::config::{Destination, MAX_WORKERS, MachineAddress, SshSpec};
use regent_model::name::NodeName;
use regent_model::plan::CONTROL_PLANE;
use serde_json::{Map, Value, json};

use super::{Cluster, Inventory, InventoryError, static_pods};

/// A Node as the file has it.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) address: Ipv4Addr,
    pub(super) control_plane: bool,
    /// Such as `containerd` or `cri-o`.
    pub(super) runtime: String,
    /// Such as `amd64`.
    pub(super) architecture: String,
}

impl Cluster {
    /// The nodes that the file lists, and each other Node with the reason why it cannot be listed.
    pub(super) fn members(&self) -> (Vec<Member>, Vec<String>) {
        let (mut members, mut left_out) = (Vec::<Member>::new(), Vec::new());
        for node in &self.nodes {
            let name = node["metadata"]["name"].as_str().unwrap_or_default();
            let workers = members.iter().filter(|it| !it.control_plane).count();
            match self.member(name, node) {
                Ok(member) if member.control_plane || workers < usize::from(MAX_WORKERS) => {
                    members.push(member);
                }
                Ok(_) => left_out.push(format!(
                    "{name}: the file holds at most {MAX_WORKERS} workers"
                )),
                Err(why) => left_out.push(format!("{name}: {why}")),
            }
        }
        (members, left_out)
    }

    fn member(&self, name: &str, node: &Value) -> Result<Member, String> {
        let info = |key: &str| node["status"]["nodeInfo"][key].as_str();
        if let Some(system) = info("operatingSystem").filter(|it| !["", "linux"].contains(it)) {
            return Err(format!("it runs {system}"));
        }
        name.parse::<NodeName>()
            .map_err(|error| error.to_string())?;
        // On a node with several interfaces, kubelet may report another address than the API server's.
        let server = static_pods::server(&self.pods, name);
        let address = server.or(internal(node)).ok_or("it has no IPv4 address")?;
        let alike = self.nodes.iter().filter(|it| internal(it) == Some(address));
        if server.is_none() && alike.count() > 1 {
            return Err(format!(
                "it shares the address {address} with another node, so its kubelet needs `--node-ip`"
            ));
        }
        let runtime = info("containerRuntimeVersion").and_then(|it| it.split_once("://"));
        let architecture = info("architecture").filter(|it| !it.is_empty());
        Ok(Member {
            name: name.to_owned(),
            address,
            control_plane: node["metadata"]["labels"].get(CONTROL_PLANE).is_some(),
            // A kubelet whose runtime is down reports none.
            runtime: runtime.map_or("containerd", |(name, _)| name).to_owned(),
            architecture: architecture.unwrap_or("amd64").to_owned(),
        })
    }

    /// The control-plane node that was inspected, or else the first.
    pub(super) fn inspected<'a>(&self, members: &'a [Member]) -> Option<&'a Member> {
        let servers = || members.iter().filter(|member| member.control_plane);
        let own = servers().find(|it| self.own_addresses().any(|own| own.addr() == it.address));
        own.or_else(|| servers().next())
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
            all.map(|(member, machine)| (member.name.clone(), entry(member, machine, &ssh)))
                .collect()
        });
        Ok((ssh, roles))
    }
}

/// A node's entry under `adopted`.
fn entry(member: &Member, machine: &MachineAddress, shared: &SshSpec) -> Value {
    if member.architecture != "arm64" {
        return machine.written(shared);
    }
    let mut entry = json!(machine.without_shared(shared));
    entry["architecture"] = json!(member.architecture);
    entry
}

/// A Node's IPv4 `InternalIP`.
fn internal(node: &Value) -> Option<Ipv4Addr> {
    let addresses = node["status"]["addresses"].as_array()?.iter();
    let mut internal = addresses.filter(|address| address["type"] == "InternalIP");
    internal.find_map(|address| address["address"].as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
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
            runtime: "containerd".to_owned(),
            architecture: "amd64".to_owned(),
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
