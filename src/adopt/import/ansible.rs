//! Converts an Ansible inventory to a cluster on servers. Variables are read by Kubespray's names.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use camino::Utf8Path;
use ipnet::Ipv4Net;
use regent_model::config::{Destination, KubernetesVersion, MachineAddress, SshSpec};
use regent_model::event::abridged;
use serde_json::{Value, json};

use super::draft::place;
use super::{Draft, ImportError, drop_defaults, is_blank, scalar, take, take_list, take_map};
use crate::{Inventory, InventoryError};

/// The most variables that the list of omissions names.
const NAMED_VARIABLES: usize = 20;

/// Variables with a password, which regent's logins cannot use.
const PASSWORDS: [&str; 4] = [
    "ansible_become_pass",
    "ansible_become_password",
    "ansible_password",
    "ansible_ssh_pass",
];

/// A host of the inventory that becomes a node.
#[derive(Debug)]
pub struct Host {
    name: String,
    pub login: Destination,
    /// Its address in the cluster, if the inventory has one.
    pub address: Option<Ipv4Addr>,
}

/// The nodes of an inventory.
#[derive(Debug)]
pub struct Nodes<'i> {
    inventory: &'i Inventory,
    /// The control-plane nodes, then the workers.
    pub hosts: Vec<Host>,
    control_plane: usize,
    schedulable: bool,
}

/// Tells a group's role by its name, such as `kube_control_plane`, `masters`, `kube_node` or `workers`.
fn role_of(group: &str) -> Option<&'static str> {
    let name = group.to_lowercase().replace(['-', '_'], "");
    let name = name.trim_end_matches('s');
    if name.contains("master")
        || name.contains("controlplane")
        || ["server", "cp", "controller"].contains(&name)
    {
        Some("controlPlane")
    } else {
        (name.contains("worker") || name.ends_with("node") || name == "agent").then_some("workers")
    }
}

impl<'i> Nodes<'i> {
    /// Finds the nodes by their groups. There may be no control-plane node; [`Self::draft`] refuses that.
    pub fn of(inventory: &'i Inventory) -> Result<Self, InventoryError> {
        let with_role = |role| {
            let groups = inventory
                .groups()
                .filter(move |(group, _)| role_of(group) == Some(role));
            groups.flat_map(|(_, hosts)| hosts)
        };
        let mut taken = BTreeSet::new();
        let mut names: Vec<_> = with_role("controlPlane")
            .filter(|it| taken.insert(*it))
            .collect();
        let control_plane = names.len();
        // Kubespray removes the taint of a control-plane node that is in this group too.
        let mut runs_pods = inventory
            .groups()
            .filter(|(group, _)| ["kube_node", "kube-node"].contains(group));
        let schedulable = runs_pods.any(|(_, hosts)| hosts.iter().any(|it| taken.contains(it)));
        names.extend(with_role("workers").filter(|it| taken.insert(*it)));
        let host = |name: &String| {
            let login = inventory.destination_of(name, inventory.variables(name))?;
            let address =
                scalar(&inventory.variables(name)["ip"]).unwrap_or_else(|| login.host.clone());
            let (name, address) = (name.clone(), address.parse().ok());
            Ok(Host {
                name,
                login,
                address,
            })
        };
        Ok(Self {
            inventory,
            schedulable: schedulable || names.len() == control_plane,
            hosts: names
                .into_iter()
                .map(host)
                .collect::<Result<_, InventoryError>>()?,
            control_plane,
        })
    }

    /// Writes the cluster. Every host must have its address by now. `cidr` is the servers' network, if it is known.
    pub fn draft(
        &self,
        (endpoint, cidr): (Option<Ipv4Addr>, Option<Ipv4Net>),
        version: KubernetesVersion,
        directory: &Utf8Path,
    ) -> Result<Draft, ImportError> {
        let Some(first) = self.hosts.first().filter(|_| self.control_plane > 0) else {
            let groups = self
                .inventory
                .groups()
                .map(|(it, _)| it.escape_debug().to_string());
            return Err(ImportError::NoControlPlane(groups.collect()));
        };
        let mut variables = self.inventory.variables(&first.name).clone();
        let ssh = SshSpec::shared_by(self.hosts.iter().map(|host| &host.login.ssh));
        let mut machines = self.hosts.iter().filter_map(|host| {
            let (address, login) = (host.address?, host.login.clone());
            Some(MachineAddress { address, login }.written(&ssh))
        });
        let control_plane = Vec::from_iter(machines.by_ref().take(self.control_plane));
        let mut document = json!({
            "apiVersion": "regent/v1",
            "name": "servers",
            "kubernetes": version.to_string(),
            "controlPlane": {"machines": control_plane},
            "workers": match machines.collect::<Vec<_>>() {
                none if none.is_empty() => json!({"count": 0}),
                some => json!({"machines": some}),
            },
        });
        if !ssh.is_empty() {
            document["ssh"] = json!(ssh);
        }
        if self.schedulable {
            document["controlPlane"]["schedulable"] = json!(true);
        }
        let virtual_ip = self.set_endpoint(&mut document, endpoint, &mut variables)?;
        let addresses = self
            .hosts
            .iter()
            .filter_map(|host| host.address)
            .chain(virtual_ip);
        document["network"] = json!({"cidr": cidr.unwrap_or_else(|| smallest_network(addresses))});
        let mut draft = Draft::new(document, directory)?;
        self.convert_hosts(&mut draft, &ssh);
        convert_variables(&mut draft, variables);
        Ok(draft)
    }

    /// Sets the control plane endpoint, and returns its address if that is regent's virtual IP.
    fn set_endpoint(
        &self,
        document: &mut Value,
        given: Option<Ipv4Addr>,
        variables: &mut Value,
    ) -> Result<Option<Ipv4Addr>, ImportError> {
        let mut address = |path| scalar(&take(variables, path))?.parse::<Ipv4Addr>().ok();
        let (virtual_ip, external) = (
            address("kube_vip_address"),
            address("loadbalancer_apiserver.address"),
        );
        let port = scalar(&take(variables, "loadbalancer_apiserver.port"));
        let virtual_ip = given.or(virtual_ip);
        match (virtual_ip, external) {
            (Some(address), _) => {
                document["loadBalancer"] = json!({"on": "controlPlane", "address": address});
            }
            (None, Some(address)) => {
                document["loadBalancer"] = json!({"external": address});
                if let Some(port) = port.filter(|it| it != "6443") {
                    document["loadBalancer"]["name"] = json!(format!("{address}:{port}"));
                }
            }
            (None, None) if self.control_plane == 1 => {
                document["controlPlane"]["endpoint"] = json!("none");
            }
            (None, None) => return Err(ImportError::NoEndpoint),
        }
        Ok(virtual_ip)
    }

    /// Carries each host's labels over, and lists the hosts and logins that regent does not use.
    fn convert_hosts(&self, draft: &mut Draft, ssh: &SshSpec) {
        for (index, host) in self.hosts.iter().enumerate() {
            let mut variables = self.inventory.variables(&host.name).clone();
            for password in PASSWORDS {
                draft.omit_value(
                    password,
                    &variables[password],
                    "regent needs an SSH key, and root or passwordless sudo",
                );
            }
            let taints = take(&mut variables, "node_taints");
            draft.omit_value(
                &format!("{}: node_taints", host.name),
                &taints,
                "set `taints` for the whole role",
            );
            let labels = take_map(&mut variables, "node_labels");
            let (Some(address), false) = (host.address, labels.is_empty()) else {
                continue;
            };
            let mut entry = MachineAddress {
                address,
                login: host.login.clone(),
            }
            .without_shared(ssh);
            entry.labels = labels
                .into_iter()
                .map(|(key, it)| (key, scalar(&it).unwrap_or_default()))
                .collect();
            let (list, position) = match index.checked_sub(self.control_plane) {
                Some(position) => ("workers.machines", position),
                None => ("controlPlane.machines", index),
            };
            draft.change(&format!("{}: node_labels", host.name), |document| {
                if let Some(machine) = place(document, list).get_mut(position) {
                    *machine = json!(entry);
                }
            });
        }
        for (group, hosts) in self.inventory.groups().filter(|(group, _)| *group != "all") {
            let others = hosts
                .iter()
                .filter(|name| self.hosts.iter().all(|it| it.name != **name));
            let others = Vec::from_iter(others.map(String::as_str)).join(", ");
            if !others.is_empty() {
                draft.omit(
                    &format!("group {group}"),
                    &format!("not a control-plane node or worker: {others}"),
                );
            }
        }
    }
}

/// Returns the smallest network, from a /24 up, that has all addresses.
fn smallest_network(addresses: impl Iterator<Item = Ipv4Addr>) -> Ipv4Net {
    let addresses: Vec<_> = addresses.collect();
    let first = addresses.first().copied().unwrap_or(Ipv4Addr::UNSPECIFIED);
    let mut networks = (0..=24)
        .rev()
        .map(|prefix| Ipv4Net::new_assert(first, prefix).trunc());
    let found = networks.find(|network| addresses.iter().all(|it| network.contains(it)));
    found.unwrap_or_default()
}

/// Carries over the cluster-wide variables, as the first control-plane node has them.
fn convert_variables(draft: &mut Draft, mut variables: Value) {
    drop_defaults(
        &mut variables,
        &[
            ("cluster_name", "cluster.local"),
            ("container_manager", "containerd"),
        ],
    );
    let setting = "supplementary_addresses_in_ssl_keys";
    for name in take_list(&mut variables, setting) {
        draft.push(setting, "network.extraSans", name);
    }
    let mut variable = |name: &'static str| {
        let value = take(&mut variables, name);
        let is_template = value.as_str().is_some_and(|it| it.contains("{{"));
        (name, if is_template { Value::Null } else { value })
    };
    let (name, version) = variable("kube_version");
    draft.set_version(name, &scalar(&version).unwrap_or_default());
    draft.set_ranges(
        variable("kube_pods_subnet"),
        variable("kube_service_addresses"),
    );
    for (name, path) in [
        ("cluster_name", "network.dnsDomain"),
        ("dns_domain", "network.dnsDomain"),
        ("kube_apiserver_port", "kubeadm.bindPort"),
        ("kube_proxy_mode", "kubeadm.kubeProxy"),
        ("kubelet_max_pods", "kubeadm.kubeletConfig.maxPods"),
    ] {
        draft.set(name, path, variable(name).1);
    }
    match variable("kube_network_plugin") {
        (name, plugin) if plugin == "flannel" => draft.set(name, "network.cni", plugin),
        (name, plugin) => draft.omit_value(name, &plugin, "regent installs `bridge` or `flannel`; for another plugin, set `network.cni: none` and `manifests`"),
    }
    let is_read = |name: &str| {
        name.starts_with("ansible_") || ["ip", "node_labels", "node_taints"].contains(&name)
    };
    let rest = variables.as_object().into_iter().flatten();
    let rest = rest.filter(|(name, value)| !is_read(name) && !is_blank(value));
    let rest: Vec<_> = rest.map(|(name, _)| name.clone()).collect();
    if !rest.is_empty() {
        let names = abridged(&rest, NAMED_VARIABLES);
        draft.omit(&names, "regent does not read these variables");
    }
}
