//! Sabotage of runs that inject a fault during a command.

use super::*;
use crate::summary::summary;

/// A run in which `regent replace w2` started a second before the fault, with the exit status of each attempt.
fn replaces(evidence: &mut Evidence, statuses: &[i32]) {
    let record = |status: &i32| exited("regent replace w2", *status, "no answer");
    evidence.run.during = statuses.iter().map(record).collect();
    evidence.run.phases.command = Some(Moment(FAULT.0 - S));
    saw(evidence, 1, domain("w2", "destroyed", false));
    saw(evidence, 9, domain("w2", "started", true));
    saw(evidence, 10, node("w2", "Unknown"));
}

/// A command may change other nodes and restart the target. Failures that it causes before the fault do not make the
/// cluster unhealthy.
#[test]
fn a_command_may_change_the_cluster_as_the_fault_strikes() {
    let mut evidence = evidence();
    replaces(&mut evidence, &[0]);
    saw(&mut evidence, 12, domain("m2", "started", true));
    let before = after(Moment(9 * S), 100..900);
    fail_each(&mut evidence, Probe::Read, 1, before);
    let verdict = judge(&evidence);
    assert_passes(&verdict);
    assert!(summary(&verdict).contains("`regent replace w2` succeeded"));

    evidence.run.phases.command = None;
    let verdict = judge(&evidence);
    for reason in [
        "something else changed the cluster: w2 destroyed",
        "the fault did not last: m2 started",
        "the cluster was unhealthy before the fault",
    ] {
        assert_ruling(&verdict, Ruling::Void, reason);
    }
}

#[test]
fn a_command_that_the_fault_struck_has_to_end_well_in_the_end() {
    let mut again = evidence();
    replaces(&mut again, &[4, 0]);
    let verdict = judge(&again);
    assert_passes(&verdict);
    let expected =
        "`regent replace w2` exited with status 4: no answer; it was run again after the fault";
    let text = summary(&verdict);
    assert!(text.contains(expected), "{text}");

    // It fails without the fault, too.
    fails_with("`regent replace w2` exited with status 3", |evidence| {
        replaces(evidence, &[4, 3]);
    });
    // It was over before.
    let reason = "could not confirm that `regent replace w2` was under way";
    is_void_with(reason, |evidence| {
        replaces(evidence, &[0]);
        evidence.run.proofs.push(crate::Proof {
            what: "`regent replace w2` was under way as the fault struck".to_owned(),
            holds: false,
        });
    });
}
