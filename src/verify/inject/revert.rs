//! Reverts a fault, and waits until the node has recovered.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use regent_infra::fault::{self, FaultError};
use regent_infra::provider::{DomainState, ProviderError};
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};
use regent_reconcile as reconcile;

use super::{ANSWER_TIMEOUT, InjectError, Injector, POLL_INTERVAL};
use crate::api::Api;
use crate::observe::ready;

/// A node was Ready 30 to 90 s after a power cut in trials. This only ends the wait: the budget decides the verdict.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(240);

impl Injector<'_> {
    /// Reverts the fault, and waits until the node is Ready and its kubelet has renewed its lease. For a node without a
    /// kubelet, waits until it serves.
    pub(crate) async fn revert(&self, node: &NodeName) -> Result<(), InjectError> {
        let last_renewal = RefCell::new(self.api.heartbeat(node.as_str()).await.ok().flatten());
        match fault::revert(self.site, node).await {
            // The command has deleted the node, and its replacement has no fault.
            Err(FaultError::Provider(ProviderError::State {
                state: DomainState::Undefined,
                ..
            })) if self.amid_command => {
                let reverted = self.site.lab.forget_fault(node, None);
                reverted.map_err(FaultError::from)?;
            }
            reverted => reverted?,
        }
        let ready = async || match self.planned(node)?.role {
            NodeRole::ControlPlane | NodeRole::Worker => self.ready(node, &last_renewal).await,
            NodeRole::LoadBalancer | NodeRole::Etcd => self.serves(node).await,
        };
        wait_until(node, ready).await
    }

    /// Waits until the node's API server and etcd member answer, and its load balancer uses every control-plane node.
    pub(crate) async fn serving(&self, node: &NodeName) -> Result<(), InjectError> {
        wait_until(node, async || self.serves(node).await).await
    }

    fn planned(&self, node: &NodeName) -> Result<&NodePlan, &'static str> {
        self.site.plan.node(node).ok_or("it is not in the plan")
    }

    /// `last_renewal` is the time on the node's lease before the revert.
    async fn ready(
        &self,
        node: &NodeName,
        last_renewal: &RefCell<Option<String>>,
    ) -> Result<(), &'static str> {
        let heartbeat = self.api.heartbeat(node.as_str()).await.ok().flatten();
        if !has_renewed(last_renewal, heartbeat) {
            return Err("its kubelet has not renewed its lease");
        }
        let nodes = self
            .api
            .nodes()
            .await
            .map_err(|_| "the API does not list the nodes")?;
        let named = |found: &&k8s_openapi::api::core::v1::Node| {
            found.metadata.name.as_deref() == Some(node.as_str())
        };
        match nodes.iter().find(named).map(ready) {
            Some("True") => Ok(()),
            _ => Err("it is not Ready"),
        }
    }

    async fn serves(&self, node: &NodeName) -> Result<(), &'static str> {
        let planned = self.planned(node)?;
        if planned.role == NodeRole::ControlPlane {
            self.answers(planned.address).await?;
        }
        if planned.has_member() {
            self.follows(node).await?;
        }
        if planned.balances() {
            // At a control-plane node's address, the API server itself answers, which was checked above.
            let answers = planned.joins() || self.answers(planned.address).await.is_ok();
            let up = reconcile::servers_up(self.site, node).await.ok();
            let members = self.site.plan.control_plane().map(|node| &node.name);
            balances(answers, up.as_ref(), members)?;
        }
        Ok(())
    }

    /// Whether the node's etcd member has a leader.
    async fn follows(&self, node: &NodeName) -> Result<(), &'static str> {
        let view = self.etcd.view().await;
        let status = view.members.get(node).and_then(Option::as_ref);
        match status.is_some_and(|status| status.leader != 0) {
            true => Ok(()),
            false => Err("its etcd member does not answer or has no leader"),
        }
    }

    async fn answers(&self, address: Ipv4Addr) -> Result<(), &'static str> {
        let own = Api::new(
            self.endpoint
                .at(SocketAddr::from((address, self.site.plan.layout.api_port))),
            ANSWER_TIMEOUT,
        );
        if own.ready().await {
            Ok(())
        } else {
            Err("its own API server is not ready")
        }
    }
}

/// Whether a lease was renewed after `since`. If `since` is unknown, the first time that is seen becomes `since`.
fn has_renewed(since: &RefCell<Option<String>>, now: Option<String>) -> bool {
    let mut since = since.borrow_mut();
    let renewed = since.is_some() && now.is_some() && now != *since;
    if since.is_none() {
        *since = now;
    }
    renewed
}

/// Repeats `check` until it succeeds.
async fn wait_until(
    node: &NodeName,
    check: impl AsyncFn() -> Result<(), &'static str>,
) -> Result<(), InjectError> {
    let mut missing = "no check has finished";
    let back = async {
        while let Err(what) = check().await {
            missing = what;
            node_time::sleep(POLL_INTERVAL).await;
        }
    };
    let waited = node_time::timeout(RECOVERY_TIMEOUT, back).await;
    waited.map_err(|_| InjectError::Return {
        node: node.clone(),
        missing,
    })
}

/// Checks that a load balancer forwards connections and uses every control-plane node. `up` is `None` if haproxy did
/// not answer.
fn balances<'a>(
    answers: bool,
    up: Option<&BTreeSet<NodeName>>,
    mut members: impl Iterator<Item = &'a NodeName>,
) -> Result<(), &'static str> {
    let up = up.ok_or("its haproxy does not answer")?;
    if !members.all(|member| up.contains(member)) {
        return Err("its haproxy does not use every control-plane node yet");
    }
    if !answers {
        return Err("no API server answers through it");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_balancer_is_back_once_it_uses_every_server() {
        let names = |names: &[&str]| -> Vec<NodeName> {
            let parsed = names.iter().map(|name| name.parse().unwrap());
            parsed.collect()
        };
        let members = names(&["m1", "m2", "m3"]);
        for (answers, up, missing) in [
            (true, Some(&["m1", "m2", "m3"][..]), None),
            (
                true,
                Some(&["m1", "m3"]),
                Some("use every control-plane node"),
            ),
            (true, Some(&[]), Some("use every control-plane node")),
            (true, None, Some("haproxy does not answer")),
            (
                false,
                Some(&["m1", "m2", "m3"]),
                Some("no API server answers"),
            ),
        ] {
            let up: Option<BTreeSet<_>> = up.map(|up| names(up).into_iter().collect());
            let found = balances(answers, up.as_ref(), members.iter()).err();
            let same = match (found, missing) {
                (Some(found), Some(missing)) => found.contains(missing),
                (found, missing) => found == missing,
            };
            assert!(same, "{answers} {up:?}: {found:?}");
        }
    }
}
