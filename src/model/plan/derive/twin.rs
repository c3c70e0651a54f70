//! Derives a cluster's twin: a local lab with the same nodes, addresses, versions and settings.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::ReferencedFiles;
use super::identity::{self, MacAddresses};
use super::plan::{complete, host, plan};
use super::twin_addresses::{assign_pod_subnets, in_one_network};
use crate::config::layout::CONTROL_PLANE_PROGRAMS;
use crate::config::{ClusterSpec, Connect, Driver, PodNetwork, RELOAD_FLAG, SecretsCipher};
use crate::name::{NameError, NodeName};
use crate::plan::{NodePlan, NodeRole, Plan};

/// The reason why a cluster cannot have a twin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoTwin {
    /// A node's name is not valid in a lab.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The twin would write into the same etcd.
    #[error("it uses an existing external etcd, and a twin would write to that too")]
    ExistingEtcd,
    /// Two nodes would have the same name.
    #[error("{0} would have the same name as another node")]
    SameName(NodeName),
    /// An address outside the twin's network needs a free one in it.
    #[error("{1} has no free address to stand in for {0}")]
    NoAddress(Ipv4Addr, Ipv4Net),
    /// In a lab every node has a /24 of the pod range.
    #[error("{0} would not get its own pod subnet in {1}")]
    Pods(NodeName, Ipv4Net),
}

/// Derives the plan of a cluster's twin. The twin runs in a local lab with an isolated network, and each node keeps its
/// address and everything else that clients and Kubernetes see. Two plans of one cluster give two plans of one twin.
///
/// Nodes on servers become containers. regent supplies its own pod network, load balancer and Secrets key in place of
/// the cluster's. The twin has one IPv4 network, and servers outside it get other addresses.
///
/// # Errors
/// When the cluster cannot have a twin.
pub fn twin(plan: &Plan) -> Result<Plan, NoTwin> {
    if plan.existing_etcd.is_some() {
        return Err(NoTwin::ExistingEtcd);
    }
    let plan = &match plan.connect {
        Connect::Machines => in_one_network(plan)?,
        _ => plan.clone(),
    };
    let mut twin = plan.clone();
    twin.cluster = plan.cluster.twin();
    // The host's ports and the context belong to the original.
    twin.access = crate::plan::AccessPlan::default();
    // So does the bucket.
    if let Some(backup) = &mut twin.backup {
        (backup.s3, backup.s3_region) = (None, None);
    }
    if plan.connect != Connect::Private {
        (twin.connect, twin.driver, twin.slowdown) = (Connect::Private, Driver::Lxc, 1);
    }
    if plan.connect == Connect::Machines {
        on_machines(plan, &mut twin)?;
    }
    let mut macs = MacAddresses::default();
    let network = &mut twin.network;
    (network.name, network.bridge, network.uuid, network.mac) =
        identity::network(&twin.cluster, &mut macs);
    for node in &mut twin.nodes {
        (node.domain, node.uuid, node.mac) = identity::node(&twin.cluster, &node.name, &mut macs);
        // A rehearsal must not change the user's files.
        for mount in &mut node.mounts {
            mount.read_only = true;
        }
    }
    complete(&mut twin);
    Ok(twin)
}

/// Keeps a twin's pods from using their node's API proxy. A plan does not say whether the cluster's own CNI plugin does.
pub fn bypass_proxies(twin: &mut Plan) {
    twin.network.bypasses_proxies = true;
    complete(twin);
}

/// Returns the twin's name for a node on a server. Lab node names have no hyphen, because cleanup finds their leftovers
/// by name.
///
/// # Errors
/// When the result is not a valid node name.
pub fn twin_name(name: &str) -> Result<NodeName, NameError> {
    name.replace('-', "").parse()
}

/// Replaces the external parts of a cluster on servers with parts that regent creates.
fn on_machines(plan: &Plan, twin: &mut Plan) -> Result<(), NoTwin> {
    let endpoint = plan.network.endpoint;
    twin.layout.image_repository = None;
    twin.network.stands_in = true;
    (twin.network.pod_subnet_v6, twin.network.service_subnet_v6) = (None, None);
    (twin.network.cni, twin.network.endpoint_called) = (PodNetwork::Bridge, None);
    let mut names = BTreeSet::new();
    for node in &mut twin.nodes {
        node.in_place = node.upgrades_in_place();
        (node.machine, node.adopted) = (None, false);
        node.install = crate::config::Install::Container;
        node.architecture = crate::config::Architecture::Amd64;
        if node.role == NodeRole::ControlPlane && plan.extra_args.own_key().is_some() {
            node.secrets = SecretsCipher::Aescbc;
        }
        node.name = twin_name(node.name.as_str())?;
        if !names.insert(node.name.clone()) {
            return Err(NoTwin::SameName(node.name.clone()));
        }
    }
    // Of the files that flags refer to, the twin has only those that `cluster.yaml` supplies.
    let args = &mut twin.extra_args;
    args.api_server.remove(RELOAD_FLAG);
    twin.custom.keep_for_twin();
    for (component, flags) in [
        ("apiServer", &mut args.api_server),
        ("controllerManager", &mut args.controller_manager),
        ("scheduler", &mut args.scheduler),
    ] {
        let is_mounted = |path: &str| twin.custom.host_path(component, path.into()).is_some();
        flags.retain(|_, value| !value.starts_with('/') || is_mounted(value));
    }
    lower_resource_requests(twin);
    assign_pod_subnets(twin)?;
    // The first node bootstraps the cluster, and waits for an API server at the endpoint.
    twin.nodes
        .sort_by_key(|node| (node.role, node.address != endpoint));
    if is_taken(plan, twin.network.gateway) {
        twin.network.gateway = free(plan, 1);
    }
    if plan.external_balancer() {
        twin.nodes.splice(..0, balancer(plan));
    }
    Ok(())
}

/// Adds a final patch that lowers the static pods' resource requests. The user's patches may request more than a twin's
/// node has.
fn lower_resource_requests(twin: &mut Plan) {
    for program in ["etcd"].into_iter().chain(CONTROL_PLANE_PROGRAMS) {
        if twin
            .patches
            .iter()
            .any(|(name, _)| name.starts_with(program))
        {
            let patch = format!(
                "spec:\n  containers:\n  - name: {program}\n    resources: {{requests: {{cpu: 100m, memory: 100Mi}}}}\n"
            );
            twin.patches
                .push((format!("{program}zzz-twin.yaml"), patch));
        }
    }
    twin.patches.sort();
}

/// Whether an address is a node's, the endpoint's, or set aside for Services.
fn is_taken(plan: &Plan, address: Ipv4Addr) -> bool {
    let services = plan.addons.load_balancer;
    services.is_some_and(|range| range.contains(address))
        || address == plan.network.endpoint
        || plan.nodes.iter().any(|node| node.address == address)
}

/// Returns the `n`-th unused address from the end of the node network, counted from 1.
fn free(plan: &Plan, n: usize) -> Ipv4Addr {
    let range = plan.network.cidr;
    let last = range.broadcast().to_bits() - range.network().to_bits();
    let all = (1..last).rev().map(|place| host(range, place));
    let mut free = all.filter(|address| !is_taken(plan, *address));
    free.nth(n - 1).unwrap_or(Ipv4Addr::UNSPECIFIED)
}

/// Returns a node that replaces an external load balancer, and holds the endpoint's address.
fn balancer(cluster: &Plan) -> Option<NodePlan> {
    let usual = plan(
        &ClusterSpec::new(cluster.cluster.clone()),
        Driver::Lxc,
        ReferencedFiles::default(),
    );
    let balancer = usual.load_balancers().next()?;
    Some(NodePlan {
        address: free(cluster, 2),
        ..balancer.clone()
    })
}

#[cfg(test)]
mod tests {
    use regent_testing::assert_fails;

    use super::*;
    use crate::config::{Endpoint, MachineSpec};
    use crate::fixture::adopted;
    use crate::fixture::planned;

    /// As if the file had another name.
    #[test]
    fn twin_of_a_lab_differs_only_in_name() {
        let named = planned(|spec| spec.name = "demo-twin".parse().unwrap());
        assert_eq!(twin(&planned(|_| {})).unwrap(), named);
    }

    #[test]
    fn pods_that_bypass_the_proxies_are_on_another_bridge() {
        let is_on_cni0 = |twin: &Plan| {
            let mut files = twin.nodes.iter().flat_map(|node| &node.files);
            files.any(|file| file.content.contains(r#""bridge": "cni0""#))
        };
        let mut twin = twin(&planned(adopted)).unwrap();
        assert!(is_on_cni0(&twin));
        bypass_proxies(&mut twin);
        assert!(!is_on_cni0(&twin));
    }

    #[test]
    fn twin_of_servers_keeps_names_and_addresses_only() {
        let servers = planned(adopted);
        let twin = twin(&servers).unwrap();
        assert_eq!(twin.connect, Connect::Private);
        for (node, other) in servers.nodes.iter().zip(&twin.nodes) {
            let name = node.name.as_str().replace('-', "");
            assert_eq!(
                (name.as_str(), node.address),
                (other.name.as_str(), other.address)
            );
            assert!(other.machine.is_none() && !other.adopted);
            let pods = format!("10.244.{}.0/24", node.address.octets()[3]);
            assert_eq!(other.pod_subnet.unwrap().to_string(), pods);
            let files = other.files.iter().map(|file| file.path.as_str());
            assert!(files.into_iter().any(|path| path == "/etc/resolv.conf"));
        }
        assert_eq!(twin.extra_args.api_server.keys().collect::<Vec<_>>(), ["v"]);
        // The gateway must not use a server's address.
        assert_eq!(twin.network.gateway.to_string(), "192.0.2.254");
    }

    /// Otherwise its kubelets would get the servers' configuration from a backup, and evict pods by the host's disk.
    #[test]
    fn a_twin_stands_in_for_servers_that_have_regents_own_network() {
        let mut servers = planned(adopted);
        servers.network.cni = PodNetwork::Bridge;
        assert!(twin(&servers).unwrap().network.stands_in);
    }

    #[test]
    fn the_twin_of_servers_has_their_patches_and_room_for_them() {
        let mut servers = planned(adopted);
        let names = ["etcd.yaml", "etcd1+json.yaml", "kubeletconfiguration.yaml"];
        servers.patches = names.map(|name| (name.to_owned(), "{}".to_owned())).into();
        let twin = twin(&servers).unwrap();
        let first = twin.control_plane().next().unwrap();
        let files = first.files.iter();
        let patches = files.filter_map(|file| file.path.strip_prefix(crate::plan::PATCHES).ok());
        let wanted = [names[0], names[1], "etcdzzz-twin.yaml", names[2]];
        assert_eq!(patches.collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn external_load_balancer_becomes_a_twin_node() {
        let servers = planned(|spec| {
            adopted(spec);
            spec.control_plane.endpoint = Endpoint::LoadBalancer;
            spec.load_balancer.external = Some("192.0.2.254".parse().unwrap());
        });
        let twin = twin(&servers).unwrap();
        let balancers: Vec<_> = twin
            .load_balancers()
            .map(|node| node.address.to_string())
            .collect();
        assert_eq!(balancers, ["192.0.2.252"]);
        assert_eq!(twin.network.endpoint.to_string(), "192.0.2.254");
        assert!(!twin.external_balancer());
    }

    /// Otherwise the first node would wait for an API server at an address that no node has yet.
    #[test]
    fn twin_bootstraps_on_the_endpoint_node() {
        let servers = planned(|spec| {
            adopted(spec);
            let address: Ipv4Addr = "192.0.2.12".parse().unwrap();
            let machine = MachineSpec::new(address);
            let nodes = &mut spec.control_plane;
            nodes.adopted.insert("server2".parse().unwrap(), machine);
            nodes.count = 2;
            spec.load_balancer.address = Some(address);
        });
        let twin = twin(&servers).unwrap();
        let first = twin.control_plane().next().unwrap();
        assert_eq!(first.name.as_str(), "server2");
        assert_eq!(twin.endpoint(), servers.endpoint());
        assert_eq!(*twin.endpoint().ip(), first.address);
    }

    #[test]
    fn impossible_twins_give_a_reason() {
        let shared = planned(|spec| {
            spec.etcd.external.endpoints = vec!["https://192.0.2.5:2379".parse().unwrap()];
        });
        assert_eq!(twin(&shared), Err(NoTwin::ExistingEtcd));
        let wide = planned(|spec| {
            adopted(spec);
            spec.network.pod_subnet = "10.244.0.0/24".parse().unwrap();
        });
        assert_fails(twin(&wide), " would not get its own pod subnet");
    }
}
