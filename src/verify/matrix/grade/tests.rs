use super::*;
use crate::evidence::{Evidence, Workload};
use crate::fixture::{
    FAULT, HEAL, assert_contains, cell_with, evidence, exited, fail_requests, judged, node,
    observed, pod_requests, time_out,
};
use crate::history::How;
use crate::in_cluster_probes::Dependency;
use crate::judge::judge;
use crate::matrix::{DEFAULT, Figures, Matrix, TWINS};
use crate::report::compare;
use crate::sample::{Outcome, Probe};
use crate::summary::headline;

/// An exceeded budget is an outage of the measured length. A lost write is worse than any outage.
#[test]
fn a_grade_is_what_a_verdict_amounts_to() {
    let mut verdict = judge(&evidence());
    assert_eq!(Grade::of(&verdict), Some(Grade::Survives));
    verdict.verdict = Ruling::Fail;
    verdict.budgets[0].held = false;
    verdict.budgets[0].measured_ms = Some(4200.0);
    let time = Limit(Duration::from_millis(4200));
    assert_eq!(Grade::of(&verdict), Some(Grade::Outage(time)));
    verdict.budgets[0].measured_ms = None;
    assert_eq!(Grade::of(&verdict), Some(Grade::Returns));
    verdict.ledger.lost_names.push("w1".to_owned());
    assert_eq!(Grade::of(&verdict), Some(Grade::Breaks));
    verdict.ledger.lost_names.clear();
    verdict.verdict = Ruling::Void;
    assert_eq!(Grade::of(&verdict), None);
}

/// A worse result may be the host's fault, so the cell is repeated. An expected result would hold on an idle host too.
#[test]
fn a_cell_that_is_as_expected_in_spite_of_a_busy_host_is_done() {
    let noted = |expect: &str, spoil: fn(&mut Evidence)| {
        let mut evidence = evidence();
        evidence.run.tester.stolen_share = 0.15;
        let outage = FAULT..FAULT.after(Duration::from_secs(20));
        fail_requests(&mut evidence, Probe::Read, outage, Outcome::Closed);
        spoil(&mut evidence);
        let verdict = judge(&evidence);
        assert_eq!(verdict.verdict, Ruling::Void);
        let mut cell = cell_with(&format!("expect: {expect}"));
        cell.note(&verdict, Duration::from_secs(60));
        (cell.word(), cell.figures.is_some())
    };
    let (shown, open) = (("back after 20.0 s".into(), true), ("void".into(), false));
    assert_eq!(noted("returns", |_| ()), shown);
    assert_eq!(noted("12s", |_| ()), open);
    assert_eq!(
        noted("returns", |evidence| evidence.run.proofs.clear()),
        open
    );
}

/// The grade of a run that fails.
fn graded(spoil: fn(&mut Evidence)) -> Grade {
    let verdict = judged(spoil);
    assert_eq!(verdict.verdict, Ruling::Fail, "{:?}", verdict.reasons);
    Grade::of(&verdict).unwrap()
}

/// No budget catches this, because some queries succeed.
#[test]
fn half_dead_dns_is_an_outage_of_half_the_time() {
    let grade = graded(|evidence| {
        let dead = FAULT..FAULT.after(Duration::from_secs(20));
        let lookups = pod_requests(evidence, Some("w2"), Dependency::ClusterDns, dead);
        lookups.step_by(2).for_each(time_out);
    });
    assert_eq!(grade, Grade::Outage(Limit::seconds(10)));
}

/// An outage that ends with the fault has no duration of its own, and a bystander that recovers needs no help.
#[test]
fn an_outage_until_the_revert_is_graded_returns() {
    let unserved = graded(|evidence| {
        fail_requests(evidence, Probe::Read, FAULT..HEAL, Outcome::Closed);
    });
    assert_eq!(unserved, Grade::Returns);
    let suffered = graded(|evidence| {
        for (second, ready) in [(20, "Unknown"), (35, "True")] {
            let at = FAULT.after(Duration::from_secs(second));
            evidence.events.push(observed(at, node("w2", ready)));
        }
    });
    assert!(suffered < Grade::Returns, "{suffered}");
    // A restarted API server cannot resume a watch from an earlier resource version.
    let relisted = graded(|evidence| evidence.history.deliveries[40].how = How::Relisted);
    assert!(relisted < Grade::Returns, "{relisted}");
}

/// The same holds for in-cluster probes, and for a lost worker's pods that could not be rescheduled.
#[test]
fn an_in_cluster_outage_until_the_revert_is_graded_returns() {
    let silent = graded(|evidence| {
        let dead = FAULT..HEAL.after(Duration::from_secs(2));
        pod_requests(evidence, None, Dependency::ClusterDns, dead).for_each(time_out);
    });
    assert_eq!(silent, Grade::Returns);
    let homeless = graded(|evidence| evidence.run.workload = Some(Workload { replicas: 2 }));
    assert_eq!(homeless, Grade::Returns);
}

/// The figures show the endless outage, not the short one during the fault.
#[test]
fn an_endless_outage_after_the_revert_needs_help() {
    let lost = |evidence: &mut Evidence| {
        let from = HEAL.after(Duration::from_secs(5));
        fail_requests(evidence, Probe::NewConnection, from.., Outcome::Connect);
    };
    assert_eq!(graded(lost), Grade::NeedsHelp);
    let verdict = judged(lost);
    let text = headline(&verdict);
    assert_contains(&text, "an outage with no end (new connections)");
    let figures = Figures::of(&verdict, Duration::ZERO).unwrap();
    assert_eq!(figures.outage_ms, None);
    let row = "new connections: outage              no end";
    let comparison = compare([&verdict, &verdict]).text();
    assert_contains(&comparison, row);
}

/// A command that the fault disrupts must succeed, at the latest when it is repeated.
#[test]
fn a_command_that_never_succeeds_needs_help() {
    let ended = |statuses: &[i32]| {
        let mut evidence = evidence();
        let record = |status: &i32| exited("regent backup", *status, "");
        evidence.run.during = statuses.iter().map(record).collect();
        Grade::of(&judge(&evidence))
    };
    assert_eq!(ended(&[0]), Some(Grade::Survives));
    assert_eq!(ended(&[4, 0]), Some(Grade::Survives));
    assert_eq!(ended(&[4, 4]), Some(Grade::NeedsHelp));
}

/// With a hold of 10 s, an outage of 9.6 s would be graded as worse than `10s`.
#[test]
fn built_in_holds_outlast_their_expected_outages() {
    for text in [DEFAULT, TWINS] {
        for cell in Matrix::wanted(text, "m.yaml".into()).unwrap().cells {
            assert_eq!(cell.too_short(), None, "{}", cell.words());
        }
    }
}

#[test]
fn a_cell_that_may_have_failed_by_its_hold_says_so() {
    let mut evidence = evidence();
    fail_requests(&mut evidence, Probe::Read, FAULT..HEAL, Outcome::Closed);
    let added_to = |evidence: &Evidence, keys: &str| {
        let verdict = judge(evidence);
        let mut cell = cell_with(keys);
        cell.note(&verdict, Duration::from_secs(60));
        assert!(cell.word().starts_with("returns, WORSE"), "{}", cell.word());
        cell.reasons()[verdict.reasons.len()..].concat()
    };
    let added = |keys| added_to(&evidence, keys);
    assert_eq!(
        added("hold: 11s, expect: 10s"),
        "a fault of 11s cannot show that an outage ends by itself within 10s: give the row a `hold` of more than 11s"
    );
    assert_ne!(added("expect: 50s"), "", "the usual hold counts too");
    assert_eq!(added("hold: 12s, expect: 10s"), "");
    assert_eq!(added("hold: 1s, expect: survives"), "");
    // No row says how long a lost worker is held.
    evidence.run.workload = Some(Workload { replicas: 2 });
    assert_eq!(added_to(&evidence, "hold: 11s, expect: 10s"), "");
}
