//! The values of absent keys that depend on the cluster: an existing one keeps what it has, and a new one gets the best
//! value for the place where it runs.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::reader::Positions;
use super::slowdown::is_real_time;
use super::{Budgets, ClusterSpec, PodFailover, Tuning};

/// What an existing cluster has, and keeps unless its file names another value. The default stands for a new cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Existing {
    pub tuning: Option<Tuning>,
    pub pod_failover: Option<PodFailover>,
    /// The number of dedicated load balancers, if there are any.
    pub load_balancers: Option<u8>,
    /// The servers that have container nodes.
    pub containers: BTreeSet<Ipv4Addr>,
}

/// Fills in these keys where the file omits them, and the budgets that follow from them.
pub(super) fn fill_in(spec: &mut ClusterSpec, at: &Positions, existing: &Existing) {
    if at.of("loadBalancer.tuning").is_none() {
        // Between servers, a false election costs more than short timers save. Slowed machines have no CPU for them.
        let is_slowed = !is_real_time(&spec.hypervisor.slowdown);
        let for_new_cluster = match spec.on_machines() || is_slowed {
            true => Tuning::Fast,
            false => Tuning::Fastest,
        };
        spec.load_balancer.tuning = existing.tuning.unwrap_or(for_new_cluster);
    }
    if at.of("loadBalancer.count").is_none() && spec.load_balancer.machines.is_empty() {
        // Servers must be listed, and a second load balancer does not save a single API server.
        let for_new_cluster = match spec.on_machines() || spec.control_plane.count < 2 {
            true => 1,
            false => spec.load_balancer.count,
        };
        spec.load_balancer.count = existing.load_balancers.unwrap_or(for_new_cluster);
    }
    spec.keep_containers(&existing.containers);
    spec.pod_failover = spec.pod_failover.or(existing.pod_failover);
    let defaults = Budgets::of_timers(spec.load_balancer.tuning, spec.effective_pod_failover());
    spec.budgets = defaults.overridden(spec.budgets, at);
}
