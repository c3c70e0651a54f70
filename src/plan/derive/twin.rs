//! A cluster's twin: the same nodes, addresses, versions and settings, in a lab on this machine.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::ReferencedFiles;
use super::identity::{self, MacAddresses};
use super::plan::{complete, host, plan, pods};
use crate::config::{ClusterSpec, Connect, Driver, PodNetwork, RELOAD_FLAG, SecretsCipher};
use crate::name::{NameError, NodeName};
use crate::plan::{NodePlan, NodeRole, Plan};

/// Why a cluster has no twin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoTwin {
    /// A node has a name that none of a lab's has.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The twin would write into the same etcd.
    #[error("its etcd existed before it, and a twin would write into that too")]
    ExistingEtcd,
    /// Two nodes would have one name.
    #[error("{0} would have the name of another node")]
    SameName(NodeName),
    /// Nobody in a lab leads to other networks.
    #[error("its load balancer, {0}, is in another network than its nodes")]
    Elsewhere(Ipv4Addr),
    /// In a lab every node has a /24 of the pod range.
    #[error("{0} would have no range of its own for its pods in {1}")]
    Pods(NodeName, Ipv4Net),
}

/// Derives the plan of a cluster's twin: in a lab of this machine, whose network nobody else sees, every node has the address that it has in the
/// cluster, and all else that clients and Kubernetes know of it. Plans of one cluster have twins that are of one cluster too.
///
/// Nodes on machines that exist become containers. What somebody else provides there is regent's in the twin: the network of pods, a load
/// balancer, and the key for Secrets.
///
/// # Errors
/// When the cluster cannot have one.
pub fn twin(plan: &Plan) -> Result<Plan, NoTwin> {
    if plan.existing_etcd.is_some() {
        return Err(NoTwin::ExistingEtcd);
    }
    let mut twin = plan.clone();
    twin.cluster = plan.cluster.twin();
    if plan.connect != Connect::Private {
        (twin.connect, twin.driver) = (Connect::Private, Driver::Lxc);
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
    }
    complete(&mut twin);
    Ok(twin)
}

/// What a node on a machine that exists is called in the twin. A lab's nodes have no hyphen in their names, by which what is left of them is found.
///
/// # Errors
/// When no node can be called so.
pub fn twin_name(name: &str) -> Result<NodeName, NameError> {
    name.replace('-', "").parse()
}

/// Has regent make what is there already of a cluster on machines that exist.
fn on_machines(plan: &Plan, twin: &mut Plan) -> Result<(), NoTwin> {
    let endpoint = plan.network.endpoint;
    if !plan.network.cidr.contains(&endpoint) {
        return Err(NoTwin::Elsewhere(endpoint));
    }
    twin.network.stands_in = !plan.network.cni.is_bridge();
    (twin.network.cni, twin.network.endpoint_called) = (PodNetwork::Bridge, None);
    let mut names = BTreeSet::new();
    for node in &mut twin.nodes {
        (node.machine, node.adopted) = (None, false);
        if node.role == NodeRole::ControlPlane && plan.extra_args.own_key().is_some() {
            node.secrets = SecretsCipher::Aescbc;
        }
        node.name = twin_name(node.name.as_str())?;
        if !names.insert(node.name.clone()) {
            return Err(NoTwin::SameName(node.name.clone()));
        }
    }
    // What flags name on the servers' disks is not in the twin.
    let args = &mut twin.extra_args;
    args.api_server.remove(RELOAD_FLAG);
    for flags in [
        &mut args.api_server,
        &mut args.controller_manager,
        &mut args.scheduler,
    ] {
        flags.retain(|_, value| !value.starts_with('/'));
    }
    ask_for_little(twin);
    own_pods(twin)?;
    // A cluster begins on its first node, which waits for an API server at the endpoint.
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

/// A patch may have a static pod ask for what a server has, and then none starts on a smaller node: the last one has it ask for little.
fn ask_for_little(twin: &mut Plan) {
    const PROGRAMS: [&str; 4] = [
        "etcd",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-scheduler",
    ];
    for program in PROGRAMS {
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

/// Nodes that somebody else has named have no number, so each has the /24 that its address stands for.
fn own_pods(twin: &mut Plan) -> Result<(), NoTwin> {
    let range = twin.network.pod_subnet;
    let mut given = Vec::new();
    for node in twin.nodes.iter_mut().filter(|node| node.joins()) {
        let own = pods(range, node.address.octets()[3].into());
        if !range.contains(&own) || given.contains(&own) {
            return Err(NoTwin::Pods(node.name.clone(), range));
        }
        given.push(own);
        node.pod_subnet = Some(own);
    }
    Ok(())
}

/// Whether an address is a node's, or the endpoint's.
fn is_taken(plan: &Plan, address: Ipv4Addr) -> bool {
    address == plan.network.endpoint || plan.nodes.iter().any(|node| node.address == address)
}

/// The `n`-th address from the end of the nodes' range, from 1, that nobody has.
fn free(plan: &Plan, n: usize) -> Ipv4Addr {
    let range = plan.network.cidr;
    let last = range.broadcast().to_bits() - range.network().to_bits();
    let all = (1..last).rev().map(|place| host(range, place));
    let mut free = all.filter(|address| !is_taken(plan, *address));
    free.nth(n - 1).unwrap_or(Ipv4Addr::UNSPECIFIED)
}

/// Stands for a load balancer that is not regent's: it has the endpoint's address.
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
    use super::*;
    use crate::config::{BalancerNodes, Endpoint, MachineSpec, Tuning};
    use crate::plan::derive::tests::planned;
    use crate::reconcile;

    /// Two nodes that somebody else has set up.
    fn adopted(spec: &mut ClusterSpec) {
        let machine = |address: &str| address.parse::<MachineSpec>().unwrap();
        let named = |name: &str, address| [(name.parse().unwrap(), machine(address))].into();
        spec.network.cidr = "192.0.2.0/24".parse().unwrap();
        spec.network.cni = PodNetwork::None;
        spec.control_plane.endpoint = Endpoint::None;
        spec.control_plane.count = 1;
        spec.control_plane.adopted = named("server1", "192.0.2.11");
        spec.workers.count = 1;
        spec.workers.adopted = named("ip-192-0-2-1.example.org", "192.0.2.1");
        spec.load_balancer.tuning = Tuning::KubeadmDocs;
        let flags = [
            ("v", "2"),
            ("audit-policy-file", "/etc/kubernetes/audit.yaml"),
        ];
        let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned()));
        spec.kubeadm.extra_args.api_server = flags.into();
    }

    /// As if the file had another name.
    #[test]
    fn the_twin_of_a_lab_is_the_same_lab_with_another_name() {
        let named = planned(|spec| spec.name = "demo-twin".parse().unwrap());
        assert_eq!(twin(&planned(|_| {})).unwrap(), named);
    }

    #[test]
    fn the_twin_of_servers_has_their_names_and_addresses_and_nothing_of_theirs() {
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
        // The lab's side of the bridge is not where a server is.
        assert_eq!(twin.network.gateway.to_string(), "192.0.2.254");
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

    /// What `up` can do to a cluster it can do to its twin.
    #[test]
    fn what_one_can_become_the_twin_can() {
        let now = planned(adopted);
        let wanted = planned(|spec| {
            adopted(spec);
            spec.control_plane.endpoint = Endpoint::LoadBalancer;
            spec.control_plane.count = 3;
            spec.control_plane.machines = ["192.0.2.12", "192.0.2.13"]
                .map(|address| address.parse().unwrap())
                .into();
            spec.load_balancer.on = BalancerNodes::ControlPlane;
            spec.load_balancer.address = Some("192.0.2.10".parse().unwrap());
        });
        let refused = |now: &Plan, wanted: &Plan| {
            let record = crate::infra::lab::tests::recorded(Some(now), None);
            reconcile::unreachable(&record, wanted)
        };
        assert_eq!(refused(&now, &wanted), []);
        assert_eq!(refused(&twin(&now).unwrap(), &twin(&wanted).unwrap()), []);
    }

    #[test]
    fn somebody_s_load_balancer_is_one_of_the_twin_s_nodes() {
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

    /// Else the first would wait for an API server at an address that nobody has yet.
    #[test]
    fn a_twin_begins_where_its_endpoint_is() {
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
    fn who_cannot_have_a_twin_is_told_why() {
        let shared = planned(|spec| {
            spec.etcd.external.endpoints = vec!["https://192.0.2.5:2379".parse().unwrap()];
        });
        assert_eq!(twin(&shared), Err(NoTwin::ExistingEtcd));
        let wide = planned(|spec| {
            adopted(spec);
            spec.network.pod_subnet = "10.244.0.0/22".parse().unwrap();
        });
        let said = twin(&wide).unwrap_err().to_string();
        assert!(said.starts_with("server1 would have no range"), "{said}");
    }
}
