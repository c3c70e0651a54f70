//! Faults come into force and go out of it.

use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use super::{Fault, Impairment, Reach};
use crate::infra::lab::{ActiveFault, LabError};
use crate::infra::node::{Node, NodeError};
use crate::infra::provider::{self, ProviderError, Strength};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, Plan};

/// How long a node that is given back may take until it answers: an emulated machine boots for a minute or more.
const BOOT: Duration = Duration::from_secs(180);

/// Whose turn it is to have its memory taken: whether the machine can spare it is seen once it has lost that of the node before.
static MEMORY: Mutex<()> = Mutex::const_new(());

/// Why a fault was not injected or reverted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FaultError {
    /// The provider refused.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// The node did not do it, or cannot be reached.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The lab's record could not be written.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// The cluster has no such node.
    #[error("the cluster has no node `{0}`")]
    NoNode(NodeName),
    /// It cannot be done here.
    #[error("{node}: {fault} is missing: {why}")]
    Missing {
        /// The node.
        node: NodeName,
        /// The fault's name.
        fault: &'static str,
        /// Why it cannot.
        why: &'static str,
    },
}

/// A node, what is planned of it, and how far a fault within it may go. An `up` that has not ended well may have been adding it.
fn known<'a>(site: &'a Site, name: &NodeName) -> Result<(&'a Node, NodePlan, Reach), FaultError> {
    let planned = site.plan.node(name).cloned();
    let planned = planned.or_else(|| site.lab.record().node(name).cloned());
    match (site.node(name), planned) {
        (Some(node), Some(planned)) => {
            let reach = Reach::of(&site.plan, &planned);
            Ok((node, planned, reach))
        }
        _ => Err(FaultError::NoNode(name.clone())),
    }
}

/// How far a fault does to a node what its name says.
///
/// # Errors
/// When the cluster has no such node.
pub fn strength(site: &Site, name: &NodeName, fault: Fault) -> Result<Strength, FaultError> {
    let (_, planned, _) = known(site, name)?;
    Ok(match fault {
        Fault::Outside(fault) => site.provider.strength(name, fault),
        Fault::Within(impairment) => strength_within(&site.plan, &planned, impairment),
    })
}

/// The same of a fault within a node, which the plan tells: the cluster need not be there.
pub fn strength_within(plan: &Plan, node: &NodePlan, impairment: Impairment) -> Strength {
    match impairment {
        Impairment::EtcdPartition if node.has_member() && plan.etcd_nodes().count() < 2 => {
            Strength::Missing("etcd has no other member")
        }
        _ => impairment.strength(node, Reach::of(plan, node)),
    }
}

/// Why a fault cannot be done to a node; none where it can. What depends on the node's kernel is tried there.
pub async fn missing(site: &Site, name: &NodeName, fault: Fault) -> Option<&'static str> {
    match (strength(site, name, fault).ok()?, fault) {
        (Strength::Missing(why), _) => Some(why),
        (_, Fault::Within(impairment)) => {
            let (node, _, reach) = known(site, name).ok()?;
            impairment.lacking(node, reach).await
        }
        (_, Fault::Outside(_)) => None,
    }
}

/// Looks whether a condition of a node is in force: what was measured there, and whether that shows it.
///
/// # Errors
/// When the cluster has no such node, or it cannot be reached.
pub async fn seen(
    site: &Site,
    name: &NodeName,
    impairment: Impairment,
) -> Result<(String, bool), FaultError> {
    let (node, _, reach) = known(site, name)?;
    Ok(impairment.seen(node, reach).await?)
}

/// Injects a fault; returns the instant just before. It is on record before it is in force.
///
/// # Errors
/// When it cannot be done, or was not.
pub async fn inject(site: &Site, name: &NodeName, fault: Fault) -> Result<Instant, FaultError> {
    let _turn = match fault {
        Fault::Within(Impairment::MemoryPressure) => Some(MEMORY.lock().await),
        _ => None,
    };
    if let Some(why) = missing(site, name, fault).await {
        return Err(FaultError::Missing {
            node: name.clone(),
            fault: fault.name(),
            why,
        });
    }
    let faults = site.lab.record().faults;
    let recorded = faults
        .iter()
        .any(|known| known.node == *name && known.fault == fault.name());
    if fault.lasts() && !recorded {
        let revert = fault.reverted_by(name);
        let active = ActiveFault::now(name.clone(), fault.name(), revert);
        site.lab.fault_injected(active)?;
    }
    let injected = match fault {
        Fault::Outside(fault) => {
            let injected = site.provider.inject(name, fault).await;
            injected.map_err(FaultError::from)
        }
        Fault::Within(impairment) => {
            let (node, _, reach) = known(site, name)?;
            let before = Instant::now();
            let imposed = impairment.impose(node, reach).await;
            imposed.map(|()| before).map_err(FaultError::from)
        }
    };
    if let Err(FaultError::Provider(ProviderError::State { .. } | ProviderError::Missing { .. })) =
        injected
        && !recorded
    {
        // Refused before anything was done.
        site.lab.fault_reverted(name, Some(fault.name()))?;
    }
    if injected.is_ok() && fault == Fault::Outside(provider::Fault::Reset) {
        // It boots, and its cable and its disk are as they were.
        over(site, name, |fault| matches!(fault, Fault::Within(_)))?;
    }
    injected
}

/// Reverts whatever was done to a node, and returns when it answers again.
///
/// # Errors
/// When it was not, or the node does not answer.
pub async fn revert(site: &Site, name: &NodeName) -> Result<(), FaultError> {
    let (node, _, reach) = known(site, name)?;
    // An adopted server may still boot, and has nothing that is healed from outside.
    if !matches!(reach, Reach::Server { adopted: true, .. }) {
        site.provider.heal(name).await?;
    }
    node.wait_reachable(BOOT).await?;
    Impairment::lift(node, reach).await?;
    site.lab.fault_reverted(name, None)?;
    Ok(())
}

/// Records that a node's provider has healed it, as a start does: nothing that was done to it from outside is in force any more. Where it `booted`
/// by that, nothing at all is: whatever a node's own system does to it ends with that. Returns whether anything was.
///
/// # Errors
/// When the record cannot be written.
pub fn reverted(site: &Site, name: &NodeName, booted: bool) -> Result<bool, LabError> {
    over(site, name, |fault| {
        booted || matches!(fault, Fault::Outside(_))
    })
}

/// Records that these faults of a node are over; whether any was in force.
fn over(site: &Site, name: &NodeName, these: impl Fn(Fault) -> bool) -> Result<bool, LabError> {
    let mut any = false;
    for fault in Fault::ALL.into_iter().filter(|fault| these(*fault)) {
        any |= site.lab.fault_reverted(name, Some(fault.name()))?;
    }
    Ok(any)
}
