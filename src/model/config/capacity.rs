//! Checks the nodes' memory against the host's.

use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::{ClusterSpec, Memory};

/// The idle memory use of a control-plane node, a worker, a load balancer and an etcd node. The default cluster (3, 2,
/// 1) was measured at 2 GB in total; the split is an estimate.
const IDLE_USE: [Memory; 4] = [
    Memory::mib(500),
    Memory::mib(200),
    Memory::mib(50),
    Memory::mib(150),
];

/// The factor by which the nodes' limits may exceed the host's memory without a warning. The default cluster uses a
/// fifth of its limits.
const OVERCOMMIT: u64 = 2;

/// Refuses a node that is larger than the host, and a cluster that does not fit even when idle. Warns about heavy
/// overcommitment.
pub(super) fn check(spec: &ClusterSpec, at: &Positions, available: Memory) -> Vec<Mark> {
    let (masters, workers, balancers) = (&spec.control_plane, &spec.workers, &spec.load_balancer);
    let etcd = spec.etcd.external.memory;
    let roles = [
        ("controlPlane", masters.count, masters.memory),
        ("workers", workers.count, workers.memory),
        ("loadBalancer", spec.load_balancer_nodes(), balancers.memory),
        ("etcd.external", spec.etcd_nodes(), etcd),
    ];
    let is_wrong = |key: &str| {
        roles
            .iter()
            .any(|(role, ..)| at.is_wrong(&format!("{role}.{key}")))
    };
    if is_wrong("count") || is_wrong("memory") {
        return Vec::new();
    }
    let too_large = roles
        .iter()
        .filter(|(_, count, memory)| *count > 0 && *memory > available);
    let marks: Vec<_> = too_large
        .filter_map(|(role, _, memory)| {
            let path = format!("{role}.memory");
            let error = ValueError::new(format!("{path}: {memory} is more than this host has"));
            Some(
                error
                    .hint(format!("{} are available", available.rounded()))
                    .at(at.of(&path)?),
            )
        })
        .collect();
    if !marks.is_empty() {
        return marks;
    }
    let sum = |amounts: [Memory; 4]| {
        let each = roles.iter().zip(amounts);
        Memory(
            each.map(|((_, count, _), amount)| u64::from(*count) * amount.0)
                .sum(),
        )
    };
    let (idle, limits) = (sum(IDLE_USE), sum(roles.map(|(.., memory)| memory)));
    check_total(at, idle, limits, available)
        .into_iter()
        .collect()
}

/// Checks the total of all nodes, and reports at the first key that sets a count or a size.
fn check_total(at: &Positions, idle: Memory, limits: Memory, available: Memory) -> Option<Mark> {
    let places = [
        "controlPlane.count",
        "workers.count",
        "controlPlane.memory",
        "workers.memory",
        "name",
    ];
    let span = places.iter().find_map(|path| at.of(path))?;
    let has = available.rounded();
    if idle > available {
        let error = ValueError::new(format!(
            "this host has too little memory for the cluster: {has} available"
        ));
        let hint = format!(
            "the idle nodes need {}: use fewer nodes, or free some memory",
            idle.rounded()
        );
        return Some(error.hint(hint).at(span));
    }
    if limits.0 > available.0.saturating_mul(OVERCOMMIT) {
        let limits = limits.rounded();
        let error = ValueError::new(format!(
            "the nodes may use up to {limits} in total, but only {has} are available"
        ));
        let hint = "this works while most nodes are idle; otherwise give them less memory, or use fewer nodes";
        return Some(error.hint(hint).at(span).warning());
    }
    None
}

impl Memory {
    /// Formats the amount as GiB with one decimal.
    pub fn rounded(self) -> String {
        format!("{:.1} GiB", self.0 as f64 / f64::from(1 << 30))
    }
}
