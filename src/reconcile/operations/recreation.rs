//! The settings that are fixed when a node is created: memory, CPUs, kubeadm flags and patches, and Secret encryption.
//! Changing one recreates the node, unless it [changes in place](super::reconfiguration).

use regent_model::config::{Memory, SecretsCipher};
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use crate::Refusal;
use crate::operations::reconfiguration;

/// The settings with which a plan creates a node.
fn creation_settings(plan: &Plan, node: &NodePlan) -> (Memory, u8, String, SecretsCipher) {
    (node.memory, node.cpus, plan.settings_on(node), node.secrets)
}

/// The existing nodes to recreate for other settings, in the wanted plan's order. A single load balancer is left
/// out, because the API would be unreachable while it is recreated.
pub(crate) fn others(recorded: Option<&Plan>, wanted: &Plan) -> Vec<NodeName> {
    let only = wanted.nodes_with(NodeRole::LoadBalancer).count() == 1;
    let recorded = recorded.map(Plan::indexed);
    let others = wanted.nodes.iter().filter(|node| {
        let now = recorded
            .as_ref()
            .and_then(|plan| Some(creation_settings(plan, plan.node(&node.name)?)));
        let differs = now.is_some_and(|now| now != creation_settings(wanted, node));
        differs && !node.changes_in_place() && !(only && node.role == NodeRole::LoadBalancer)
    });
    others.map(|node| node.name.clone()).collect()
}

/// The wanted plan, with the current creation settings for existing nodes.
pub(crate) fn with_current_settings(now: &Plan, wanted: &Plan) -> Plan {
    let (mut plan, now) = (wanted.clone(), &now.indexed());
    for node in &mut plan.nodes {
        match now.node(&node.name) {
            Some(before) => {
                if reconfiguration::differs(now, wanted, node) {
                    keep_extra_files(wanted, before, node);
                }
                (node.memory, node.cpus, node.settings, node.secrets) =
                    creation_settings(now, before);
            }
            // A new control-plane node matches the existing ones until all of them encrypt Secrets.
            None if node.role == NodeRole::ControlPlane => node.secrets = now.secrets(),
            None => {}
        }
    }
    plan
}

/// Keeps the wanted `kubeadm.files` from a node until its turn: a component that restarts meanwhile would read them.
fn keep_extra_files(wanted: &Plan, before: &NodePlan, node: &mut NodePlan) {
    let extra: Vec<_> = wanted
        .custom
        .files_of(node)
        .map(|it| it.path.clone())
        .collect();
    node.files.retain(|file| !extra.contains(&file.path));
    let current = before
        .files
        .iter()
        .filter(|file| extra.contains(&file.path));
    node.files.extend(current.cloned());
    node.files.sort_by(|a, b| a.path.cmp(&b.path));
}

/// Gives these nodes their wanted settings in an intermediate plan.
pub(crate) fn apply_wanted_settings(plan: &mut Plan, wanted: &[&NodePlan]) {
    for node in &mut plan.nodes {
        if let Some(wanted) = wanted.iter().find(|wanted| wanted.name == node.name) {
            node.clone_from(wanted);
        }
    }
}

/// Refuses to recreate the only node that has the cluster's data or keys.
pub(crate) fn only_copy(others: &[NodeName], wanted: &Plan) -> Option<Refusal> {
    let only = |role| {
        let mut nodes = wanted.nodes_with(role);
        let only = nodes.next().filter(|node| others.contains(&node.name));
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
    let problem = "cluster.yaml changes its size, flags, patches or `encryption`, which requires recreating the node, but it \
     has the only copy of the cluster's data";
    Some(Refusal::on(&node.name, problem, fix))
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned as plan;

    use super::*;
    use crate::fixture::strings;

    #[test]
    fn node_with_changed_settings_is_recreated() {
        let now = plan(|_| {});
        let wanted = plan(|spec| {
            spec.workers.memory = Memory::gib(3);
            spec.workers.count = 3;
            spec.load_balancer.memory = Memory::gib(1);
        });
        let two = |memory| {
            plan(|spec| {
                (spec.load_balancer.count, spec.load_balancer.memory) = (2, Memory::gib(memory));
            })
        };
        let names = |now: Option<&Plan>, wanted: &Plan| strings(others(now, wanted));
        // A new node is created with the wanted size.
        assert_eq!(names(Some(&now), &wanted), ["w1", "w2"]);
        assert_eq!(names(Some(&two(2)), &two(1)), ["lb1", "lb2"]);
        assert_eq!(names(None, &wanted), [""; 0]);
        assert_eq!(names(Some(&wanted), &wanted), [""; 0]);
        let step = with_current_settings(&now, &wanted);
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
        let refused = |now: &Plan, wanted: &Plan| only_copy(&others(Some(now), wanted), wanted);
        assert!(refused(&sized(1, 2), &sized(1, 4)).is_some());
        assert_eq!(refused(&sized(3, 2), &sized(3, 4)), None);
        assert_eq!(refused(&sized(1, 2), &sized(1, 2)), None);
    }
}
