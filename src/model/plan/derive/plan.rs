//! Derives a [`Plan`] from a validated [`ClusterSpec`].

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::files::{Listings, node_files};
use super::identity::{self, MacAddresses};
use crate::config::{
    BalancerNodes, ClusterSpec, Driver, Endpoint, Install, MachineSpec, Memory, SecretsCipher,
    SourceSettings, layout,
};
use crate::name::NodeName;
use crate::plan::custom::{self, CustomSettings};
use crate::plan::image_cache::ImageCachePlan;
use crate::plan::{
    BackupPlan, EtcdClient, ExistingEtcd, ImageArchive, NetworkPlan, NodePlan, NodeRole, Plan,
    mounts,
};

/// A role's first offset in the node network.
fn first_host(role: NodeRole) -> u32 {
    match role {
        NodeRole::LoadBalancer => layout::FIRST_LOAD_BALANCER_HOST,
        NodeRole::Etcd => layout::FIRST_ETCD_HOST,
        NodeRole::ControlPlane => layout::FIRST_CONTROL_PLANE_HOST,
        NodeRole::Worker => layout::FIRST_WORKER_HOST,
    }
}

/// Returns the pod subnet of the control-plane node or worker with this number.
pub(super) fn subnet(range: Ipv4Net, role: NodeRole, number: u8) -> Ipv4Net {
    let first = match role {
        NodeRole::Worker => layout::FIRST_WORKER_SUBNET,
        _ => layout::FIRST_CONTROL_PLANE_SUBNET,
    };
    pods(range, first + u32::from(number) - 1)
}

/// The files that `cluster.yaml` references. Manifests and patches are pairs of name and text, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReferencedFiles {
    /// The manifests.
    pub manifests: Vec<(String, String)>,
    /// kubeadm's patches.
    pub patches: Vec<(String, String)>,
    /// The text of each file that `kubeadm.files` copies, by its `from`.
    pub node_files: BTreeMap<camino::Utf8PathBuf, String>,
    /// Archives of images.
    pub images: Vec<ImageArchive>,
    /// The lock file's image digests, by fully qualified name.
    pub image_pins: BTreeMap<String, String>,
    /// The client certificate for an existing etcd.
    pub etcd_client: Option<EtcdClient>,
}

/// Derives the plan from a valid spec, the selected driver and the referenced files. The result is deterministic.
///
/// A node's values depend only on the cluster name, its role and its number. Adding a node therefore changes only two
/// files on other nodes: `/etc/hosts`, and the pod routes in `10-lab.network`. A new control-plane node also appears in
/// the load balancers' `haproxy.cfg`.
pub fn plan(spec: &ClusterSpec, driver: Driver, files: ReferencedFiles) -> Plan {
    let mut macs = MacAddresses::default();
    let network = network(spec, &mut macs);
    let load_balancer = &spec.load_balancer;
    let control_plane = &spec.control_plane;
    let (workers, etcd) = (&spec.workers, &spec.etcd.external);
    let mut nodes = Vec::new();
    for (role, count, memory, cpus) in [
        (
            NodeRole::LoadBalancer,
            spec.load_balancer_nodes(),
            load_balancer.memory,
            load_balancer.cpus,
        ),
        (NodeRole::Etcd, spec.etcd_nodes(), etcd.memory, etcd.cpus),
        (
            NodeRole::ControlPlane,
            control_plane.count,
            control_plane.memory,
            control_plane.cpus,
        ),
        (
            NodeRole::Worker,
            workers.count,
            workers.memory,
            workers.cpus,
        ),
    ] {
        for member in members(spec, role, count) {
            nodes.push(node(spec, &mut macs, role, member, (memory, cpus)));
        }
    }
    let mut plan = Plan {
        cluster: spec.name.clone(),
        kubernetes: spec.kubernetes,
        sources: SourceSettings {
            source: spec.source,
            downloads: spec.downloads.clone(),
        },
        upgrade: spec.upgrade.strategy,
        endpoint: control_plane.endpoint,
        tuning: spec.load_balancer.tuning,
        pod_failover: spec.effective_pod_failover(),
        certificates: spec.certificates,
        renews_certificates: control_plane.renew_certificates,
        driver,
        slowdown: spec.hypervisor.slowdown,
        disk_mib: spec.hypervisor.disk.map(|size| size.0 >> 20),
        connect: spec.connect(),
        network,
        nodes,
        existing_etcd: (!etcd.endpoints.is_empty()).then(|| ExistingEtcd {
            endpoints: etcd.endpoints.clone(),
            client: files.etcd_client,
        }),
        extra_sans: spec.network.extra_sans.clone(),
        layout: crate::plan::Layout::of(&spec.kubeadm),
        extra_args: spec.kubeadm.extra_args.clone(),
        patches: custom::with_kubelet_patch(&spec.kubeadm, files.patches),
        custom: CustomSettings::derive(&spec.kubeadm, &files.node_files),
        images: files.images,
        addons: Default::default(),
        image_cache: ImageCachePlan::derive(spec, files.image_pins),
        backup: backup(spec),
        manifests: files.manifests,
        workers_at_once: spec.workers.max_unavailable,
        drain_timeout: spec.drain_timeout,
        packages: spec.packages,
        registries: spec.registries.clone(),
        caches: spec.caches.clone(),
        verify_labels: spec.verify.labels.clone(),
        access: crate::plan::AccessPlan::of(spec),
        budgets: spec.budgets,
    };
    for node in &mut plan.nodes {
        let (labels, by_node, taints) = match node.role {
            NodeRole::LoadBalancer | NodeRole::Etcd => continue,
            NodeRole::ControlPlane => (
                &control_plane.labels,
                &control_plane.node_labels,
                &control_plane.taints,
            ),
            NodeRole::Worker => (&workers.labels, &workers.node_labels, &workers.taints),
        };
        let own = std::mem::replace(&mut node.labels, labels.clone());
        node.labels.extend(own);
        node.labels
            .extend(by_node.get(node.name.as_str()).cloned().unwrap_or_default());
        node.taints.clone_from(taints);
        node.mounts = mounts::of_node(&spec.mounts, node);
    }
    plan.derive_addons(spec);
    complete(&mut plan);
    plan
}

/// Fills in each node's files and settings fingerprint, which follow from the rest of the plan.
pub(super) fn complete(plan: &mut Plan) {
    let listings = Listings::of(plan);
    let follows = |node| (node_files(plan, node, &listings), plan.settings(node));
    let follows: Vec<_> = plan.nodes.iter().map(follows).collect();
    for (node, (files, settings)) in plan.nodes.iter_mut().zip(follows) {
        (node.files, node.settings) = (files, settings);
    }
}

fn backup(spec: &ClusterSpec) -> Option<BackupPlan> {
    let backup = &spec.backup;
    Some(BackupPlan {
        recipient: backup.recipient.clone()?,
        every: backup.every,
        keep: backup.keep,
        to: backup.to.clone(),
        s3: backup.s3.clone(),
        s3_region: backup.s3_region.clone(),
    })
}

fn network(spec: &ClusterSpec, macs: &mut MacAddresses) -> NetworkPlan {
    let cidr = spec.network.cidr.trunc();
    let endpoint = match spec.control_plane.endpoint {
        Endpoint::LoadBalancer => {
            let balancer = &spec.load_balancer;
            let given = balancer.external.or(balancer.address);
            given.unwrap_or_else(|| host(cidr, layout::VIRTUAL_IP_HOST))
        }
        Endpoint::None => {
            let own = || {
                let nodes = members(spec, NodeRole::ControlPlane, spec.control_plane.count);
                nodes.map(|node| node.address)
            };
            // With several nodes, `loadBalancer.address` selects one.
            let named = own().find(|address| spec.load_balancer.address == Some(*address));
            let first = named.or_else(|| own().next());
            first.unwrap_or(Ipv4Addr::UNSPECIFIED)
        }
    };
    let (name, bridge, uuid, mac) = identity::network(&spec.name, macs);
    NetworkPlan {
        name,
        bridge,
        uuid,
        mac,
        cidr,
        gateway: host(cidr, layout::GATEWAY_HOST),
        endpoint,
        endpoint_called: spec.load_balancer.name.clone(),
        stands_in: false,
        bypasses_proxies: false,
        pod_subnet: spec.network.pod_subnet.trunc(),
        service_subnet: spec.network.service_subnet.trunc(),
        pod_subnet_v6: spec.network.pod_subnet_v6,
        service_subnet_v6: spec.network.service_subnet_v6,
        dns_domain: spec.network.dns_domain.clone(),
        cni: spec.network.cni,
        egress: spec.network.egress,
    }
}

/// Returns a role's servers, or none in a lab.
fn machines(spec: &ClusterSpec, role: NodeRole) -> &[MachineSpec] {
    match role {
        NodeRole::LoadBalancer => &spec.load_balancer.machines,
        NodeRole::Etcd => &[],
        NodeRole::ControlPlane => &spec.control_plane.machines,
        NodeRole::Worker => &spec.workers.machines,
    }
}

/// Returns a role's adopted nodes, by name.
fn adopted(spec: &ClusterSpec, role: NodeRole) -> impl Iterator<Item = (&NodeName, &MachineSpec)> {
    let adopted = match role {
        NodeRole::ControlPlane => Some(&spec.control_plane.adopted),
        NodeRole::Worker => Some(&spec.workers.adopted),
        NodeRole::LoadBalancer | NodeRole::Etcd => None,
    };
    adopted.into_iter().flatten()
}

/// The identity and location of one node.
struct Member {
    name: NodeName,
    number: u8,
    address: Ipv4Addr,
    machine: Option<MachineSpec>,
}

/// Returns a role's nodes, adopted nodes first.
fn members(spec: &ClusterSpec, role: NodeRole, count: u8) -> impl Iterator<Item = Member> {
    let adopted = adopted(spec, role).map(|(name, machine)| Member {
        name: name.clone(),
        number: 0,
        address: machine.address,
        machine: Some(machine.clone()),
    });
    let own = (1..=count).map(move |number| member(spec, role, number));
    adopted.chain(own).take(count.into())
}

/// A node that regent names.
fn member(spec: &ClusterSpec, role: NodeRole, number: u8) -> Member {
    let index = number - 1;
    let machine = machines(spec, role).get(usize::from(index));
    let own = || host(spec.network.cidr, first_host(role) + u32::from(index));
    let named = machine.and_then(|machine| machine.name.clone());
    Member {
        name: named.unwrap_or_else(|| role.node_name(number)),
        number,
        address: machine.map_or_else(own, |machine| machine.address),
        machine: machine.cloned(),
    }
}

fn node(
    spec: &ClusterSpec,
    macs: &mut MacAddresses,
    role: NodeRole,
    member: Member,
    (memory, cpus): (Memory, u8),
) -> NodePlan {
    let Member {
        name,
        number,
        address,
        machine,
    } = member;
    let adopted = number == 0;
    let install = match &machine {
        Some(machine) if !adopted => spec.install_of(machine),
        _ => Install::Container,
    };
    let runs_pods = matches!(role, NodeRole::ControlPlane | NodeRole::Worker);
    let has_subnet = runs_pods && !adopted && spec.network.cni.is_bridge();
    let (domain, uuid, mac) = identity::node(&spec.name, &name, macs);
    NodePlan {
        domain,
        role,
        external_etcd: role == NodeRole::ControlPlane && !spec.etcd.is_stacked(),
        secrets: match role {
            NodeRole::ControlPlane => spec.encryption.secrets,
            _ => SecretsCipher::None,
        },
        balancer: role == NodeRole::ControlPlane
            && spec.load_balancer.on == BalancerNodes::ControlPlane
            && !adopted,
        number,
        uuid,
        mac,
        address,
        machine: machine.as_ref().map(|machine| machine.reached(&spec.ssh)),
        adopted,
        in_place: false,
        install,
        architecture: machine
            .as_ref()
            .map(|it| it.architecture)
            .unwrap_or_default(),
        pod_subnet: has_subnet.then(|| subnet(spec.network.pod_subnet, role, number)),
        memory,
        cpus,
        labels: machine.map(|machine| machine.labels).unwrap_or_default(),
        taints: Vec::new(),
        schedulable: role == NodeRole::ControlPlane && spec.control_plane.schedulable,
        mounts: Vec::new(),
        settings: String::new(),
        files: Vec::new(),
        name,
    }
}

/// Returns the `n`-th address of a range. A valid spec's range is large enough.
pub(super) fn host(range: Ipv4Net, n: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(range.network().to_bits().wrapping_add(n))
}

/// Returns the `n`-th /24 of a range, from 0. A valid spec's range is large enough.
pub(super) fn pods(range: Ipv4Net, n: u32) -> Ipv4Net {
    Ipv4Net::new_assert(host(range, n << 8), 24)
}
