//! Sabotage of the services that pods depend on.

use super::*;

/// Changes the pods' requests in a period after the fault, on one node or, with `None`, on all.
fn inside(
    evidence: &mut Evidence,
    on: Option<&str>,
    of: Dependency,
    (from_ms, to_ms): (u64, u64),
    change: impl Fn(usize, &mut Question),
) {
    let window = FAULT.0 + from_ms * 1000..FAULT.0 + to_ms * 1000;
    let asked = evidence.inside.iter_mut().filter(|asked| {
        asked.of == of
            && on.is_none_or(|node| asked.node.as_str() == node)
            && window.contains(&asked.start.0)
    });
    for (number, asked) in asked.enumerate() {
        change(number, asked);
    }
}

fn unanswered(asked: &mut Question) {
    asked.end = Moment(asked.start.0 + 5 * S);
    "timeout".clone_into(&mut asked.outcome);
}

/// The probe pods decide the verdict as much as the external probes.
#[test]
fn what_pods_depend_on_is_part_of_the_claim() {
    each(&[
        (
            "DNS is dead for half a minute",
            |evidence| {
                inside(
                    evidence,
                    None,
                    Dependency::ClusterDns,
                    (0, 31_000),
                    |_, asked| {
                        unanswered(asked);
                    },
                );
            },
            Ruling::Fail,
            "longest gap of cluster DNS",
        ),
        (
            "half of one node's DNS questions go unanswered",
            |evidence| {
                let when = (0, 20_000);
                inside(
                    evidence,
                    Some("w2"),
                    Dependency::ClusterDns,
                    when,
                    |number, asked| {
                        if number % 2 == 0 {
                            unanswered(asked);
                        }
                    },
                );
            },
            Ruling::Fail,
            "cluster DNS: 33 % of the requests",
        ),
        (
            "more DNS requests fail than the file's own budget allows",
            |evidence| {
                evidence.run.cluster_dns_failures = "30%".parse().unwrap();
                let (of, when) = (Dependency::ClusterDns, (0, 20_000));
                inside(evidence, Some("w2"), of, when, |number, asked| {
                    if number % 2 == 0 {
                        unanswered(asked);
                    }
                });
            },
            Ruling::Fail,
            "the limit is 30 %",
        ),
        (
            "hardly a DNS question is answered, late in a longer hold",
            |evidence| {
                evidence.run.phases.fault = Some(Moment(FAULT.0 - 6 * S));
                let (of, when) = (Dependency::ClusterDns, (24_000, 30_000));
                inside(evidence, Some("w2"), of, when, |number, asked| {
                    if !number.is_multiple_of(20) {
                        unanswered(asked);
                    }
                });
            },
            Ruling::Fail,
            "cluster DNS: 19 % of the requests from w2 failed or were slow in the worst 30 s",
        ),
        (
            "the kubernetes Service never comes back on one node",
            |evidence| {
                let when = (5_000, 60_000);
                inside(
                    evidence,
                    Some("m1"),
                    Dependency::KubernetesService,
                    when,
                    |_, asked| {
                        unanswered(asked);
                    },
                );
            },
            Ruling::Fail,
            "longest gap of the kubernetes Service: no end",
        ),
        (
            "answers take four seconds",
            |evidence| {
                let when = (0, 10_000);
                inside(evidence, None, Dependency::PodService, when, |_, asked| {
                    asked.end = Moment(asked.start.0 + 4 * S);
                });
            },
            Ruling::Fail,
            "longest gap from pod to Service",
        ),
        (
            "a Service goes on sending to a dead pod when the node is back",
            |evidence| {
                let (of, when) = (Dependency::PodService, (50_000, 55_000));
                inside(evidence, Some("w2"), of, when, |number, asked| {
                    if number % 5 == 0 {
                        unanswered(asked);
                    }
                });
            },
            Ruling::Fail,
            "the cluster did not recover: 10 of 50 requests (pod to Service) from w2 failed or were slow",
        ),
        (
            "DNS failed before the fault",
            |evidence| {
                for asked in &mut evidence.inside {
                    if asked.of == Dependency::ClusterDns && asked.start.0 < S {
                        "rcode2".clone_into(&mut asked.outcome);
                    }
                }
            },
            Ruling::Void,
            "requests (cluster DNS) from m1 failed or were slow",
        ),
        (
            "a client stops with the fault",
            |evidence| {
                evidence
                    .inside
                    .retain(|asked| asked.node.as_str() != "w1" || asked.start < FAULT);
            },
            Ruling::Void,
            "the probe pod on w1 stopped",
        ),
        (
            "no probe pods",
            |evidence| evidence.run.inside.clear(),
            Ruling::Void,
            "no probe pod",
        ),
        (
            "the clients' words are not there",
            |evidence| evidence.inside.clear(),
            Ruling::Void,
            "the probe pod on m1 stopped: 0 of 570 requests (cluster DNS)",
        ),
    ]);
}

fn every_tenth(number: usize, asked: &mut Question) {
    if number.is_multiple_of(10) {
        unanswered(asked);
    }
}

/// Drops this many of one pod's requests, spread over the run.
fn thin_out(evidence: &mut Evidence, drop: usize) {
    let mut number = 0;
    evidence.inside.retain(|asked| {
        let own = asked.node.as_str() == "w1" && asked.of == Dependency::ClusterDns;
        number += usize::from(own);
        !own || !number.is_multiple_of(3) || number > 3 * drop
    });
}

/// DNS on one node stops responding this many microseconds before the end.
fn silent_at_the_end(evidence: &mut Evidence, us: u64) {
    let from = Moment(evidence.run.phases.end.0 - us);
    for asked in &mut evidence.inside {
        if asked.node.as_str() == "w2" && asked.of == Dependency::ClusterDns {
            if asked.start >= from {
                unanswered(asked);
            } else if asked.start.after(Duration::from_millis(100)) >= from {
                asked.end = from;
            }
        }
    }
}

fn fail_before(evidence: &mut Evidence, number: u64) {
    for asked in &mut evidence.inside {
        if asked.of == Dependency::ClusterDns && asked.start.0 < number * 100_000 {
            "rcode2".clone_into(&mut asked.outcome);
        }
    }
    // A request that ends exactly at the fault is not in the baseline.
    let mut last = evidence.inside[0].clone();
    (last.start, last.end) = (Moment(FAULT.0 - 50_000), FAULT);
    "timeout".clone_into(&mut last.outcome);
    evidence.inside.push(last);
}

/// Fails this many of the 40 requests in a baseline of 4 s.
fn fail_in_a_short_baseline(evidence: &mut Evidence, number: u64) {
    let from = Moment(FAULT.0 - 4 * S);
    evidence.run.phases.baseline = Some(from);
    for asked in &mut evidence.inside {
        let since = from..Moment(from.0 + number * 100_000);
        if asked.of == Dependency::ClusterDns && since.contains(&asked.start) {
            "rcode2".clone_into(&mut asked.outcome);
        }
    }
}

/// A name, and a change to the good run that must still pass.
type Allowed = (&'static str, fn(&mut Evidence));

/// Tests the exact thresholds for pods.
#[test]
fn what_pods_may_go_through() {
    const DNS: Dependency = Dependency::ClusterDns;
    let allowed: [Allowed; 8] = [
        ("a tenth of half a minute's questions", |evidence| {
            inside(evidence, Some("w2"), DNS, (0, 30_000), every_tenth);
        }),
        ("a tenth once the node is back", |evidence| {
            inside(evidence, Some("w2"), DNS, (50_000, 55_000), every_tenth);
        }),
        ("two of a hundred before", |evidence| {
            fail_before(evidence, 2);
        }),
        ("a single one of forty before", |evidence| {
            fail_in_a_short_baseline(evidence, 1);
        }),
        ("nine tenths of 570 were asked", |evidence| {
            thin_out(evidence, 650 - 513);
        }),
        ("failures before the load", |evidence| {
            evidence.run.phases.load = Moment(S);
            fail_before(evidence, 10);
        }),
        ("failures before the baseline", |evidence| {
            evidence.run.phases.baseline = Some(Moment(S));
            fail_before(evidence, 10);
        }),
        ("failures after the end", |evidence| {
            let mut last = evidence.inside[0].clone();
            last.start = evidence.run.phases.end;
            unanswered(&mut last);
            evidence.inside.push(last);
        }),
    ];
    for (name, spoil) in allowed {
        let mut evidence = evidence();
        spoil(&mut evidence);
        let verdict = judge(&evidence);
        assert_eq!(
            verdict.verdict,
            Ruling::Pass,
            "{name}: {:?}",
            verdict.reasons
        );
        // The report counts the named node's requests under load.
        let report = &verdict.inside[&DNS];
        let phases = evidence.run.phases;
        let asked = evidence.inside.iter().filter(|asked| {
            (asked.of, &asked.node) == (DNS, &report.node)
                && (phases.load..phases.end).contains(&asked.start)
        });
        assert_eq!(report.questions, asked.count() as u64, "{name}");
    }
    each(&[
        (
            "more than a tenth of half a minute's questions",
            |evidence| {
                inside(evidence, Some("w2"), DNS, (0, 30_000), every_tenth);
                inside(evidence, Some("w2"), DNS, (100, 200), |_, asked| {
                    unanswered(asked);
                });
            },
            Ruling::Fail,
            "cluster DNS: 10 % of the requests from w2 failed or were slow in the worst 30 s of the fault, the limit is 10 %",
        ),
        (
            "more than a tenth once the node is back",
            |evidence| {
                inside(evidence, Some("w2"), DNS, (50_000, 55_000), every_tenth);
                inside(evidence, Some("w2"), DNS, (50_100, 50_200), |_, asked| {
                    unanswered(asked);
                });
            },
            Ruling::Fail,
            "the cluster did not recover: 6 of 50 requests (cluster DNS) from w2",
        ),
        (
            "three of a hundred before",
            |evidence| fail_before(evidence, 3),
            Ruling::Void,
            "3 of 100 requests (cluster DNS) from m1 failed or were slow",
        ),
        (
            "two of forty before",
            |evidence| fail_in_a_short_baseline(evidence, 2),
            Ruling::Void,
            "2 of 40 requests (cluster DNS) from m1 failed or were slow",
        ),
        (
            "less than nine tenths of 570 were asked",
            |evidence| thin_out(evidence, 650 - 512),
            Ruling::Void,
            "w1 stopped: 512 of 570 requests",
        ),
        (
            "a client that began with the fault",
            |evidence| {
                evidence
                    .inside
                    .retain(|asked| asked.node.as_str() != "w1" || asked.start >= FAULT);
            },
            Ruling::Void,
            "w1 stopped: 550 of 570 requests",
        ),
        (
            "the last good answer came eight seconds before the end",
            |evidence| silent_at_the_end(evidence, 8 * S),
            Ruling::Fail,
            "longest gap of cluster DNS: no end",
        ),
        (
            "the last good answer came a little later",
            |evidence| silent_at_the_end(evidence, 8 * S - 1000),
            Ruling::Fail,
            "longest gap of cluster DNS: 8.00 s",
        ),
    ]);
}
