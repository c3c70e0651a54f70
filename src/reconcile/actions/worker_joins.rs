//! The work that the workers of one round share, so that each join does not list every Node and rewrite the record.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::clients::kubernetes::Kubernetes;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::reconcile::Action;
use crate::reconcile::actions::{addons, node_settings};

/// The workers that join together, and have not finished yet.
#[derive(Debug, Default)]
pub(super) struct WorkerJoins(Mutex<BTreeSet<NodeName>>);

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
        *self.left() = workers;
    }

    /// Whether [`Self::begin`] has prepared this node's join.
    pub(super) fn has(&self, node: &NodeName) -> bool {
        self.left().contains(node)
    }

    /// Notes that a node's join has ended, and gives the new Nodes their pod CIDRs. Of workers that join together, only
    /// the last does that, and also adds the CoreDNS replicas that have waited for them. `settle` repeats what fails here.
    pub(super) async fn end(&self, site: &Site, node: &NodeName) {
        let (is_together, is_last) = {
            let mut left = self.left();
            (left.remove(node), left.is_empty())
        };
        if is_together && !is_last {
            return;
        }
        let Ok(kubernetes) = Kubernetes::connect(&site.kubeconfig()).await else {
            return;
        };
        let plan = &site.plan;
        if is_together && addons::may_hold_replicas_back(plan) && plan.adopted().next().is_none() {
            let _ = addons::ensure(plan, &kubernetes).await;
        } else if let Ok(nodes) = kubernetes.nodes().await {
            let _ = addons::assign_pod_cidrs(plan, &kubernetes, &nodes).await;
        }
    }

    fn left(&self) -> MutexGuard<'_, BTreeSet<NodeName>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
