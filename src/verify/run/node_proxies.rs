//! The default budgets of pods that reach the API through their node's proxy.

use std::time::Duration;

use futures::future::join_all;
use regent_model::config::FailureShare;
use regent_model::name::NodeName;
use regent_model::plan::render::node_proxy::PODS_WAY;

use super::Run;
use crate::budget::{Budget, ms};
use crate::in_cluster_probes::every;

/// The limits on controllers, unless `cluster.yaml` has others.
const CONTROLLERS: [(Budget, Duration); 3] = [
    (Budget::InformerStaleness, Duration::from_secs(3)),
    (Budget::InformerFailover, Duration::from_secs(3)),
    (Budget::TimeWithoutLeader, Duration::ZERO),
];

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

impl Run<'_> {
    /// Tightens the limit on the pods' API requests, if the proxies serve them. A command has its own budget.
    pub(super) async fn observe_proxies(&mut self) {
        if self.operation.is_some() || self.during.is_some() {
            return;
        }
        let nodes = &self.record.inside;
        let bypasses = join_all(nodes.iter().map(|node| self.bypasses_proxy(node))).await;
        if !nodes.is_empty() && !bypasses.contains(&true) {
            self.record.kubernetes_service_failures = Some(FailureShare::THROUGH_PROXY);
        }
    }

    /// Keeps the load running after a short fault, until one lost request no longer exceeds the limit by itself. No cluster
    /// can save the request that is in flight at the fault.
    pub(super) async fn await_enough_requests(&self) {
        let record = &self.record;
        if let (Some(limit), Some(fault)) =
            (record.kubernetes_service_failures, record.phases.fault)
        {
            // One more, because the last one may still be in flight at the end.
            let needed = every(record.load).mul_f64(1.0 / limit.share() + 1.0);
            let passed = self.recorder.clock.now().since(fault);
            self.pause(needed.saturating_sub(passed)).await;
        }
    }

    /// A node that does not answer gets the strict limit.
    async fn bypasses_proxy(&self, name: &NodeName) -> bool {
        let planned = self.site.plan.node(name).filter(|node| node.has_proxy());
        let Some(node) = planned.and_then(|_| self.site.node(name)) else {
            return true;
        };
        let way = node.script(PODS_WAY).deadline(REQUEST_TIMEOUT).run().await;
        way.is_ok_and(|way| way.trim() == "direct")
    }

    /// Adds the limits on controllers, if the client-go probe has started on a node that the fault has spared.
    pub(super) fn add_budgets_of_proxies(&mut self) {
        let hit = self.record.hit(&self.recorder.all());
        let is_spared = self
            .client_go_pods()
            .nodes
            .iter()
            .any(|node| !hit.contains(node));
        let has_proxies = self.record.kubernetes_service_failures.is_some();
        if has_proxies && is_spared && self.without_client_go.is_none() {
            for (budget, limit) in CONTROLLERS {
                self.record.budgets_ms.entry(budget).or_insert(ms(limit));
            }
        }
    }
}
