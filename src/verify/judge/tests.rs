use super::sabotage::{after, fails_with, is_void_with};
use super::*;
use crate::evidence::Workload;
use crate::fixture::{
    FAULT, HEAL, TempDir, assert_contains, assert_passes, assert_ruling, evidence, fail_requests,
    judged, requests,
};
use crate::observation::{Observation, Occurrence, PodState};
use crate::sample::Outcome;

mod dense;
mod figures;
mod limits;
mod surroundings;

#[test]
fn a_good_run_passes() {
    let verdict = judged(|_| {});
    assert_passes(&verdict);
    assert!(verdict.budgets.iter().all(|check| check.held));
    // Five probes, the longest request, three dependencies of pods, and two for the node's return. No pods had to move.
    assert_eq!(verdict.budgets.len(), 11);
}

/// No request follows the last one to show a recovery. An earlier outage that has ended does not change that.
#[test]
fn a_slow_request_at_the_very_end_is_no_outage() {
    let slow = |last: usize, failing: u64| {
        judged(|evidence| {
            let before = after(HEAL, 2000..2000 + failing);
            fail_requests(evidence, Probe::Read, before, Outcome::Closed);
            let mut reads: Vec<_> = requests(evidence, Probe::Read, ..).collect();
            reads.sort_by_key(|sample| sample.start);
            for sample in reads.into_iter().rev().take(last) {
                sample.end = sample.start.after(Duration::from_millis(1100));
            }
        })
    };
    for failing in [0, 1000] {
        let verdict = slow(1, failing);
        assert_passes(&verdict);
        assert!(verdict.probes[&Probe::Read].healing.unwrap().recovered);
        assert_ruling(&slow(2, failing), Ruling::Fail, "outage of reads: no end");
    }
}

/// The reason lists every call, because the unexplained one is the last.
#[test]
fn a_contradiction_lists_every_call() {
    let calls = evidence().history.calls[..5].to_vec();
    let listed: Vec<_> = calls.iter().map(ToString::to_string).collect();
    let registers = RegistersReport {
        contradictions: [("r-0".to_owned(), calls)].into(),
        ..RegistersReport::default()
    };
    let good = judged(|_| {});
    let broken = texts(&integrity_violations(&good.ledger, &good.watch, &registers));
    assert!(broken[0].ends_with(&listed.join(", ")), "{broken:?}");
}

#[test]
fn a_lost_write_fails_whatever_else_is_true() {
    fails_with("acknowledged writes lost: 1 (w-000007)", |evidence| {
        evidence.history.stored.as_mut().unwrap().remove(7);
        evidence.run.proofs.clear();
    });
}

#[test]
fn a_broken_budget_fails() {
    fails_with("outage of writes", |evidence| {
        evidence.run.budgets_ms.insert(Budget::WriteOutage, 1000);
    });
}

#[test]
fn an_outage_that_never_ends_fails() {
    let verdict = judged(|evidence| {
        fail_requests(evidence, Probe::Read, FAULT.., Outcome::Status(503));
    });
    assert_ruling(&verdict, Ruling::Fail, "outage of reads: no end");
    assert!(!verdict.probes[&Probe::Read].recovered);
}

#[test]
fn a_gap_while_healing_counts_on_its_own() {
    let spoil = |evidence: &mut Evidence, from_ms: u64, to_ms: u64| {
        let period = after(HEAL, from_ms..to_ms);
        fail_requests(evidence, Probe::NewConnection, period, Outcome::Connect);
    };
    let within = judged(|evidence| spoil(evidence, 2000, 3000));
    assert_passes(&within);
    let report = &within.probes[&Probe::NewConnection];
    assert!(report.outage_ms < 2000.0 && report.healing.unwrap().outage_ms > 900.0);
    let beyond = judged(|evidence| spoil(evidence, 2000, 5000));
    assert_ruling(&beyond, Ruling::Fail, "outage of new connections");
}

#[test]
fn a_fault_without_effect_makes_the_run_void() {
    let reason = "the fault did not take effect: could not confirm that m2 no longer answers";
    is_void_with(reason, |evidence| evidence.run.proofs[1].holds = false);
    is_void_with("the fault did not take effect", |evidence| {
        evidence.run.proofs.clear();
    });
    let verdict = judged(|evidence| evidence.run.phases.fault = None);
    assert_ruling(&verdict, Ruling::Void, "no fault was injected");
    assert!(verdict.budgets.is_empty());
}

#[test]
fn an_unhealthy_cluster_makes_the_run_void() {
    let reason = "unhealthy before the fault: nodes: not ready: w2";
    is_void_with(reason, |evidence| {
        evidence.run.sick.push("nodes: not ready: w2".to_owned());
    });
    let reason = "requests (new connections) failed or were slow";
    is_void_with(reason, |evidence| {
        for sample in evidence.samples.iter_mut().take(100) {
            sample.outcome = Outcome::Timeout;
        }
    });
}

/// An interrupt is not reported as an unhealthy cluster.
#[test]
fn an_interrupted_run_says_so_and_nothing_else_first() {
    for fault in [None, Some(FAULT)] {
        let verdict = judged(|evidence| {
            evidence.run.phases.fault = fault;
            evidence.run.void("the run was interrupted");
        });
        assert_eq!(verdict.verdict, Ruling::Void);
        assert_eq!(verdict.reasons[0], "the run was interrupted");
    }
}

#[test]
fn a_busy_cluster_may_calm_down_before_the_baseline() {
    let baseline = |from: u64| {
        judged(|evidence| {
            let early = ..Moment(5_000_000);
            fail_requests(evidence, Probe::NewConnection, early, Outcome::Timeout);
            evidence.run.phases.baseline = Some(Moment(from * 1_000_000));
        })
    };
    let calm = baseline(5);
    assert_passes(&calm);
    let reason = "requests (new connections) failed or were slow";
    assert_ruling(&baseline(4), Ruling::Void, reason);
}

/// The requests had not failed by the time of the fault, but the fault did not make them hang.
#[test]
fn requests_that_hung_before_the_fault_make_the_run_void() {
    let hanging = |from: u64, to: u64| {
        judged(|evidence| {
            let since = Moment(from * 1000)..Moment(to * 1000);
            for sample in requests(evidence, Probe::Read, since).step_by(3) {
                sample.end = sample.start.after(Duration::from_secs(6));
            }
            evidence.run.phases.baseline = Some(Moment(5_000_000));
        })
    };
    let unhealthy = "the cluster was unhealthy before the fault: 27 of 100 requests (reads) failed or were slow";
    assert_ruling(&hanging(5000, 9000), Ruling::Void, unhealthy);
    // The fault may explain requests that started in the last second.
    let caught = hanging(9000, 10_000);
    assert_ne!(caught.verdict, Ruling::Void, "{:?}", caught.reasons);
}

#[test]
fn a_single_stall_before_the_fault_is_forgiven() {
    let verdict = judged(|evidence| evidence.samples[40].outcome = Outcome::Timeout);
    assert_passes(&verdict);
}

#[test]
fn too_low_a_load_makes_the_run_void() {
    is_void_with("the load was too low", |evidence| {
        evidence
            .samples
            .retain(|s| s.scheduled.0 % 200_000 < 100_000);
    });
    is_void_with("started over 250 ms late", |evidence| {
        for sample in evidence.samples.iter_mut().step_by(5) {
            sample.scheduled = Moment(sample.scheduled.0.saturating_sub(400_000));
        }
    });
}

#[test]
fn without_the_final_read_nothing_is_proven() {
    fails_with("the final quorum read did not complete", |evidence| {
        evidence.history.stored = None;
    });
}

#[test]
fn what_went_wrong_afterwards_fails() {
    let verdict = judged(|evidence| {
        (evidence.run.phases.ready, evidence.run.phases.serving) = (None, None);
        evidence
            .run
            .trouble
            .push("m2 was not back after 240 s: it is not Ready".to_owned());
    });
    assert_ruling(&verdict, Ruling::Fail, "m2 was not back");
    assert_ruling(&verdict, Ruling::Fail, "node Ready again: never");
    assert_ruling(&verdict, Ruling::Fail, "node serves again: never");
}

#[test]
fn the_clusters_reactions_are_read_off_the_observations() {
    let found = judged(|_| {}).recovery;
    assert_eq!(found.server_down_ms, Some(1580.0));
    assert_eq!(found.leader_ms, Some(1400.0));
    assert_eq!(found.leases_ms, Some(15_300.0));
    assert_eq!(found.not_ready_ms, Some(21_000.0));
    assert_eq!(found.node_ready_ms, Some(18_000.0));
    assert_eq!(found.node_serving_ms, Some(20_000.0));
    assert_eq!(found.pods_elsewhere_ms, None);
}

#[test]
fn a_lost_workers_pods_are_followed() {
    let pod = |at_s: u64, pod: &str, node: &str, state| Observation {
        at: Moment(FAULT.0 + at_s * 1_000_000),
        blur_ms: 500,
        what: Occurrence::Pod {
            pod: pod.to_owned(),
            node: node.to_owned(),
            state,
        },
    };
    let verdict = judged(|evidence| {
        evidence.run.fault.node = Some("w1".parse().unwrap());
        evidence.run.workload = Some(Workload { replicas: 2 });
        let mut before = pod(0, "a", "w1", PodState::Ready);
        before.at = Moment(0);
        let mut other = pod(0, "b", "w2", PodState::Ready);
        other.at = Moment(0);
        evidence.events.extend([
            before,
            other,
            pod(20, "a", "w1", PodState::Waiting),
            pod(26, "a", "w1", PodState::Leaving),
            pod(26, "c", "w2", PodState::Waiting),
            pod(28, "c", "w2", PodState::Ready),
        ]);
        evidence.events.sort_by_key(|event| event.at);
    });
    assert_eq!(verdict.recovery.evicted_ms, Some(26_000.0));
    assert_eq!(verdict.recovery.pods_elsewhere_ms, Some(28_000.0));
    let pods = verdict
        .budgets
        .iter()
        .find(|check| check.budget == Budget::PodsElsewhere);
    assert!(pods.unwrap().held);
}

#[test]
fn a_verdict_survives_its_files() {
    let path = &TempDir::new();
    let evidence = evidence();
    evidence.write(path).unwrap();
    assert_eq!(Evidence::read(path).unwrap(), evidence);
    assert_eq!(crate::evaluate(path).unwrap(), judge(&evidence));
    let json = serde_json::to_string(&judge(&evidence)).unwrap();
    assert_eq!(
        serde_json::from_str::<Verdict>(&json).unwrap(),
        judge(&evidence)
    );
}

#[test]
fn damaged_evidence_is_named() {
    let path = &TempDir::new();
    evidence().write(path).unwrap();
    std::fs::write(path.join("events.jsonl"), "{}\n").unwrap();
    let error = crate::evaluate(path).unwrap_err().to_string();
    assert_contains(&error, "events.jsonl does not belong to run.json");
    // Malformed content is detected even if its hash was updated.
    let run = std::fs::read_to_string(path.join("run.json")).unwrap();
    let mut run: serde_json::Value = serde_json::from_str(&run).unwrap();
    run["files"]["events.jsonl"] = crate::subject::digest("{}\n").into();
    std::fs::write(path.join("run.json"), run.to_string()).unwrap();
    let error = crate::evaluate(path).unwrap_err().to_string();
    assert!(
        error.ends_with(
            "events.jsonl:1 is not in an evidence format that this version of regent can read"
        ),
        "{error}"
    );
}
