//! Starts dense sampling just before a fault.

use std::time::Duration;

use regent_load::{Probes, SHORTEST_BURST};

use super::Run;
use crate::observe::POLL_INTERVAL;
use crate::subject::is_emulated;

/// The longest burst. A longer outage is measured at the regular rate, which spares a host that is already busy.
const LONGEST_BURST: Duration = Duration::from_secs(15);

/// The highest CPU use under the regular load that leaves room for a burst, which together with the failover doubles it.
/// Once the CPUs are saturated, slow responses prolong the burst, and count as an outage.
const MAX_BUSY: f64 = 0.5;

impl Run<'_> {
    /// Starts the burst, or starts it again. Returns false if the run has none: a command has no single moment, and
    /// neither a busy host nor emulated CPUs could bear it.
    pub(super) fn sample_densely(&self, probes: &Probes) -> bool {
        let is_too_slow = is_emulated(&self.record.subject);
        let is_too_busy = self.baseline_busy > MAX_BUSY;
        if !self.scenario.dense || self.operation.is_some() || is_too_slow || is_too_busy {
            return false;
        }
        // The burst must be over before a healed node boots.
        probes.sample_densely(LONGEST_BURST.min(self.longest_hold()));
        self.recorder.poll_densely(SHORTEST_BURST);
        true
    }

    /// Starts the burst, and returns once the observers follow it.
    pub(super) async fn start_burst(&self, probes: &Probes) {
        // A fault during a command is due at once.
        if self.sample_densely(probes) && self.during.is_none() {
            self.pause(POLL_INTERVAL).await;
        }
    }
}
