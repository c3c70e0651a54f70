//! The plans between the recorded one and the wanted one. Existing nodes keep their settings and size until their turn.

use regent_model::plan::{NodePlan, NodeRole, Plan};

use crate::operations::reconfiguration;

/// The wanted plan, in which no recorded node has had its turn.
pub(crate) fn first(recorded: Option<&Plan>, wanted: &Plan) -> Plan {
    let mut plan = wanted.clone();
    let Some(now) = &recorded.map(Plan::indexed) else {
        return plan;
    };
    for node in &mut plan.nodes {
        match now.node(&node.name) {
            Some(before) => {
                if reconfiguration::differs(now, before, wanted, node) {
                    withhold_extra_files(wanted, before, node);
                }
                (node.settings, node.secrets) = (now.settings_on(before), before.secrets);
                (node.memory, node.cpus) = (before.memory, before.cpus);
            }
            // A new control-plane node matches the existing ones until all of them encrypt Secrets.
            None if node.role == NodeRole::ControlPlane => node.secrets = now.secrets(),
            None => {}
        }
    }
    plan
}

/// Keeps the wanted `kubeadm.files` from a node until its turn: a component that restarts meanwhile would read them.
fn withhold_extra_files(wanted: &Plan, before: &NodePlan, node: &mut NodePlan) {
    let extra = wanted.custom.files_of(node);
    let extra: Vec<_> = extra.map(|file| file.path.clone()).collect();
    node.files.retain(|file| !extra.contains(&file.path));
    let current = before.files.iter();
    let current = current.filter(|file| extra.contains(&file.path));
    node.files.extend(current.cloned());
    node.files.sort_by(|a, b| a.path.cmp(&b.path));
}

/// Gives a node of the plan its `wanted` settings. It keeps its size.
pub(crate) fn apply_settings(plan: &mut Plan, wanted: &NodePlan) {
    if let Some(node) = plan.nodes.iter_mut().find(|it| it.name == wanted.name) {
        *node = NodePlan {
            memory: node.memory,
            cpus: node.cpus,
            ..wanted.clone()
        };
    }
}

/// Gives a node of the plan its `wanted` size.
pub(crate) fn apply_size(plan: &mut Plan, wanted: &NodePlan) {
    if let Some(node) = plan.nodes.iter_mut().find(|it| it.name == wanted.name) {
        (node.memory, node.cpus) = (wanted.memory, wanted.cpus);
    }
}
