//! A stalled host makes a run void only if it explains everything that the run has missed.

#![expect(
    clippy::single_range_in_vec_init,
    reason = "a list of stalls often has one"
)]

use super::*;
use crate::evidence::Workload;
use crate::fixture::{cell_with, stall_host};
use crate::workload_impact::fixture::affected;

type Spoil = fn(&mut Evidence);

const OVERLOADED: &str = "this host's CPUs were overloaded";

/// Fails every request from outside the cluster in these milliseconds after the fault.
fn outage(evidence: &mut Evidence, from_ms: u64, to_ms: u64) {
    for probe in [Probe::NewConnection, Probe::ReusedConnection, Probe::Read] {
        fail_each(evidence, probe, 1, after(FAULT, from_ms..to_ms));
    }
}

fn slow_read(evidence: &mut Evidence) {
    for sample in requests(evidence, Probe::Read, after(FAULT, 4000..4050)) {
        sample.end = sample.start.after(Duration::from_millis(1300));
    }
}

fn no_dns(evidence: &mut Evidence) {
    let period = after(FAULT, 10_000..20_000);
    for request in pod_requests(evidence, None, Dependency::ClusterDns, period) {
        request.outcome = "timeout".to_owned();
    }
}

fn late_node(evidence: &mut Evidence) {
    evidence.run.budgets_ms.insert(Budget::NodeReady, 12_000);
}

fn lost_bystander(evidence: &mut Evidence) {
    saw(evidence, 25, node("w2", "Unknown"));
}

fn stalled(spoil: impl Fn(&mut Evidence), stalls: &[Range<u64>]) -> Verdict {
    sabotaged(|evidence| {
        spoil(evidence);
        stall_host(evidence, stalls);
    })
}

/// Each case has a stall that explains it, and one at another time or too short.
#[test]
fn only_a_stall_at_the_same_time_explains_a_missed_budget() {
    let cases: [(&str, Spoil, _, _); 6] = [
        ("one slow read", slow_read, 4250..4750, 6000..20_000),
        (
            "a long outage",
            |it| outage(it, 0, 28_000),
            0..28_000,
            0..15_000,
        ),
        (
            "a planted outage",
            |it| outage(it, 10_000, 15_000),
            9000..15_000,
            12_000..13_000,
        ),
        ("no DNS", no_dns, 9000..20_000, 22_000..55_000),
        ("a late node", late_node, 32_000..39_000, 0..33_000),
        (
            "a lost bystander",
            lost_bystander,
            10_000..24_000,
            26_000..55_000,
        ),
    ];
    for (name, spoil, explaining, other) in cases {
        let void = stalled(spoil, &[explaining]);
        assert_eq!(void.verdict, Ruling::Void, "{name}: {:?}", void.reasons);
        assert!(
            void.reasons[0].starts_with(OVERLOADED),
            "{name}: {:?}",
            void.reasons
        );
        for stalls in [&[other][..], &[]] {
            let failed = stalled(spoil, stalls);
            assert_eq!(failed.verdict, Ruling::Fail, "{name}: {:?}", failed.reasons);
            assert_eq!(ignoring_busy_host(&void).unwrap().reasons, failed.reasons);
        }
    }
}

/// Requests hang in these milliseconds after the fault, and are all answered at the end of them.
fn standstill(evidence: &mut Evidence, ms: Range<u64>) {
    let period = after(FAULT, ms);
    for sample in requests(evidence, Probe::NewConnection, period.clone()) {
        (sample.end, sample.outcome) = (period.end, Outcome::Good);
    }
}

#[test]
fn no_stall_excuses_an_outage_that_does_not_end_by_itself() {
    let cases: [(&str, Spoil); 10] = [
        ("outage of reads: 30.", |it| outage(it, 0, 30_000)),
        ("the reused connection: 12.", |evidence| {
            outage(evidence, 20_000, 32_000);
        }),
        ("outage of reads: no end", |it| outage(it, 40_000, 60_000)),
        ("outage of the reused connection: 29.", |evidence| {
            fail_each(
                evidence,
                Probe::ReusedConnection,
                3,
                after(FAULT, 0..30_000),
            );
        }),
        ("outage of new connections: 30.", |evidence| {
            standstill(evidence, 0..30_000);
        }),
        ("longest gap of cluster DNS", |evidence| {
            pod_requests(evidence, None, Dependency::ClusterDns, FAULT..HEAL).for_each(time_out);
        }),
        ("node Ready again: never", |it| it.run.phases.ready = None),
        ("pods Ready elsewhere: never", |evidence| {
            evidence.run.workload = Some(Workload { replicas: 2 });
        }),
        ("did not recover: DNS", |evidence| {
            evidence.run.after = Some(vec!["DNS".to_owned()]);
        }),
        ("outage of any Service: 40.", |evidence| {
            *evidence = affected("serviceOutage: 25s");
        }),
    ];
    for (reason, spoil) in cases {
        assert_ruling(&stalled(spoil, &[0..55_000]), Ruling::Fail, reason);
    }
    fails_with("outage of reads: 30.", |evidence| {
        evidence.run.tester.stolen_share = 0.3;
        outage(evidence, 0, 30_000);
    });
}

/// The verdict beside busy loops, in a lab that has priority over them.
fn beside_busy_loops(spoil: impl Fn(&mut Evidence)) -> Verdict {
    sabotaged(|evidence| {
        spoil(evidence);
        stall_host(evidence, &[0..55_000]);
        evidence.run.tester.nodes_have_priority = true;
    })
}

#[test]
fn other_work_explains_at_most_twice_the_budget_of_nodes_with_priority() {
    let cases: [(Spoil, _); 8] = [
        (slow_read, Ruling::Void),
        (|it| outage(it, 10_000, 13_500), Ruling::Void),
        (|it| outage(it, 10_000, 15_000), Ruling::Fail),
        (|it| standstill(it, 10_000..15_000), Ruling::Fail),
        (no_dns, Ruling::Fail),
        (late_node, Ruling::Void),
        (
            |it| _ = it.run.budgets_ms.insert(Budget::NodeReady, 8000),
            Ruling::Fail,
        ),
        (lost_bystander, Ruling::Fail),
    ];
    for (spoil, ruling) in cases {
        let verdict = beside_busy_loops(spoil);
        assert_eq!(verdict.verdict, ruling, "{:?}", verdict.reasons);
    }
}

/// The outage of 10 s is real and fails the run. The slow read at 20 s, which lengthens it, is the host's.
#[test]
fn a_cell_that_is_worse_than_expected_only_by_a_stall_is_void() {
    let verdict = beside_busy_loops(|evidence| {
        outage(evidence, 0, 10_000);
        for sample in requests(evidence, Probe::Read, after(FAULT, 20_000..20_050)) {
            sample.end = sample.start.after(Duration::from_millis(1300));
        }
    });
    assert_eq!(verdict.verdict, Ruling::Fail);
    for (expect, word) in [("12s", "void"), ("8s", "WORSE"), ("25s", "back after 20.")] {
        let mut cell = cell_with(&format!("expect: {expect}"));
        cell.note(&verdict, Duration::ZERO);
        assert_contains(&cell.word(), word);
    }
}

/// The lab takes this share of an otherwise idle host's CPUs, and all of them in these milliseconds after the fault.
fn saturated_by_the_lab(spoil: Spoil, usual_share: f64, ms: Range<u64>) -> Ruling {
    let verdict = sabotaged(|evidence| {
        spoil(evidence);
        stall_host(evidence, std::slice::from_ref(&ms));
        for sample in &mut evidence.optional.host {
            sample.others = Some(0.05);
            if sample.busy < 1.0 {
                sample.busy = usual_share + 0.05;
            }
        }
    });
    verdict.verdict
}

#[test]
fn load_that_the_fault_causes_in_the_cluster_is_no_excuse() {
    let spoils: [Spoil; 3] = [slow_read, |it| outage(it, 0, 18_000), no_dns];
    for spoil in spoils {
        assert_eq!(saturated_by_the_lab(spoil, 0.25, 0..30_000), Ruling::Fail);
    }
}

#[test]
fn a_host_that_is_too_small_for_its_lab_excuses_slowness_but_no_outage() {
    let on_slow_cores = |spoil| saturated_by_the_lab(spoil, 0.5, 0..30_000);
    assert_eq!(on_slow_cores(slow_read), Ruling::Void);
    assert_eq!(on_slow_cores(|it| outage(it, 0, 18_000)), Ruling::Fail);
    let during_a_boot = |spoil| saturated_by_the_lab(spoil, 0.25, 30_000..50_000);
    assert_eq!(during_a_boot(late_node), Ruling::Void);
    assert_eq!(during_a_boot(|it| outage(it, 35_000, 45_000)), Ruling::Fail);
}

#[test]
fn a_booting_node_does_not_excuse_the_rest_of_the_run() {
    let restarts = |evidence: &mut Evidence| *evidence = affected("containerRestarts: 0");
    assert_eq!(stalled(restarts, &[20_000..55_000]).verdict, Ruling::Fail);
    assert_eq!(stalled(restarts, &[10_000..55_000]).verdict, Ruling::Void);
}

#[test]
fn one_unexplained_reason_fails_the_run() {
    let both = |evidence: &mut Evidence| {
        slow_read(evidence);
        late_node(evidence);
    };
    assert_eq!(stalled(both, &[4250..4750]).verdict, Ruling::Fail);
    assert_eq!(
        stalled(both, &[4250..4750, 32_000..39_000]).verdict,
        Ruling::Void
    );
}

#[test]
fn a_stalled_host_explains_neither_lost_data_nor_a_failed_command() {
    let lost = |evidence: &mut Evidence| drop(evidence.history.stored.as_mut().unwrap().remove(0));
    let command = |evidence: &mut Evidence| {
        evidence.run.during.push(exited("regent up", 4, ""));
    };
    for spoil in [lost, command] {
        assert_eq!(stalled(spoil, &[0..55_000]).verdict, Ruling::Fail);
    }
}

#[test]
fn a_run_within_its_budgets_passes_on_a_stalled_host() {
    assert_eq!(stalled(|_| {}, &[0..55_000]).verdict, Ruling::Pass);
}

/// Evidence of the releases has only the whole run's steal.
#[test]
fn steal_at_another_time_excuses_only_a_run_without_measurements() {
    let mut run = evidence();
    outage(&mut run, 10_000, 15_000);
    run.run.tester.stolen_share = 0.2;
    assert_eq!(judge(&run).verdict, Ruling::Void);
    stall_host(&mut run, &[30_000..45_000]);
    assert_eq!(judge(&run).verdict, Ruling::Fail);
}
