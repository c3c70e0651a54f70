//! The `cluster.yaml` for machines that were looked at. Pure.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde_json::json;

use super::Machine;
use crate::spec::{MachineAddress, SshSpec};
use crate::yaml;

/// Why machines have no file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DescribeError {
    /// They are in several networks; what each has.
    #[error("the machines share no network: {}", .0.join("; "))]
    Apart(Vec<String>),
    /// It could not be written.
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
}

/// Writes the file of a cluster on these machines, of which the first so many are its control plane and its load balancers, at a free address.
///
/// # Errors
/// When they are not in one network.
pub fn describe(
    machines: &[Machine],
    control_plane: usize,
    endpoint: Ipv4Addr,
) -> Result<String, DescribeError> {
    let network = |machine: &Machine| Some(machine.interface.as_ref()?.address.trunc());
    let cidr: Option<Ipv4Net> = machines.first().and_then(network);
    if cidr.is_none() || machines.iter().any(|machine| network(machine) != cidr) {
        let has = |machine: &Machine| format!("{} has {}", machine.host, machine.place());
        return Err(DescribeError::Apart(machines.iter().map(has).collect()));
    }
    let ssh = SshSpec::shared_by(machines.iter().map(|machine| &machine.host.ssh));
    let mut written = machines.iter().filter_map(|machine| {
        let address = machine.interface.as_ref()?.address.addr();
        let login = machine.host.clone();
        Some(MachineAddress { address, login }.written(&ssh))
    });
    let control_plane: Vec<_> = written.by_ref().take(control_plane).collect();
    let workers = match written.collect::<Vec<_>>() {
        none if none.is_empty() => json!({ "count": 0 }),
        some => json!({ "machines": some }),
    };
    let sections = [
        ("apiVersion", json!("regent/v1")),
        ("name", json!("servers")),
        ("ssh", json!(ssh)),
        ("controlPlane", json!({ "machines": control_plane })),
        ("workers", workers),
        (
            "loadBalancer",
            json!({ "on": "controlPlane", "address": endpoint }),
        ),
        ("network", json!({ "cidr": cidr })),
    ];
    let mut text =
        "# A cluster on servers that exist. Every key: docs/cluster-yaml.md.\n".to_owned();
    for (key, value) in sections.iter().filter(|(_, value)| *value != json!({})) {
        text += &yaml::to_string(&BTreeMap::from([(key, value)]))?;
    }
    Ok(text)
}
