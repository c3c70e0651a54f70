//! Runs the client-go probe. Without a budget for it, a run goes on if the probe cannot start.

use std::time::{Duration, Instant};

use regent_model::event::chain;
use regent_model::text::printable;

use super::{RECOVERY_TIMEOUT, Run, StageError};
use crate::client_go::{ClientGoError, MAX_REASON, Pods, Record, is_needed, placement, report};
use crate::evidence::Evidence;
use crate::history::Write;

/// The interval between two reads of the log of a probe that has not recovered.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Run<'_> {
    pub(super) fn client_go_pods(&self) -> Pods<'_> {
        let (plan, fault) = (&self.site.plan, &self.scenario.fault);
        Pods {
            site: self.site,
            namespace: &self.namespace,
            nodes: placement(plan, fault, self.during.is_some()),
        }
    }

    /// Waits for the pods, if they were `created`, and notes why they do not run.
    pub(super) async fn await_client_go(
        &mut self,
        created: Result<(), ClientGoError>,
    ) -> Result<(), StageError> {
        let started = match created {
            Ok(()) => self.client_go_pods().await_ready(&self.api).await,
            Err(error) => Err(error),
        };
        let Err(error) = started else { return Ok(()) };
        let mut why = printable(&chain(&error), MAX_REASON);
        if matches!(&error, ClientGoError::Api(error) if error.is_policy_denial()) {
            why.push_str("; if the policy requires labels, set them under `verify.labels`");
        }
        if is_needed(&self.record) {
            return Err(StageError::ClientGo(why));
        }
        // The command that failed to build the image has warned, once for all its runs.
        if !matches!(error, ClientGoError::NoImage) {
            let warning = format!("continuing without the client-go probe: {why}");
            self.site.events.warn(warning);
        }
        self.without_client_go = Some(why);
        Ok(())
    }

    /// Extends the probe's records until every client has recovered or has outlasted its timers. Returns whether that
    /// needed a wait.
    pub(super) async fn await_client_go_recovery(&self, evidence: &mut Evidence) -> bool {
        let (began, mut has_waited) = (Instant::now(), false);
        while report(evidence).is_some_and(|it| it.is_recovering())
            && node_time::since(began) < RECOVERY_TIMEOUT
            && !self.site.interrupt.is_cancelled()
        {
            if !std::mem::replace(&mut has_waited, true) {
                let note = "a client-go informer or controller has not recovered yet; waiting up to a minute";
                self.site.events.note(note);
            }
            self.pause(CHECK_INTERVAL).await;
            evidence.optional.client_go = self.client_go_records(&evidence.history.writes).await;
        }
        has_waited
    }

    /// Returns the lines of `client-go.jsonl`. The pods' logs are deleted with the load's namespace.
    pub(super) async fn client_go_records(&self, writes: &[Write]) -> Vec<Record> {
        let phases = self.record.phases;
        if let Some(why) = self.without_client_go.clone() {
            return vec![Record::Unavailable { why }];
        }
        if phases.fault.is_none() {
            return Vec::new();
        }
        let hit = self.record.hit(&self.recorder.all());
        let read = self.client_go_pods().read(&hit, writes, phases).await;
        read.unwrap_or_else(|error| {
            let why = printable(&chain(&error), MAX_REASON);
            let warning = format!("the client-go probe measured nothing: {why}");
            self.site.events.warn(warning);
            vec![Record::Unavailable { why }]
        })
    }
}
