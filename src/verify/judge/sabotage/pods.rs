//! Sabotage of the services that pods depend on.

use super::*;
use crate::fixture::changed;

const DNS: Dependency = Dependency::ClusterDns;

/// Lets one in `each` of the requests from w2 time out, in these milliseconds after the fault.
fn time_out_each(evidence: &mut Evidence, of: Dependency, each: usize, ms: Range<u64>) {
    let requests = pod_requests(evidence, Some("w2"), of, after(FAULT, ms));
    requests.step_by(each).for_each(time_out);
}

/// Lets DNS answer every pod with a server failure.
fn fail_lookups(evidence: &mut Evidence, period: Range<Moment>) {
    for request in pod_requests(evidence, None, DNS, period) {
        "rcode2".clone_into(&mut request.outcome);
    }
}

/// The probe pods decide the verdict as much as the external probes.
#[test]
fn what_pods_depend_on_is_part_of_the_claim() {
    // DNS is dead for half a minute.
    fails_with("longest gap of cluster DNS", |evidence| {
        pod_requests(evidence, None, DNS, after(FAULT, 0..31_000)).for_each(time_out);
    });
    // Half of one node's DNS questions go unanswered.
    fails_with("cluster DNS: 33 % of the requests", |evidence| {
        time_out_each(evidence, DNS, 2, 0..20_000);
    });
    // More DNS requests fail than the file's own budget allows.
    fails_with("the limit is 30 %", |evidence| {
        evidence.run.cluster_dns_failures = "30%".parse().unwrap();
        time_out_each(evidence, DNS, 2, 0..20_000);
    });
    // Hardly a DNS question is answered, late in a longer hold.
    let reason = "cluster DNS: 19 % of the requests from w2 failed or were slow in the worst 30 s";
    fails_with(reason, |evidence| {
        evidence.run.phases.fault = Some(Moment(FAULT.0 - 6 * S));
        let late = pod_requests(evidence, Some("w2"), DNS, after(FAULT, 24_000..30_000));
        for (number, request) in late.enumerate() {
            if !number.is_multiple_of(20) {
                time_out(request);
            }
        }
    });
    // The kubernetes Service never comes back on one node.
    let reason = "longest gap of the kubernetes Service: no end";
    fails_with(reason, |evidence| {
        let (of, period) = (Dependency::KubernetesService, after(FAULT, 5_000..60_000));
        pod_requests(evidence, Some("m1"), of, period).for_each(time_out);
    });
    // Answers take four seconds.
    fails_with("longest gap from pod to Service", |evidence| {
        let period = after(FAULT, 0..10_000);
        for request in pod_requests(evidence, None, Dependency::PodService, period) {
            request.end = Moment(request.start.0 + 4 * S);
        }
    });
    // A Service goes on sending to a dead pod when the node is back.
    let reason = "the cluster did not recover: 10 of 50 requests (pod to Service) from w2 failed or were slow";
    fails_with(reason, |evidence| {
        time_out_each(evidence, Dependency::PodService, 5, 50_000..55_000);
    });
    // DNS failed before the fault.
    let reason = "requests (cluster DNS) from m1 failed or were slow";
    is_void_with(reason, |evidence| {
        fail_lookups(evidence, Moment(0)..Moment(S));
    });
    // A client stops with the fault.
    is_void_with("the probe pod on w1 stopped", |evidence| {
        evidence
            .inside
            .retain(|request| request.node.as_str() != "w1" || request.start < FAULT);
    });
    // No probe pods.
    is_void_with("no probe pod", |evidence| evidence.run.inside.clear());
    // The clients' words are not there.
    let reason = "the probe pod on m1 stopped: 0 of 570 requests (cluster DNS)";
    is_void_with(reason, |evidence| evidence.inside.clear());
}

/// Drops this many of one pod's requests, spread over the run.
fn thin_out(evidence: &mut Evidence, drop: usize) {
    let mut number = 0;
    evidence.inside.retain(|request| {
        let own = request.node.as_str() == "w1" && request.of == DNS;
        number += usize::from(own);
        !own || !number.is_multiple_of(3) || number > 3 * drop
    });
}

/// DNS on one node stops responding this many microseconds before the end.
fn silent_at_the_end(evidence: &mut Evidence, us: u64) {
    let from = Moment(evidence.run.phases.end.0 - us);
    for request in pod_requests(evidence, Some("w2"), DNS, ..) {
        if request.start >= from {
            time_out(request);
        } else if request.start.after(Duration::from_millis(100)) >= from {
            request.end = from;
        }
    }
}

fn fail_before(evidence: &mut Evidence, number: u64) {
    fail_lookups(evidence, after(Moment(0), 0..number * 100));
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
    fail_lookups(evidence, after(from, 0..number * 100));
}

/// A name, and a change to the good run that must still pass.
type Allowed = (&'static str, fn(&mut Evidence));

/// Tests the exact thresholds for pods.
#[test]
fn what_pods_may_go_through() {
    let allowed: [Allowed; 8] = [
        ("a tenth of half a minute's questions", |evidence| {
            time_out_each(evidence, DNS, 10, 0..30_000);
        }),
        ("a tenth once the node is back", |evidence| {
            time_out_each(evidence, DNS, 10, 50_000..55_000);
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
            time_out(&mut last);
            evidence.inside.push(last);
        }),
    ];
    for (name, spoil) in allowed {
        let evidence = changed(spoil);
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
        let requests = evidence.inside.iter().filter(|request| {
            (request.of, &request.node) == (DNS, &report.node)
                && (phases.load..phases.end).contains(&request.start)
        });
        assert_eq!(report.questions, requests.count() as u64, "{name}");
    }
    // More than a tenth of half a minute's questions.
    let reason = "cluster DNS: 10 % of the requests from w2 failed or were slow in the worst 30 s of the fault, the limit is 10 %";
    fails_with(reason, |evidence| {
        time_out_each(evidence, DNS, 10, 0..30_000);
        time_out_each(evidence, DNS, 1, 100..200);
    });
    // More than a tenth once the node is back.
    let reason = "the cluster did not recover: 6 of 50 requests (cluster DNS) from w2";
    fails_with(reason, |evidence| {
        time_out_each(evidence, DNS, 10, 50_000..55_000);
        time_out_each(evidence, DNS, 1, 50_100..50_200);
    });
    // Three of a hundred before.
    let reason = "3 of 100 requests (cluster DNS) from m1 failed or were slow";
    is_void_with(reason, |evidence| fail_before(evidence, 3));
    // Two of forty before.
    let reason = "2 of 40 requests (cluster DNS) from m1 failed or were slow";
    is_void_with(reason, |evidence| fail_in_a_short_baseline(evidence, 2));
    // Less than nine tenths of 570 were asked.
    is_void_with("w1 stopped: 512 of 570 requests", |evidence| {
        thin_out(evidence, 650 - 512);
    });
    // A client that began with the fault.
    is_void_with("w1 stopped: 550 of 570 requests", |evidence| {
        evidence
            .inside
            .retain(|request| request.node.as_str() != "w1" || request.start >= FAULT);
    });
    // The last good answer came eight seconds before the end.
    fails_with("longest gap of cluster DNS: no end", |evidence| {
        silent_at_the_end(evidence, 8 * S);
    });
    // The last good answer came a little later.
    fails_with("longest gap of cluster DNS: 8.00 s", |evidence| {
        silent_at_the_end(evidence, 8 * S - 1000);
    });
}

#[test]
fn pods_that_use_their_nodes_proxy_may_lose_few_requests() {
    let spoil = |evidence: &mut Evidence| {
        time_out_each(evidence, Dependency::KubernetesService, 3, 0..4_000);
    };
    assert_eq!(sabotaged(spoil).verdict, Ruling::Pass);
    fails_with("the limit is 2 %", |evidence| {
        evidence.run.kubernetes_service_failures =
            Some(regent_model::config::FailureShare::THROUGH_PROXY);
        spoil(evidence);
    });
}
