//! Labels and taints of nodes that are in the cluster already.

use std::time::Duration;

use crate::clients::kubernetes::{Kubernetes, Rollout};
use crate::event::chain;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::reconcile::actions::addons;
use crate::reconcile::control_loop::recorded;
use crate::reconcile::lookup::planned;
use crate::reconcile::{ReconcileError, wait};

/// CoreDNS follows node by node, each within seconds.
const FOLLOWED: Duration = Duration::from_secs(180);

const PAUSE: Duration = Duration::from_millis(300);

/// Gives a Node the planned labels and taints, and takes those away that were planned before.
pub(in crate::reconcile) async fn label(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let (wanted, recorded) = (planned(site, node)?, recorded(site)?);
    let before = recorded.as_ref().and_then(|plan| plan.node(node));
    // CoreDNS tolerates a taint before it comes, and until it has gone.
    let mut both = site.plan.clone();
    let taints = recorded.iter().flat_map(|plan| &plan.nodes);
    let taints = taints.flat_map(|node| node.taints.iter().cloned());
    if let Some(first) = both.nodes.first_mut() {
        first.taints.extend(taints);
    }
    let tainted = both.nodes.iter().any(|node| !node.taints.is_empty());
    let labelled = wait::until(FOLLOWED, PAUSE, async || {
        let told = |error| chain(&error);
        if tainted {
            addons::ensure(&both, kubernetes).await.map_err(told)?;
            let nodes = kubernetes.nodes().await.map_err(told)?;
            let closed = addons::closed(&both, &nodes).count();
            let dns = kubernetes.dns().await.map_err(told)?;
            // How many find room where somebody has pinned them is his affair.
            let follows = |dns: Rollout| match dns.pinned {
                true => dns.observed && dns.available > 0,
                false => dns.complete_but(closed),
            };
            if !dns.is_some_and(follows) {
                return Err("CoreDNS is not rolled out".to_owned());
            }
        }
        kubernetes.label(wanted, before).await.map_err(told)
    });
    labelled.await.map_err(|late| {
        ReconcileError::Mismatch(format!(
            "{node} has not its labels and taints after {} s: {}",
            FOLLOWED.as_secs(),
            late.last
        ))
    })
}
