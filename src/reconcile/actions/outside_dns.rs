//! Switches CoreDNS between forwarding outside names and denying them, as `network.egress` changes.

use std::time::Duration;

use regent_clients::kubernetes::retry;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::Plan;
use regent_model::wait;
use serde_json::json;

use super::addons::{self, COREDNS};
use crate::lookup::connect_api;
use crate::{Outcome, ReconcileError};

const PAUSE: Duration = Duration::from_millis(300);

/// Gives CoreDNS the Corefile for the plan's egress, and restarts it if that has changed since the `recorded` plan. By
/// itself, CoreDNS would take up to two minutes to notice.
pub(crate) async fn ensure(
    site: &Site,
    recorded: Option<&Plan>,
) -> Result<Outcome, ReconcileError> {
    let plan = &site.plan;
    let egress = plan.network.egress;
    let switched = recorded.is_some_and(|before| before.network.egress != egress);
    if !egress && !switched {
        return Ok(Outcome::Unchanged);
    }
    let kubernetes = connect_api(site).await?;
    let patched = retry(|| addons::patch_corefile(plan, &kubernetes)).await?;
    if !patched && !switched {
        return Ok(Outcome::Unchanged);
    }
    site.events.note("restarting CoreDNS for `network.egress`");
    // As `kubectl rollout restart` does.
    let restart = json!({ "kubectl.kubernetes.io/restartedAt": jiff::Timestamp::now() });
    let patch = json!({ "spec": { "template": { "metadata": { "annotations": restart } } } });
    retry(|| kubernetes.patch_deployment(COREDNS, patch.clone())).await?;
    let timeout = Capabilities::of(plan).timeouts.settle;
    let restarted = wait::until(timeout, PAUSE, async || {
        match addons::is_dns_rolled_out(plan, &kubernetes).await {
            Ok(true) => Ok(()),
            Ok(false) => Err("its rollout is not complete".to_owned()),
            Err(error) => Err(chain(&error)),
        }
    });
    restarted.await.map_err(|late| {
        let (seconds, last) = (timeout.as_secs(), late.last);
        ReconcileError::Mismatch(format!(
            "CoreDNS did not restart within {seconds} s: {last}"
        ))
    })?;
    Ok(Outcome::Changed)
}
