//! Sabotage of runs that judge a command instead of a fault.

use regent_model::config::{Budgets, Tuning};

use super::*;
use crate::OperationRecord;
use crate::budget::limits_of_operation;

fn limits(budget: Duration) -> BTreeMap<Budget, u64> {
    limits_of_operation(&Budgets::of(Tuning::Fast), budget)
}

/// A run in which `regent up` replaces m2, with the same outages as the good run.
fn replaced(evidence: &mut Evidence) {
    let run = &mut evidence.run;
    run.fault.kind = "during".to_owned();
    run.fault.node = None;
    run.operation = Some(exited("regent up", 0, "the cluster is up"));
    (run.phases.heal, run.phases.ready, run.phases.serving) = (None, None, None);
    run.budgets_ms = limits(Duration::from_secs(2));
    evidence.inside.retain(|request| request.good());
    saw(evidence, 1, domain("m2", "stopped", false));
    saw(evidence, 9, domain("m2", "started", true));
    saw(evidence, 10, node("m2", "Unknown"));
}

fn operation(evidence: &mut Evidence) -> &mut OperationRecord {
    replaced(evidence);
    evidence.run.operation.as_mut().unwrap()
}

#[test]
fn a_command_that_costs_too_much_fails() {
    let mut good = evidence();
    replaced(&mut good);
    let verdict = judge(&good);
    assert_passes(&verdict);
    assert_eq!(verdict.operation, good.run.operation);

    // The command fails.
    fails_with("`regent up` exited with status 4: error: m2", |evidence| {
        let operation = operation(evidence);
        (operation.status, operation.last_line) = (Some(4), "error: m2".to_owned());
    });
    // The command is not run to its end.
    fails_with("did not finish", |evidence| {
        operation(evidence).status = None;
    });
    // Reads fail for longer than the budget, long after the beginning.
    fails_with("outage of reads: 4.", |evidence| {
        replaced(evidence);
        fail_each(evidence, Probe::Read, 1, after(FAULT, 20_000..23_000));
    });
    // Half of the requests fail for longer than the budget.
    fails_with("outage of writes", |evidence| {
        replaced(evidence);
        fail_each(evidence, Probe::Write, 2, after(FAULT, 20_000..24_000));
    });
    // A request fails where none may.
    fails_with("outage of writes", |evidence| {
        replaced(evidence);
        evidence.run.budgets_ms = limits(Duration::ZERO);
    });
    // A node that the command did not touch is not Ready.
    fails_with("w1 was not hit but became NotReady", |evidence| {
        replaced(evidence);
        saw(evidence, 12, node("w1", "Unknown"));
    });
    // An acknowledged write is gone.
    fails_with("acknowledged writes lost: 1", |evidence| {
        replaced(evidence);
        let name = settled(&mut evidence.history, 100);
        let stored = evidence.history.stored.as_mut().unwrap();
        stored.retain(|stored| stored.name != name);
    });
    // The cluster is not well afterwards.
    fails_with("the cluster did not recover: etcd: no quorum", |evidence| {
        replaced(evidence);
        evidence.run.after = Some(vec!["etcd: no quorum".to_owned()]);
    });
    // No health check afterwards.
    fails_with("health was not checked", |evidence| {
        replaced(evidence);
        evidence.run.after = None;
    });
    // Half of one node's DNS questions go unanswered, late in a long command.
    let reason = "cluster DNS: 33 % of the requests from w2 failed or were slow in the worst 30 s of the command";
    fails_with(reason, |evidence| {
        replaced(evidence);
        let late = after(FAULT, 30_000..50_000);
        let lookups = pod_requests(evidence, Some("w2"), Dependency::ClusterDns, late);
        lookups.step_by(2).for_each(time_out);
    });
    // The load stops half-way.
    is_void_with("the load was too low", |evidence| {
        replaced(evidence);
        let half = Moment(FAULT.0 + 20 * S);
        evidence.samples.retain(|sample| sample.scheduled < half);
    });
}

/// Upgrades w1 in place, which takes 4 s and stops no domain. It is Ready again at second `back`, if ever.
fn upgraded(evidence: &mut Evidence, back: Option<u64>) {
    let work = |under_way| Occurrence::Work {
        node: "w1".to_owned(),
        under_way,
    };
    let mut events = vec![(11, work(true)), (12, node("w1", "Unknown"))];
    if let Some(back) = back {
        events.extend([(back, node("w1", "True")), (15, work(false))]);
    }
    events.sort_by_key(|(second, _)| *second);
    for (second, what) in events {
        saw(evidence, second, what);
    }
}

#[test]
fn a_node_is_no_bystander_during_its_in_place_upgrade() {
    let mut good = evidence();
    replaced(&mut good);
    upgraded(&mut good, Some(14));
    assert_eq!(judge(&good).reasons, [""; 0]);

    let suffered = "w1 was not hit but became NotReady";
    // A node that is worked on never comes back.
    fails_with(suffered, |evidence| {
        replaced(evidence);
        upgraded(evidence, None);
    });
    // A node is used again before it is back.
    fails_with(suffered, |evidence| {
        replaced(evidence);
        upgraded(evidence, Some(16));
    });
    // regent works on a node while a fault is judged.
    fails_with(suffered, |evidence| upgraded(evidence, Some(14)));
}

/// An upgrade recreates every node and loses the probe pods' logs. The verdict notes that; for a fault it would be
/// void.
#[test]
fn a_command_that_recreates_every_node_is_judged_by_external_probes() {
    let mut evidence = evidence();
    replaced(&mut evidence);
    for node in evidence.run.inside.clone() {
        saw(&mut evidence, 12, domain(node.as_str(), "stopped", false));
    }
    evidence.inside.clear();
    let verdict = judge(&evidence);
    assert_passes(&verdict);
    let weakness = verdict.fault.weakness.unwrap();
    assert!(
        weakness.starts_with("the page cache survives; every node"),
        "{weakness}"
    );

    evidence.run.inside.clear();
    let verdict = judge(&evidence);
    assert_eq!(verdict.verdict, Ruling::Void, "{:?}", verdict.reasons);
}

/// Two failures half a minute apart are two short outages, not one long one.
#[test]
fn a_long_command_is_no_long_outage() {
    let mut evidence = evidence();
    replaced(&mut evidence);
    for second in [15_000, 45_000] {
        let period = after(FAULT, second..second + 300);
        fail_each(&mut evidence, Probe::NewConnection, 1, period);
    }
    let verdict = judge(&evidence);
    assert_passes(&verdict);
    let report = &verdict.probes[&Probe::NewConnection];
    assert!((300.0..1000.0).contains(&report.outage_ms), "{report:?}");
}
