//! Decides whether a run measures how soon the pods of a lost worker run elsewhere.

use k8s_openapi::api::core::v1::Node;
use regent_model::name::NodeName;
use regent_model::plan::NodeRole;

use super::{Run, StageError};
use crate::object_target::{START_TIMEOUT, locate};
use crate::scenario::{Fault, Target};

const ONLY_WORKER: &str = "no other node runs pods, so the worker's pods stay down until it is back, and rescheduling is not measured";

const MOVED: &str = "the target moved to a worker after the start, so rescheduling is not measured";

impl Run<'_> {
    /// Whether the fault takes a worker whose pods can move. Waits for the pods of a target that an earlier run moved.
    pub(super) async fn moves_pods(&self) -> Result<bool, StageError> {
        let Fault::Node { fault, target } = &self.scenario.fault else {
            return Ok(false);
        };
        let hits_worker = match target {
            Target::AnyWorker => true,
            Target::Node(name) => self.is_worker(name),
            Target::NodeOf(object) => {
                self.is_worker(&locate(self.site, object, START_TIMEOUT).await?.node)
            }
            Target::EtcdLeader
            | Target::EtcdFollower
            | Target::EtcdQuorum
            | Target::ControlPlane
            | Target::Host
            | Target::ControllerManagerLeader
            | Target::BusiestApiServer
            | Target::VirtualIpHolder
            | Target::VirtualIpStandby => false,
        };
        if !hits_worker || !fault.takes_the_node() {
            return Ok(false);
        }
        let Some(only) = self.only_worker() else {
            return Ok(true);
        };
        let can_move = has_other_node(&self.api.nodes().await?, only.as_str());
        if !can_move {
            self.site.events.warn(format!("{only}: {ONLY_WORKER}"));
        }
        Ok(can_move)
    }

    /// Why the fault takes this worker although the run has no test pods; None if that is not the case.
    pub(super) fn unmeasured(&self, hit: Option<&NodeName>) -> Option<&'static str> {
        let Fault::Node { fault, target } = &self.scenario.fault else {
            return None;
        };
        let is_lost = fault.takes_the_node() && *target != Target::Host && self.is_worker(hit?);
        (is_lost && self.record.workload.is_none()).then(|| match self.only_worker() {
            Some(_) => ONLY_WORKER,
            None => MOVED,
        })
    }

    fn is_worker(&self, name: &NodeName) -> bool {
        let planned = self.site.plan.node(name);
        planned.is_some_and(|planned| planned.role == NodeRole::Worker)
    }

    fn only_worker(&self) -> Option<&NodeName> {
        let mut workers = self.site.plan.workers();
        let first = workers.next()?;
        workers.next().is_none().then_some(&first.name)
    }
}

/// Whether a node other than `lost` takes pods that tolerate no taint.
fn has_other_node(nodes: &[Node], lost: &str) -> bool {
    nodes.iter().any(|node| {
        let mut taints = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
        node.metadata.name.as_deref() != Some(lost)
            && taints.all(|taint| taint.effect == "PreferNoSchedule")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn pods_of_the_only_worker_move_only_to_an_untainted_node() {
        for (effect, expected) in [("NoSchedule", false), ("PreferNoSchedule", true)] {
            let taints =
                json!([{ "key": "node-role.kubernetes.io/control-plane", "effect": effect }]);
            let nodes = json!([
                { "metadata": { "name": "m1" }, "spec": { "taints": taints } },
                { "metadata": { "name": "w1" } },
            ]);
            let nodes: Vec<Node> = from_value(nodes).unwrap();
            assert_eq!(has_other_node(&nodes, "w1"), expected, "{effect}");
        }
    }
}
