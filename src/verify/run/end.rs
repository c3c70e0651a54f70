//! What the cluster has in the end, and the verdict.

use std::time::Duration;

use camino::Utf8Path;
use jiff::Timestamp;
use regent_load::Recording;

use super::{Held, Run};
use crate::event::chain;
use crate::verify::clock::Moment;
use crate::verify::error::VerifyError;
use crate::verify::evidence::Evidence;
use crate::verify::history::{History, Kept, Stored};
use crate::verify::judge::judge;
use crate::verify::verdict::{Ruling, Verdict};
use crate::verify::{bundle, data, report};

/// An eighth of the strictest default budget.
const STEP: Duration = Duration::from_millis(250);

impl Run<'_> {
    /// From the first check to the verdict. Nothing of it stays in the cluster, whatever becomes of it.
    pub(super) async fn complete(mut self, out: &Utf8Path) -> Result<Verdict, VerifyError> {
        let performed = self.perform(None).await;
        let (api, namespace) = (self.api.clone(), self.namespace.clone());
        let judged = async { self.finish(performed?, out).await }.await;
        // Its pods would be a load on whatever comes next. Where the API is gone they stay until then.
        let _ = api.remove_namespace(&namespace).await;
        judged
    }

    /// Notes if this machine's clock, by which pods' answers are placed, was set since the run began.
    pub(super) fn check_clock(&mut self) {
        let clock = self.recorder.clock;
        if let Some(why) = clock_was_set(clock.now(), clock.at_wall(Timestamp::now())) {
            self.record.void(why);
        }
    }

    /// Reads everything that was written through etcd's quorum, as soon as the cluster lets it.
    pub(super) async fn final_read(&mut self) -> Option<Vec<Stored>> {
        let interrupt = &self.site.interrupt;
        let read = self.api.stored_at_last(&self.namespace, interrupt).await;
        read.map_err(|error| self.record.trouble.push(error.to_string()))
            .ok()
    }

    /// Reads what etcd itself holds, of every member that is not to be away.
    pub(super) async fn kept(&mut self) -> Vec<Kept> {
        let is_away = self.record.phases.fault.is_some() && !self.scenario.heal;
        let away: Vec<_> = self.record.fault.hit().filter(|_| is_away).collect();
        let (kept, trouble) = data::read(&self.etcd, &self.namespace, &away).await;
        self.record.trouble.extend(trouble);
        kept
    }

    /// Judges and writes everything; behind a run that did not pass also what nodes say.
    async fn finish(
        self,
        (recording, held): (Recording, Held),
        out: &Utf8Path,
    ) -> Result<Verdict, VerifyError> {
        let evidence = Evidence {
            run: self.record,
            samples: recording.samples,
            events: self.recorder.all(),
            history: History {
                stored: held.stored,
                kept: held.kept,
                ..recording.history
            },
            inside: held.inside,
        };
        evidence.write(out)?;
        let verdict = judge(&evidence);
        report::write(&evidence, &verdict, out)?;
        let site = self.left.as_ref().unwrap_or(self.site);
        if verdict.verdict != Ruling::Pass
            && let Err(error) = bundle::collect(site, &self.etcd, out).await
        {
            // The verdict stands without it.
            self.site.events.warn(chain(&error));
        }
        Ok(verdict)
    }
}

/// Says by how much the clock on the wall was set, by what it says now and by the run's own.
fn clock_was_set(now: Moment, wall: Moment) -> Option<String> {
    let apart = now.since(wall).max(wall.since(now));
    let by = wall.millis_from(now) / 1e3;
    (apart > STEP).then(|| {
        format!(
            "this host's clock jumped by {by:+.2} s, so the timing of the pods' requests is unknown"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_set_spoils_a_run() {
        let told = |wall_ms: u64| clock_was_set(Moment(60_000_000), Moment(wall_ms * 1000));
        for right in [59_750, 60_000, 60_250] {
            assert_eq!(told(right), None, "{right}");
        }
        for (wall, by) in [(55_000, "-5.00"), (65_000, "+5.00"), (60_251, "+0.25")] {
            let why = told(wall).unwrap();
            assert!(why.contains(&format!("jumped by {by} s")), "{why}");
        }
    }
}
