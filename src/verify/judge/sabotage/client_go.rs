//! Sabotage of the client-go probe's measurements.

use super::*;
use crate::client_go::fixture::{edit, stall, with_client_go};
use crate::client_go::{Record, What};

/// The good run with budgets that it meets.
fn with_budgets() -> Evidence {
    let mut evidence = with_client_go();
    evidence.run.budgets_ms.extend([
        (Budget::InformerStaleness, 2_000),
        (Budget::InformerFailover, 35_000),
        (Budget::TimeWithoutLeader, 20_000),
    ]);
    evidence
}

/// The name, the change to the evidence, the expected result, and a part of the expected reason.
type Sabotage = (&'static str, fn(&mut Evidence), Ruling, &'static str);

const SABOTAGES: [Sabotage; 9] = [
    (
        "an informer on a healthy server stalls",
        |evidence| stall(evidence, "m3", 20 * S, 23 * S),
        Ruling::Fail,
        "staleness of an informer: 2.9",
    ),
    (
        "an informer on a healthy server stalls while the node returns",
        |evidence| stall(evidence, "m1", 50 * S, 53 * S),
        Ruling::Fail,
        "staleness of an informer: 2.9",
    ),
    (
        "the informer on the lost server reconnects late",
        |evidence| stall(evidence, "m2", 40 * S, 55 * S),
        Ruling::Fail,
        "failover of an informer: 43.76 s",
    ),
    (
        "the informer on the lost server never reconnects",
        |evidence| {
            edit(evidence, "m2", |event| {
                event.at < FAULT || matches!(event.what, What::Renew { .. })
            });
        },
        Ruling::Fail,
        "failover of an informer: no end",
    ),
    (
        "the standby takes over late",
        |evidence| {
            edit(evidence, "m2", |event| {
                event.at.0 >= 32 * S || event.what != What::Renew { replica: 1 }
            });
        },
        Ruling::Fail,
        "time without a controller's leader: 22.00 s",
    ),
    (
        "a leader on a healthy server is lost for good",
        |evidence| {
            edit(evidence, "m1", |event| {
                event.at < HEAL || !matches!(event.what, What::Renew { .. })
            });
        },
        Ruling::Fail,
        "time without a controller's leader: no end",
    ),
    (
        "the probe did not run",
        |evidence| {
            let why = "every node with one of its pods was hit".to_owned();
            evidence.optional.client_go = vec![Record::Unavailable { why }];
        },
        Ruling::Void,
        "a budget needs the client-go probe, which measured nothing: every node",
    ),
    (
        "the probe's evidence is missing",
        |evidence| evidence.optional.client_go.clear(),
        Ruling::Void,
        "a budget needs the client-go probe",
    ),
    (
        "the probe stopped early",
        |evidence| {
            if let Some(Record::Probe { until, .. }) = evidence.optional.client_go.first_mut() {
                *until = HEAL;
            }
        },
        Ruling::Void,
        "stopped before the run ended",
    ),
];

#[test]
fn each_client_go_budget_notices_its_sabotage() {
    let good = with_budgets();
    let verdict = judge(&good);
    assert_passes(&verdict);
    assert_eq!(verdict.budgets.len(), GOOD.budgets.len() + 3);
    for (name, spoil, ruling, reason) in SABOTAGES {
        let mut evidence = good.clone();
        spoil(&mut evidence);
        let verdict = judge(&evidence);
        let is_named = matches!(&verdict.reasons[..], [only] if only.contains(reason));
        assert!(is_named, "{name}: {:?}", verdict.reasons);
        assert_eq!(verdict.verdict, ruling, "{name}");
    }
}

#[test]
fn without_a_budget_only_a_client_that_outlasts_its_timers_fails_a_run() {
    let good = with_client_go();
    for (name, spoil, ..) in SABOTAGES {
        let mut evidence = good.clone();
        spoil(&mut evidence);
        let verdict = judge(&evidence);
        match name.ends_with("never reconnects") {
            true => assert_ruling(&verdict, Ruling::Fail, "informer on m2 did not recover"),
            false => assert_eq!(verdict.verdict, Ruling::Pass, "{name}"),
        }
    }
}

#[test]
fn client_go_budgets_reach_junit_and_survive_the_files() {
    let mut evidence = with_budgets();
    stall(&mut evidence, "m3", 20 * S, 23 * S);
    let directory = &TempDir::new();
    evidence.write(directory).unwrap();
    let verdict = crate::evaluate(directory).unwrap();
    assert_eq!(verdict, judge(&evidence));
    crate::report::write(&evidence, &verdict, directory).unwrap();
    let junit = std::fs::read_to_string(directory.join("junit.xml")).unwrap();
    assert_contains(&junit, "name=\"failover of an informer\"");
    assert_contains(&junit, "s, the budget is 2.000 s");
}
