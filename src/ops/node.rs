//! The use case of `regent node`: inject a fault without load, start a node, or heal it.

use regent_infra::fault::{self, Fault};
use regent_infra::provider::{Capabilities, Strength};
use regent_infra::site::Site;
use regent_model::name::{ClusterName, NodeName};

use super::consent::side_effects;
use super::verify::VerificationError;
use super::{CommandError, LockMode, Opened, Session, resolve_node, resolve_on_site, site_node};

/// What to do to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeOperation {
    Inject(Fault),
    /// Start or resume it.
    Start,
    /// Revert all its faults.
    Heal,
}

/// Performs the operation, and returns the node's real name. `confirmed` is the cluster that the user has named.
pub fn operate(
    session: &Session<'_>,
    node: NodeName,
    operation: NodeOperation,
    confirmed: Option<&ClusterName>,
) -> Result<NodeName, VerificationError> {
    let left = "run `regent status` to see the node's state";
    let opened = session.open(LockMode::Change)?;
    if let NodeOperation::Inject(fault) = operation {
        confirm_fault(session, &opened, &node, fault, confirmed)?;
    }
    let operate = async |site: Site| {
        let name = resolve_on_site(&site, node);
        site_node(&site, &name)?;
        match operation {
            NodeOperation::Inject(fault) => {
                fault::inject(&site, &name, fault).await?;
                if let Strength::Weaker(how) = fault::strength(&site, &name, fault)? {
                    site.events.note(how);
                }
            }
            NodeOperation::Start => start(&site, &name).await?,
            NodeOperation::Heal => fault::revert(&site, &name).await?,
        }
        Ok(name)
    };
    session.on_opened(opened, async |site| {
        session.or_interrupt(left, operate(site)).await?
    })
}

/// Has the user confirm a fault on a server. A command that `verify` runs has the consent of that verification.
fn confirm_fault(
    session: &Session<'_>,
    opened: &Opened,
    node: &NodeName,
    fault: Fault,
    confirmed: Option<&ClusterName>,
) -> Result<(), CommandError> {
    let plan = &opened.plan;
    if !Capabilities::of(plan).existing_servers || opened.lab.is_borrowed() {
        return Ok(());
    }
    let node = resolve_node(node.clone(), opened.record.nodes());
    if opened.node(&node).is_none() {
        return Err(CommandError::no_such_node(plan, &node));
    }
    let impact = format!(
        "{fault} of {node}: it can lose that node with its pods, until you revert the fault{}",
        side_effects(plan, &[fault.about().on_server])
    );
    session.confirm(&plan.cluster, confirmed, &impact)
}

/// Starts or resumes a node, and warns of the faults that this does not end.
async fn start(site: &Site, name: &NodeName) -> Result<(), VerificationError> {
    let was_off = site.provider.boot_identity(name).await?.is_none();
    site.provider.heal(name).await?;
    fault::reverted(site, name, was_off)?;
    let faults = site.lab.record().faults;
    for active in faults.iter().filter(|active| active.node == *name) {
        let (fault, revert) = (&active.fault, &active.revert);
        site.events.warn(format!(
            "{name}: {fault} is still active; run `{revert}` to revert it"
        ));
    }
    Ok(())
}
