//! Tests of the runner itself. They need no lab, and run in place of the scenarios when `REGENT_VMTEST` is not set.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::lanes::{self, Machine};
use crate::harness::program::judged;
use crate::harness::tally::Tally;
use crate::harness::turn::Turn;
use crate::scenarios;
use crate::scenarios::expect;
use crate::scenarios::soak;

/// Long enough for a thread to proceed if it is wrongly left unblocked.
const MOMENT: Duration = Duration::from_millis(100);

/// Bounds a wait that ends at once unless the code is broken.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs every test.
pub fn run(tally: &Tally) {
    tally.record("no_scenario_is_lost", no_scenario_is_lost);
    tally.record("only_void_runs_are_retried", only_void_runs_are_retried);
    tally.record("a_retry_runs_alone", a_retry_runs_alone);
    tally.record("lanes_overlap_once_started", lanes_overlap_once_started);
    tally.record("a_closed_pipe_is_no_panic", a_closed_pipe_is_no_panic);
    tally.record("runners_take_turns", runners_take_turns);
}

fn runners_take_turns() -> Seen {
    let file = tempfile::NamedTempFile::new()?;
    let first = Turn::try_lock(file.reopen()?)?;
    let second = Turn::try_lock(file.reopen()?)?;
    expect(first.is_some() && second.is_none(), "one turn at a time")?;
    drop(first);
    let next = Turn::try_lock(file.reopen()?)?;
    expect(next.is_some(), "a turn after the first has ended")?;
    Ok("the second runner waits".to_owned())
}

/// Every released scenario is in CI or in the long suite. A new scenario that is in neither fails `just check` through
/// the `dead_code` lint.
fn no_scenario_is_lost() -> Seen {
    let all = scenarios::ALL.iter().chain(soak::ALL);
    let listed: BTreeSet<_> = all.map(|scenario| scenario.name).collect();
    let released: BTreeSet<_> = include_str!("released-scenarios.txt").lines().collect();
    let lost: Vec<_> = released.difference(&listed).collect();
    expect(
        lost.is_empty(),
        format!("in CI or the long suite: {lost:?}"),
    )?;
    Ok(format!("{} scenarios", listed.len()))
}

/// Runs [`judged`] on a command that prints these rulings in turn. Returns the final ruling and the number of runs.
fn judge(rulings: &[&str], verdict: &Value) -> Result<(String, usize)> {
    let runs = Cell::new(0);
    let verdict = judged(|| {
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

fn only_void_runs_are_retried() -> Seen {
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
        let seen = judge(rulings, verdict)?;
        expect(
            seen == (ruling.to_owned(), runs),
            format!("{rulings:?} ends as {ruling} after {runs} runs, not {seen:?}"),
        )?;
    }
    Ok(format!("{} sequences of rulings", cases.len()))
}

/// Exclusive use waits for a running scenario, and holds back the next one.
fn a_retry_runs_alone() -> Seen {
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
    expect(events == expected, format!("{expected:?}, not {events:?}"))?;
    Ok(events.join(", "))
}

/// The second lane waits for its signal, and then works while the first job still runs.
fn lanes_overlap_once_started() -> Seen {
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
    let seen = seen.into_inner()?;
    expect(
        seen == Some((false, true)),
        format!("not early, and overlapping: {seen:?}"),
    )?;
    Ok("two jobs at once".to_owned())
}

fn a_closed_pipe_is_no_panic() -> Seen {
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    let mut list = Command::new(std::env::current_exe()?);
    let output = list.arg("--list").stdout(writer).output()?;
    expect(
        output.status.success(),
        crate::harness::process::said(&output),
    )?;
    Ok("`--list` into a closed pipe".to_owned())
}
