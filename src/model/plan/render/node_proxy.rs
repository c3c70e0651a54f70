//! The haproxy through which a node's kubelet and pods reach the API (ADR 67).
//!
//! No client is configured for it. nftables redirects their connections to the `kubernetes` Service and to the control
//! plane endpoint, so wherever a rule is missing, they take the way that they would in a stock cluster.

use std::net::{Ipv4Addr, SocketAddrV4};

use super::balancer::Balancer;
use super::{fill, haproxy};
use crate::config::layout::TOOLS_FIRST_PATH;
use crate::plan::{NodePlan, Plan, PlannedFile};

/// Where the proxy listens. Pods cannot reach a loopback address, and a link-local one is routed nowhere.
pub const ADDRESS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(169, 254, 64, 43), 6444);

/// haproxy's control socket.
pub const ADMIN_SOCKET: &str = "/run/regent-api-proxy/admin.sock";

/// The unit of the listening socket. systemd holds it, so connections wait while haproxy restarts.
pub const SOCKET: [&str; 1] = ["/etc/systemd/system/regent-api-proxy.socket"];

/// haproxy's unit and configuration.
pub const PROXY: [&str; 2] = [
    "/etc/systemd/system/regent-api-proxy.service",
    "/etc/regent/api-proxy/haproxy.cfg",
];

/// The unit, script and rules of the redirection.
pub const REDIRECT: [&str; 3] = [
    "/etc/systemd/system/regent-api-redirect.service",
    "/etc/regent/api-proxy/redirect",
    "/etc/regent/api-proxy/redirect.nft",
];

/// A script that prints `proxy` or `direct`: how a node's pods reach the API, once it has a proxy.
pub const PODS_WAY: &str = include_str!("node_proxy/print-pods-way.sh");

pub(crate) fn files(plan: &Plan, node: &NodePlan) -> Vec<PlannedFile> {
    let ([socket], [service, config], [redirect, script, rules]) = (SOCKET, PROXY, REDIRECT);
    let services = plan.network.service_subnet;
    let kubernetes = services.hosts().next().unwrap_or(services.network());
    let endpoint = plan.endpoint();
    let values: &[(&str, &dyn std::fmt::Display)] = &[
        ("address", ADDRESS.ip()),
        ("port", &ADDRESS.port()),
        ("kubernetes", &kubernetes),
        ("endpoint", endpoint.ip()),
        ("endpoint_port", &endpoint.port()),
        ("haproxy", &Balancer::of(node).program),
        ("path", &TOOLS_FIRST_PATH),
        ("config", &config),
        ("script", &script),
        ("rules", &rules),
        ("admin", &ADMIN_SOCKET),
    ];
    let templates = [
        (socket, include_str!("node_proxy/proxy.socket")),
        (service, include_str!("node_proxy/proxy.service")),
        (redirect, include_str!("node_proxy/redirect.service")),
        (script, include_str!("node_proxy/redirect.sh")),
        (rules, include_str!("node_proxy/redirect.nft")),
    ];
    let filled = templates.map(|(path, text)| PlannedFile::new(path, fill(text, values)));
    let config = PlannedFile::new(config, haproxy::of_node_proxy(plan, node, ADMIN_SOCKET));
    filled.into_iter().chain([config]).collect()
}
