//! Fits a cluster on servers into a twin's single network.
//!
//! A value here depends on other nodes only if it collides with theirs, so that two plans of one cluster nearly always
//! give a node the same address and pod subnet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::NoTwin;
use super::plan::{host, pods};
use crate::config::layout::GATEWAY_HOST;
use crate::plan::Plan;

/// Networks for a twin that cannot use its cluster's: from the ranges for benchmarks and documentation.
const SPARE: [Ipv4Net; 2] = [
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 24),
    Ipv4Net::new_assert(Ipv4Addr::new(203, 0, 113, 0), 24),
];

/// Returns the twin's network: the cluster's, or else its first control-plane node's /24. It never overlaps the pod or
/// Service range: kube-proxy's nftables mode drops packets to unused Service addresses.
fn network(plan: &Plan) -> Ipv4Net {
    let first = plan.control_plane().next();
    let first = first.map(|node| Ipv4Net::new_assert(node.address, 24).trunc());
    let taken = [plan.network.pod_subnet, plan.network.service_subnet];
    let is_free = |net: &Ipv4Net| !taken.iter().any(|it| it.contains(net) || net.contains(it));
    let mut candidates = plan.node_network().or(first).into_iter().chain(SPARE);
    candidates.find(is_free).unwrap_or(SPARE[0])
}

/// Returns the plan with every node and the endpoint in one network. Addresses in that network stay.
pub(super) fn in_one_network(plan: &Plan) -> Result<Plan, NoTwin> {
    let cidr = network(plan);
    let hosts = (cidr.broadcast().to_bits() - cidr.network().to_bits()).saturating_sub(1);
    let fits = |address: &Ipv4Addr| cidr.network() < *address && *address < cidr.broadcast();
    let all = plan.nodes.iter().map(|node| node.address);
    let (mut taken, outside): (BTreeSet<_>, BTreeSet<_>) =
        all.chain([plan.network.endpoint]).partition(fits);
    let mut moved = BTreeMap::new();
    for address in outside {
        // Subnets tend to number their hosts alike, so each gets its own offset.
        let start = (address.to_bits() >> 8) * 37 + u32::from(address.octets()[3]);
        let mut places = (0..hosts).map(|n| host(cidr, 1 + start.wrapping_add(n) % hosts));
        let place = places.find(|place| !taken.contains(place));
        let place = place.ok_or(NoTwin::NoAddress(address, cidr))?;
        taken.insert(place);
        moved.insert(address, place);
    }
    let mut plan = plan.clone();
    (plan.network.cidr, plan.network.gateway) = (cidr, host(cidr, GATEWAY_HOST));
    let addresses = plan.nodes.iter_mut().map(|node| &mut node.address);
    for address in addresses.chain([&mut plan.network.endpoint]) {
        *address = moved.get(address).copied().unwrap_or(*address);
    }
    Ok(plan)
}

/// Gives each node a /24 of the pod range. Adopted nodes have no number, so the subnet follows from the address.
pub(super) fn assign_pod_subnets(twin: &mut Plan) -> Result<(), NoTwin> {
    let range = twin.network.pod_subnet;
    let bits = 24_u8.checked_sub(range.prefix_len());
    let subnets = bits.map_or(0, |bits| 1_u32 << bits);
    let mut nodes: Vec<_> = twin.nodes.iter_mut().filter(|node| node.joins()).collect();
    // A node whose last octet is a subnet's number gets that one.
    nodes.sort_by_key(|node| u32::from(node.address.octets()[3]) >= subnets);
    let mut given = BTreeSet::new();
    for node in nodes {
        let start = u32::from(node.address.octets()[3]);
        let mut numbers = (0..subnets).map(|n| (start + n) % subnets);
        let number = numbers.find(|number| given.insert(*number));
        let number = number.ok_or_else(|| NoTwin::Pods(node.name.clone(), range))?;
        node.pod_subnet = Some(pods(range, number));
    }
    Ok(())
}

/// Describes how the twin's network and images differ from the cluster's, one sentence each.
pub fn twin_notes(plan: &Plan, twin: &Plan) -> Vec<String> {
    let is_kept = |address| twin.nodes.iter().any(|node| node.address == address);
    let moved = plan.nodes.iter().filter(|node| !is_kept(node.address));
    let moved: Vec<_> = moved.map(|node| node.name.as_str()).collect();
    let notes = [
        plan.network
            .is_dual_stack()
            .then(|| "the cluster is dual-stack, but its twin runs IPv4 only".to_owned()),
        (!moved.is_empty()).then(|| {
            format!(
                "the twin has one network, {}, so these nodes have other addresses there: {}",
                twin.network.cidr,
                moved.join(", ")
            )
        }),
        plan.layout.image_repository.as_ref().map(|repository| {
            format!("the twin runs the store's images, not those of {repository}")
        }),
    ];
    notes.into_iter().flatten().collect()
}
