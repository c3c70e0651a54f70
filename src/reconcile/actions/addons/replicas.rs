//! How many CoreDNS replicas a cluster gets and when, and the wait for their pods.

use std::time::Duration;

use regent_clients::kubernetes::{Kubernetes, Rollout};
use regent_infra::provider::Capabilities;
use regent_model::plan::Plan;
use regent_model::wait::Wait;

use super::closed;
use crate::{Check, CheckKind, ObservedState};

/// The most replicas that wait for nodes which have yet to join. The scheduler retries each of them whenever a Node
/// changes, and writes a status and an event every time.
const MAX_PENDING: usize = 8;

/// The longest time between two full observations while only pods are missing.
const POD_WAIT: Duration = Duration::from_secs(5);

/// The wanted number of CoreDNS replicas: one per Kubernetes node.
pub(crate) fn replicas(plan: &Plan) -> usize {
    plan.nodes.iter().filter(|node| node.joins()).count()
}

/// Whether the cluster is so large that [`replicas_now`] may be less than [`replicas`].
pub(crate) fn may_hold_replicas_back(plan: &Plan) -> bool {
    replicas(plan) > MAX_PENDING
}

/// The number of replicas to set while `registered` Nodes exist: the `planned` number, unless many nodes are missing.
pub(super) fn replicas_now(planned: usize, registered: usize, current: i32) -> usize {
    match planned.saturating_sub(registered) > MAX_PENDING {
        true => usize::try_from(current)
            .unwrap_or(0)
            .clamp(registered, planned),
        false => planned,
    }
}

/// If only CoreDNS and kube-proxy pods keep the cluster from being healthy, waits a while for CoreDNS's Deployment. That
/// takes one request, whereas an observation runs a script on every node. Returns false if there was nothing to wait for.
pub(crate) async fn await_dns_pods(
    plan: &Plan,
    kubernetes: &Kubernetes,
    observed: &ObservedState,
) -> bool {
    let failing = || observed.checks.iter().filter(|check| !check.ok());
    let is_dns = |check: &Check| check.kind == CheckKind::Dns;
    let only_pods = failing().all(|check| is_dns(check) || check.kind == CheckKind::KubeProxy);
    let awaits_dns = only_pods && failing().any(is_dns);
    let Some(api) = observed.api.observation().filter(|_| awaits_dns) else {
        return false;
    };
    let closed = closed(plan, &api.nodes).count();
    let is_starting = |dns: Rollout| !dns.pinned && !dns.is_complete_except(closed);
    if !api.dns.is_some_and(is_starting) {
        return false;
    }
    let interval = Capabilities::of(plan).timeouts.settle_interval;
    let wait = Wait::new(POD_WAIT, interval);
    while wait.pause_for_retry().await {
        let dns = kubernetes.dns().await.ok().flatten();
        if !dns.is_some_and(is_starting) {
            break;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_wait_only_while_many_nodes_are_missing() {
        for (planned, registered, current, expected) in [
            (5, 1, 2, 5),
            (23, 1, 2, 2),
            (23, 12, 2, 12),
            (23, 15, 2, 23),
            // The replicas of nodes that have left stay, and a surplus does not.
            (23, 3, 23, 23),
            (23, 3, 40, 23),
        ] {
            assert_eq!(replicas_now(planned, registered, current), expected);
        }
    }
}
