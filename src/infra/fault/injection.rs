//! Injects and reverts faults, and keeps the lab's record of active faults.

use std::time::{Duration, Instant};

use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};
use tokio::sync::Mutex;

use super::{Fault, Impairment, Reach};
use crate::lab::{ActiveFault, LabError};
use crate::node::{Node, NodeError};
use crate::provider::{self, Capabilities, ProviderError, Strength};
use crate::site::Site;

/// How long a healed node may take to answer. An emulated machine boots for a minute or more.
const BOOT_TIMEOUT: Duration = Duration::from_secs(180);

/// Held while a fault that nodes must get one at a time is checked and injected.
static SERIAL: Mutex<()> = Mutex::const_new(());

/// Why a fault could not be injected or reverted.
#[derive(Debug, thiserror::Error)]
pub enum FaultError {
    /// The provider failed or refused.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// A command on the node failed, or the node is unreachable.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The lab's record could not be written.
    #[error(transparent)]
    Lab(#[from] LabError),
    /// The cluster has no such node.
    #[error("the cluster has no node `{0}`")]
    NoNode(NodeName),
    /// The node does not support the fault.
    #[error("cannot inject {fault} on {node}: {why}")]
    Missing {
        /// The node.
        node: NodeName,
        /// The fault's name.
        fault: &'static str,
        /// The reason.
        why: &'static str,
    },
}

/// Finds a node in the plan, or else in the record: a failed `up` may have been adding it.
fn find_node<'a>(
    site: &'a Site,
    name: &NodeName,
) -> Result<(&'a Node, NodePlan, Reach), FaultError> {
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

/// Whether a fault is unsupported on a node, or weaker than its name.
///
/// # Errors
/// If the cluster has no such node.
pub fn strength(site: &Site, name: &NodeName, fault: Fault) -> Result<Strength, FaultError> {
    let (_, planned, _) = find_node(site, name)?;
    Ok(match fault {
        Fault::Outside(fault) => site.provider.strength(name, fault),
        Fault::Within(impairment) => strength_within(&site.plan, &planned, impairment),
    })
}

/// The [`strength`] of an in-node fault. It follows from the plan, so the cluster need not exist.
pub fn strength_within(plan: &Plan, node: &NodePlan, impairment: Impairment) -> Strength {
    match impairment.definition().unsupported_in(plan, node) {
        Some(why) => Strength::Missing(why),
        None => impairment.strength(node, Reach::of(plan, node)),
    }
}

/// The [`strength`] of any fault in a lab that does not exist yet, as far as its plan shows.
pub fn strength_in_planned_lab(plan: &Plan, node: &NodePlan, fault: Fault) -> Strength {
    match fault {
        Fault::Within(impairment) => strength_within(plan, node, impairment),
        Fault::Outside(_) if Capabilities::of(plan).own_kernel => Strength::Full,
        Fault::Outside(fault) => provider::strength_in_a_container(fault),
    }
}

/// Why a node cannot take a fault, or `None` if it can. Requirements on the kernel are tried on the node.
pub async fn missing(site: &Site, name: &NodeName, fault: Fault) -> Option<&'static str> {
    match (strength(site, name, fault).ok()?, fault) {
        (Strength::Missing(why), _) => Some(why),
        (_, Fault::Within(impairment)) => {
            let (node, _, reach) = find_node(site, name).ok()?;
            impairment.missing_support(node, reach).await
        }
        (_, Fault::Outside(_)) => None,
    }
}

/// Measures an in-node fault's effect. Returns a statement, and whether it holds.
///
/// # Errors
/// If the cluster has no such node, or the node is unreachable.
pub async fn measure_effect(
    site: &Site,
    name: &NodeName,
    impairment: Impairment,
) -> Result<(String, bool), FaultError> {
    let (node, _, reach) = find_node(site, name)?;
    Ok(impairment.measure_effect(node, reach).await?)
}

/// Records a fault and then injects it. Returns the instant just before the injection.
///
/// # Errors
/// If the node does not support the fault, or the injection fails.
pub async fn inject(site: &Site, name: &NodeName, fault: Fault) -> Result<Instant, FaultError> {
    let _turn = match fault {
        Fault::Within(impairment) if impairment.definition().is_serial() => {
            Some(SERIAL.lock().await)
        }
        _ => None,
    };
    if let Some(why) = missing(site, name, fault).await {
        return Err(FaultError::Missing {
            node: name.clone(),
            fault: fault.name(),
            why,
        });
    }
    let faults = site.lab.with_record(|record| record.faults.clone());
    let recorded = faults
        .iter()
        .any(|known| known.node == *name && known.fault == fault.name());
    if fault.lasts() && !recorded {
        let revert = fault.reverted_by(name);
        let active = ActiveFault::now(name.clone(), fault.name(), revert);
        site.lab.record_fault(active)?;
    }
    let injected = match fault {
        Fault::Outside(fault) => {
            let injected = site.provider.inject(name, fault).await;
            injected.map_err(FaultError::from)
        }
        Fault::Within(impairment) => {
            let (node, _, reach) = find_node(site, name)?;
            let before = Instant::now();
            let imposed = impairment.impose(node, reach).await;
            imposed.map(|()| before).map_err(FaultError::from)
        }
    };
    if let Err(FaultError::Provider(ProviderError::State { .. } | ProviderError::Missing { .. })) =
        injected
        && !recorded
    {
        // The provider refused before it changed anything.
        site.lab.forget_fault(name, Some(fault.name()))?;
    }
    if injected.is_ok() && fault == Fault::Outside(provider::Fault::Reset) {
        // The reboot ends the in-node faults. A link that is down and a slow disk stay as they were.
        record_ended(site, name, |fault| matches!(fault, Fault::Within(_)))?;
    }
    injected
}

/// Reverts all faults of a node, and waits until it answers.
///
/// # Errors
/// If a fault cannot be reverted, or the node does not answer.
pub async fn revert(site: &Site, name: &NodeName) -> Result<(), FaultError> {
    let (node, _, reach) = find_node(site, name)?;
    // A host node's server may still be booting, and then has no fault for the provider to revert.
    let is_host = reach.is_host();
    if !is_host {
        site.provider.heal(name).await?;
    }
    node.wait_reachable(BOOT_TIMEOUT).await?;
    let has_outage = format!("[ ! -d {} ] || echo yes", provider::OUTAGE_DIR);
    if is_host && node.script(has_outage).run().await?.trim() == "yes" {
        site.provider.heal(name).await?;
    }
    Impairment::lift(node, reach).await?;
    site.lab.forget_fault(name, None)?;
    Ok(())
}

/// Records that the provider has healed or started a node, which ends its outside faults. If the node `booted`, its
/// in-node faults have ended too. Returns whether any of these faults was active.
///
/// # Errors
/// If the record cannot be written.
pub fn reverted(site: &Site, name: &NodeName, booted: bool) -> Result<bool, LabError> {
    record_ended(site, name, |fault| {
        booted || matches!(fault, Fault::Outside(_))
    })
}

/// Removes the matching faults of a node from the record. Returns whether any was active.
fn record_ended(
    site: &Site,
    name: &NodeName,
    these: impl Fn(Fault) -> bool,
) -> Result<bool, LabError> {
    let mut any = false;
    for fault in Fault::ALL.into_iter().filter(|fault| these(*fault)) {
        any |= site.lab.forget_fault(name, Some(fault.name()))?;
    }
    Ok(any)
}
