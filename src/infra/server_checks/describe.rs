//! Writes `cluster.yaml` for checked servers. Pure.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use regent_model::config::yaml;
use regent_model::config::{
    Architecture, FailureShare, KubernetesVersion, MachineAddress, MachineSpec, SshSpec,
};
use regent_model::name::NodeName;
use serde_json::json;

use super::Machine;

/// Why no `cluster.yaml` can be written for these servers.
#[derive(Debug, thiserror::Error)]
pub enum DescribeError {
    /// The servers that must share a subnet do not. Lists each server's address.
    #[error("the control-plane servers share no subnet: {}", .0.join("; "))]
    Apart(Vec<String>),
    /// A server's host name is invalid as a Node's name, or another server has it too.
    #[error("{0}")]
    Name(String),
    /// The YAML could not be written.
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
}

/// Writes `cluster.yaml` for these servers. The first `control_plane` of them run the control plane and the load
/// balancers, at the free address `endpoint`.
///
/// # Errors
/// When the control-plane servers share no subnet, or the host names cannot name Nodes.
pub fn describe(
    machines: &[Machine],
    control_plane: usize,
    endpoint: Ipv4Addr,
) -> Result<String, DescribeError> {
    describe_with(
        machines,
        control_plane,
        endpoint,
        false,
        KubernetesVersion::default(),
    )
}

/// Returns the Node name of each server.
fn node_names(machines: &[Machine]) -> Result<Vec<NodeName>, DescribeError> {
    let mut names = Vec::new();
    for Machine { host, name, .. } in machines {
        let name = NodeName::of_host(name).map_err(|why| {
            DescribeError::Name(format!("the host name of {host} cannot name a Node: {why}"))
        })?;
        if let Some((other, _)) = machines.iter().zip(&names).find(|it| *it.1 == name) {
            let other = &other.host;
            let problem = format!("{other} and {host} have the same host name, {name}");
            return Err(DescribeError::Name(problem));
        }
        names.push(name);
    }
    Ok(names)
}

/// Like [`describe`]. An `external` endpoint is an existing load balancer, and the servers may then be anywhere.
pub fn describe_with(
    machines: &[Machine],
    control_plane: usize,
    endpoint: Ipv4Addr,
    external: bool,
    kubernetes: KubernetesVersion,
) -> Result<String, DescribeError> {
    let network = |machine: &Machine| Some(machine.interface.as_ref()?.address.trunc());
    let cidr: Option<Ipv4Net> = machines.first().and_then(network);
    let is_apart = |machine: &Machine| network(machine) != cidr;
    let mut balancers = machines
        .iter()
        .take(if external { 0 } else { control_plane });
    if cidr.is_none() || machines.iter().any(|it| network(it).is_none()) || balancers.any(is_apart)
    {
        let has = |machine: &Machine| format!("{} has {}", machine.host, machine.place());
        return Err(DescribeError::Apart(machines.iter().map(has).collect()));
    }
    let ssh = SshSpec::shared_by(machines.iter().map(|machine| &machine.host.ssh));
    let mut written = machines
        .iter()
        .zip(node_names(machines)?)
        .filter_map(|(machine, name)| {
            let address = machine.interface.as_ref()?.address.addr();
            let login = machine.host.clone();
            Some(json!(MachineSpec {
                name: Some(name),
                architecture: Architecture::from_uname(&machine.architecture).unwrap_or_default(),
                ..MachineAddress { address, login }.without_shared(&ssh)
            }))
        });
    let control_plane: Vec<_> = written.by_ref().take(control_plane).collect();
    let mut control_plane = json!({ "machines": control_plane });
    let workers = match written.collect::<Vec<_>>() {
        none if none.is_empty() => {
            // Otherwise no node would accept a pod.
            control_plane["schedulable"] = json!(true);
            json!({ "count": 0 })
        }
        some => json!({ "machines": some }),
    };
    let load_balancer = match external {
        true => json!({ "external": endpoint }),
        false => json!({ "on": "controlPlane", "address": endpoint }),
    };
    // Flannel's tunnels cross a router, and the default pod network's routes do not.
    let network = match machines.iter().any(is_apart) {
        true => json!({ "cidr": cidr, "cni": "flannel" }),
        false => json!({ "cidr": cidr }),
    };
    let sections = yaml::sections(&[
        ("apiVersion", Some(json!("regent/v1"))),
        ("name", Some(json!("servers"))),
        ("kubernetes", Some(json!(kubernetes))),
        ("ssh", (!ssh.is_empty()).then(|| json!(ssh))),
        ("controlPlane", Some(control_plane)),
        ("workers", Some(workers)),
        ("loadBalancer", Some(load_balancer)),
        ("network", Some(network)),
        ("budgets", FailureShare::budgets_on_servers(kubernetes)),
    ])?;
    Ok(format!(
        "# A cluster on existing servers. docs/cluster-yaml.md describes every key.\n{sections}"
    ))
}
