//! The debug log of a round: the observed state, and why the planner chose or skipped each step.
//!
//! Lines contain node names, states, health checks and refusals. They never contain file contents or credentials.

use regent_infra::provider::DomainState;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use crate::observe::state::{ObservedState, Stage};
use crate::planner::Decision;

pub(super) fn round(number: usize, wanted: &Plan, observed: &ObservedState, decision: &Decision) {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }
    let nodes = wanted
        .nodes
        .iter()
        .map(|node| format!("{} {}", node.name, node_state(observed, node)));
    tracing::debug!(
        "round {number}: nodes: {}",
        nodes.collect::<Vec<_>>().join(", ")
    );
    for check in &observed.checks {
        if let Some(problem) = &check.problem {
            tracing::debug!("round {number}: check {} fails: {problem}", check.kind);
        }
    }
    for line in decision.explain() {
        tracing::debug!("round {number}: {line}");
    }
}

fn node_state(observed: &ObservedState, node: &NodePlan) -> &'static str {
    match observed.stage(node) {
        _ if observed.run.given_up.contains(&node.name) => "skipped after a failed action",
        None if observed.domain(&node.name) == DomainState::Running => "does not answer",
        None => "not running",
        Some(_) if node.role == NodeRole::LoadBalancer => "running",
        Some(Stage::Blank) => "not joined",
        Some(Stage::Busy) => "running kubeadm",
        Some(Stage::Partial) => "incomplete",
        Some(Stage::Whole) => "joined",
    }
}
