use std::time::Duration;

use super::fixture::{at, lease, line, pod, restarted, run_with, single_replica, slice};
use super::line::{Attachment, Kind, Lease, Node, Phase, Pod, Service, State, Volume};
use super::log::Log;
use super::{Evidence, Line, StuckCause, WorkloadImpact, of_probe, of_run};
use crate::fixture::{domain, observed};

fn impact(lines: Vec<Line>) -> WorkloadImpact {
    of_run(&run_with(lines)).unwrap()
}

/// The outages of the first Service, in seconds from the fault.
fn outages(impact: &WorkloadImpact) -> Vec<(f64, f64)> {
    let periods = impact.services.iter().take(1).flat_map(|it| &it.outages);
    periods
        .map(|it| (it.from_ms / 1e3, it.to_ms / 1e3))
        .collect()
}

fn outages_if(change: impl FnOnce(&mut Evidence)) -> Vec<(f64, f64)> {
    let mut evidence = run_with(single_replica());
    change(&mut evidence);
    outages(&of_run(&evidence).unwrap())
}

fn state(second: u64, name: &str, pod: Pod) -> Line {
    line(second, name, State::Pod(pod))
}

#[test]
fn a_stale_ready_endpoint_is_unreachable_until_its_container_is_back() {
    let impact = impact(single_replica());
    assert_eq!(outages(&impact), [(0.0, 40.0)]);
    let (service, restart) = (&impact.services[0], &impact.restarts[0]);
    assert!(service.recovered && !service.system);
    assert_eq!(service.lost_nodes, ["m2"]);
    assert_eq!((restart.count, restart.with_node), (1, 1));
    assert_eq!(impact.moves, []);
}

#[test]
fn a_restarted_pod_must_also_be_ready() {
    let mut lines = single_replica();
    let starting = Pod {
        ready: false,
        ..restarted(pod("a", "m2"), 1, "Unknown", 255)
    };
    lines.push(state(45, "default/a", starting));
    assert_eq!(outages(&impact(lines.clone())), [(0.0, 40.0)]);
    // Such a Service sends traffic to a pod as soon as it runs.
    let publishes = Service {
        headless: true,
        publishes_unready: true,
    };
    lines.push(line(1, "default/shop", State::Service(publishes)));
    assert_eq!(outages(&impact(lines)), [(0.0, 35.0)]);
}

#[test]
fn each_fault_takes_pods_away_as_its_effect_says() {
    for fault in regent_infra::fault::Fault::ALL {
        let expected = match fault.name() {
            "power-cut" | "kill" | "stop" | "reset" => vec![(0.0, 40.0)],
            "pause" | "link-down" => vec![(0.0, 30.0)],
            _ => Vec::new(),
        };
        let found = outages_if(|evidence| {
            evidence.run.fault.kind = fault.name().to_owned();
            evidence.events.clear();
        });
        assert_eq!(found, expected, "{fault}");
    }
}

#[test]
fn a_service_may_never_recover() {
    let mut evidence = run_with(single_replica()[..2].to_vec());
    evidence.run.phases.heal = None;
    let impact = of_run(&evidence).unwrap();
    assert_eq!(outages(&impact), [(0.0, 60.0)]);
    assert!(!impact.services[0].recovered && impact.is_recovering());
    assert!(
        impact
            .worst_outage()
            .unwrap()
            .ends_with("for at least 60.00 s")
    );
}

#[test]
fn a_surviving_replica_means_no_outage_unless_its_node_is_hit_too() {
    let mut lines = single_replica();
    lines.extend([
        state(0, "default/b", pod("b", "w1")),
        slice(1, &[("default/a", "m2", true), ("default/b", "w1", true)]),
        slice(31, &[("default/b", "w1", true)]),
    ]);
    let mut evidence = run_with(lines);
    let service = of_run(&evidence).unwrap().services.remove(0);
    assert_eq!((service.outage_ms, service.degraded_ms), (0.0, 21_000.0));
    evidence.run.fault.others.push("w1".parse().unwrap());
    assert_eq!(outages(&of_run(&evidence).unwrap()), [(0.0, 60.0)]);
}

#[test]
fn terminating_endpoints_serve_only_while_none_is_ready() {
    let mut lines = single_replica();
    lines.extend([
        state(0, "default/b", pod("b", "w1")),
        slice(1, &[("default/a", "m2", true), ("default/b", "w1", false)]),
        slice(31, &[("default/b", "w1", false)]),
    ]);
    assert_eq!(outages(&impact(lines.clone())), [(0.0, 21.0)]);
    let headless = Service {
        headless: true,
        publishes_unready: false,
    };
    lines.push(line(1, "default/shop", State::Service(headless)));
    assert_eq!(outages(&impact(lines)), [(0.0, 60.0)]);
}

#[test]
fn endpoints_without_a_pod_follow_their_node() {
    assert_eq!(
        outages(&impact(vec![slice(0, &[("", "m2", true)])])),
        [(0.0, 30.0)]
    );
    let external = impact(vec![slice(0, &[("", "", true)])]);
    assert_eq!((external.services.len(), external.watched.services), (0, 1));
}

#[test]
fn only_the_time_after_a_service_first_worked_counts() {
    let broken = impact(vec![slice(0, &[])]);
    assert_eq!(broken.services, []);
    assert_eq!(broken.never_reachable, ["default/shop"]);
    let up = |second| slice(second, &[("", "w1", true)]);
    let late = impact(vec![up(20), slice(25, &[]), up(27)]);
    assert_eq!(outages(&late), [(15.0, 17.0)]);
    let deleted = line(30, "default/shop", State::Deleted(Kind::Services));
    let gone = impact(vec![up(0), slice(29, &[]), deleted.clone()]);
    assert_eq!(outages(&gone), [(19.0, 20.0)]);
    assert!(gone.services[0].deleted && !gone.is_recovering());
    let again = line(33, "default/shop", State::Service(Service::default()));
    assert_eq!(
        outages(&impact(vec![up(0), deleted, again])),
        [(20.0, 23.0)]
    );
}

#[test]
fn a_node_that_a_command_recreates_is_lost_from_its_stop() {
    let found = outages_if(|evidence| {
        evidence.run.fault.kind = "during".to_owned();
        evidence.run.fault.node = None;
        evidence.events = vec![
            observed(at(15), domain("m2", "defined", false)),
            observed(at(20), domain("m2", "stopped", false)),
            observed(at(21), domain("m2", "undefined", false)),
            observed(at(25), domain("m2", "started", true)),
        ];
    });
    assert_eq!(found, [(10.0, 40.0)]);
}

#[test]
fn a_probe_dates_a_loss_from_the_last_heartbeat() {
    let node = |second, silent, boot_id: &str| {
        let boot_id = boot_id.to_owned();
        line(second, "m2", State::Node(Node { silent, boot_id }))
    };
    let heartbeats = |from, to| {
        let lease = Lease {
            holder: "m2".to_owned(),
            duration_s: 40,
            renewed: Some(at(to)),
        };
        line(from, "kube-node-lease/m2", State::Lease(lease))
    };
    let probed = |nodes: Vec<Line>| {
        let mut lines = single_replica();
        lines.extend([node(0, false, "1"), heartbeats(0, 12), heartbeats(45, 65)]);
        lines.extend(nodes);
        of_probe(&run_with(lines).optional.workloads, at(10))
    };
    let cut_off = probed(vec![node(35, true, "1"), node(46, false, "1")]);
    assert_eq!(outages(&cut_off), [(2.0, 36.0)]);
    let rebooted = probed(vec![node(46, false, "2")]);
    assert_eq!(outages(&rebooted), [(2.0, 40.0)]);
    assert_eq!(
        (rebooted.restarts[0].with_node, rebooted.leases.len()),
        (1, 0)
    );
}

#[test]
fn restarts_count_from_the_fault_and_keep_their_reason() {
    let crashed = |count| restarted(pod("b", "w1"), count, "Error", 3);
    let lines = [(0, 4), (5, 5), (20, 6), (30, 8)];
    let impact = impact(
        lines
            .map(|(at, count)| state(at, "default/b", crashed(count)))
            .to_vec(),
    );
    let found = &impact.restarts[0];
    assert_eq!(
        (found.count, found.with_node, found.at_ms),
        (3, 0, 10_000.0)
    );
    assert_eq!(
        impact.rows()[0].what,
        "container app, 3 times: Error, exit code 3"
    );
}

#[test]
fn a_moved_pod_is_paired_with_its_replacement() {
    let evicted = Pod {
        terminating: true,
        ..pod("a", "m2")
    };
    let starting = Pod {
        ready: false,
        ..pod("b", "w1")
    };
    let impact = impact(vec![
        state(0, "default/a", pod("a", "m2")),
        state(35, "default/a", evicted),
        state(35, "default/b", starting),
        state(38, "default/b", pod("b", "w1")),
    ]);
    let expected =
        "from m2 to w1, Ready after 28.00 s; Deployment/shop had no Ready replica for 28.00 s";
    let rows: Vec<_> = impact.rows().into_iter().map(|row| row.what).collect();
    assert_eq!(rows, [expected]);
    assert_eq!(impact.moves[0].replacement.as_deref(), Some("default/b"));
}

#[test]
fn pods_wait_for_volumes_and_lost_nodes() {
    let db = |uid, node| Pod {
        owner: "StatefulSet/db".to_owned(),
        claims: vec!["data".to_owned()],
        ..pod(uid, node)
    };
    let pending = |node| Pod {
        phase: Phase::Pending,
        ready: false,
        started: None,
        ..db("b", node)
    };
    let volume = Volume {
        claim: "default/data".to_owned(),
        affinity: vec!["m2".to_owned()],
    };
    let attachment = Attachment {
        volume: "pv1".to_owned(),
        node: "m2".to_owned(),
    };
    let terminating = Pod {
        terminating: true,
        ..db("a", "m2")
    };
    let impact = impact(vec![
        line(0, "pv1", State::Volume(volume)),
        line(0, "csi-1", State::Attachment(attachment)),
        state(0, "default/db-0", db("a", "m2")),
        state(20, "default/db-0", terminating),
        line(25, "default/db-0", State::Deleted(Kind::Pods)),
        state(25, "default/db-0", pending("")),
        state(32, "default/db-0", pending("w1")),
    ]);
    let stuck = impact.volumes.iter();
    let stuck: Vec<_> = stuck
        .map(|it| (it.cause, it.stuck_ms / 1e3, it.ended))
        .collect();
    let expected = [
        (StuckCause::Attached, 38.0, false),
        (StuckCause::NodeAffinity, 7.0, true),
        (StuckCause::Terminating, 5.0, true),
    ];
    assert_eq!(stuck, expected);
}

#[test]
fn a_lease_is_unheld_from_its_expiry() {
    let found = impact(vec![lease(0, 9, "a"), lease(26, 69, "b")])
        .leases
        .remove(0);
    assert_eq!(found.holders, ["a", "b"]);
    assert_eq!((found.unheld_ms, found.renewal_gap_ms), (2000.0, 17_000.0));
    let abandoned = impact(vec![lease(0, 9, "a")]).leases.remove(0);
    assert_eq!(
        (abandoned.unheld_ms, abandoned.held_at_end),
        (46_000.0, false)
    );
    assert_eq!(impact(vec![lease(0, 69, "a")]).leases, []);
}

#[test]
fn timely_renewals_share_one_line_even_if_they_arrive_late() {
    let mut log = Log::default();
    // Each is the time of a renewal, and of its arrival.
    for (renewed, arrived) in [(0, 0), (2, 2), (4, 20), (6, 20), (8, 20), (30, 30)] {
        let lease = Lease {
            holder: "a".to_owned(),
            duration_s: 15,
            renewed: None,
        };
        let time = jiff::Timestamp::from_second(renewed).ok();
        let name = "default/leader".to_owned();
        log.renew(name, lease, time, Some(Duration::ZERO), at(arrived));
    }
    assert_eq!(
        log.until(at(40))[..2],
        [lease(0, 8, "a"), lease(30, 30, "a")]
    );
}

#[test]
fn the_system_does_not_drown_the_user() {
    let mut lines = single_replica();
    for number in 0..50 {
        for name in [format!("kube-system/s{number}"), format!("apps/p{number}")] {
            let crashed = restarted(pod(&name, "w1"), 9, "Error", 1);
            lines.extend([state(0, &name, pod(&name, "w1")), state(20, &name, crashed)]);
        }
    }
    let impact = impact(lines);
    assert!(impact.restarts.is_sorted_by_key(|it| it.system));
    let text = impact.section(false, "the report");
    assert!(
        !text.contains("kube-system") && text.lines().count() == 7,
        "{text}"
    );
    assert!(text.contains("and 48 more in the report"), "{text}");
}
