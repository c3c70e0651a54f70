//! A node's host names, address and routes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::Range;

use ipnet::Ipv4Net;

use crate::config::Endpoint;
use crate::config::layout::SERVICE_PATH;
use crate::plan::{NodePlan, Plan};

/// The routes to every node's pods. They are rendered once for all nodes, each of which leaves out its own.
pub(crate) struct PodRoutes<'a> {
    text: String,
    places: BTreeMap<&'a str, Range<usize>>,
}

impl<'a> PodRoutes<'a> {
    fn new(plan: &'a Plan, route: impl Fn(&NodePlan, Ipv4Net) -> String) -> Self {
        let (mut text, mut places) = (String::new(), BTreeMap::new());
        for node in &plan.nodes {
            let start = text.len();
            text.extend(node.pod_subnet.map(|pods| route(node, pods)));
            places.insert(node.name.as_str(), start..text.len());
        }
        Self { text, places }
    }

    /// The sections of a lab node's [`interface`].
    pub(crate) fn for_networkd(plan: &'a Plan) -> Self {
        Self::new(plan, |NodePlan { name, address, .. }, pods| {
            format!("\n# {name}\n[Route]\nDestination={pods}\nGateway={address}\n")
        })
    }

    /// The commands of a server's [`routes`].
    pub(crate) fn for_shell(plan: &'a Plan) -> Self {
        Self::new(plan, |NodePlan { address, .. }, pods| {
            format!(" ip route replace {pods} via {address} proto {ROUTE_PROTOCOL};")
        })
    }

    fn to_others(&self, node: &NodePlan) -> String {
        let own = self.places.get(node.name.as_str()).cloned();
        let mut text = self.text.clone();
        text.replace_range(own.unwrap_or_default(), "");
        text
    }
}

/// Renders `/etc/hosts`, which is the same on every node, so that nodes need no DNS server.
///
/// A node's name maps only to its own address, never to 127.0.1.1: the kubelet takes the InternalIP from it, and
/// kubeadm puts the resolved address into certificates.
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

/// Renders `/etc/resolv.conf`. It names the gateway, where no server listens, so that external lookups fail at once.
/// The kubelet starts no pod without the file, and CoreDNS does not start without a server in it.
pub fn resolver(plan: &Plan) -> String {
    format!("nameserver {}\n", plan.network.gateway)
}

/// The path and text of a sysctl file for load balancers on nodes that are also clients of the endpoint. When such a
/// node takes over the virtual IP, the old load balancer resets its connections from what is now the node's own
/// address. Linux drops those packets by default, and watchers such as kube-proxy would stall for half a minute.
pub const ENDPOINT_SYSCTL: [&str; 2] = [
    "/etc/sysctl.d/60-endpoint.conf",
    "net.ipv4.conf.all.accept_local = 1\n",
];

/// Renders `/etc/systemd/network/10-lab.network`, with a node's address and routes.
///
/// - The interface is matched by MAC address, because its name depends on the driver.
/// - There is a default route, even if it leads nowhere. Without one kubeadm finds no address to bind, and packets to
///   Service addresses are refused before kube-proxy's rules see them.
/// - There is a route to each other node's pods. These routes are the whole pod network, and need no daemon or overlay.
///   networkd restores them after a reboot. Load balancers need them too, to answer pods that use the endpoint.
/// - On a load balancer networkd keeps foreign addresses, because keepalived manages the virtual IP.
pub(crate) fn interface(plan: &Plan, node: &NodePlan, routes: &PodRoutes<'_>) -> String {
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
    text + &routes.to_others(node)
}

/// The unit that [`routes`] writes.
pub const ROUTES: &str = "/etc/systemd/system/pod-routes.service";

/// Renders the unit that routes a server to other nodes' pods, and loads [`MASQUERADE`]. regent does not manage a
/// server's network, so the unit restores removed routes and rules within half a minute.
pub(crate) fn routes(node: &NodePlan, routes: &PodRoutes<'_>) -> String {
    let mut routes = routes.to_others(node);
    let (mut order, mut load) = ("", String::new());
    if node.kind().is_host() {
        order = "Wants=network-online.target\nAfter=network-online.target\n";
        load = format!("Environment=PATH={SERVICE_PATH}\n");
    }
    if node.pod_subnet.is_some() {
        // systemd itself would not search the unit's PATH.
        load += &format!("ExecStartPre=/bin/sh -c 'nft -f {MASQUERADE}'\n");
        // Reloading a firewall can flush every table.
        routes += &format!(
            " nft list table ip {MASQUERADE_TABLE} >/dev/null 2>&1 || nft -f {MASQUERADE};"
        );
    }
    format!(
        "[Unit]
Description=Routes to the pods of other nodes
{order}
[Service]
ExecStartPre=-ip route flush proto {ROUTE_PROTOCOL}
{load}ExecStart=/bin/sh -c 'while :; do{routes} sleep 30; done'
Restart=always

[Install]
WantedBy=multi-user.target
"
    )
}

/// The nftables file that masquerades the traffic of a server's pods.
pub const MASQUERADE: &str = "/etc/regent/pod-masquerade.nft";

/// The table that [`MASQUERADE`] replaces.
pub(crate) const MASQUERADE_TABLE: &str = "regent_pods";

/// Renders [`MASQUERADE`], if the node's pods are on regent's bridge. The servers' network has no route to pods, so
/// traffic that leaves the pod range gets the server's address. The bridge plugin's `ipMasq` would also hide a pod's
/// address from the pods of other nodes.
pub(crate) fn masquerade(plan: &Plan, node: &NodePlan) -> Option<String> {
    let (own, all) = (node.pod_subnet?, plan.network.pod_subnet);
    Some(format!(
        "add table ip {MASQUERADE_TABLE}
delete table ip {MASQUERADE_TABLE}
table ip {MASQUERADE_TABLE} {{
    chain postrouting {{
        type nat hook postrouting priority 110; policy accept;
        ip saddr {own} ip daddr != {all} ip daddr != 224.0.0.0/4 masquerade fully-random
    }}
}}
"
    ))
}

/// The routing protocol number that marks these routes. It is unassigned in iproute2's `rt_protos`.
const ROUTE_PROTOCOL: u8 = 98;
