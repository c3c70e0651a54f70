//! Validates the address ranges: they must not be reserved or overlap, and must have room for every node.

use ipnet::Ipv4Net;

use super::ClusterSpec;
use super::diagnostic::{Mark, ValueError};
use super::layout::{FIRST_CONTROL_PLANE_HOST, FIRST_WORKER_HOST, FIRST_WORKER_SUBNET};
use super::reader::Positions;
use super::types::{MAX_CONTROL_PLANE, range};

const CIDR: &str = "network.cidr";
const PODS: &str = "network.podSubnet";
const SERVICES: &str = "network.serviceSubnet";
const WORKERS: &str = "workers.count";

/// Ranges that a cluster's networks must not overlap (RFC 6890).
const RESERVED: [(Ipv4Net, &str); 5] = [
    (range([0, 0, 0, 0], 8), "\"this network\""),
    (range([127, 0, 0, 0], 8), "loopback"),
    (range([169, 254, 0, 0], 16), "link-local"),
    (range([224, 0, 0, 0], 4), "multicast"),
    (range([240, 0, 0, 0], 4), "reserved"),
];

pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let network = &spec.network;
    let ranges = [
        (CIDR, network.cidr),
        (PODS, network.pod_subnet),
        (SERVICES, network.service_subnet),
    ];
    let mut marks = Vec::new();
    // Servers need no `cidr`, and a lab's default says nothing about them.
    let is_unset = |path: &str| path == CIDR && spec.on_machines() && at.of(CIDR).is_none();
    let counts = |path: &str| !at.is_wrong(path) && !is_unset(path);
    for (i, (path, range)) in ranges.iter().enumerate().filter(|(_, it)| counts(it.0)) {
        marks.extend(reserved(at, path, range));
        for (other_path, other) in ranges[..i].iter().filter(|it| counts(it.0)) {
            if *other_path != CIDR || !spec.on_machines() {
                marks.extend(overlapping(at, (path, range), (other_path, other)));
            }
        }
        if *path != CIDR && spec.on_machines() {
            let cidr = counts(CIDR).then_some(network.cidr);
            marks.extend(over_servers(spec, at, (path, range), cidr));
        }
    }
    let all_valid = |paths: &[&str]| !paths.iter().any(|path| at.is_wrong(path));
    // Nodes on servers use the servers' addresses, even if the list of servers has an error.
    let machines = ["controlPlane.machines", "controlPlane.adopted"];
    if all_valid(&[CIDR, WORKERS]) && all_valid(&machines) && !spec.on_machines() {
        marks.extend(node_room(spec, at));
    }
    // An adopted cluster runs with the sizes that it has.
    let own_cni = spec.on_machines() && spec.network.cni.is_provided_by_owner();
    let is_sized = !own_cni || spec.control_plane.adopted.is_empty();
    if is_sized && all_valid(&[PODS, WORKERS, "controlPlane.count"]) {
        marks.extend(pod_room(spec, at));
    }
    if is_sized && all_valid(&[SERVICES]) {
        marks.extend(service_size(spec, at));
    }
    // regent does not route by these ranges there, and the cluster may have run with them for years.
    match own_cni {
        true => marks.into_iter().map(Mark::warning).collect(),
        false => marks,
    }
}

fn reserved(at: &Positions, path: &str, range: &Ipv4Net) -> Option<Mark> {
    let (reserved, use_) = RESERVED
        .iter()
        .find(|(reserved, _)| overlap(reserved, range))?;
    let error = ValueError::new(format!("{path}: {range} overlaps {reserved} ({use_})"));
    let hint = "use a private range, such as `10.0.0.0/16` or `192.168.0.0/24`";
    Some(error.hint(hint).at(at.of(path)?))
}

fn overlapping(at: &Positions, one: (&str, &Ipv4Net), other: (&str, &Ipv4Net)) -> Option<Mark> {
    let ((path, range), (other_path, other_range)) = (one, other);
    if !overlap(range, other_range) {
        return None;
    }
    let error = ValueError::new(format!(
        "{path} {range} overlaps {other_path} {other_range}"
    ));
    let default =
        |path| format!("{path} is at its default; change this range, or set that one too");
    match (at.of(path), at.of(other_path)) {
        (Some(span), Some(other)) => {
            let mark = error.hint("change one of the two ranges").at(span);
            Some(mark.related(other, "the other range"))
        }
        (Some(span), None) => Some(error.hint(default(other_path)).at(span)),
        (None, other) => Some(error.hint(default(path)).at(other?)),
    }
}

/// Reports a pod or Service range that overlaps the servers' network or contains a server. A cluster with its own CNI
/// plugin may run that way, as with Calico's default range on a home network.
fn over_servers(
    spec: &ClusterSpec,
    at: &Positions,
    (path, range): (&str, &Ipv4Net),
    cidr: Option<Ipv4Net>,
) -> Option<Mark> {
    let own_cni = spec.network.cni.is_provided_by_owner();
    let problem = match cidr.filter(|cidr| overlap(cidr, range)) {
        Some(cidr) if !own_cni => return overlapping(at, (path, range), (CIDR, &cidr)),
        Some(cidr) => format!("{path} {range} overlaps {CIDR} {cidr}"),
        None => {
            let server = spec.server_addresses().find(|it| range.contains(it))?;
            format!("{path} {range} contains the server {server}")
        }
    };
    let places = [path, CIDR, "controlPlane"];
    let span = places.iter().find_map(|key| at.of(key))?;
    let hint = match own_cni {
        true => {
            "a pod or Service may get the address of a host there, and pods may not reach such hosts; regent adds and removes no routes by this range"
        }
        false => "choose another range",
    };
    Some(ValueError::new(problem).hint(hint).at(span))
}

fn overlap(a: &Ipv4Net, b: &Ipv4Net) -> bool {
    a.contains(b) || b.contains(a)
}

/// The nodes' network must have an address for the last node, below its broadcast address.
fn node_room(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let cidr = spec.network.cidr;
    let last = match u32::from(spec.workers.count) {
        // The position of the last possible control-plane node.
        0 => FIRST_CONTROL_PLANE_HOST + u32::from(MAX_CONTROL_PLANE) - 1,
        workers => FIRST_WORKER_HOST + workers - 1,
    };
    let needed = u64::from(last) + 2;
    if needed <= blocks(32, cidr) {
        return None;
    }
    let error = ValueError::new(format!("{CIDR}: {cidr} has no room for {}", nodes(spec)));
    let hint = format!(
        "control-plane addresses start at {FIRST_CONTROL_PLANE_HOST} and worker addresses at {FIRST_WORKER_HOST}: use a /{} or larger",
        prefix(32, needed)
    );
    Some(with_worker_count(error.hint(hint).at(at.of(CIDR)?), at))
}

/// The pod range must have a /24 for the last node.
fn pod_room(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let range = spec.network.pod_subnet;
    // The controller manager hands out at most 2^16 subnets of one range (`clusterSubnetMaxDiff`).
    if range.prefix_len() < 8 {
        let error = ValueError::new(format!(
            "{PODS}: {range} is too large to give each node a /24"
        ));
        return Some(
            error
                .hint("use a /8 or smaller; /16 is usual")
                .at(at.of(PODS)?),
        );
    }
    if !spec.network.cni.is_bridge() {
        let flags = &spec.kubeadm.extra_args.controller_manager;
        if flags
            .keys()
            .any(|flag| flag.starts_with("node-cidr-mask-size"))
        {
            return None;
        }
        // Other CNI plugins may divide the range themselves, but kubeadm requires at least one /24.
        let error = ValueError::new(format!("{PODS}: {range} is smaller than a /24"));
        let small = (blocks(24, range) == 0).then_some(error)?;
        return Some(small.hint("/16 is usual").at(at.of(PODS)?));
    }
    let needed = match spec.workers.count {
        0 => u64::from(spec.control_plane.count),
        workers => u64::from(FIRST_WORKER_SUBNET) + u64::from(workers),
    };
    if needed <= blocks(24, range) {
        return None;
    }
    let error = ValueError::new(format!(
        "{PODS}: {range} is too small for {}: each node needs a /24",
        nodes(spec)
    ));
    let hint = format!(
        "the first {FIRST_WORKER_SUBNET} subnets are reserved for control-plane nodes: use a /{} or larger",
        prefix(24, needed)
    );
    Some(with_worker_count(error.hint(hint).at(at.of(PODS)?), at))
}

/// Kubernetes refuses a Service range larger than /12. One smaller than /24 has too few addresses.
fn service_size(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let range = spec.network.service_subnet;
    let (size, hint) = match range.prefix_len() {
        ..12 => ("large", "Kubernetes requires a /12 or smaller"),
        12..=24 => return None,
        _ => ("small", "use a /24 or larger"),
    };
    let error = ValueError::new(format!("{SERVICES}: {range} is too {size}"));
    Some(error.hint(hint).at(at.of(SERVICES)?))
}

fn with_worker_count(mark: Mark, at: &Positions) -> Mark {
    match at.of(WORKERS) {
        Some(workers) => mark.related(workers, "the number of workers"),
        None => mark,
    }
}

fn nodes(spec: &ClusterSpec) -> String {
    match spec.workers.count {
        0 => "the control-plane nodes".to_owned(),
        1 => "1 worker and the control plane".to_owned(),
        workers => format!("{workers} workers and the control plane"),
    }
}

/// Counts the subnets of prefix length `unit` in `range`: 0 if the range is smaller than one.
fn blocks(unit: u8, range: Ipv4Net) -> u64 {
    unit.checked_sub(range.prefix_len())
        .map_or(0, |bits| 1 << bits)
}

/// The prefix length of the smallest range with `count` blocks of the prefix length `unit`.
fn prefix(unit: u32, count: u64) -> u32 {
    unit - count.next_power_of_two().ilog2()
}
