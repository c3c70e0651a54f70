//! The user's checks in a run: started before the load, moved off the target, and awaited after the healing.

use std::time::Duration;

use regent_model::event::chain;

use super::{RECOVERY_TIMEOUT, Run};
use crate::checks::{Line, Running, Surroundings};
use crate::evidence::INTERRUPTED;

/// The time that an application gets to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The name of that wait in the progress.
const STEP: &str = "wait for the application";

impl Run<'_> {
    /// Starts the checks and waits until they succeed. Returns false if the run cannot go on; the evidence says why.
    pub(super) async fn start_checks(&mut self) -> bool {
        if self.checks.is_empty() {
            return true;
        }
        let surroundings = Surroundings::of(self.site, self.scenario, &self.recorder);
        let running = match surroundings.and_then(|it| Running::start(&self.checks, it)) {
            Ok(running) => running,
            Err(error) => {
                self.record.void(chain(&error));
                return false;
            }
        };
        let began = self.step(STEP);
        let ready = running.await_ready(START_TIMEOUT, &self.site.events);
        let ready = self.site.interrupt.run_until_cancelled(ready).await;
        self.done(STEP, began);
        self.running_checks = Some(running);
        if ready.is_none() {
            self.record.void(INTERRUPTED);
        }
        ready == Some(true)
    }

    /// Whether a check has failed since it first succeeded. Before the fault, that makes the run void.
    pub(super) fn has_failed_check(&self) -> bool {
        let running = self.running_checks.as_ref();
        running.is_some_and(Running::has_failed)
    }

    /// Moves the checks off the nodes that the fault is about to hit.
    pub(super) async fn move_checks(&self) {
        if let Some(running) = &self.running_checks {
            let hit = self.record.fault.hit().cloned().collect();
            let interrupt = &self.site.interrupt;
            interrupt
                .run_until_cancelled(running.move_off_nodes(hit))
                .await;
        }
    }

    /// Ends the checks' measurement. The load goes on for a limited time while a check has yet to recover.
    pub(super) async fn wind_down_checks(&mut self) {
        let phases = self.record.phases;
        let is_over = phases.heal.is_some() || self.operation.is_some();
        let Some(running) = &mut self.running_checks else {
            return;
        };
        if phases.fault.is_none() {
            return;
        }
        if phases.serving.is_some() {
            running.release();
        }
        let grace = match is_over {
            true => RECOVERY_TIMEOUT,
            false => Duration::ZERO,
        };
        running.wind_down(grace, &self.site.events);
        let stopped = node_time::timeout(grace, running.stopped());
        self.site.interrupt.run_until_cancelled(stopped).await;
    }

    /// Waits for checks that are still within their budgets, lists the ledgers, and returns the evidence.
    pub(super) async fn finish_checks(&mut self) -> Vec<Line> {
        let Some(mut running) = self.running_checks.take() else {
            return Vec::new();
        };
        if self.record.phases.fault.is_some() {
            let finished = async {
                running.stopped().await;
                running.list_ledgers(RECOVERY_TIMEOUT).await;
            };
            let interrupt = &self.site.interrupt;
            if interrupt.run_until_cancelled(finished).await.is_none() {
                self.record
                    .void(format!("{INTERRUPTED} before its checks had finished"));
            }
        }
        running.into_lines()
    }
}
