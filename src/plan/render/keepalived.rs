//! Who of the load balancers has the control plane endpoint's address: VRRP, by keepalived.

use std::net::Ipv4Addr;

use crate::plan::{NodePlan, NodeRole, Plan};

/// What the file includes: the line `interface NAME`, which only the node itself knows.
pub const INTERFACE: &str = "/etc/keepalived/interface.conf";

/// Writes `keepalived.conf`. All times were measured over network namespaces with keepalived 2.3.3 (a client with 20 new
/// connections a second).
///
/// * The only load balancer owns the address: it has it 0.25 s after its start, and keeps it whatever happens, since nobody could take
///   it.
/// * Of several nobody does, and who has it keeps it when another one comes back. Adverts come every 0.2 s: a holder that dies in
///   silence is missed after three of them, and another one has the address 0.65 s after its death. One whose haproxy has ended
///   gives it up at once (`track_file`, which systemd writes), one whose haproxy hangs after three unanswered questions, 4 s.
/// * The peer of the only one is the place of the second, since without a peer keepalived takes to multicast. So a second one
///   comes by a reload, during which the address stays where it is.
/// * No authentication: VRRP version 3 has none. Adverts count that nobody has routed (RFC 5798, 5.1.1.3), which keepalived does not ask of unicast by
///   itself: any pod could take the address away. Who is in the nodes' own network could take it anyway.
pub fn config(plan: &Plan, node: &NodePlan) -> String {
    let (address, endpoint) = (node.address, plan.network.endpoint);
    let peers = peers(plan, node);
    let alone = plan.load_balancers().count() == 1;
    // The higher priority wins where two have the address, because one of them does not hear the other. It is also how long who misses
    // the holder waits: control-plane nodes, of which several do, are 16 ms apart, so that the second hears the first.
    let apart = match node.role {
        NodeRole::ControlPlane => 20,
        _ => 1,
    };
    let (state, priority) = match alone {
        true => ("state MASTER", 255),
        false => ("state BACKUP\n    nopreempt", 200 - node.number * apart),
    };
    let (checks, tracked) = match alone {
        true => ("", ""),
        false => (CHECKS, TRACKED),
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
    include {INTERFACE}
    {state}
    priority {priority}
    virtual_router_id 1
    advert_int 0.2
    garp_master_delay 1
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

/// All others, or the place of another one.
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

/// Load balancers have addresses that follow each other.
fn neighbour(node: &NodePlan) -> Ipv4Addr {
    let address = node.address.to_bits();
    Ipv4Addr::from_bits(match node.number {
        1 => address + 1,
        _ => address - 1,
    })
}

const CHECKS: &str = "
track_file haproxy-ended {
    file /run/haproxy.ended
    weight 0
    init_file 1
}

vrrp_script haproxy-answers {
    script /usr/lib/regent/haproxy-answers
    interval 1
    fall 3
}
";

const TRACKED: &str = "    track_file {
        haproxy-ended
    }
    track_script {
        haproxy-answers
    }
";
