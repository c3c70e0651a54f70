//! Sabotage tests: each breaks exactly one guarantee in a good run, and checks the verdict. Every check needs one.
//! `vmtests/` has the sabotage of real clusters.

use std::ops::Range;
use std::sync::LazyLock;

use super::*;
use crate::evidence::EvidenceError;
use crate::fixture::{
    FAULT, HEAL, TempDir, assert_contains, assert_passes, assert_ruling, domain, evidence, exited,
    judged, node, observed, pod_requests, requests, time_out,
};
use crate::history::Fate;
use crate::observation::Occurrence;
use crate::sample::Outcome;
use crate::{Delivery, Grade, Seen};

mod checks;
mod client_go;
mod data;
mod doubts;
mod during;
mod half_open;
mod operation;
mod pods;
mod stalled_host;
mod workloads;

const S: u64 = 1_000_000;

/// The verdict of the unchanged run, computed once.
static GOOD: LazyLock<Verdict> = LazyLock::new(|| judge(&evidence()));

/// Judges the good run after a sabotage, which may add events in any order.
fn sabotaged(spoil: impl FnOnce(&mut Evidence)) -> Verdict {
    assert_passes(&GOOD);
    judged(|evidence| {
        spoil(evidence);
        evidence.events.sort_by_key(|event| event.at);
    })
}

/// Checks that a sabotage fails the good run, with a reason that contains this text.
#[track_caller]
pub(super) fn fails_with(reason: &str, spoil: impl FnOnce(&mut Evidence)) {
    assert_ruling(&sabotaged(spoil), Ruling::Fail, reason);
}

/// Like [`fails_with`], for a sabotage that makes the run void.
#[track_caller]
pub(super) fn is_void_with(reason: &str, spoil: impl FnOnce(&mut Evidence)) {
    assert_ruling(&sabotaged(spoil), Ruling::Void, reason);
}

/// The grade that a matrix gives a run.
fn grade(verdict: &Verdict) -> Grade {
    match Seen::of(verdict) {
        Seen::Grade { grade, .. } => grade,
        other => panic!("{other:?}"),
    }
}

/// Evidence in another format must not be judged by this version's rules.
#[test]
fn evidence_of_another_format_is_refused() {
    let directory = &TempDir::new();
    evidence().write(directory).unwrap();
    let run = directory.join("run.json");
    let text = std::fs::read_to_string(&run).unwrap();
    std::fs::write(&run, text.replace("regent/run/v5", "regent/run/v4")).unwrap();
    let refused = crate::evaluate(directory).unwrap_err().to_string();
    assert_contains(&refused, "has the format `regent/run/v4`");
}

/// The period of these milliseconds after a moment.
pub(super) fn after(origin: Moment, ms: Range<u64>) -> Range<Moment> {
    Moment(origin.0 + ms.start * 1000)..Moment(origin.0 + ms.end * 1000)
}

/// Fails one in `each` requests of a probe.
fn fail_each(evidence: &mut Evidence, probe: Probe, each: usize, period: Range<Moment>) {
    for sample in requests(evidence, probe, period).step_by(each) {
        sample.outcome = Outcome::Status(503);
    }
}

/// Adds an event at this second after the fault.
fn saw(evidence: &mut Evidence, second: u64, what: Occurrence) {
    let at = Moment(FAULT.0 + second * S);
    evidence.events.push(observed(at, what));
}

fn settled(history: &mut crate::History, nth: usize) -> String {
    let mut acknowledged = history
        .writes
        .iter()
        .filter(|write| matches!(write.fate, Fate::Acknowledged(_)));
    acknowledged.nth(nth).unwrap().name.clone()
}

/// PARTIAL
#[test]
fn partial_failure_is_an_outage() {
    // Every second request fails from the revert on.
    fails_with("outage of new connections: no end", |evidence| {
        fail_each(evidence, Probe::NewConnection, 2, after(HEAL, 0..60_000));
    });
    // Every tenth request fails from the revert on.
    fails_with("outage of reads: no end", |evidence| {
        fail_each(evidence, Probe::Read, 10, after(HEAL, 0..60_000));
    });
    // Half of the requests fail for longer than the budget.
    fails_with("outage of writes: 3.", |evidence| {
        fail_each(evidence, Probe::Write, 2, after(HEAL, 4_000..8_000));
    });
    // Half of the requests fail, twice, too long altogether.
    fails_with("outage of reads: 3.", |evidence| {
        fail_each(evidence, Probe::Read, 2, after(HEAL, 2_000..4_000));
        fail_each(evidence, Probe::Read, 2, after(HEAL, 14_000..16_000));
    });
    // The same, in words.
    let reason = " s in which more than 1 request in 20 failed or was slow, the budget is 3 s";
    fails_with(reason, |evidence| {
        fail_each(evidence, Probe::Write, 2, after(HEAL, 4_000..8_000));
    });
    // Half of the requests fail in the hold, long after the fault.
    fails_with("outage of reads", |evidence| {
        fail_each(evidence, Probe::Read, 2, after(FAULT, 20_000..24_000));
    });
    // Scattered failures while a node boots on a small host are not an outage.
    let mut evidence = evidence();
    fail_each(&mut evidence, Probe::Read, 40, after(HEAL, 0..20_000));
    fail_each(&mut evidence, Probe::Write, 2, after(HEAL, 6_000..8_000));
    assert_passes(&judge(&evidence));
}

/// Stolen CPU time excuses an exceeded budget, but not lost data.
#[test]
fn a_machine_whose_host_is_busy_shows_nothing_but_lost_data() {
    let slow = |stolen| {
        move |evidence: &mut Evidence| {
            evidence.run.tester.stolen_share = stolen;
            fail_each(evidence, Probe::Read, 2, after(FAULT, 20_000..24_000));
        }
    };
    assert_eq!(judged(slow(0.1)).verdict, Ruling::Fail);
    let void = judged(slow(0.3));
    assert_eq!(void.verdict, Ruling::Void);
    assert!(void.reasons[0].contains("30 %") && void.reasons[1].contains("outage of reads"));
    let fine = judged(|evidence| evidence.run.tester.stolen_share = 0.3);
    assert_eq!(fine.verdict, Ruling::Pass);
    let lost = judged(|evidence| {
        slow(0.3)(evidence);
        evidence.history.stored.as_mut().unwrap().pop();
    });
    assert_eq!(lost.verdict, Ruling::Fail);
}

/// STALL
#[test]
fn a_stalled_load_voids_the_run() {
    // Tester stopped for 3 s at the fault.
    let reason = "the load generator stalled: no request (writes) started for 3.0";
    is_void_with(reason, |evidence| {
        let until = Moment(FAULT.0 + 3 * S);
        for sample in &mut evidence.samples {
            if sample.scheduled >= FAULT && sample.scheduled < until {
                let took = sample.end.since(sample.start);
                sample.start = until;
                sample.end = until.after(took);
            }
        }
    });
    // A shorter stall shows too: latency counts from the scheduled start.
    let mut sample = evidence().samples[0];
    sample.scheduled = FAULT;
    sample.start = Moment(FAULT.0 + 3 * S);
    sample.end = Moment(FAULT.0 + 3 * S + 1000);
    sample.outcome = Outcome::Good;
    assert!(sample.slow() && sample.latency().as_millis() == 3001);
}

/// HANG
#[test]
fn hanging_clients_are_noticed_on_every_api_server() {
    // Two clients on kept connections hang until their timeout, and no others do.
    fails_with("longest hanging request: 10.0", |evidence| {
        for sample in requests(evidence, Probe::ReusedConnection, after(FAULT, 0..100)) {
            sample.end = sample.start.after(Duration::from_secs(10));
            sample.outcome = Outcome::Timeout;
        }
    });
    // One API server's watch is silent for 10 s, and the others are well.
    fails_with("watch: 10.", |evidence| {
        let silent = FAULT..FAULT.after(Duration::from_secs(10));
        for delivery in &mut evidence.history.deliveries {
            if delivery.watch == "m1" && silent.contains(&delivery.at) {
                delivery.at = silent.end;
            }
        }
    });
    // No watch on one API server.
    is_void_with("no watch on the API server of m3", |evidence| {
        evidence.history.covered[2].watched = false;
    });
    // No kept connection on two API servers.
    let reason = "no reused connection on the API server of m1, m2";
    is_void_with(reason, |evidence| {
        for covered in &mut evidence.history.covered[..2] {
            covered.kept = 0;
        }
    });
    // The API servers of the connections are unknown.
    is_void_with("does not say which API servers had clients", |evidence| {
        evidence.history.covered.clear();
    });
}

#[test]
fn a_write_may_hang_until_etcd_times_out() {
    let hanging = |seconds: f64| {
        let mut evidence = evidence();
        let when = after(FAULT, 200..260);
        for sample in requests(&mut evidence, Probe::Write, when) {
            sample.end = sample.start.after(Duration::from_secs_f64(seconds));
        }
        judge(&evidence)
    };
    // A write that was sent to the lost leader hangs until etcd's request timeout.
    let caught = hanging(7.3);
    assert_passes(&caught);
    let figure = |verdict: &Verdict| {
        let mut budgets = verdict.budgets.iter();
        let check = budgets.find(|check| check.budget == Budget::HangingRequests);
        check.unwrap().measured_ms.unwrap()
    };
    assert!((7_300.0..7_400.0).contains(&figure(&caught)));
    let hung = hanging(10.0);
    assert_eq!(hung.verdict, Ruling::Fail);
    assert!((10_000.0..10_100.0).contains(&figure(&hung)));
}

/// AFTER
#[test]
fn a_cluster_that_does_not_recover_fails() {
    // Revived server still DOWN in haproxy.
    let reason = "the cluster did not recover: load balancer: lb1 does not use m2";
    fails_with(reason, |evidence| {
        let missing = "load balancer: lb1 does not use m2".to_owned();
        evidence.run.after = Some(vec![missing]);
    });
    // No health check at the end.
    fails_with("health was not checked", |evidence| {
        evidence.run.after = None;
    });
    // A bystander NotReady.
    let reason = "w2 was not hit but became NotReady (Ready=Unknown 21.0 s after the fault)";
    fails_with(reason, |evidence| {
        saw(evidence, 21, node("w2", "Unknown"));
    });
    // The load balancer goes on sending to the dead server.
    fails_with("outage of new connections", |evidence| {
        fail_each(evidence, Probe::NewConnection, 3, after(FAULT, 0..30_000));
    });
}

#[test]
fn void_runs() {
    // Node revived in the hold.
    let reason = "the fault did not last: m2 started 12.0 s after the fault";
    is_void_with(reason, |evidence| {
        saw(evidence, 12, domain("m2", "started", true));
    });
    // Unplugged node plugged in again in the hold.
    let reason = "the fault did not last: m2 was Ready again 25.0 s after the fault";
    is_void_with(reason, |evidence| {
        evidence.run.fault.kind = "link-down".to_owned();
        saw(evidence, 25, node("m2", "True"));
    });
    // A check in the hold saw the fault reverted before its time.
    is_void_with("m2 runs or answers again", |evidence| {
        let why = "the fault did not last: m2 runs or answers again".to_owned();
        evidence.run.violations.push(why);
    });
    // Somebody destroyed another node meanwhile.
    let reason = "something else changed the cluster: m3 destroyed 12.0 s after the fault";
    is_void_with(reason, |evidence| {
        saw(evidence, 12, domain("m3", "destroyed", false));
    });
    // Fault that did not take effect.
    is_void_with("the fault did not take effect", |evidence| {
        evidence.run.proofs[1].holds = false;
    });
    // Load at a tenth.
    is_void_with("the load was too low", |evidence| {
        let turn = |sample: &Sample| sample.scheduled.0 / 50_000;
        evidence.samples.retain(|s| turn(s).is_multiple_of(10));
    });
    // Load asked for at a tenth.
    is_void_with("2 requests per second for each probe", |evidence| {
        let turn = |sample: &Sample| sample.scheduled.0 / 50_000;
        evidence.samples.retain(|s| turn(s).is_multiple_of(10));
        evidence.run.load.rate_hz = 2;
    });
    // History of another run.
    is_void_with("the evidence is from another run", |evidence| {
        evidence.run.name = "20261122T202600Z-other-kill-m1".to_owned();
    });
}

#[test]
fn evidence_of_another_cluster_is_refused() {
    let (own, other) = (TempDir::new(), TempDir::new());
    let mut foreign = evidence();
    foreign.run.cluster = "other".parse().unwrap();
    foreign.samples.truncate(4000);
    foreign.events.truncate(5);
    foreign.history.deliveries.truncate(5);
    for file in ["samples.jsonl", "events.jsonl", "history.jsonl", "run.json"] {
        evidence().write(&own).unwrap();
        foreign.write(&other).unwrap();
        assert_eq!(Evidence::read(&own).unwrap(), evidence());
        std::fs::copy(other.join(file), own.join(file)).unwrap();
        let refused = crate::evaluate(&own).unwrap_err();
        assert!(
            matches!(refused, EvidenceError::Foreign { .. }),
            "{file}: {refused}"
        );
    }
}
