//! The last step of an operation: it has succeeded only if people can work with the cluster.

use std::time::Duration;

use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::Event;
use regent_model::wait::Wait;

use crate::actions::serving;
use crate::lookup::{changed_if, connect_api};
use crate::observe::health::{end_to_end, versions};
use crate::{Check, Outcome, ReconcileError};

/// A kubelet replaces a mirror pod within seconds of starting its new version.
const MIRROR_POD_TIMEOUT: Duration = Duration::from_secs(15);

/// Waits until the end-to-end checks pass, and every component has the plan's version.
///
/// # Errors
/// With the checks that still fail after the timeout.
pub async fn confirm(site: &Site) -> Result<Outcome, ReconcileError> {
    let outcome = confirm_traffic(site).await?;
    let kubernetes = connect_api(site).await?;
    let check = async || Ok(vec![versions::of_site(site, &kubernetes).await]);
    until_all_pass(site, MIRROR_POD_TIMEOUT, check).await?;
    Ok(outcome)
}

/// Waits until the end-to-end checks pass. For operations that may run in the middle of an upgrade.
///
/// # Errors
/// As for [`confirm`].
pub async fn confirm_traffic(site: &Site) -> Result<Outcome, ReconcileError> {
    // This outlasts the 30 s for which a kubelet remembers that it has denied an API server.
    let timeout = Capabilities::of(&site.plan).timeouts.settle / 3;
    let mut has_approved = false;
    let checks = async || {
        let review = serving::approve_certificates(site).await;
        has_approved |= review.has_approved;
        let checks = Box::pin(end_to_end::of_site(site, |_| true)).await;
        match review.refusals.is_empty() || checks.iter().all(Check::ok) {
            true => Ok(checks),
            // Waiting does not get such a certificate approved.
            false => Err([problems(&checks), review.refusals].concat()),
        }
    };
    until_all_pass(site, timeout, checks).await?;
    Ok(changed_if(has_approved))
}

/// Repeats `checks` until all pass, or until it returns problems that waiting cannot solve.
pub(super) async fn until_all_pass(
    site: &Site,
    timeout: Duration,
    mut checks: impl AsyncFnMut() -> Result<Vec<Check>, Vec<String>>,
) -> Result<(), ReconcileError> {
    let pause = Capabilities::of(&site.plan).timeouts.settle_interval;
    let (wait, mut last) = (Wait::new(timeout, pause), Vec::new());
    let failing = loop {
        let failing = match checks().await {
            Ok(checks) => problems(&checks),
            Err(lasting) => break lasting,
        };
        if failing.is_empty() {
            return Ok(());
        }
        if failing != last {
            site.events.emit(Event::Observed {
                subject: "waiting".to_owned(),
                what: failing.join("; "),
            });
        }
        if !wait.pause_for_retry().await {
            break failing;
        }
        last = failing;
    };
    Err(ReconcileError::Unhealthy {
        after: wait.elapsed(),
        checks: failing,
        failed_members: Vec::new(),
    })
}

fn problems(checks: &[Check]) -> Vec<String> {
    checks.iter().filter_map(Check::failure_line).collect()
}
