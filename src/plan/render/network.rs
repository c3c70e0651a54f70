//! Names and routes: how a node finds the others.

use std::net::Ipv4Addr;

use crate::config::Endpoint;
use crate::plan::{NodePlan, Plan};

/// Writes `/etc/hosts`, the same on every node: there is no DNS server that a node depends on.
///
/// A node's name stands only beside its own address, never beside 127.0.1.1: kubelet takes the node's InternalIP from
/// it, and kubeadm puts what it resolves to into certificates.
pub fn hosts(plan: &Plan) -> String {
    let mut text = String::from("127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n");
    if plan.endpoint == Endpoint::LoadBalancer {
        text.push_str(&format!(
            "{} {}\n",
            plan.network.endpoint,
            plan.endpoint_name()
        ));
    }
    if let Some(host) = plan.called_host()
        && host.parse::<Ipv4Addr>().is_err()
    {
        text.push_str(&format!("{} {host}\n", plan.network.endpoint));
    }
    for node in &plan.nodes {
        text.push_str(&format!("{} {}\n", node.address, node.name));
    }
    text
}

/// Writes `/etc/resolv.conf`: the gateway, where no server listens, so that a question about a name outside the lab
/// is refused at once. Without the file kubelet starts no pod; without a server in it CoreDNS does not start.
pub fn resolver(plan: &Plan) -> String {
    format!("nameserver {}\n", plan.network.gateway)
}

/// A file for load balancers that have clients of the endpoint beside them: path and text. When the address comes to such a node, the old
/// load balancer ends their connections, sending from what by now is the node's own address. By default that is dropped, and who only
/// listens, as kube-proxy does, hears nothing for half a minute.
pub const ENDPOINT_SYSCTL: [&str; 2] = [
    "/etc/sysctl.d/60-endpoint.conf",
    "net.ipv4.conf.all.accept_local = 1\n",
];

/// Writes `/etc/systemd/network/10-lab.network`: a node's address and where its traffic goes.
///
/// * The interface is found by its MAC address: its name depends on what runs the node.
/// * A default route, though it may lead nowhere: without one kubeadm finds no address to bind to, and packets to
///   service addresses are refused before kube-proxy's rules see them.
/// * A route to each other node's pods. This is the whole pod network: no daemon, no overlay, nothing that must run
///   before the first pod. In networkd's hands the routes survive a reboot. A load balancer has them too, or its
///   answers to a pod that asks for the control plane endpoint would find no way back.
/// * On a load balancer networkd leaves alone what it did not configure: the endpoint's address is keepalived's.
pub fn interface(plan: &Plan, node: &NodePlan) -> String {
    let network = &plan.network;
    let mut text = format!(
        "[Match]\nMACAddress={}\n\n[Network]\nAddress={}/{}\nGateway={}\nLinkLocalAddressing=no\n",
        node.mac,
        node.address,
        network.cidr.prefix_len(),
        network.gateway
    );
    if node.balances() {
        text.push_str("KeepConfiguration=static\n");
    }
    for other in plan.nodes.iter().filter(|other| other.name != node.name) {
        if let Some(pods) = other.pod_subnet {
            text.push_str(&format!(
                "\n# {}\n[Route]\nDestination={pods}\nGateway={}\n",
                other.name, other.address
            ));
        }
    }
    text
}

/// The unit that [`routes`] writes.
pub const ROUTES: &str = "/etc/systemd/system/pod-routes.service";

/// Writes the unit by which a node on a machine that exists reaches the pods of others: there the network is the machine's own, and in the
/// hands of whatever set it up. What that takes away comes back within half a minute.
pub fn routes(plan: &Plan, node: &NodePlan) -> String {
    let others = plan.nodes.iter().filter(|other| other.name != node.name);
    let routes = others.filter_map(|other| {
        let (pods, address) = (other.pod_subnet?, other.address);
        Some(format!(
            " ip route replace {pods} via {address} proto {ROUTE_PROTOCOL};"
        ))
    });
    let routes: String = routes.collect();
    format!(
        "[Unit]
Description=Routes to the pods of other nodes

[Service]
ExecStartPre=-ip route flush proto {ROUTE_PROTOCOL}
ExecStart=/bin/sh -c 'while :; do{routes} sleep 30; done'
Restart=always

[Install]
WantedBy=multi-user.target
"
    )
}

/// Whose these routes are, in the kernel's table: a number that nobody else has (iproute2's `rt_protos`).
const ROUTE_PROTOCOL: u8 = 98;
