//! A stalled host makes a run void only if it explains everything that the run has missed.

#![expect(
    clippy::single_range_in_vec_init,
    reason = "a list of stalls often has one"
)]

use super::*;
use crate::fixture::stall_host;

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

/// BUSY-FAIL and BUSY-LOOPS. Each case has a stall that explains it, and one at another time or too short.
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

#[test]
fn a_booting_node_does_not_excuse_the_rest_of_the_run() {
    let unhealthy = |evidence: &mut Evidence| evidence.run.after = Some(vec!["DNS".to_owned()]);
    assert_eq!(stalled(unhealthy, &[20_000..55_000]).verdict, Ruling::Fail);
    assert_eq!(stalled(unhealthy, &[10_000..55_000]).verdict, Ruling::Void);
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
