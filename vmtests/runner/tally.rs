//! Prints and counts the results of scenarios.

use std::cmp::Reverse;
use std::error::Error;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use regent::cli::show::duration;
use regent::event::chain;

use crate::harness::cluster::Seen;
use crate::harness::long_suite;
use crate::harness::runner::{Scenario, in_full};

/// A run with at least this many scenarios ends with a table of their times.
const TABLE_FROM: usize = 10;

/// The results of one run. Both lanes add to it.
pub struct Tally {
    /// The scenarios that have a row in the long suite's report.
    long: &'static [Scenario],
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    passed: usize,
    failed: usize,
    skipped: usize,
    times: Vec<(Duration, String)>,
}

impl Tally {
    /// An empty tally.
    pub fn new(long: &'static [Scenario]) -> Self {
        let counts = Mutex::default();
        Self { long, counts }
    }

    /// Runs a scenario, and prints its result and its time. Returns true if it passed.
    pub fn record(&self, name: &str, run: impl FnOnce() -> Seen) -> bool {
        println!("running {name}");
        let begun = Instant::now();
        let result = run().map_err(|error| chain(&*error));
        let took = begun.elapsed();
        let mut counts = self.counts();
        // Only the full form of a scenario counts for the long suite's report.
        if in_full() {
            long_suite::note(self.long, name, took, &result);
        }
        counts.times.push((took, name.to_owned()));
        match &result {
            Ok(seen) => {
                println!("ok      {name} ({}): {seen}", duration(took));
                counts.passed += 1;
            }
            Err(why) => {
                println!("FAILED  {name} ({}): {why}", duration(took));
                counts.failed += 1;
            }
        }
        result.is_ok()
    }

    /// Counts a scenario that this machine cannot run. In CI that is a failure.
    pub fn skip(&self, name: &str, lacking: &str) {
        println!("SKIPPED {name}: this machine {lacking}");
        if regent_testing::skipped::is_failure() {
            println!("with CI=true that is a failure");
            self.counts().failed += 1;
        } else {
            self.counts().skipped += 1;
        }
    }

    /// Counts scenarios that are skipped because `REGENT_VMTEST` is not set.
    pub fn not_requested(&self, scenarios: usize) {
        self.counts().skipped += scenarios;
    }

    /// Counts an error outside any scenario.
    pub fn error(&self, error: &dyn Error) {
        println!("FAILED  {}", chain(error));
        self.counts().failed += 1;
    }

    /// Prints the summary and returns the exit code.
    pub fn finish(&self) -> ExitCode {
        let Counts {
            passed,
            failed,
            skipped,
            mut times,
        } = std::mem::take(&mut *self.counts());
        if times.len() >= TABLE_FROM {
            times.sort_by_key(|(took, _)| Reverse(*took));
            println!("\nscenarios by time:");
            for (took, name) in times {
                println!("{:>12}  {name}", duration(took));
            }
        }
        println!("\n{passed} passed, {failed} failed, {skipped} skipped");
        match failed {
            0 => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
