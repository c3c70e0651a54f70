//! Records the user's workloads during a run.

use std::time::{Duration, Instant};

use super::{RECOVERY_TIMEOUT, Run};
use crate::workload_impact::{Line, Watches, WorkloadBudgetCheck, of_unfinished_run};

/// The interval between two checks of whether the user's Services are back.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Run<'_> {
    /// Starts the watches. Returns None, with the reason in the record, if a budget names a Service that does not exist.
    pub(super) async fn watch_workloads(&mut self) -> Option<Watches> {
        let clock = self.recorder.clock;
        let watches = Watches::start(&self.endpoint, clock, &self.site.interrupt).await;
        // A command may create the Service.
        let has_command = self.operation.or(self.during).is_some();
        let named = self.record.workload_budgets.named_services();
        let missing = named.filter(|name| !has_command && watches.lacks_service(name));
        let missing: Vec<_> = missing.collect();
        for name in &missing {
            let why = WorkloadBudgetCheck::NO_SUCH_SERVICE;
            self.record
                .void(format!("budgets.services names {name}, but {why}"));
        }
        missing.is_empty().then_some(watches)
    }

    /// Returns the recording. An application may start more slowly than its node, so this first waits for what
    /// must recover: for a minute, or until the longest budget has passed.
    pub(super) async fn workloads(&self, watches: Watches) -> Vec<Line> {
        let (record, began) = (&self.record, Instant::now());
        let (budget, now) = (record.workload_budgets.longest(), self.recorder.clock.now());
        let spent = now.since(record.phases.origin());
        let of_budget = budget.unwrap_or_default().saturating_sub(spent);
        let timeout = of_budget.max(RECOVERY_TIMEOUT);
        loop {
            let lines = watches.lines();
            let is_over = node_time::since(began) >= timeout || self.site.interrupt.is_cancelled();
            if is_over
                || !of_unfinished_run(record, &self.recorder.all(), &lines)
                    .is_some_and(|it| it.is_recovering())
            {
                return lines;
            }
            self.pause(CHECK_INTERVAL).await;
        }
    }
}
