//! `regent replace`: recreates one node.

use super::nodes::known_node;
use super::{CommandError, LockMode, NOTHING_CHANGED, Session, boot_image};
use crate::infra::site::Overrides;
use crate::name::NodeName;
use crate::reconcile::{self, Preview};

const INTERRUPTED: &str = "progress is kept; run `regent up` to bring the node back";

/// Drains, deletes and recreates a node. Returns its resolved name.
pub(crate) fn run(
    session: &Session,
    node: NodeName,
    overrides: Overrides,
) -> Result<NodeName, CommandError> {
    session.on_site(INTERRUPTED, LockMode::Change, async |mut site| {
        let name = known_node(&site.plan, node)?;
        site.overrides = overrides;
        reconcile::replace(&site, &boot_image(&site)?, &name).await?;
        Ok(name)
    })
}

/// Runs the preflight, and returns the steps that [`run`] would take.
pub(crate) fn preview(
    session: &Session,
    node: NodeName,
    overrides: Overrides,
) -> Result<Preview, CommandError> {
    session.on_site(NOTHING_CHANGED, LockMode::Look, async |mut site| {
        let name = known_node(&site.plan, node)?;
        site.overrides = overrides;
        Ok(reconcile::preview_replace(&site, &boot_image(&site)?, &name).await?)
    })
}
