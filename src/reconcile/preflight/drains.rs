//! Checks that every drain of an operation can finish, and loses no pod.

use std::collections::{BTreeSet, HashMap};

use jiff::Timestamp;
use regent_clients::kubernetes::{BlockedDrain, EvictionObstacle, Inventory};
use regent_infra::site::SkippableCheck;
use regent_model::event::abridged;
use regent_model::name::NodeName;

use super::data::NAMED;
use super::scope::Scope;
use super::{Concern, Obstacle, Report};
use crate::actions::drain::{self, STALL};

pub(super) fn check(inventory: &Inventory, scope: &Scope<'_>) -> Report {
    let mut report = Report::default();
    for node in &scope.drained {
        let unmanaged = inventory.unmanaged_pods(node.as_str());
        if !unmanaged.is_empty() {
            let pods = unmanaged.join(", ");
            let problem =
                format!("the drain would delete pods that no controller creates again: {pods}");
            let fix = "delete them if they are not needed, or run them from a Deployment";
            let obstacle = Obstacle::new(Concern::Loss, Some(node), problem, fix);
            report.obstacles.push(obstacle);
        }
        report.warnings.extend(warnings(inventory, scope, node));
    }
    let nodes = scope.drained.iter().map(NodeName::as_str);
    let by_name: HashMap<_, _> = nodes.clone().zip(&scope.drained).collect();
    let mut reported = BTreeSet::new();
    for (node, blocked) in inventory.blocked_drains(nodes, Timestamp::now()) {
        let node = by_name.get(node).copied();
        if reported.insert((node, blocked.budget.clone())) {
            report
                .obstacles
                .extend(disruption_budget_obstacle(node, &blocked, scope.in_flux));
        }
    }
    report
}

/// The obstacle for a budget. While the cluster is `in_flux`, only a budget that can never allow the eviction counts.
fn disruption_budget_obstacle(
    node: Option<&NodeName>,
    blocked: &BlockedDrain,
    in_flux: bool,
) -> Option<Obstacle> {
    let wait = match &blocked.obstacle {
        EvictionObstacle::NoSpareReplica | EvictionObstacle::Overlaps(_) => None,
        _ if in_flux => return None,
        EvictionObstacle::NoOtherNode => None,
        EvictionObstacle::ReplicasUnhealthy => Some(std::time::Duration::ZERO),
        EvictionObstacle::Recovering => Some(STALL),
    };
    let (why, fix) = blocked.obstacle.explain();
    let BlockedDrain { budget, pod, .. } = blocked;
    let obstacle = Obstacle::new(
        Concern::Skippable(SkippableCheck::Budgets),
        node,
        format!("PodDisruptionBudget {budget} blocks the eviction of pod {pod}: {why}"),
        &format!(
            "{fix}; if an operator moves the pod when its node is cordoned, pass `--skip-check budgets`"
        ),
    );
    Some(Obstacle { wait, ..obstacle })
}

fn warnings(inventory: &Inventory, scope: &Scope<'_>, node: &NodeName) -> Vec<String> {
    let pods = inventory.evictable_pods(node.as_str());
    let limit = drain::configured_timeout(scope.wanted);
    let slow = pods
        .iter()
        .filter(|it| limit.is_some_and(|limit| it.pod.grace_period > limit));
    let slow: Vec<_> = slow.map(|it| it.pod.to_string()).collect();
    let with_scratch = pods
        .iter()
        .filter(|it| it.has_scratch_space && it.pod.namespace != "kube-system");
    let with_scratch: Vec<_> = with_scratch.map(|it| it.pod.to_string()).collect();
    // For a node that leaves, the data check looks at the files themselves.
    let parted = match scope.leaving.contains_key(node) {
        true => Vec::new(),
        false => inventory.pods_parted_from_data(node.as_str()),
    };
    let all = [
        (
            "unless the nodes share their hostPath volumes, these pods may restart elsewhere without their files:",
            parted,
        ),
        ("`drainTimeout` is shorter than the grace period of", slow),
        ("the drain discards the emptyDir volumes of", with_scratch),
    ];
    let found = all.into_iter().filter(|(_, pods)| !pods.is_empty());
    found
        .map(|(what, pods)| format!("{node}: {what} {}", abridged(&pods, NAMED)))
        .collect()
}
