//! Creates the lab's network, and brings the services that connect it to the host to the plan.

use regent_infra::lab::access;
use regent_infra::site::Site;

use crate::lookup::changed_if;
use crate::{Outcome, ReconcileError};

/// Runs before any node is started, and possibly several times in one command. Each step starts its services or, if
/// the plan does not ask for them, stops them.
pub(super) async fn ensure(site: &Site) -> Result<Outcome, ReconcileError> {
    site.provider.ensure_network().await?;
    site.provider.ensure_cpu_weights().await?;
    let mut changed = false;
    changed |= access::ensure(&site.lab, &site.plan, &site.events)?;
    changed |= site.lab.ensure_egress(&site.plan)?;
    changed |= site.provider.ensure_mounts(&site.plan.nodes).await?;
    changed |= super::image_cache::ensure(site)?;
    Ok(changed_if(changed))
}
