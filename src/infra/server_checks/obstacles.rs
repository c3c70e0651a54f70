//! Checks servers for regent's own nodes, which need less than kubeadm in some respects and more in others.

use regent_model::config::{KubeProxyMode, MachineAddress, Source};
use regent_model::plan::{NodePlan, NodeRole, Plan};

use super::{
    CGROUP, InspectedServers, Machine, Peer, clock, closed, disk_space, hardware, leftovers,
    network, platform, system,
};
use crate::host_checks::{Finding, State, doubtful, finding, missing};

/// In MiB. regent's images take 1.6 GB, and briefly exist twice.
const IMAGES_MIB: u64 = 4 << 10;

/// Returns the errors and warnings for running a regent node on each server. Such a node brings its own Kubernetes,
/// settings and name.
pub fn obstacles(servers: &InspectedServers, plan: &Plan) -> Vec<Finding> {
    let of = |machine: &Machine| {
        let is_here = |address: &MachineAddress| address.address.to_string() == machine.address;
        let mut nodes = plan.nodes.iter();
        let node = nodes.find(|node| node.machine.as_ref().is_some_and(is_here));
        let role = node.map(|node| node.role);
        let relevant = Machine {
            swaps: Vec::new(),
            forwards: true,
            cgroup: CGROUP.to_owned(),
            kubernetes: Vec::new(),
            lost: node.map_or_else(Vec::new, |node| unreachable_peers(machine, node, plan)),
            // regent does not connect to etcd or the API on a worker.
            reached: machine.reached || role == Some(NodeRole::Worker),
            ..machine.clone()
        };
        let mut problems = platform::for_host(machine, node.map(|node| node.architecture));
        problems.extend(system(&relevant));
        if role == Some(NodeRole::ControlPlane) {
            problems.extend(hardware(machine));
        }
        problems.extend(disk_space(machine));
        problems.extend(leftovers(&relevant));
        problems.extend(clock(machine));
        problems.extend(network(&relevant, &servers.machines));
        problems.extend(for_nodes(&relevant, plan.layout.api_port));
        if role != Some(NodeRole::LoadBalancer) {
            problems.extend(for_pods(machine, plan.network.cni.is_bridge()));
        }
        problems
            .extend(for_kube_proxy(machine, plan).filter(|_| node.is_some_and(NodePlan::joins)));
        let named = problems
            .into_iter()
            .map(|state| finding(machine.host.to_string(), state));
        named.collect::<Vec<_>>()
    };
    let machines = servers.machines.iter().flat_map(of);
    closed(servers).into_iter().chain(machines).collect()
}

/// Returns a server's unreachable peers, limited to the ports that its node will use.
fn unreachable_peers(machine: &Machine, node: &NodePlan, plan: &Plan) -> Vec<Peer> {
    let mut lost = machine.lost.clone();
    for peer in &mut lost {
        let mut nodes = plan.nodes.iter();
        let Some(other) = nodes.find(|other| other.address.to_string() == peer.address) else {
            continue;
        };
        let needed: Vec<_> = plan
            .ports_between(node, other)
            .iter()
            .map(u16::to_string)
            .collect();
        peer.ports.retain(|port| needed.contains(port));
    }
    lost
}

/// The checks that only regent's nodes need.
fn for_nodes(machine: &Machine, api_port: u16) -> Vec<State> {
    let mut problems = Vec::new();
    if !machine.own {
        problems.push(missing(
            format!(
                "none of the server's interfaces has the node address {}: either the address is translated (NAT), \
                 or this is a different server",
                machine.address
            ),
            "use an address that `ip address` shows on the server; `ssh` can use another one: `{address: …, host: …}`",
        ));
    }
    if !machine.reached {
        problems.push(missing(
            format!(
                "regent cannot reach {} on ports 2379 and {api_port}, which etcd and the API use",
                machine.address
            ),
            "open these ports to this host, or to the jump host if `ssh` uses one; the jump host's SSH server must \
             also forward them (`AllowTcpForwarding`, `PermitOpen`)",
        ));
    }
    if machine.free_mib < IMAGES_MIB {
        problems.push(missing(
            format!("only {} MiB left for /var/lib", machine.free_mib),
            format!("free some disk space: regent's images need {IMAGES_MIB} MiB"),
        ));
    }
    problems
}

/// The checks for the nodes' pods. `bridged` is true unless an external CNI plugin is used.
fn for_pods(machine: &Machine, bridged: bool) -> Vec<State> {
    let mut problems = Vec::new();
    if let Some(resolver) = &machine.resolver {
        problems.push(missing(
            format!(
                "the server uses only a local name server ({resolver}), which pods cannot reach"
            ),
            "add a name server that pods can reach to /etc/resolv.conf",
        ));
    }
    if machine.drops && !machine.unfiltered.is_empty() {
        problems.push(missing(
            format!("a node would send the traffic bridged on {} through the firewall, whose policy drops it", machine.unfiltered.join(", ")),
            "allow bridged traffic (`iptables -I FORWARD -m physdev --physdev-is-bridged -j ACCEPT`), then check \
             that the server's VMs are still reachable after `modprobe br_netfilter && sysctl \
             net.bridge.bridge-nf-call-iptables=1`",
        ));
    }
    if bridged && !machine.containers.is_empty() {
        problems.push(missing(
            format!(
                "other containers use the bridge cni0 ({}), which pods need",
                machine.containers.join(", ")
            ),
            "move them to another bridge, remove an earlier cluster's leftovers with `ip link delete`, or use a CNI \
             plugin without a bridge of that name (`network: {cni: none}`)",
        ));
    }
    if bridged && machine.drops {
        problems.push(missing(
            "the firewall drops forwarded packets, including the traffic of pods",
            "set `policy accept` in /etc/nftables.conf, DEFAULT_FORWARD_POLICY=\"ACCEPT\" in /etc/default/ufw, or, \
             if Docker set the policy, net.ipv4.ip_forward=1 in /etc/sysctl.d; then reboot, or run `iptables -P \
             FORWARD ACCEPT` until the next reboot. A CNI plugin that installs its own rules also works (`network: \
             {cni: none}`)",
        ));
    }
    problems
}

/// Upstream's kube-proxy image has nft 1.0.6, which crashes when it lists a newer version's sets (kubernetes#136786).
/// Later patch releases of 1.33 to 1.35 no longer list them (kubernetes#137501).
fn for_kube_proxy(machine: &Machine, plan: &Plan) -> Option<State> {
    const REMEDY: &str = "use the newest patch release of Kubernetes 1.33 or later, or `kubeadm: {kubeProxy: iptables}`";
    let (set, version) = (machine.new_nft_sets.first()?, plan.kubernetes);
    let uses_nft = plan.custom.kube_proxy.unwrap_or_default() == KubeProxyMode::Nftables;
    let what = format!(
        "the server has the nftables set `{set}`, which can crash upstream's kube-proxy {version} in nftables mode; \
         Services then do not work"
    );
    match version.minor {
        _ if !uses_nft || plan.sources.source == Source::Build => None,
        // The plan does not know an adopted cluster's mode.
        ..=32 if !plan.may_be_adopted() => Some(missing(what, REMEDY)),
        ..=35 => Some(doubtful(what, REMEDY)),
        _ => None,
    }
}
