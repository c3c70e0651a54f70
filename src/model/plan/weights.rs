//! The shares of a host's CPUs that a lab's nodes get when all of them are busy.

use super::{NodePlan, NodeRole, Plan};

/// cgroup v2 accepts weights up to 100 times its default.
const MAX_WEIGHT: usize = 100;

impl Plan {
    /// A node's CPU weight, as a multiple of a worker's. Control-plane nodes, etcd nodes and load balancers each weigh
    /// about as much as all workers together. In the default cluster, with two workers, all nodes weigh the same.
    pub fn cpu_weight(&self, node: &NodePlan) -> usize {
        match node.role {
            NodeRole::Worker => 1,
            _ => self.workers().skip(1).count().clamp(1, MAX_WEIGHT),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::planned;

    #[test]
    fn the_control_plane_keeps_its_share_among_many_workers() {
        for (workers, weight) in [(0, 1), (2, 1), (20, 19), (224, 100)] {
            let plan = planned(|spec| spec.workers.count = workers);
            for node in plan.control_plane().chain(plan.load_balancers()) {
                assert_eq!(plan.cpu_weight(node), weight, "{workers} workers");
            }
            assert!(plan.workers().all(|node| plan.cpu_weight(node) == 1));
        }
    }
}
