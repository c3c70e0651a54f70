//! Sabotage tests: each breaks exactly one guarantee in a good run, and checks the verdict. Every check needs one.
//! `vmtests/` has the sabotage of real clusters.

use std::sync::LazyLock;

use super::*;
use crate::evidence::EvidenceError;
use crate::fixture::{FAULT, HEAL, evidence};
use crate::history::Fate;
use crate::observation::Occurrence;
use crate::sample::Outcome;
use crate::{Delivery, Observation, Question};

mod checks;
mod client_go;
mod data;
mod during;
mod half_open;
mod operation;
mod pods;
mod stalled_host;
mod workloads;

const S: u64 = 1_000_000;

/// The name, the change to the evidence, the expected result, and a part of the expected reason.
type Sabotage = (&'static str, fn(&mut Evidence), Ruling, &'static str);

/// The verdict of the unchanged run, computed once.
static GOOD: LazyLock<Verdict> = LazyLock::new(|| judge(&evidence()));

/// Applies each sabotage to the good run.
fn each(table: &[Sabotage]) {
    assert_eq!((GOOD.verdict, &GOOD.reasons), (Ruling::Pass, &Vec::new()));
    for (name, spoil, ruling, reason) in table {
        let mut evidence = evidence();
        spoil(&mut evidence);
        evidence.events.sort_by_key(|event| event.at);
        let verdict = judge(&evidence);
        assert_eq!(verdict.verdict, *ruling, "{name}: {:?}", verdict.reasons);
        let said = verdict.reasons.iter().any(|said| said.contains(reason));
        assert!(said, "{name}: no `{reason}` in {:?}", verdict.reasons);
    }
}

/// Evidence in another format must not be judged by this version's rules.
#[test]
fn evidence_of_another_format_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let directory = camino::Utf8Path::from_path(directory.path()).unwrap();
    evidence().write(directory).unwrap();
    let run = directory.join("run.json");
    let text = std::fs::read_to_string(&run).unwrap();
    std::fs::write(&run, text.replace("regent/run/v5", "regent/run/v4")).unwrap();
    let refused = crate::evaluate(directory).unwrap_err().to_string();
    assert!(
        refused.contains("has the format `regent/run/v4`"),
        "{refused}"
    );
}

/// Changes every sample of a probe that begins in these milliseconds after a moment.
fn samples(
    evidence: &mut Evidence,
    probe: Probe,
    (origin, from_ms, to_ms): (Moment, u64, u64),
    change: impl Fn(usize, &mut Sample),
) {
    let window = origin.0 + from_ms * 1000..origin.0 + to_ms * 1000;
    let hit = evidence
        .samples
        .iter_mut()
        .filter(|sample| sample.probe == probe && window.contains(&sample.start.0));
    for (number, sample) in hit.enumerate() {
        change(number, sample);
    }
}

/// Fails one in `each` requests of a probe.
fn fail_each(evidence: &mut Evidence, probe: Probe, each: usize, when: (Moment, u64, u64)) {
    samples(evidence, probe, when, |number, sample| {
        if number % each == 0 {
            sample.outcome = Outcome::Status(503);
        }
    });
}

fn saw(evidence: &mut Evidence, at: u64, what: Occurrence) {
    let at = Moment(at);
    evidence.events.push(Observation {
        at,
        blur_ms: 0,
        what,
    });
}

fn node(node: &str, ready: &str) -> Occurrence {
    Occurrence::Node {
        node: node.to_owned(),
        ready: ready.to_owned(),
    }
}

fn domain(node: &str, change: &str, running: bool) -> Occurrence {
    Occurrence::Domain {
        node: node.to_owned(),
        change: change.to_owned(),
        running,
    }
}

fn settled(history: &mut crate::History, nth: usize) -> String {
    let mut acknowledged = history
        .writes
        .iter()
        .filter(|write| matches!(write.fate, Fate::Acknowledged(_)));
    acknowledged.nth(nth).unwrap().name.clone()
}

#[test]
fn case_partial() {
    each(&[
        (
            "every second request fails from the revert on",
            |evidence| fail_each(evidence, Probe::NewConnection, 2, (HEAL, 0, 60_000)),
            Ruling::Fail,
            "outage of new connections: no end",
        ),
        (
            "every tenth request fails from the revert on",
            |evidence| fail_each(evidence, Probe::Read, 10, (HEAL, 0, 60_000)),
            Ruling::Fail,
            "outage of reads: no end",
        ),
        (
            "half of the requests fail for longer than the budget",
            |evidence| fail_each(evidence, Probe::Write, 2, (HEAL, 4_000, 8_000)),
            Ruling::Fail,
            "outage of writes: 3.",
        ),
        (
            "half of the requests fail, twice, too long altogether",
            |evidence| {
                fail_each(evidence, Probe::Read, 2, (HEAL, 2_000, 4_000));
                fail_each(evidence, Probe::Read, 2, (HEAL, 14_000, 16_000));
            },
            Ruling::Fail,
            "outage of reads: 3.",
        ),
        (
            "the same, in words",
            |evidence| fail_each(evidence, Probe::Write, 2, (HEAL, 4_000, 8_000)),
            Ruling::Fail,
            " s in which more than 1 request in 20 failed or was slow, the budget is 3 s",
        ),
        (
            "half of the requests fail in the hold, long after the fault",
            |evidence| fail_each(evidence, Probe::Read, 2, (FAULT, 20_000, 24_000)),
            Ruling::Fail,
            "outage of reads",
        ),
    ]);
    // Scattered failures while a node boots on a small host are not an outage.
    let mut evidence = evidence();
    fail_each(&mut evidence, Probe::Read, 40, (HEAL, 0, 20_000));
    fail_each(&mut evidence, Probe::Write, 2, (HEAL, 6_000, 8_000));
    let verdict = judge(&evidence);
    assert_eq!(verdict.verdict, Ruling::Pass, "{:?}", verdict.reasons);
}

/// Stolen CPU time excuses an exceeded budget, but not lost data.
#[test]
fn a_machine_whose_host_is_busy_shows_nothing_but_lost_data() {
    let slow = |stolen| {
        move |evidence: &mut Evidence| {
            evidence.run.tester.stolen_share = stolen;
            fail_each(evidence, Probe::Read, 2, (FAULT, 20_000, 24_000));
        }
    };
    let told = |change: &dyn Fn(&mut Evidence)| {
        let mut evidence = evidence();
        change(&mut evidence);
        judge(&evidence)
    };
    assert_eq!(told(&slow(0.1)).verdict, Ruling::Fail);
    let void = told(&slow(0.3));
    assert_eq!(void.verdict, Ruling::Void);
    assert!(void.reasons[0].contains("30 %") && void.reasons[1].contains("outage of reads"));
    let fine = told(&|evidence| evidence.run.tester.stolen_share = 0.3);
    assert_eq!(fine.verdict, Ruling::Pass);
    let lost = told(&|evidence| {
        slow(0.3)(evidence);
        evidence.history.stored.as_mut().unwrap().pop();
    });
    assert_eq!(lost.verdict, Ruling::Fail);
}

#[test]
fn case_stall() {
    each(&[(
        "tester stopped for 3 s at the fault",
        |evidence| {
            let until = Moment(FAULT.0 + 3 * S);
            for sample in &mut evidence.samples {
                if sample.scheduled >= FAULT && sample.scheduled < until {
                    let took = sample.end.since(sample.start);
                    sample.start = until;
                    sample.end = until.after(took);
                }
            }
        },
        Ruling::Void,
        "the load generator stalled: no request (writes) started for 3.0",
    )]);
    // A shorter stall shows too: latency counts from the scheduled start.
    let mut sample = evidence().samples[0];
    sample.scheduled = FAULT;
    sample.start = Moment(FAULT.0 + 3 * S);
    sample.end = Moment(FAULT.0 + 3 * S + 1000);
    sample.outcome = Outcome::Good;
    assert!(sample.slow() && sample.latency().as_millis() == 3001);
}

#[test]
fn case_hang() {
    each(&[(
        "two clients on kept connections hang until their timeout, and no others do",
        |evidence| {
            samples(
                evidence,
                Probe::ReusedConnection,
                (FAULT, 0, 100),
                |_, sample| {
                    sample.end = sample.start.after(Duration::from_secs(10));
                    sample.outcome = Outcome::Timeout;
                },
            );
        },
        Ruling::Fail,
        "longest hanging request: 10.0",
    )]);
    each(&[
        (
            "one API server's watch is silent for 10 s, and the others are well",
            |evidence| {
                let silent = FAULT..FAULT.after(Duration::from_secs(10));
                for delivery in &mut evidence.history.deliveries {
                    if delivery.watch == "m1" && silent.contains(&delivery.at) {
                        delivery.at = silent.end;
                    }
                }
            },
            Ruling::Fail,
            "watch: 10.",
        ),
        (
            "no watch on one API server",
            |evidence| evidence.history.covered[2].watched = false,
            Ruling::Void,
            "no watch on the API server of m3",
        ),
        (
            "no kept connection on two API servers",
            |evidence| {
                for covered in &mut evidence.history.covered[..2] {
                    covered.kept = 0;
                }
            },
            Ruling::Void,
            "no reused connection on the API server of m1, m2",
        ),
        (
            "the API servers of the connections are unknown",
            |evidence| evidence.history.covered.clear(),
            Ruling::Void,
            "does not say which API servers had clients",
        ),
    ]);
}

#[test]
fn case_write_hang() {
    let hanging = |seconds: f64| {
        let mut evidence = evidence();
        let when = (FAULT, 200, 260);
        samples(&mut evidence, Probe::Write, when, |_, sample| {
            sample.end = sample.start.after(Duration::from_secs_f64(seconds));
        });
        judge(&evidence)
    };
    // A write that was sent to the lost leader hangs until etcd's request timeout.
    let caught = hanging(7.3);
    assert_eq!(caught.verdict, Ruling::Pass, "{:?}", caught.reasons);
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

#[test]
fn case_after() {
    each(&[
        (
            "revived server still DOWN in haproxy",
            |evidence| {
                let missing = "load balancer: lb1 does not use m2".to_owned();
                evidence.run.after = Some(vec![missing]);
            },
            Ruling::Fail,
            "the cluster did not recover: load balancer: lb1 does not use m2",
        ),
        (
            "no health check at the end",
            |evidence| evidence.run.after = None,
            Ruling::Fail,
            "health was not checked",
        ),
        (
            "a bystander NotReady",
            |evidence| saw(evidence, FAULT.0 + 21 * S, node("w2", "Unknown")),
            Ruling::Fail,
            "w2 was not hit but became NotReady (Ready=Unknown 21.0 s after the fault)",
        ),
        (
            "the load balancer goes on sending to the dead server",
            |evidence| fail_each(evidence, Probe::NewConnection, 3, (FAULT, 0, 30_000)),
            Ruling::Fail,
            "outage of new connections",
        ),
    ]);
}

#[test]
fn void_runs() {
    each(&[
        (
            "node revived in the hold",
            |evidence| saw(evidence, FAULT.0 + 12 * S, domain("m2", "started", true)),
            Ruling::Void,
            "the fault did not last: m2 started 12.0 s after the fault",
        ),
        (
            "unplugged node plugged in again in the hold",
            |evidence| {
                evidence.run.fault.kind = "link-down".to_owned();
                saw(evidence, FAULT.0 + 25 * S, node("m2", "True"));
            },
            Ruling::Void,
            "the fault did not last: m2 was Ready again 25.0 s after the fault",
        ),
        (
            "a check in the hold saw the fault reverted before its time",
            |evidence| {
                let seen = "the fault did not last: m2 runs or answers again".to_owned();
                evidence.run.violations.push(seen);
            },
            Ruling::Void,
            "m2 runs or answers again",
        ),
        (
            "another node stopped meanwhile",
            |evidence| saw(evidence, FAULT.0 + 12 * S, domain("m3", "stopped", false)),
            Ruling::Void,
            "something else changed the cluster: m3 stopped 12.0 s after the fault",
        ),
        (
            "fault that did not take effect",
            |evidence| evidence.run.proofs[1].holds = false,
            Ruling::Void,
            "the fault did not take effect",
        ),
        (
            "load at a tenth",
            |evidence| {
                let turn = |sample: &Sample| sample.scheduled.0 / 50_000;
                evidence.samples.retain(|s| turn(s).is_multiple_of(10));
            },
            Ruling::Void,
            "the load was too low",
        ),
        (
            "load asked for at a tenth",
            |evidence| {
                let turn = |sample: &Sample| sample.scheduled.0 / 50_000;
                evidence.samples.retain(|s| turn(s).is_multiple_of(10));
                evidence.run.load.rate_hz = 2;
            },
            Ruling::Void,
            "2 requests per second for each probe",
        ),
        (
            "history of another run",
            |evidence| evidence.run.name = "20261122T202600Z-other-kill-m1".to_owned(),
            Ruling::Void,
            "the evidence is from another run",
        ),
    ]);
}

#[test]
fn evidence_of_another_cluster_is_refused() {
    let [own, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let path = |dir: &tempfile::TempDir| camino::Utf8PathBuf::try_from(dir.path().to_owned());
    let (own, other) = (path(&own).unwrap(), path(&other).unwrap());
    std::fs::create_dir_all(&own).unwrap();
    std::fs::create_dir_all(&other).unwrap();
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
