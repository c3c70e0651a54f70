//! Sabotage of runs with half-open connections, and the allowances for them.

use super::*;

/// Delays every watch event until `seconds` after the fault.
fn silence(evidence: &mut Evidence, seconds: u64) {
    let silent = FAULT..FAULT.after(Duration::from_secs(seconds));
    for delivery in &mut evidence.history.deliveries {
        if silent.contains(&delivery.at) {
            delivery.at = silent.end;
        }
    }
}

/// Makes a fully sent request hang for `seconds`.
fn hang(evidence: &mut Evidence, seconds: u64) {
    samples(evidence, Probe::Write, (FAULT, 200, 260), |_, sample| {
        sample.end = sample.start.after(Duration::from_secs(seconds));
        sample.outcome = Outcome::Timeout;
    });
}

/// Only a fault that leaves half-open connections allows watches and requests to hang, and only until the client
/// timeout.
#[test]
fn case_half_open() {
    let mut lost = evidence();
    lost.run.fault.half_open = true;
    silence(&mut lost, 10);
    hang(&mut lost, 10);
    let verdict = judge(&lost);
    assert_eq!(verdict.verdict, Ruling::Pass, "{:?}", verdict.reasons);
    for budget in [Budget::WatchGap, Budget::HangingRequests] {
        let mut checks = verdict.budgets.iter();
        let check = checks.find(|check| check.budget == budget).unwrap();
        assert_eq!(check.limit_ms, 12_000, "{budget:?}");
    }
    each(&[
        (
            "watches are silent for as long after another fault",
            |evidence| silence(evidence, 10),
            Ruling::Fail,
            "longest gap of the watch: 10.",
        ),
        (
            "a request hangs for as long after another fault",
            |evidence| hang(evidence, 10),
            Ruling::Fail,
            "longest hanging request: 10.",
        ),
        (
            "watches are silent for longer than their timeout",
            |evidence| {
                evidence.run.fault.half_open = true;
                silence(evidence, 13);
            },
            Ruling::Fail,
            "longest gap of the watch: 13.",
        ),
        (
            "no node takes over the address",
            |evidence| {
                evidence.run.fault.half_open = true;
                fail_each(evidence, Probe::NewConnection, 1, (FAULT, 0, 10_000));
            },
            Ruling::Fail,
            "outage of new connections",
        ),
    ]);
}
