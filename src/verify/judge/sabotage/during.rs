//! Sabotage of runs that inject a fault during a command.

use super::*;
use crate::OperationRecord;
use crate::summary::summary;

/// A run in which `regent replace w2` started a second before the fault, with the exit status of each attempt.
fn replaces(evidence: &mut Evidence, statuses: &[i32]) {
    let record = |status: &i32| OperationRecord {
        command: "regent replace w2".to_owned(),
        status: Some(*status),
        last_line: "no answer".to_owned(),
    };
    evidence.run.during = statuses.iter().map(record).collect();
    evidence.run.phases.command = Some(Moment(FAULT.0 - S));
    saw(evidence, FAULT.0 + S, domain("w2", "stopped", false));
    saw(evidence, FAULT.0 + 9 * S, domain("w2", "started", true));
    saw(evidence, FAULT.0 + 10 * S, node("w2", "Unknown"));
}

/// A command may change other nodes and restart the target. Failures that it causes before the fault do not make the
/// cluster unhealthy.
#[test]
fn a_command_may_change_the_cluster_as_the_fault_strikes() {
    let mut evidence = evidence();
    replaces(&mut evidence, &[0]);
    saw(
        &mut evidence,
        FAULT.0 + 12 * S,
        domain("m2", "started", true),
    );
    fail_each(&mut evidence, Probe::Read, 1, (Moment(9 * S), 100, 900));
    let verdict = judge(&evidence);
    assert_eq!(verdict.verdict, Ruling::Pass, "{:?}", verdict.reasons);
    assert!(summary(&verdict).contains("`regent replace w2` succeeded"));

    evidence.run.phases.command = None;
    let verdict = judge(&evidence);
    assert_eq!(verdict.verdict, Ruling::Void);
    for reason in [
        "something else changed the cluster: w2 stopped",
        "the fault did not last: m2 started",
        "the cluster was unhealthy before the fault",
    ] {
        let said = verdict.reasons.iter().any(|said| said.contains(reason));
        assert!(said, "{reason} in {:?}", verdict.reasons);
    }
}

#[test]
fn a_command_that_the_fault_struck_has_to_end_well_in_the_end() {
    let mut again = evidence();
    replaces(&mut again, &[4, 0]);
    let verdict = judge(&again);
    assert_eq!(verdict.verdict, Ruling::Pass, "{:?}", verdict.reasons);
    let told =
        "`regent replace w2` exited with status 4: no answer; it was run again after the fault";
    assert!(summary(&verdict).contains(told), "{}", summary(&verdict));

    each(&[
        (
            "it fails without the fault, too",
            |evidence| replaces(evidence, &[4, 3]),
            Ruling::Fail,
            "`regent replace w2` exited with status 3",
        ),
        (
            "it was over before",
            |evidence| {
                replaces(evidence, &[0]);
                evidence.run.proofs.push(crate::Proof {
                    what: "`regent replace w2` was under way as the fault struck".to_owned(),
                    holds: false,
                });
            },
            Ruling::Void,
            "could not confirm that `regent replace w2` was under way",
        ),
    ]);
}
