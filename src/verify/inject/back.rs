//! A fault is reverted, and the node is waited for.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::{ANSWER, InjectError, Injector, PAUSE};
use crate::config::layout::API_PORT;
use crate::infra::fault::{self, FaultError};
use crate::infra::provider::{DomainState, ProviderError};
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile;
use crate::verify::api::Api;
use crate::verify::observe::ready;

/// A cut node was Ready after 30 to 90 s in hand trials. The budget judges; this only ends the waiting.
pub(super) const RETURN: Duration = Duration::from_secs(240);

impl Injector<'_> {
    /// Reverts the fault and waits until the node is Ready, and its kubelet has renewed its lease since. A node without a
    /// kubelet is when it serves.
    pub(in crate::verify) async fn revert(&self, node: &NodeName) -> Result<(), InjectError> {
        let asleep = RefCell::new(self.api.heartbeat(node.as_str()).await.ok().flatten());
        match fault::revert(self.site, node).await {
            // Whatever comes in its place has no fault.
            Err(FaultError::Provider(ProviderError::State {
                state: DomainState::Undefined,
                ..
            })) if self.amid_command => {
                let reverted = self.site.lab.fault_reverted(node, None);
                reverted.map_err(FaultError::from)?;
            }
            reverted => reverted?,
        }
        let ready = async || match self.planned(node)?.role {
            NodeRole::ControlPlane | NodeRole::Worker => self.ready(node, &asleep).await,
            NodeRole::LoadBalancer | NodeRole::Etcd => self.serves(node).await,
        };
        until(node, ready).await
    }

    /// Waits until all that the node is there for works: its own API server and etcd member answer, its load balancer uses
    /// every control-plane node.
    pub(in crate::verify) async fn serving(&self, node: &NodeName) -> Result<(), InjectError> {
        until(node, async || self.serves(node).await).await
    }

    fn planned(&self, node: &NodeName) -> Result<&NodePlan, &'static str> {
        self.site.plan.node(node).ok_or("it is not in the plan")
    }

    /// `asleep` is the last renewal of its lease from before.
    async fn ready(
        &self,
        node: &NodeName,
        asleep: &RefCell<Option<String>>,
    ) -> Result<(), &'static str> {
        let heartbeat = self.api.heartbeat(node.as_str()).await.ok().flatten();
        if !has_renewed(asleep, heartbeat) {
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
            // At the address of a control-plane node its own API server answers, and did above.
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
            self.endpoint.at(SocketAddr::from((address, API_PORT))),
            ANSWER,
        );
        if own.ready().await {
            Ok(())
        } else {
            Err("its own API server is not ready")
        }
    }
}

/// Whether a lease was renewed since a time, which is the first that is heard of where nobody could say it.
fn has_renewed(since: &RefCell<Option<String>>, now: Option<String>) -> bool {
    let mut since = since.borrow_mut();
    let renewed = since.is_some() && now.is_some() && now != *since;
    if since.is_none() {
        *since = now;
    }
    renewed
}

/// Looks again and again until `look` has nothing to say.
async fn until(
    node: &NodeName,
    look: impl AsyncFn() -> Result<(), &'static str>,
) -> Result<(), InjectError> {
    let mut missing = "nothing seen yet";
    let back = async {
        while let Err(what) = look().await {
            missing = what;
            tokio::time::sleep(PAUSE).await;
        }
    };
    let waited = tokio::time::timeout(RETURN, back).await;
    waited.map_err(|_| InjectError::Return {
        node: node.clone(),
        missing,
    })
}

/// Whether a load balancer does its work: it hands connections on, and uses every control-plane node. `up` is none if it
/// could not be asked.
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
    fn case_lb_target() {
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
