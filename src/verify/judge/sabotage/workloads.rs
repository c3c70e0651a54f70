//! Sabotage of the user's workloads: what does not recover fails any run, and an outage that ends needs a budget to.

use crate::evidence::{Evidence, EvidenceError};
use crate::fixture::{TempDir, assert_contains};
use crate::judge::{ReasonKind, judge};
use crate::matrix::Grade;
use crate::verdict::Ruling;
use crate::workload_impact::fixture::{abandoned_lease, completed, rename};
use crate::workload_impact::fixture::{
    affected, bare_pod, evicted, forget_from, lose_api, lose_api_server, out_unobserved,
    refuse_slices, replaced,
};

fn is(evidence: &Evidence, ruling: Ruling, reason: &str) {
    let verdict = judge(evidence);
    assert_eq!(verdict.verdict, ruling, "{:?}", verdict.reasons);
    assert_contains(&verdict.reasons.join("\n"), reason);
}

#[test]
fn an_outage_within_its_budget_or_without_one_passes() {
    for budgets in [
        "",
        "serviceOutage: 40s, leaseUnheld: 2s, containerRestarts: 2",
        "serviceOutage: 1s, services: {default/shop: 1m}",
    ] {
        is(&affected(budgets), Ruling::Pass, "");
    }
}

#[test]
fn each_budget_for_workloads_fails_a_run() {
    for (budgets, reason) in [
        (
            "serviceOutage: 39s",
            "outage of any Service: 40.00 s (worst: default/shop), the budget is 39 s",
        ),
        (
            "services: {default/shop: 0s}",
            "outage of Service default/shop: 40.00 s, the budget is 0 s",
        ),
        (
            "leaseUnheld: 1s",
            "without a holder: 2.00 s (worst: default/leader)",
        ),
        (
            "containerRestarts: 1",
            "container restarts: 2 (worst: default/b), the budget is 1",
        ),
    ] {
        is(&affected(budgets), Ruling::Fail, reason);
    }
    let verdict = judge(&affected("serviceOutage: 0s"));
    assert_eq!(verdict.reason_kinds, [ReasonKind::Budget]);
}

#[test]
fn a_service_that_does_not_recover_exceeds_any_budget() {
    let mut evidence = affected("serviceOutage: 1h");
    forget_from(&mut evidence, 45);
    is(&evidence, Ruling::Fail, "no end (worst: default/shop)");
}

#[test]
fn a_service_that_does_not_recover_fails_a_run_without_budgets() {
    for namespace in ["default", "kube-system"] {
        let mut evidence = evicted();
        rename(&mut evidence, "default/", &format!("{namespace}/"));
        let reason = format!("Service {namespace}/shop did not recover");
        is(&evidence, Ruling::Fail, &reason);
        assert_eq!(super::grade(&judge(&evidence)), Grade::NeedsHelp);
    }
    // Nobody knows how it ended.
    let mut evidence = evicted();
    lose_api(&mut evidence, 55);
    is(&evidence, Ruling::Void, "the API was unavailable");
}

#[test]
fn the_service_of_a_job_may_end_with_it() {
    is(&completed("Job/report"), Ruling::Pass, "");
    let reason = "Service default/shop did not recover";
    is(&completed("Deployment/shop"), Ruling::Fail, reason);
}

fn aimed_at_the_pod(mut evidence: Evidence) -> Evidence {
    evidence.run.fault.pods = vec!["default/a".to_owned()];
    evidence
}

#[test]
fn the_services_of_a_target_pod_have_a_budget_unless_the_file_sets_one() {
    let reason = "outage of Service default/shop: 40.00 s, the budget is 15 s";
    is(&aimed_at_the_pod(affected("")), Ruling::Fail, reason);
    for budgets in ["serviceOutage: 40s", "services: {default/shop: 40s}"] {
        is(&aimed_at_the_pod(affected(budgets)), Ruling::Pass, "");
    }
    is(&aimed_at_the_pod(replaced()), Ruling::Pass, "");
}

#[test]
fn a_target_pod_without_a_service_must_come_back_too() {
    is(&bare_pod(), Ruling::Pass, "");
    let reason = "pod default/a did not recover";
    is(&aimed_at_the_pod(bare_pod()), Ruling::Fail, reason);
}

#[test]
fn the_lease_of_a_target_or_of_the_control_plane_must_be_held_again() {
    let mut evidence = abandoned_lease();
    is(&evidence, Ruling::Pass, "");
    "lease:default/leader".clone_into(&mut evidence.run.fault.target);
    is(&evidence, Ruling::Fail, "Lease default/leader did not");
    let mut evidence = abandoned_lease();
    rename(
        &mut evidence,
        "default/leader",
        "kube-system/kube-scheduler",
    );
    is(&evidence, Ruling::Fail, "kube-scheduler did not recover");
}

#[test]
fn a_budget_without_its_measurement_voids_a_run() {
    let misspelt = affected("services: {default/shpo: 1h}");
    is(
        &misspelt,
        Ruling::Void,
        "default/shpo (budgets.services) was not measured: no such Service",
    );
    let spoilt = |spoil: fn(&mut Evidence), reason| {
        let mut evidence = affected("serviceOutage: 1h");
        spoil(&mut evidence);
        is(&evidence, Ruling::Void, reason);
    };
    spoilt(|it| it.optional.workloads.clear(), "no list was recorded");
    spoilt(refuse_slices, "cannot watch endpointslices: forbidden");
    spoilt(|it| lose_api(it, 55), "the API was unavailable");
}

#[test]
fn an_outage_that_began_unobserved_passes_only_if_it_was_certainly_short() {
    for (budgets, ruling, reason) in [
        ("serviceOutage: 2s", Ruling::Void, "may have lasted 21.00 s"),
        (
            "services: {default/shop: 2s}",
            Ruling::Void,
            "could not be watched",
        ),
        ("serviceOutage: 21s", Ruling::Pass, ""),
        ("serviceOutage: 500ms", Ruling::Fail, "1.00 s"),
    ] {
        is(&out_unobserved(budgets), ruling, reason);
    }
    // The start of an outage that the fault caused is exact.
    let mut evidence = affected("serviceOutage: 40s");
    lose_api_server(&mut evidence);
    is(&evidence, Ruling::Pass, "");
}

#[test]
fn a_matrix_grades_workloads_by_when_they_recover() {
    let grade = |evidence: &Evidence| super::grade(&judge(evidence));
    assert!(matches!(
        grade(&affected("leaseUnheld: 1s")),
        Grade::Outage(_)
    ));
    let mut evidence = affected("serviceOutage: 1s");
    assert_eq!(grade(&evidence), Grade::Returns);
    forget_from(&mut evidence, 45);
    assert_eq!(grade(&evidence), Grade::NeedsHelp);
}

#[test]
fn the_recording_is_stored_and_cannot_be_swapped() {
    let directory = &TempDir::new();
    let (mut evidence, file) = (
        affected("services: {default/shop: 1s}"),
        directory.join("workloads.jsonl"),
    );
    evidence.write(directory).unwrap();
    assert_eq!(judge(&Evidence::read(directory).unwrap()), judge(&evidence));
    std::fs::write(&file, "").unwrap();
    assert!(matches!(
        Evidence::read(directory),
        Err(EvidenceError::Foreign { .. })
    ));
    evidence.optional.workloads.clear();
    evidence.write(directory).unwrap();
    assert!(!file.exists() && Evidence::read(directory).is_ok());
}
