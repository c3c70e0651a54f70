//! `regent replace`: recreates one node.

use regent_infra::lab::Record;
use regent_infra::site::Overrides;
use regent_model::name::NodeName;
use regent_reconcile::{self as reconcile, Preview};
use regent_store::image::NodeImage;

use super::nodes::known_node;
use super::{CommandError, LockMode, NOTHING_CHANGED, Session, boot_image, limits};

const INTERRUPTED: &str = "progress is kept; run `regent up` to bring the node back";

/// Drains, deletes and recreates a node. Returns its resolved name.
pub fn run(
    session: &Session,
    node: NodeName,
    overrides: Overrides,
) -> Result<NodeName, CommandError> {
    let completed = complete_image(session)?;
    session.on_site(INTERRUPTED, LockMode::Change, async |mut site| {
        let name = known_node(&site.plan, node)?;
        if let Some(image) = &completed {
            crate::retain(&site.lab, &session.store, image)?;
        }
        limits::require_rejoin(&site, &name).await?;
        site.overrides = overrides;
        reconcile::replace(&site, &boot_image(&site)?, &name).await?;
        Ok(name)
    })
}

/// Runs the preflight, and returns the steps that [`run`] would take.
pub fn preview(
    session: &Session,
    node: NodeName,
    overrides: Overrides,
) -> Result<Preview, CommandError> {
    let completed = complete_image(session)?;
    session.on_site(NOTHING_CHANGED, LockMode::Look, async |mut site| {
        let name = known_node(&site.plan, node)?;
        limits::require_rejoin(&site, &name).await?;
        site.overrides = overrides;
        let image = completed.map_or_else(|| boot_image(&site), Ok)?;
        Ok(reconcile::preview_replace(&site, &image, &name).await?)
    })
}

/// Returns an image that can install the host nodes again. After `adopt`, the recorded one may lack those parts.
fn complete_image(session: &Session) -> Result<Option<NodeImage>, CommandError> {
    let paths = session.own_paths(LockMode::Look)?;
    let record = Record::read(&paths)?;
    let plan = record.as_ref().and_then(Record::settled);
    let plan = plan.filter(|plan| plan.installs_hosts());
    plan.map(|plan| session.image_for_up(&paths, plan, false, false))
        .transpose()
}
