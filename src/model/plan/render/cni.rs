//! The pod network of one node.

use ipnet::Ipv4Net;

use crate::plan::NetworkPlan;

/// Writes the CNI configuration list of a node whose pods live in `subnet`: the reference plugins `bridge`,
/// `host-local` and `portmap`.
///
/// * `isGateway`: the bridge has the subnet's first address and is the pods' default route.
/// * `ipMasq` off: pods are routed (see [`super::network::interface`]), so every node sees the pod's own address.
/// * `hairpinMode`: a pod may reach itself through its service.
/// * 1.0.0 is the newest version that Debian's plugins (1.1.1) speak.
/// * Only pods on `cni0` use [the node's API proxy](super::node_proxy).
pub fn conflist(network: &NetworkPlan, subnet: Ipv4Net) -> String {
    let bridge = match network.bypasses_proxies {
        true => "cni1",
        false => "cni0",
    };
    let values: &[(&str, &dyn std::fmt::Display)] = &[("bridge", &bridge), ("subnet", &subnet)];
    super::fill(include_str!("bridge.conflist"), values)
}
