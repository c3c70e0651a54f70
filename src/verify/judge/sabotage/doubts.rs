//! What makes a passing run void must not hide a failure that it cannot have caused.

use super::*;
use crate::fixture::{cell_with, fail_requests};
use crate::workload_impact::fixture::{affected, lose_api};

type Spoil = fn(&mut Evidence);

fn stop_probe_pod(evidence: &mut Evidence, node: &str) {
    let requests = &mut evidence.inside;
    requests.retain(|request| request.node.as_str() != node || request.start < FAULT);
}

/// The load generator starts no request for 3 s.
fn pause_load(evidence: &mut Evidence) {
    let paused = after(HEAL, 5000..8000);
    for sample in &mut evidence.samples {
        if paused.contains(&sample.scheduled) {
            let took = sample.end.since(sample.start);
            (sample.start, sample.end) = (paused.end, paused.end.after(took));
        }
    }
}

/// Some reads before the fault take 1.3 s each.
fn slow_baseline(evidence: &mut Evidence) {
    let period = FAULT.before(Duration::from_secs(3))..FAULT.before(Duration::from_secs(2));
    for sample in requests(evidence, Probe::Read, period) {
        sample.end = sample.start.after(Duration::from_millis(1300));
    }
}

fn slow_baseline_of_pods(evidence: &mut Evidence) {
    let period = FAULT.before(Duration::from_secs(3))..FAULT.before(Duration::from_secs(2));
    for request in pod_requests(evidence, None, Dependency::ClusterDns, period) {
        request.end = request.start.after(Duration::from_millis(1300));
    }
}

fn lose_log(evidence: &mut Evidence, node: &str) {
    let requests = &mut evidence.inside;
    requests.retain(|request| request.node.as_str() != node);
    let why = format!("cannot read the log of the probe pod on {node}: no such file");
    evidence.run.void(why);
}

fn brief_outage(evidence: &mut Evidence) {
    fail_each(evidence, Probe::Read, 1, after(FAULT, 0..8000));
}

fn outage_until_the_revert(evidence: &mut Evidence) {
    fail_requests(evidence, Probe::Read, FAULT..HEAL, Outcome::Closed);
}

fn lost_node(evidence: &mut Evidence) {
    (evidence.run.phases.ready, evidence.run.phases.serving) = (None, None);
}

#[test]
fn a_node_that_stops_by_itself_fails_the_run() {
    for change in ["stopped", "crashed"] {
        let verdict = sabotaged(|evidence| {
            saw(evidence, 11, domain("m3", "shutdown", true));
            saw(evidence, 12, domain("m3", change, false));
            lose_log(evidence, "m3");
            brief_outage(evidence);
        });
        let reason = format!("m3 {change} by itself 12.0 s after the fault");
        assert_ruling(&verdict, Ruling::Fail, &reason);
        assert_ruling(&verdict, Ruling::Fail, "outage of reads");
        assert_eq!(grade(&verdict), Grade::NeedsHelp);
    }
    fails_with("w1 stopped by itself", |evidence| {
        saw(evidence, 12, domain("w1", "stopped", false));
        saw(evidence, 13, domain("w1", "started", true));
    });
    // The fault was to leave its node running.
    fails_with("m2 stopped by itself", |evidence| {
        "memory-pressure".clone_into(&mut evidence.run.fault.kind);
    });
}

/// Servers send no lifecycle events. The node is Ready again at the end, but its probe pod has been evicted.
#[test]
fn a_server_that_the_fault_takes_down_for_a_while_fails_the_run() {
    fails_with("w1 was not hit but became NotReady", |evidence| {
        saw(evidence, 25, node("w1", "Unknown"));
        saw(evidence, 45, node("w1", "True"));
        lose_log(evidence, "w1");
    });
}

#[test]
fn a_run_that_somebody_spoilt_still_lists_what_it_missed() {
    // What libvirt may report first for a virtual machine, and for a container.
    for first in [
        domain("m3", "shutdown", true),
        domain("m3", "stopped", false),
        domain("m3", "destroyed", false),
    ] {
        let verdict = sabotaged(|evidence| {
            saw(evidence, 11, first);
            saw(evidence, 12, domain("m3", "destroyed", false));
            outage_until_the_revert(evidence);
        });
        assert_ruling(&verdict, Ruling::Void, "outage of reads");
        let reasons = verdict.reasons.concat();
        assert!(!reasons.contains("by itself"));
        assert_eq!(reasons.matches("m3 destroyed").count(), 1);
    }
}

#[test]
fn a_missing_measurement_does_not_hide_a_missed_budget() {
    let omissions: [Spoil; 5] = [
        |it| stop_probe_pod(it, "w1"),
        |it| lose_log(it, "w1"),
        |it| it.history.covered[2].watched = false,
        |it| _ = it.run.budgets_ms.insert(Budget::InformerStaleness, 2000),
        |evidence| {
            *evidence = affected("serviceOutage: 1h");
            lose_api(evidence, 55);
        },
    ];
    for omit in omissions {
        let void = sabotaged(omit);
        assert_eq!(void.verdict, Ruling::Void, "{:?}", void.reasons);
        let failed = sabotaged(|evidence| {
            omit(evidence);
            brief_outage(evidence);
        });
        assert_ruling(&failed, Ruling::Fail, "outage of reads");
        assert_eq!(failed.reasons[1..], void.reasons);
    }
}

#[test]
fn uncertain_times_hide_only_an_outage_that_ended_by_itself() {
    let doubts: [Spoil; 5] = [
        pause_load,
        slow_baseline,
        slow_baseline_of_pods,
        |it| it.run.proofs[1].holds = false,
        |it| it.run.void("cannot check whether the fault lasted on m2"),
    ];
    let endless = |it: &mut Evidence| fail_requests(it, Probe::Read, HEAL.., Outcome::Closed);
    let failures: [(Spoil, _); 4] = [
        (brief_outage, Ruling::Void),
        (outage_until_the_revert, Ruling::Fail),
        (endless, Ruling::Fail),
        (lost_node, Ruling::Fail),
    ];
    for doubt in doubts {
        for (fail, ruling) in failures {
            let verdict = sabotaged(|evidence| {
                fail(evidence);
                doubt(evidence);
            });
            assert_eq!(verdict.verdict, ruling, "{:?}", verdict.reasons);
        }
    }
}

#[test]
fn an_outage_that_began_before_the_fault_is_not_its_doing() {
    is_void_with("unhealthy before the fault", |evidence| {
        let period = FAULT.before(Duration::from_secs(2))..HEAL;
        fail_requests(evidence, Probe::Read, period, Outcome::Closed);
    });
}

/// Requests that are in flight when this host stands still time out, and the revert is due when it goes on.
#[test]
fn a_host_that_stands_still_until_the_revert_fails_no_run() {
    is_void_with("the load generator stalled", |evidence| {
        let paused = after(FAULT, 10_000..30_000);
        let samples = &mut evidence.samples;
        samples.retain(|sample| !paused.contains(&sample.start));
        for sample in requests(evidence, Probe::Read, after(FAULT, 9900..10_000)) {
            (sample.end, sample.outcome) = (HEAL, Outcome::Timeout);
        }
    });
}

#[test]
fn a_run_with_a_doubt_can_fail_a_cell_but_not_pass_it() {
    let verdict = sabotaged(|evidence| {
        stop_probe_pod(evidence, "w1");
        outage_until_the_revert(evidence);
    });
    for (expect, word) in [
        ("returns", "void"),
        ("survives", "returns, WORSE than survives"),
    ] {
        let mut cell = cell_with(&format!("expect: {expect}"));
        cell.note(&verdict, Duration::ZERO);
        assert_eq!(cell.word(), word);
    }
}
