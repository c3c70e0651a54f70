//! The end of a run: the final reads and the verdict.

use std::time::Duration;

use camino::Utf8Path;
use jiff::Timestamp;
use regent_load::Recording;
use regent_model::event::chain;

use super::{FinalData, Run};
use crate::clock::Moment;
use crate::error::VerifyError;
use crate::evidence::{CLOCK_JUMPED, Evidence, INTERRUPTED, OptionalFiles};
use crate::history::{History, Kept, Stored};
use crate::judge::judge;
use crate::verdict::{Ruling, Verdict};
use crate::{data, diagnostics, report};

/// The largest tolerated clock jump: an eighth of the strictest default budget.
const MAX_CLOCK_JUMP: Duration = Duration::from_millis(250);

impl Run<'_> {
    /// Performs the whole run, and removes its namespace whatever the outcome.
    pub(super) async fn complete(mut self, out: &Utf8Path) -> Result<Verdict, VerifyError> {
        let performed = self.perform().await;
        let (api, namespace) = (self.api.clone(), self.namespace.clone());
        let judged = async { self.finish(performed?, out).await }.await;
        // Leftover pods would load the next run. If the API is down, that run removes them.
        let _ = api.remove_namespace(&namespace).await;
        judged
    }

    /// Voids the run if this host's wall clock jumped. The times of the pods' requests depend on it.
    pub(super) fn check_clock(&mut self) {
        let clock = self.recorder.clock;
        if let Some(why) = clock_jump(clock.now(), clock.at_wall(Timestamp::now())) {
            self.record.void(why);
        }
    }

    /// Reads back every write through etcd's quorum, as soon as the cluster responds.
    pub(super) async fn final_read(&mut self) -> Option<Vec<Stored>> {
        let interrupt = &self.site.interrupt;
        let read = self.api.stored_at_last(&self.namespace, interrupt).await;
        read.map_err(|error| self.record.trouble.push(error.to_string()))
            .ok()
    }

    /// Reads the data directly from every etcd member, except those on nodes that were left unhealed.
    pub(super) async fn read_every_member(&mut self) -> Vec<Kept> {
        let is_away = self.record.phases.fault.is_some() && !self.scenario.heal;
        let away: Vec<_> = self.record.fault.hit().filter(|_| is_away).collect();
        let (kept, trouble) = data::read(&self.etcd, &self.namespace, &away).await;
        self.record.trouble.extend(trouble);
        kept
    }

    /// Judges the run and writes its files. If it did not pass, also collects the nodes' logs.
    async fn finish(
        mut self,
        (recording, held): (Recording, FinalData),
        out: &Utf8Path,
    ) -> Result<Verdict, VerifyError> {
        self.record.redact();
        let mut evidence = Evidence {
            run: self.record.clone(),
            samples: recording.samples,
            events: self.recorder.all(),
            history: History {
                stored: held.stored,
                kept: held.kept,
                ..recording.history
            },
            inside: held.inside,
            optional: OptionalFiles {
                dense: recording.dense,
                ..held.optional
            },
        };
        evidence.write(out)?;
        let mut verdict = judge(&evidence);
        // A run must not pass with an outage whose end it has not seen.
        if verdict.verdict == Ruling::Pass && self.await_client_go_recovery(&mut evidence).await {
            if self.site.interrupt.is_cancelled() {
                evidence.run.void(INTERRUPTED);
            }
            evidence.write(out)?;
            verdict = judge(&evidence);
        }
        report::write(&evidence, &verdict, out)?;
        let site = self.left.as_ref().unwrap_or(self.site);
        if verdict.verdict != Ruling::Pass
            && let Err(error) = diagnostics::collect(site, &self.etcd, out).await
        {
            // The verdict does not depend on the bundle.
            self.site.events.warn(chain(&error));
        }
        Ok(verdict)
    }
}

/// Describes a clock jump, given the current time by the run's monotonic clock and by the wall clock.
fn clock_jump(now: Moment, wall: Moment) -> Option<String> {
    let apart = now.since(wall).max(wall.since(now));
    let by = wall.millis_from(now) / 1e3;
    (apart > MAX_CLOCK_JUMP).then(|| {
        format!("{CLOCK_JUMPED} by {by:+.2} s, so the timing of the pods' requests is unknown")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_set_spoils_a_run() {
        let jump = |wall_ms: u64| clock_jump(Moment(60_000_000), Moment(wall_ms * 1000));
        for right in [59_750, 60_000, 60_250] {
            assert_eq!(jump(right), None, "{right}");
        }
        for (wall, by) in [(55_000, "-5.00"), (65_000, "+5.00"), (60_251, "+0.25")] {
            let why = jump(wall).unwrap();
            assert!(why.contains(&format!("jumped by {by} s")), "{why}");
        }
    }
}
