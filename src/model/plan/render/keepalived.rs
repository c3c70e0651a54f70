//! keepalived's configuration: VRRP decides which load balancer holds the virtual IP.

use std::net::Ipv4Addr;

use super::balancer::Balancer;
use super::step_aside::YIELD_FILE;
use crate::plan::{NodeKind, NodePlan, NodeRole, Plan};

/// An included file with the line `interface NAME`. Only the node knows that name.
pub const INTERFACE: &str = "/etc/keepalived/interface.conf";

/// Renders `keepalived.conf`. All times were measured with keepalived 2.3.3 in network namespaces, with a client that
/// opens 20 connections per second.
///
/// - A single load balancer owns the address. It has it 0.25 s after starting, and never releases it.
/// - Several load balancers do not preempt each other. Adverts are sent every 0.2 s, and after three missed adverts
///   another node takes over, 0.65 s after the failure. A node releases the address at once if haproxy exits
///   (`track_file`, which systemd writes), after three failed checks (4 s) if haproxy hangs, and when it
///   [steps aside](super::step_aside).
/// - A single load balancer lists the second one's address as its peer, because keepalived uses multicast without
///   peers. Adding the second one then needs only a reload, which does not move the address.
/// - After a partition two nodes hold the address. The one that yields sends a last advert, so that the other one announces
///   the address again. It also does so every 10 s, because a client that has missed the move may never ask: a Kubernetes
///   node forwards its SYN to the holder, whose answer keeps the stale ARP entry alive.
/// - VRRP version 3 has no authentication. Only unrouted adverts are accepted (RFC 5798, 5.1.1.3). keepalived does not
///   enforce that for unicast by default, so any pod could steal the address. A host in the node network could take it
///   anyway.
pub fn config(plan: &Plan, node: &NodePlan) -> String {
    let (address, endpoint) = (node.address, plan.network.endpoint);
    let peers = peers(plan, node);
    let alone = plan.load_balancers().count() == 1;
    // The higher priority wins if two nodes hold the address. The priority also sets the delay before a takeover:
    // control-plane nodes are 16 ms apart, so that the second hears the first.
    let apart = match node.role {
        NodeRole::ControlPlane => 20,
        _ => 1,
    };
    let (state, priority) = match alone {
        true => ("state MASTER", 255),
        false => ("state BACKUP\n    nopreempt", 200 - node.number * apart),
    };
    // A fault cannot silence a container node's announcements, which would call its clients back.
    let refresh = match node.kind() {
        NodeKind::ServerContainer => "",
        _ => "    garp_master_refresh 10\n",
    };
    let balancer = Balancer::of(node);
    let interface = balancer.interface;
    let (checks, tracked) = match alone {
        true => Default::default(),
        false => checks(balancer, plan.lets_step_aside(node)),
    };
    format!(
        "global_defs {{
    enable_script_security
    script_user root
    vrrp_version 3
    vrrp_priority -20
}}
{checks}
vrrp_instance endpoint {{
    include {interface}
    {state}
    priority {priority}
    virtual_router_id 1
    advert_int 0.2
    garp_master_delay 1
{refresh}    higher_prio_send_advert true
    unicast_src_ip {address}
    unicast_ttl 255
    unicast_peer {{
        {peers}
    }}
    virtual_ipaddress {{
        {endpoint}/32
    }}
{tracked}}}
"
    )
}

/// Returns the other load balancers, or the address that a second one would have.
fn peers(plan: &Plan, node: &NodePlan) -> String {
    let others = plan
        .load_balancers()
        .filter(|other| other.name != node.name);
    let mut others: Vec<_> = others.map(|other| other.address).collect();
    if others.is_empty() {
        others.push(neighbour(node));
    }
    let others = others
        .iter()
        .map(|other| format!("{other} min_ttl 255 max_ttl 255"));
    let others: Vec<_> = others.collect();
    others.join("\n        ")
}

/// Returns the adjacent address. Load balancers have consecutive addresses.
fn neighbour(node: &NodePlan) -> Ipv4Addr {
    let address = node.address.to_bits();
    Ipv4Addr::from_bits(match node.number {
        1 => address + 1,
        _ => address - 1,
    })
}

/// Returns the definitions of the checks, and the lines that track them.
fn checks(Balancer { ended, answers, .. }: &Balancer, steps_aside: bool) -> (String, String) {
    let yielded = steps_aside.then_some(("stepped-aside", YIELD_FILE, 0));
    let (mut files, mut tracked) = (String::new(), String::new());
    for (name, file, at_start) in [("haproxy-ended", *ended, 1)].into_iter().chain(yielded) {
        files += &format!(
            "
track_file {name} {{
    file {file}
    weight 0
    init_file {at_start}
}}
"
        );
        tracked += &format!(
            "        {name}
"
        );
    }
    let definitions = format!(
        "{files}
vrrp_script haproxy-answers {{
    script {answers}
    interval 1
    fall 3
}}
"
    );
    let tracked = format!(
        "    track_file {{
{tracked}    }}
    track_script {{
        haproxy-answers
    }}
"
    );
    (definitions, tracked)
}
