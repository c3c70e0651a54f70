//! The use case of `regent node`: inject a fault without load, start a node, or heal it.

use regent_infra::fault::{self, Fault};
use regent_infra::provider::Strength;
use regent_infra::site::Site;
use regent_model::name::NodeName;

use super::verify::VerificationError;
use super::{LockMode, Session, resolve_on_site, site_node};

/// What to do to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeOperation {
    Inject(Fault),
    /// Start or resume it.
    Start,
    /// Revert all its faults.
    Heal,
}

/// Performs the operation, and returns the node's real name.
pub(crate) fn operate(
    session: &Session<'_>,
    node: NodeName,
    operation: NodeOperation,
) -> Result<NodeName, VerificationError> {
    let left = "run `regent status` to see the node's state";
    session.on_site(left, LockMode::Change, async |site| {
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
    })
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
