//! Updates the labels and taints of nodes that have already joined.

use std::time::Duration;

use regent_clients::kubernetes::Kubernetes;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::wait;

use crate::ReconcileError;
use crate::actions::addons;
use crate::control_loop::recorded;
use crate::lookup::planned;

/// CoreDNS rolls out node by node, each within seconds.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(180);

const PAUSE: Duration = Duration::from_millis(300);

/// Gives a Node its planned labels and taints, and removes those that only the previous plan had.
pub(crate) async fn label(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let (wanted, recorded) = (planned(site, node)?, recorded(site)?);
    let before = recorded.as_ref().and_then(|plan| plan.node(node));
    // CoreDNS must tolerate a taint before it is added, and until it is removed.
    let mut both = site.plan.clone();
    let taints = recorded.iter().flat_map(|plan| &plan.nodes);
    let taints = taints.flat_map(|node| node.taints.iter().cloned());
    if let Some(first) = both.nodes.first_mut() {
        first.taints.extend(taints);
    }
    let tainted = both.nodes.iter().any(|node| !node.taints.is_empty());
    let labelled = wait::until(ROLLOUT_TIMEOUT, PAUSE, async || {
        let describe = |error| chain(&error);
        if tainted {
            addons::ensure(&both, kubernetes).await.map_err(describe)?;
            if !addons::is_dns_rolled_out(&both, kubernetes)
                .await
                .map_err(describe)?
            {
                return Err("the CoreDNS rollout is not complete".to_owned());
            }
        }
        kubernetes.label(wanted, before).await.map_err(describe)
    });
    labelled.await.map_err(|late| {
        ReconcileError::Mismatch(format!(
            "cannot set the labels and taints of {node} within {} s: {}",
            ROLLOUT_TIMEOUT.as_secs(),
            late.last
        ))
    })
}
