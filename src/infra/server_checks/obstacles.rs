//! What is in the way of regent's own nodes, which need less of a machine than kubeadm does, and some things besides.

use super::{
    CGROUP, Machine, Peer, Seen, clock, closed, hardware, network, occupied, room, system,
};
use crate::config::MachineAddress;
use crate::infra::host_checks::{Finding, State, finding, missing};
use crate::plan::{NodePlan, NodeRole, Plan};

/// What regent sends is 1.6 GB, and is there twice for a moment; in MiB.
const SENT: u64 = 4 << 10;

/// What keeps machines from having a node of regent's each, which brings its own Kubernetes, settings and name, and what speaks against it.
pub fn obstacles(seen: &Seen, plan: &Plan) -> Vec<Finding> {
    let of = |machine: &Machine| {
        let is_here = |address: &MachineAddress| address.address.to_string() == machine.address;
        let mut nodes = plan.nodes.iter();
        let node = nodes.find(|node| node.machine.as_ref().is_some_and(is_here));
        let role = node.map(|node| node.role);
        let besides = Machine {
            swaps: Vec::new(),
            forwards: true,
            cgroup: CGROUP.to_owned(),
            kubernetes: Vec::new(),
            lost: node.map_or_else(Vec::new, |node| missed(machine, node, plan)),
            // Nobody asks a worker for etcd or the API.
            reached: machine.reached || role == Some(NodeRole::Worker),
            ..machine.clone()
        };
        let mut wrong = system(&besides);
        if role == Some(NodeRole::ControlPlane) {
            wrong.extend(hardware(machine));
        }
        wrong.extend(room(machine));
        wrong.extend(occupied(&besides));
        wrong.extend(clock(machine));
        wrong.extend(network(&besides, &seen.machines));
        wrong.extend(for_nodes(&besides));
        wrong.extend(for_pods(machine, plan.network.cni.is_bridge()));
        let named = wrong
            .into_iter()
            .map(|state| finding(machine.host.to_string(), state));
        named.collect::<Vec<_>>()
    };
    let machines = seen.machines.iter().flat_map(of);
    closed(seen).into_iter().chain(machines).collect()
}

/// Whom a machine does not reach, at the ports on which its node will ask them.
fn missed(machine: &Machine, node: &NodePlan, plan: &Plan) -> Vec<Peer> {
    let mut lost = machine.lost.clone();
    for peer in &mut lost {
        let mut nodes = plan.nodes.iter();
        let Some(other) = nodes.find(|other| other.address.to_string() == peer.address) else {
            continue;
        };
        let asked: Vec<_> = node.asks(other).map(|port| port.to_string()).collect();
        peer.ports.retain(|port| asked.contains(port));
    }
    lost
}

/// What matters to regent's nodes alone.
fn for_nodes(machine: &Machine) -> Vec<State> {
    let mut wrong = Vec::new();
    if !machine.own {
        wrong.push(missing(
            format!(
                "none of its interfaces has {}, by which the other nodes are to know it: the address is translated on the way there, or this is another machine",
                machine.address
            ),
            "name the one that `ip address` shows there; `ssh` may go to the other: `{address: …, host: …}`",
        ));
    }
    if !machine.reached {
        wrong.push(missing(
            format!(
                "regent does not reach it at {} port 2379 and 6443, where it asks etcd and the API",
                machine.address
            ),
            "let these through to this machine, or to the jump host where `ssh` gets there by one, whose SSH \
             server has to forward them too (`AllowTcpForwarding`, `PermitOpen`)",
        ));
    }
    if machine.free_mib < SENT {
        wrong.push(missing(
            format!("there are {} MiB left for /var/lib", machine.free_mib),
            format!("make room: what regent sends needs {SENT} MiB"),
        ));
    }
    if let Some(resolver) = &machine.resolver {
        wrong.push(missing(
            format!("it asks itself for names ({resolver}), and a pod would ask itself"),
            "name a server in /etc/resolv.conf that others reach too",
        ));
    }
    wrong
}

/// And to their pods, which have a bridge, or another network.
fn for_pods(machine: &Machine, bridged: bool) -> Vec<State> {
    let mut wrong = Vec::new();
    if machine.drops && !machine.unfiltered.is_empty() {
        wrong.push(missing(
            format!("with a node its firewall would see what passes {}, and drops what it has no rule for", machine.unfiltered.join(", ")),
            "let that through (`iptables -I FORWARD -m physdev --physdev-is-bridged -j ACCEPT`), then see that its guests are still reached after \
             `modprobe br_netfilter && sysctl net.bridge.bridge-nf-call-iptables=1`",
        ));
    }
    if bridged && !machine.containers.is_empty() {
        wrong.push(missing(
            format!(
                "somebody's containers are on its bridge cni0 ({}), which pods would have",
                machine.containers.join(", ")
            ),
            "have them use another bridge, or `ip link delete` what an earlier cluster has left; or a network for pods that has none of that name \
             (`network: {cni: none}`)",
        ));
    }
    if bridged && machine.drops {
        wrong.push(missing(
            "its firewall drops what it hands on, and so what pods say to others",
            "`policy accept` in /etc/nftables.conf, DEFAULT_FORWARD_POLICY=\"ACCEPT\" in /etc/default/ufw, or, where Docker has it so, \
             net.ipv4.ip_forward=1 in /etc/sysctl.d; then boot it, or `iptables -P FORWARD ACCEPT` until then. A network for pods that brings its own \
             rules does as well (`network: {cni: none}`)",
        ));
    }
    wrong
}
