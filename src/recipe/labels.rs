//! Labels and taints of nodes that are in the cluster already, or come back.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::event::chain;
use crate::kubernetes::{Borne, Kubernetes, Rollout, patiently};
use crate::name::NodeName;
use crate::plan::{NodeRole, Plan};
use crate::recipe::load_balancer::NOTICED;
use crate::recipe::lookup::planned;
use crate::recipe::up::recorded;
use crate::recipe::{RecipeError, addons, wait};
use crate::site::Site;

/// CoreDNS follows node by node, each within seconds.
const FOLLOWED: Duration = Duration::from_secs(180);

const PAUSE: Duration = Duration::from_millis(300);

/// Gives a Node the planned labels and taints, and takes those away that were planned before.
pub(super) async fn label(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), RecipeError> {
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
        RecipeError::Mismatch(format!(
            "{node} has not its labels and taints after {} s: {}",
            FOLLOWED.as_secs(),
            late.last
        ))
    })
}

/// Notes what a Node bears that is about to be deleted: whichever run makes the next one, it gets what people had given this one.
pub(super) async fn remember(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), RecipeError> {
    let nodes = patiently(NOTICED, || kubernetes.nodes()).await?;
    let old = nodes.into_iter().find(|known| known.name == node.as_str());
    if let Some(old) = old {
        site.lab.will_bear(node, old.into())?;
    }
    Ok(())
}

/// Notes, before a control-plane node joins, whether it is to take pods as the others do. Where the API does not say it joins all the same, and takes none.
pub(super) async fn take_over(site: &Site, node: &NodeName) -> Result<(), RecipeError> {
    if planned(site, node)?.role != NodeRole::ControlPlane {
        return Ok(());
    }
    let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
    let nodes = match patiently(NOTICED, || kubernetes.nodes()).await {
        Ok(nodes) => nodes.into_iter(),
        Err(error) => {
            let why = chain(&error);
            site.events.warn(format!(
                "{node} gets kubeadm's taint, whether the others have it or not: {why}"
            ));
            return Ok(());
        }
    };
    let borne = nodes.map(|known| (known.name.clone(), Borne::from(known)));
    let mut others: BTreeMap<_, _> = borne.collect();
    // Of those that are coming themselves counts what they are to bear.
    let coming = site.lab.record().to_bear.into_iter();
    others.extend(coming.map(|(name, borne)| (name.to_string(), borne)));
    others.remove(node.as_str());
    match Borne::of_newcomer(others.values()) {
        Some(borne) => Ok(site.lab.will_bear(node, borne)?),
        None => Ok(()),
    }
}

/// Gives Nodes that have come what is noted for them. Who has yet to come gets it later.
pub(super) async fn give_back(site: &Site, recorded: Option<&Plan>) -> Result<(), RecipeError> {
    for node in site.lab.record().to_bear.keys() {
        match site.plan.node(node) {
            Some(_) => give(site, recorded, node).await?,
            None => site.lab.given_back(node)?,
        }
    }
    Ok(())
}

/// The same for one of them.
pub(super) async fn give(
    site: &Site,
    recorded: Option<&Plan>,
    node: &NodeName,
) -> Result<(), RecipeError> {
    let Some(borne) = site.lab.record().to_bear.remove(node) else {
        return Ok(());
    };
    let plans = [Some(&site.plan), recorded].into_iter().flatten();
    let planned: Vec<_> = plans.flat_map(|plan| &plan.nodes).collect();
    let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
    if patiently(NOTICED, || kubernetes.give_back(node, &borne, &planned)).await? {
        site.lab.given_back(node)?;
    }
    Ok(())
}
