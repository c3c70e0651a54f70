//! Tests of the reasons that node events produce.

use super::*;
use crate::fixture::{domain, node, observed};
use crate::judge::surroundings::interference;

/// The good run with only these events, at milliseconds from the fault.
fn run_with(events: &[(i64, Occurrence)]) -> Evidence {
    let mut evidence = evidence();
    let at = |ms: i64| Moment(FAULT.0.saturating_add_signed(ms * 1000));
    let events = events
        .iter()
        .map(|(ms, what)| observed(at(*ms), what.clone()));
    evidence.events = events.collect();
    evidence
}

#[test]
fn a_fault_lasts_until_it_is_reverted() {
    let reasons = |kind: &str, events: &[(i64, Occurrence)]| {
        let mut evidence = run_with(events);
        kind.clone_into(&mut evidence.run.fault.kind);
        texts(&interference(&evidence))
    };
    let not_last = |what: &str| {
        vec![format!(
            "the fault did not last: m2 {what} after the fault, before regent reverted it"
        )]
    };
    // A node without power must stay off until the revert.
    for (kind, ms, what, expected) in [
        ("power-cut", 40, domain("m2", "started", true), "0.0 s"),
        ("pause", 12_000, domain("m2", "started", true), "12.0 s"),
        ("power-cut", 30_000, domain("m2", "started", true), ""),
        // Stopping and shutting down are not restarts.
        ("power-cut", 12_000, domain("m2", "stopped", false), ""),
        ("power-cut", 12_000, domain("m2", "shutdown", true), ""),
        // A restart is meant to start the node, and a cut link leaves it running.
        ("restart", 12_000, domain("m2", "started", true), ""),
        ("link-down", 12_000, domain("m2", "started", true), ""),
    ] {
        let case = format!("{kind} {ms} {what:?}");
        let expected = match expected {
            "" => Vec::new(),
            when => not_last(&format!("started {when}")),
        };
        assert_eq!(reasons(kind, &[(ms, what)]), expected, "{case}");
    }
    // Once NotReady, a node without its link must stay NotReady.
    for ((ms, name, ready), (ready_ms, ready_name), expected) in [
        ((10_000, "m2", "Unknown"), (25_000, "m2"), "25.0 s"),
        ((10_000, "m2", "Unknown"), (30_000, "m2"), ""),
        ((10_000, "m2", "True"), (25_000, "m2"), ""),
        // NotReady before the fault.
        ((-1000, "m2", "Unknown"), (25_000, "m2"), ""),
        // Another node's condition says nothing of this one's.
        ((10_000, "w2", "Unknown"), (25_000, "m2"), ""),
        ((10_000, "m2", "Unknown"), (25_000, "w2"), ""),
    ] {
        let first = (ms, node(name, ready));
        let second = (ready_ms, node(ready_name, "True"));
        let case = format!("{first:?} {second:?}");
        let expected = match expected {
            "" => Vec::new(),
            when => not_last(&format!("was Ready again {when}")),
        };
        assert_eq!(reasons("link-down", &[first, second]), expected, "{case}");
    }
    // A reset node returns by itself.
    let back = [(12_000, node("m2", "False")), (20_000, node("m2", "True"))];
    assert_eq!(reasons("reset", &back), [""; 0]);
    assert_eq!(reasons("power-cut", &back).len(), 1);
}

/// Each of several targets is checked separately, and none is a bystander.
#[test]
fn several_may_be_hit_at_once() {
    let reasons = |events: &[(i64, Occurrence)]| {
        let mut evidence = run_with(events);
        evidence.run.fault.others = vec!["m3".parse().unwrap()];
        (
            texts(&interference(&evidence)),
            texts(&bystanders(&evidence)),
        )
    };
    let off = |node, ms| (ms, domain(node, "destroyed", false));
    let lost = |name, ms| (ms, node(name, "Unknown"));
    let both = [
        off("m2", 40),
        off("m3", 45),
        lost("m2", 9000),
        lost("m3", 9100),
    ];
    assert_eq!(reasons(&both), (Vec::new(), Vec::new()));
    let [revived, back] = [
        (12_000, domain("m3", "started", true)),
        (20_000, node("m3", "True")),
    ];
    let (interfered, _) = reasons(&[&both[..], &[revived, back]].concat());
    assert_eq!(interfered.len(), 2, "{interfered:?}");
    assert!(
        interfered.iter().all(|why| why.contains("m3")),
        "{interfered:?}"
    );
    let (_, stood_by) = reasons(&[&both[..], &[lost("m1", 9000)]].concat());
    assert!(stood_by[0].starts_with("m1 was not hit"), "{stood_by:?}");
}

#[test]
fn a_change_to_another_node_is_interference() {
    for (ms, what, expected) in [
        (
            12_000,
            domain("m3", "started", true),
            "m3 started 12.0 s after the fault",
        ),
        (
            -1000,
            domain("m3", "stopped", false),
            "m3 stopped 1.0 s before the fault",
        ),
        (55_000, domain("m3", "stopped", false), ""),
    ] {
        let expected = match expected {
            "" => Vec::new(),
            what => vec![format!("something else changed the cluster: {what}")],
        };
        assert_eq!(texts(&interference(&run_with(&[(ms, what)]))), expected);
    }
}

/// w3 has joined meanwhile.
#[test]
fn a_bystander_is_told_once_with_what_it_became_first() {
    let found = bystanders(&run_with(&[
        (-1, node("w1", "Unknown")),
        (0, node("w2", "Unknown")),
        (1000, node("w2", "False")),
        (2000, node("m2", "Unknown")),
        (2500, node("w3", "False")),
        (3000, node("w1", "True")),
    ]));
    let expected = "w2 was not hit but became NotReady (Ready=Unknown 0.0 s after the fault)";
    assert_eq!(texts(&found), [expected]);
}

#[test]
fn a_fault_that_is_left_in_place_is_judged_by_what_was_seen() {
    let left = |spoil: fn(&mut Evidence)| {
        judged(|evidence| {
            evidence.run.phases.heal = None;
            (evidence.run.phases.ready, evidence.run.phases.serving) = (None, None);
            evidence.run.after = None;
            evidence.events.retain(|event| event.at < HEAL);
            spoil(evidence);
        })
    };
    let verdict = left(|_| {});
    assert_passes(&verdict);
    // The node's return has no budget.
    let mut budgets = verdict.budgets.iter();
    assert!(budgets.all(|check| ![Budget::NodeReady, Budget::NodeServing].contains(&check.budget)));
    let verdict = left(|evidence| {
        fail_requests(evidence, Probe::Read, FAULT.., Outcome::Status(503));
    });
    assert_ruling(&verdict, Ruling::Fail, "outage of reads: no end");
}

#[test]
fn a_fault_of_no_node_waits_for_none() {
    let verdict = judged(|evidence| evidence.run.fault.node = None);
    let mut budgets = verdict.budgets.iter();
    assert!(budgets.all(|check| ![Budget::NodeReady, Budget::NodeServing].contains(&check.budget)));
}

/// Hitting every node, as when a lab's host is lost, is valid. Hitting the only node with a probe pod makes the run
/// void.
#[test]
fn hitting_every_node_notes_that_pods_were_not_measured() {
    let mut all = evidence();
    let hit = all.run.fault.node.clone().unwrap();
    let others = all.run.inside.iter().filter(|node| **node != hit);
    all.run.fault.others = others.cloned().collect();
    let verdict = judge(&all);
    assert_passes(&verdict);
    assert!(verdict.inside.is_empty());
    let weakness = verdict.fault.weakness.unwrap();
    assert!(weakness.contains("with a probe pod was hit"), "{weakness}");

    let mut one = evidence();
    one.run.inside = vec![hit];
    assert_eq!(judge(&one).verdict, Ruling::Void);
}

/// The matrix grades a run by the kinds of its reasons. Verdicts of release 0.1.0 have only their wording.
#[test]
fn reasons_are_classified_by_kind_and_released_ones_by_wording() {
    let mut evidence = run_with(&[(0, node("w2", "Unknown"))]);
    evidence.run.tester.stolen_share = 0.3;
    let mut reworded = judge(&evidence);
    let mut released = serde_json::to_value(&reworded).unwrap();
    reworded.reasons.fill("any wording".to_owned());
    let kinds = released.as_object_mut().unwrap().remove("reason_kinds");
    assert_eq!(
        kinds.unwrap(),
        serde_json::json!(["busy_host", "bystander_not_ready"])
    );
    released["reasons"] = serde_json::json!([
        "this machine's host gave 30 % of its processors to others, which may be why it is no pass",
        "w2 was not hit and yet not Ready (its condition became Unknown 0.0 s after the fault)",
    ]);
    for verdict in [reworded, serde_json::from_value(released).unwrap()] {
        let failed = ignoring_busy_host(&verdict).unwrap();
        assert_eq!((failed.verdict, failed.reasons.len()), (Ruling::Fail, 1));
        assert_eq!(failed.count(ReasonKind::BystanderNotReady), 1);
        assert_eq!(ignoring_busy_host(&failed), None);
    }
}
