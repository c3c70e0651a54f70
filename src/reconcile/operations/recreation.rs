//! Which nodes are recreated, and in which order. Only another size or image needs a new node:
//! [settings](super::reconfiguration) change in place.

use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan, NodeRole, Plan};

use crate::Refusal;

/// The existing nodes to recreate with other memory or CPUs, in the wanted plan's order. A single load balancer is left
/// out, because the API would be unreachable while it is recreated.
pub(crate) fn resized(recorded: Option<&Plan>, wanted: &Plan) -> Vec<NodeName> {
    let only = wanted.nodes_with(NodeRole::LoadBalancer).count() == 1;
    let recorded = recorded.map(Plan::indexed);
    let resized = wanted.nodes.iter().filter(|node| {
        let now = recorded.as_ref().and_then(|plan| plan.node(&node.name));
        let differs = now.is_some_and(|now| (now.memory, now.cpus) != (node.memory, node.cpus));
        differs && !node.upgrades_in_place() && !(only && node.role == NodeRole::LoadBalancer)
    });
    resized.map(|node| node.name.clone()).collect()
}

/// The nodes of a lab that `wanted` gives more memory than they have `now`.
pub(crate) fn growing<'a>(now: &Plan, wanted: &'a Plan) -> Vec<&'a NodePlan> {
    let grows = |node: &&NodePlan| {
        now.node(&node.name)
            .is_some_and(|now| now.memory < node.memory)
    };
    let nodes = wanted
        .nodes
        .iter()
        .filter(|node| node.kind() == NodeKind::Lab);
    nodes.filter(grows).collect()
}

/// The `resized` and the `outdated` nodes that can be recreated, in their order. In a rollback the workers go first,
/// because no kubelet may be newer than an API server.
pub(crate) fn in_order<'a>(
    wanted: &'a Plan,
    resized: &[NodeName],
    outdated: &[NodeName],
    is_rollback: bool,
) -> Vec<&'a NodePlan> {
    let is_due = |node: &&NodePlan| {
        let differs = resized.contains(&node.name) || outdated.contains(&node.name);
        differs && !node.upgrades_in_place()
    };
    let mut nodes: Vec<_> = wanted.nodes.iter().filter(is_due).collect();
    if is_rollback {
        nodes.sort_by_key(|node| node.role != NodeRole::Worker);
    }
    nodes
}

/// Groups the nodes to recreate: up to `workers` workers at a time, and every other node alone.
pub(crate) fn batches<'a>(
    nodes: impl Iterator<Item = &'a NodePlan>,
    workers: u8,
) -> Vec<Vec<&'a NodePlan>> {
    let mut batches: Vec<Vec<&NodePlan>> = Vec::new();
    for node in nodes {
        let all_workers = |batch: &&mut Vec<&NodePlan>| {
            let mut all = batch.iter().chain([&node]);
            all.all(|node| node.role == NodeRole::Worker) && batch.len() < workers.into()
        };
        match batches.last_mut().filter(all_workers) {
            Some(batch) => batch.push(node),
            None => batches.push(vec![node]),
        }
    }
    batches
}

/// Refuses to recreate the only node that has the cluster's data or keys.
pub(crate) fn only_copy(resized: &[NodeName], wanted: &Plan) -> Option<Refusal> {
    let only = |role| {
        let mut nodes = wanted.nodes_with(role);
        let only = nodes.next().filter(|node| resized.contains(&node.name));
        only.filter(|_| nodes.next().is_none())
    };
    let (node, fix) = match only(NodeRole::Etcd) {
        Some(node) => (
            node,
            "undo the change: a single etcd node cannot be recreated",
        ),
        None => (
            only(NodeRole::ControlPlane)?,
            "undo the change, scale to three control-plane nodes with `regent up`, then make the change again",
        ),
    };
    let problem = "cluster.yaml changes its size, which requires recreating the node, but it has the only copy of the cluster's data";
    Some(Refusal::on(&node.name, problem, fix))
}

#[cfg(test)]
mod tests {
    use regent_model::config::Memory;
    use regent_model::fixture::planned as plan;

    use super::*;
    use crate::fixture::strings;
    use crate::operations::intermediate_plan;

    #[test]
    fn only_a_node_with_another_size_is_recreated() {
        let now = plan(|_| {});
        let wanted = plan(|spec| {
            spec.workers.memory = Memory::gib(3);
            spec.workers.count = 3;
            spec.kubeadm.extra_args.etcd = [("snapshot-count".into(), "5000".into())].into();
            spec.load_balancer.memory = Memory::gib(1);
        });
        let two = |memory| {
            plan(|spec| {
                (spec.load_balancer.count, spec.load_balancer.memory) = (2, Memory::gib(memory));
            })
        };
        let names = |now: Option<&Plan>, wanted: &Plan| strings(resized(now, wanted));
        // A new node is created with the wanted size.
        assert_eq!(names(Some(&now), &wanted), ["w1", "w2"]);
        assert_eq!(names(Some(&two(2)), &two(1)), ["lb1", "lb2"]);
        assert_eq!(names(None, &wanted), [""; 0]);
        assert_eq!(names(Some(&wanted), &wanted), [""; 0]);
        let step = intermediate_plan::first(Some(&now), &wanted);
        assert_eq!(names(Some(&now), &step), [""; 0]);
        assert_eq!(
            step.node(&"w3".parse().unwrap()).unwrap().memory,
            Memory::gib(3)
        );
    }

    #[test]
    fn the_only_control_plane_node_keeps_its_size() {
        let sized = |count, cpus| {
            plan(|spec| {
                (spec.control_plane.count, spec.control_plane.cpus) = (count, cpus);
            })
        };
        let refused = |now: &Plan, wanted: &Plan| only_copy(&resized(Some(now), wanted), wanted);
        assert!(refused(&sized(1, 2), &sized(1, 4)).is_some());
        assert_eq!(refused(&sized(3, 2), &sized(3, 4)), None);
        assert_eq!(refused(&sized(1, 2), &sized(1, 2)), None);
    }

    #[test]
    fn only_workers_are_recreated_in_batches() {
        let plan = plan(|spec| spec.workers.count = 5);
        let names = |workers| -> Vec<String> {
            let nodes = plan.nodes.iter().filter(|node| node.joins());
            let batches = batches(nodes, workers).into_iter();
            let names = batches.map(|batch| batch.iter().map(|node| node.name.as_str()).collect());
            names.map(|names: Vec<_>| names.join("+")).collect()
        };
        assert_eq!(names(1), ["m1", "m2", "m3", "w1", "w2", "w3", "w4", "w5"]);
        assert_eq!(names(2), ["m1", "m2", "m3", "w1+w2", "w3+w4", "w5"]);
        assert_eq!(names(9), ["m1", "m2", "m3", "w1+w2+w3+w4+w5"]);
    }
}
