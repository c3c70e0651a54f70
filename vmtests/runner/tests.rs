//! Tests of the runner and of the journeys' tables. They need no lab.

mod journeys;

use std::cell::Cell;
use std::process::{Command, ExitCode};
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::journey::Journey;
use super::lanes::{self, Machine};
use super::tally::{Tally, junit_has_every_result};
use crate::harness::check::{Result, equal, expect};
use crate::harness::process::printed;
use crate::harness::verdicts::judge;

/// Long enough for a thread to proceed if it is wrongly left unblocked.
const MOMENT: Duration = Duration::from_millis(100);

/// Bounds a wait that ends at once unless the code is broken.
const TIMEOUT: Duration = Duration::from_secs(60);

pub fn run(all: &[Journey]) -> ExitCode {
    let tally = Tally::new(None);
    macro_rules! run {
        ($($test:ident($($argument:ident)?),)+) => { $(tally.record("runner", stringify!($test), || $test($($argument)?));)+ };
    }
    use journeys::{
        a_failure_ends_a_sequential_journey, a_journeys_name_selects_no_other_step,
        a_kept_journey_resumes_at_its_failure, a_step_brings_the_steps_that_it_builds_on,
        an_independent_step_starts_from_the_saved_state, every_capability_has_its_proof,
        names_are_unique, the_long_suite_splits_into_half_hours,
        the_page_of_what_is_tested_is_current, the_second_lane_starts_beside_the_longest_tail,
    };
    run! {
        only_void_runs_are_retried(),
        a_retry_runs_alone(),
        lanes_overlap_once_started(),
        a_closed_pipe_is_no_panic(),
        junit_has_every_result(),
        a_failure_ends_a_sequential_journey(),
        an_independent_step_starts_from_the_saved_state(),
        a_kept_journey_resumes_at_its_failure(),
        a_step_brings_the_steps_that_it_builds_on(),
        a_journeys_name_selects_no_other_step(),
        the_second_lane_starts_beside_the_longest_tail(),
        names_are_unique(all),
        the_long_suite_splits_into_half_hours(all),
        every_capability_has_its_proof(all),
        the_page_of_what_is_tested_is_current(all),
    }
    tally.finish()
}

/// Runs [`judge`] on a command that prints these rulings in turn. Returns the final ruling and the number of runs.
fn judge_in_turn(rulings: &[&str], verdict: &Value) -> Result<(String, usize)> {
    let runs = Cell::new(0);
    let verdict = judge(|| {
        let mut verdict = verdict.clone();
        let ruling = rulings.get(runs.replace(runs.get() + 1));
        verdict["verdict"] = json!(ruling.ok_or("too many runs")?);
        let mut echo = Command::new("echo");
        echo.arg(verdict.to_string());
        Ok(echo)
    })?;
    let ruling = verdict["verdict"].as_str().ok_or("no ruling")?;
    Ok((ruling.to_owned(), runs.get()))
}

fn only_void_runs_are_retried() -> Result {
    let reasons = ["a test of the retries"];
    let no_fault = json!({"reasons": reasons});
    let fault = json!({"reasons": reasons, "phases": {"fault_us": 1}});
    let operation = json!({"phases": {"fault_us": 1}, "operation": {"status": 0}});
    let cases: [(&[&str], _, _, _); 8] = [
        (&["pass"], &fault, "pass", 1),
        (&["fail", "pass"], &fault, "fail", 1),
        (&["fail", "pass"], &no_fault, "fail", 1),
        (&["void", "pass"], &no_fault, "pass", 2),
        (&["void", "void", "pass"], &fault, "pass", 3),
        (&["void", "fail", "pass"], &fault, "fail", 2),
        (&["void", "void", "void", "pass"], &fault, "void", 3),
        (&["void", "pass"], &operation, "void", 1),
    ];
    for (rulings, verdict, ruling, runs) in cases {
        let seen = judge_in_turn(rulings, verdict)?;
        expect(
            seen == (ruling.to_owned(), runs),
            format!("{rulings:?} ends as {ruling} after {runs} runs, not {seen:?}"),
        )?;
    }
    Ok(())
}

/// Exclusive use waits for a running scenario, and holds back the next one.
fn a_retry_runs_alone() -> Result {
    let machine = Machine::new();
    let (log, events) = mpsc::channel();
    let (retrying, other) = (machine.share(), machine.share());
    thread::scope(|scope| -> Result {
        scope.spawn(|| {
            thread::sleep(MOMENT);
            let _ = log.send("the other scenario ends");
            drop(other);
        });
        let exclusive = machine.exclusive();
        log.send("the retry starts")?;
        scope.spawn(|| {
            let _next = machine.share();
            let _ = log.send("the next scenario starts");
        });
        thread::sleep(MOMENT);
        log.send("the retry ends")?;
        drop((exclusive, retrying));
        Ok(())
    })?;
    let events: Vec<_> = events.try_iter().collect();
    let expected = [
        "the other scenario ends",
        "the retry starts",
        "the retry ends",
        "the next scenario starts",
    ];
    equal(events, expected)
}

/// The second lane waits for its signal, and then works while the first job still runs.
fn lanes_overlap_once_started() -> Result {
    let (start, started) = mpsc::channel();
    let (second_ran, second) = mpsc::channel();
    let seen = Mutex::new(None);
    let jobs = vec![Some((start, second)), None];
    lanes::run(jobs, Some(started), |job| match job {
        Some((start, second)) => {
            let early = second.recv_timeout(MOMENT).is_ok();
            drop(start);
            let overlapped = second.recv_timeout(TIMEOUT).is_ok();
            if let Ok(mut seen) = seen.lock() {
                *seen = Some((early, overlapped));
            }
        }
        None => second_ran.send(()).unwrap_or_default(),
    })?;
    equal(seen.into_inner()?, Some((false, true)))
}

fn a_closed_pipe_is_no_panic() -> Result {
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    let mut list = Command::new(std::env::current_exe()?);
    let output = list
        .args(["--suite", "ci", "--list"])
        .stdout(writer)
        .output()?;
    expect(output.status.success(), printed(&output))
}
