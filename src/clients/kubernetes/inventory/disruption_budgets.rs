//! Predicts which PodDisruptionBudgets would stop a drain.
//!
//! The rules follow the eviction handler of the API server (`pkg/registry/core/pod/storage/eviction.go`).

use std::collections::{BTreeMap, HashMap};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};

use super::selectors::{matches_labels, selects, tolerates};
use super::{Inventory, qualified};
use crate::kubernetes::pod::{is_ready, phase};

/// A pod that has been unready for longer than this is taken to be stuck, not starting.
const STARTUP: SignedDuration = SignedDuration::from_mins(5);

/// A disruption budget that stops the drain of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedDrain {
    /// The budget, as `namespace/name`.
    pub budget: String,
    /// A pod that it protects, as `namespace/name`.
    pub pod: String,
    pub obstacle: EvictionObstacle,
}

/// Why a budget blocks, and so whether waiting can help.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EvictionObstacle {
    /// It requires every replica.
    NoSpareReplica,
    /// Another budget selects the same pod. The API server refuses to evict such a pod.
    Overlaps(String),
    /// It needs evicted pods to run again, and no other node would take them.
    NoOtherNode,
    /// Its other replicas are unhealthy, and none is starting.
    ReplicasUnhealthy,
    /// Its other replicas are starting, or its status is not up to date.
    Recovering,
}

impl EvictionObstacle {
    /// Why the budget blocks, and the fix.
    pub fn explain(&self) -> (String, &'static str) {
        match self {
            Self::NoSpareReplica => (
                "it requires every replica".to_owned(),
                "add a replica or relax the budget",
            ),
            Self::Overlaps(other) => (
                format!(
                    "{other} selects the same pod, and the API server evicts no pod with two budgets"
                ),
                "delete one of the budgets or narrow its selector",
            ),
            Self::NoOtherNode => (
                "evicted replicas must run again first, and no other node would take them"
                    .to_owned(),
                "add a node that can run them, or relax the budget",
            ),
            Self::ReplicasUnhealthy => (
                "too few of its other replicas are healthy".to_owned(),
                "repair those replicas or relax the budget",
            ),
            Self::Recovering => (
                "it allows no disruption at the moment".to_owned(),
                "try again when its replicas are Ready",
            ),
        }
    }
}

impl Inventory {
    /// The budgets that would stop the drain of each of these nodes, taken one at a time.
    pub fn blocked_drains<'n>(
        &self,
        nodes: impl Iterator<Item = &'n str>,
        now: Timestamp,
    ) -> Vec<(&'n str, BlockedDrain)> {
        let mut by_namespace = HashMap::<_, Vec<_>>::new();
        for budget in &self.budgets {
            let namespace = budget.metadata.namespace.as_deref();
            by_namespace.entry(namespace).or_default().push(budget);
        }
        let mut blocked = Vec::new();
        for node in nodes {
            let mut protected = BTreeMap::<String, (_, Vec<&Pod>)>::new();
            let mut block = |budget: String, pod: &Pod, obstacle| {
                let pod = qualified(&pod.metadata);
                let drain = BlockedDrain {
                    budget,
                    pod,
                    obstacle,
                };
                blocked.push((node, drain));
            };
            for pod in self.evicted_from(node).filter(|pod| !is_pending(pod)) {
                let budgets = by_namespace.get(&pod.metadata.namespace.as_deref());
                let budgets = budgets.into_iter().flatten();
                let mut budgets = budgets.filter(|budget| protects(budget, pod));
                let Some(budget) = budgets.next() else {
                    continue;
                };
                let name = qualified(&budget.metadata);
                if let Some(other) = budgets.next() {
                    block(
                        name,
                        pod,
                        EvictionObstacle::Overlaps(qualified(&other.metadata)),
                    );
                } else if !may_go_unready(budget, pod) {
                    let (_, pods) = protected.entry(name).or_insert((*budget, Vec::new()));
                    pods.push(pod);
                }
            }
            for (name, (budget, pods)) in protected {
                let obstacle = self.eviction_obstacle(budget, &pods, node, now);
                if let Some((obstacle, pod)) = obstacle.zip(pods.first()) {
                    block(name, pod, obstacle);
                }
            }
        }
        blocked
    }

    /// Why a budget would not let all of these pods leave their node; none if it would.
    fn eviction_obstacle(
        &self,
        budget: &PodDisruptionBudget,
        pods: &[&Pod],
        node: &str,
        now: Timestamp,
    ) -> Option<EvictionObstacle> {
        let Some(status) = current_status(budget) else {
            return Some(EvictionObstacle::Recovering);
        };
        let count = |number: i32| usize::try_from(number).unwrap_or_default();
        let spare = count(status.expected_pods.saturating_sub(status.desired_healthy));
        if spare == 0 {
            return Some(EvictionObstacle::NoSpareReplica);
        }
        // Pods leave in turn, each after the replacement of an earlier one is Ready.
        if pods.len() > spare && !pods.iter().any(|pod| self.fits_elsewhere(pod, node)) {
            return Some(EvictionObstacle::NoOtherNode);
        }
        if status.disruptions_allowed > 0 {
            return None;
        }
        let all = self.pods.values().flatten();
        let mut unready = all
            .filter(|pod| protects(budget, pod) && !is_ready(pod))
            .peekable();
        match unready.peek().is_none() || unready.any(|pod| is_starting(pod, now)) {
            true => Some(EvictionObstacle::Recovering),
            false => Some(EvictionObstacle::ReplicasUnhealthy),
        }
    }

    /// Whether labels, taints and cordons let a pod run on another node. Free resources are not considered.
    fn fits_elsewhere(&self, pod: &Pod, node: &str) -> bool {
        let is_open = |other: &&Node| {
            let cordoned = other.spec.as_ref().and_then(|spec| spec.unschedulable);
            other.metadata.name.as_deref() != Some(node) && cordoned != Some(true)
        };
        self.nodes.iter().filter(is_open).any(|other| {
            let spec = pod.spec.as_ref();
            spec.is_none_or(|it| selects(it, other) && tolerates(it.tolerations.as_deref(), other))
        })
    }
}

fn current_status(budget: &PodDisruptionBudget) -> Option<&PodDisruptionBudgetStatus> {
    let status = budget.status.as_ref();
    status.filter(|status| status.observed_generation >= budget.metadata.generation)
}

/// A budget without a selector selects no pod.
fn protects(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    budget.metadata.namespace == pod.metadata.namespace
        && selector.is_some_and(|selector| matches_labels(selector, pod.metadata.labels.as_ref()))
}

/// Whether the pod is unready and the budget lets such a pod go.
fn may_go_unready(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let spec = budget.spec.as_ref();
    let policy = spec.and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
    let is_met = budget.status.as_ref().is_some_and(|status| {
        status.desired_healthy > 0 && status.current_healthy >= status.desired_healthy
    });
    !is_ready(pod) && (policy == Some("AlwaysAllow") || is_met)
}

fn is_pending(pod: &Pod) -> bool {
    phase(pod) == Some("Pending")
}

/// Whether an unready pod became so only lately, and shows no sign of being stuck.
fn is_starting(pod: &Pod, now: Timestamp) -> bool {
    let Some(status) = &pod.status else {
        return true;
    };
    let containers = status.container_statuses.iter().flatten();
    let waiting = containers.filter_map(|it| it.state.as_ref()?.waiting.as_ref());
    let mut reasons = waiting.filter_map(|waiting| waiting.reason.as_deref());
    let conditions = status.conditions.iter().flatten();
    let changed = conditions.filter_map(|it| Some(it.last_transition_time.as_ref()?.0));
    !reasons.any(|reason| reason.ends_with("BackOff"))
        && changed
            .max()
            .is_none_or(|at| now.duration_since(at) < STARTUP)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::kubernetes::inventory::tests::{inventory, pod};

    /// A budget for `app=db` with these expected, desired and healthy counts.
    fn budget(name: &str, [expected, desired, healthy]: [i32; 3]) -> Value {
        json!({
            "kind": "PodDisruptionBudget",
            "metadata": { "namespace": "shop", "name": name, "generation": 1 },
            "spec": { "selector": { "matchLabels": { "app": "db" } } },
            "status": {
                "observedGeneration": 1, "expectedPods": expected, "desiredHealthy": desired,
                "currentHealthy": healthy, "disruptionsAllowed": (healthy - desired).max(0),
            },
        })
    }

    fn obstacles(objects: &[Value]) -> Vec<EvictionObstacle> {
        let now = "2026-01-01T12:00:00Z".parse().unwrap();
        let blocked = inventory(objects).blocked_drains(["w1"].into_iter(), now);
        blocked.into_iter().map(|(_, it)| it.obstacle).collect()
    }

    fn db(name: &str, node: &str) -> Value {
        pod(name, node, "ReplicaSet")
    }

    fn unready_since(mut pod: Value, time: &str) -> Value {
        let since = format!("2026-01-01T{time}:00Z");
        let condition = json!({ "type": "Ready", "status": "False", "lastTransitionTime": since });
        pod["status"]["conditions"] = json!([condition]);
        pod
    }

    #[test]
    fn a_budget_blocks_only_when_the_eviction_would_fail() {
        let pinned = |name| {
            let mut pod = db(name, "w1");
            pod["spec"]["nodeSelector"] = json!({ "disk": "ssd-a" });
            pod
        };
        let (here, there) = (db("a", "w1"), db("b", "w2"));
        let [single, spare, short] = [[1, 1, 1], [2, 1, 2], [2, 1, 1]].map(|it| budget("db", it));
        let mut stale = spare.clone();
        stale["metadata"]["generation"] = json!(2);
        let mut elsewhere = single.clone();
        elsewhere["metadata"]["namespace"] = json!("other");
        let overlaps = EvictionObstacle::Overlaps("shop/all".to_owned());
        let cases: [(&[&Value], _); 12] = [
            (&[&here, &single], Some(EvictionObstacle::NoSpareReplica)),
            (&[&there, &single], None),
            (&[&here, &elsewhere], None),
            (&[&pod("a", "w1", "DaemonSet"), &single], None),
            (&[&here, &there, &spare], None),
            (&[&here, &db("b", "w1"), &spare], None),
            (
                &[&pinned("a"), &pinned("b"), &spare],
                Some(EvictionObstacle::NoOtherNode),
            ),
            (&[&here, &spare, &budget("all", [2, 1, 2])], Some(overlaps)),
            (&[&here, &there, &stale], Some(EvictionObstacle::Recovering)),
            (
                &[&here, &unready_since(there.clone(), "11:59"), &short],
                Some(EvictionObstacle::Recovering),
            ),
            (
                &[&here, &unready_since(there.clone(), "11:00"), &short],
                Some(EvictionObstacle::ReplicasUnhealthy),
            ),
            (
                &[&unready_since(here.clone(), "11:00"), &there, &short],
                None,
            ),
        ];
        for (number, (objects, expected)) in cases.into_iter().enumerate() {
            let objects: Vec<Value> = objects.iter().copied().cloned().collect();
            assert_eq!(obstacles(&objects), expected.as_slice(), "case {number}");
        }
    }
}
