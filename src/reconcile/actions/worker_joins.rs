//! The work that the workers of one round share, so that each join does not list every Node and rewrite the record.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use regent_clients::kubernetes::{Kubernetes, NodeStatus};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::wait::Wait;

use crate::Action;
use crate::actions::{addons, node_settings};
use crate::lookup::connect_api;

/// The interval of checks for the new Nodes. Their pods are checked half as often.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct WorkerJoins(Mutex<Round>);

/// The workers that join together.
#[derive(Debug, Default)]
struct Round {
    left: BTreeSet<NodeName>,
    joined: Vec<NodeName>,
}

impl WorkerJoins {
    /// Records what the round's workers copy from their peers. This precedes all joins, so that no worker takes one that
    /// had an earlier turn for its model. After a failure, each join tries by itself and reports its own error.
    pub(super) async fn begin(&self, site: &Site, actions: &[Action]) {
        let joins = actions
            .iter()
            .filter(|action| matches!(action, Action::JoinWorker(_)));
        let mut workers: BTreeSet<_> = joins.filter_map(Action::node).cloned().collect();
        if workers.len() < 2 || node_settings::inherit_all(site, &workers).await.is_err() {
            workers.clear();
        }
        *self.round() = Round {
            left: workers,
            joined: Vec::new(),
        };
    }

    /// Whether [`Self::begin`] has prepared this node's join.
    pub(super) fn has(&self, node: &NodeName) -> bool {
        self.round().left.contains(node)
    }

    /// Notes that a node's join has ended, and gives the new Nodes their pod CIDRs. Of workers that join together, only
    /// the last does that, and also adds the CoreDNS replicas that have waited for them. `settle` repeats what fails here.
    pub(super) async fn end(&self, site: &Site, node: &NodeName, has_joined: bool) {
        let together = {
            let mut round = self.round();
            if round.left.remove(node) {
                round.joined.extend(has_joined.then(|| node.clone()));
                if !round.left.is_empty() {
                    return;
                }
                std::mem::take(&mut round.joined)
            } else {
                Vec::new()
            }
        };
        if together.is_empty() && !has_joined {
            return;
        }
        let Ok(kubernetes) = connect_api(site).await else {
            return;
        };
        let is_together = !together.is_empty();
        if is_together {
            await_nodes(&kubernetes, &together).await;
        }
        let plan = &site.plan;
        if is_together && addons::may_hold_replicas_back(plan) && plan.adopted().next().is_none() {
            if plan.custom.has_kube_proxy() {
                await_kube_proxy(&kubernetes, &together).await;
            }
            let _ = addons::ensure(plan, &kubernetes).await;
        } else if let Ok(nodes) = kubernetes.nodes().await {
            let _ = addons::assign_pod_cidrs(plan, &kubernetes, &nodes).await;
        }
    }

    fn round(&self) -> MutexGuard<'_, Round> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits until these nodes have registered. `kubeadm join` ends before that, and the next round would restart the kubelet
/// of a node that is merely slow. It does so after a timeout.
async fn await_nodes(kubernetes: &Kubernetes, joined: &[NodeName]) {
    let lack_one = |nodes: Vec<NodeStatus>| {
        let nodes = NodeStatus::by_name(&nodes);
        joined.iter().any(|name| !nodes.contains_key(name.as_str()))
    };
    let wait = Wait::new(node_settings::REGISTRATION, PAUSE);
    while kubernetes.nodes().await.is_ok_and(lack_one) && wait.pause_for_retry().await {}
}

/// Waits until kube-proxy runs on these nodes. A CoreDNS pod that starts before it cannot reach the API, and backs off
/// (measured: 6 s after all others were ready).
async fn await_kube_proxy(kubernetes: &Kubernetes, joined: &[NodeName]) {
    let wait = Wait::new(node_settings::REGISTRATION, PAUSE * 2);
    while let Ok(pods) = kubernetes.pods("kube-system", "k8s-app=kube-proxy").await {
        let ready = pods.iter().filter(|pod| pod.ready);
        let nodes: BTreeSet<_> = ready.filter_map(|pod| pod.node.as_deref()).collect();
        if joined.iter().all(|name| nodes.contains(name.as_str())) || !wait.pause_for_retry().await
        {
            return;
        }
    }
}
