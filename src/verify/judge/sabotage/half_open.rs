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
    for sample in requests(evidence, Probe::Write, after(FAULT, 200..260)) {
        sample.end = sample.start.after(Duration::from_secs(seconds));
        sample.outcome = Outcome::Timeout;
    }
}

/// Only a fault that leaves half-open connections allows watches and requests to hang, and only until the client
/// timeout.
#[test]
fn half_open_connections_may_hang_until_their_timeout() {
    let mut lost = evidence();
    lost.run.fault.half_open = true;
    silence(&mut lost, 10);
    hang(&mut lost, 10);
    let verdict = judge(&lost);
    assert_passes(&verdict);
    for budget in [Budget::WatchGap, Budget::HangingRequests] {
        let mut checks = verdict.budgets.iter();
        let check = checks.find(|check| check.budget == budget).unwrap();
        assert_eq!(check.limit_ms, 12_000, "{budget:?}");
    }
    // Watches are silent for as long after another fault.
    fails_with("longest gap of the watch: 10.", |evidence| {
        silence(evidence, 10);
    });
    // A request hangs for as long after another fault.
    fails_with("longest hanging request: 10.", |evidence| {
        hang(evidence, 10);
    });
    // Watches are silent for longer than their timeout.
    fails_with("longest gap of the watch: 13.", |evidence| {
        evidence.run.fault.half_open = true;
        silence(evidence, 13);
    });
    // No node takes over the address.
    fails_with("outage of new connections", |evidence| {
        evidence.run.fault.half_open = true;
        fail_each(evidence, Probe::NewConnection, 1, after(FAULT, 0..10_000));
    });
}
