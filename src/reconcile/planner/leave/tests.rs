use regent_model::config::Endpoint;
use regent_model::plan::Plan;

use super::*;
use crate::fixture::{api, assert_contains, guest};
use crate::observe::state::{Api, Inside, ObservedState};
use crate::planner::fixture::{
    at_rest, change, cluster, configured, name, no_quorum, plan_with, planned, rounds, take_out,
};
use crate::planner::{next, preview};

/// The rounds that shrink a cluster from three control-plane nodes and two workers to two and one.
fn all_actions(change: impl FnOnce(&mut ObservedState)) -> Vec<String> {
    let (recorded, mut observed) = cluster(3, 2);
    observed.checks.clear();
    change(&mut observed);
    rounds(&planned(2, 1), Some(&recorded), &observed)
}

fn known<'a>(observed: &'a mut ObservedState, node: &str) -> &'a mut NodeStatus {
    let mut nodes = api(observed).nodes.iter_mut();
    nodes.find(|known| known.name == node).unwrap()
}

/// The plans before and after control-plane nodes are removed, and the state once the others have their new files.
fn shrinking(from: u8, to: u8) -> (Plan, Plan, ObservedState) {
    let (recorded, mut observed) = cluster(from, 0);
    let wanted = planned(to, 0);
    observed.checks.clear();
    configured(&mut observed, &wanted);
    (recorded, wanted, observed)
}

#[test]
fn nodes_leave_one_at_a_time_pods_first() {
    let all = [
        "configure lb1",
        "drain w2",
        "remove w2",
        "delete node w2",
        "drain m3",
        "forget member m3",
        "remove m3",
        "delete node m3",
        "configure m1, configure m2, configure w1",
        "settle",
    ];
    assert_eq!(all_actions(|_| {}), all);
    // A stopped node is not drained. Its pods are rescheduled when its Node is deleted.
    let without: Vec<_> = all
        .iter()
        .filter(|step| !step.starts_with("drain"))
        .collect();
    for still_ready in [false, true] {
        let off = all_actions(|observed| {
            for node in ["w2", "m3"] {
                known(observed, node).ready = still_ready;
                observed.domains.insert(name(node), DomainState::Off);
            }
        });
        assert_eq!(off.iter().collect::<Vec<_>>(), without);
    }
}

/// The load balancer stops using a node before anything on it is stopped.
#[test]
fn out_of_the_load_balancer_first() {
    let (recorded, wanted, mut observed) = shrinking(3, 2);
    guest(&mut observed, "lb1").balancing = None;
    let result = next(&wanted, Some(&recorded), &observed);
    assert_eq!(result.actions, [Action::Balance(name("lb1"))]);
}

/// The other nodes keep their old files until all leaving nodes are gone. They must still learn of a joining node if
/// one cannot leave.
#[test]
fn a_joining_node_is_configured_everywhere_although_another_cannot_leave() {
    let (recorded, mut observed) = cluster(3, 1);
    let wanted = planned(2, 2);
    observed.run.given_up.insert(name("m3"));
    observed.domains.insert(name("w2"), DomainState::Running);
    let new = Inside::Answers(Box::default());
    observed.nodes.insert(name("w2"), new);
    for node in ["lb1", "w2"] {
        let files = wanted.node(&name(node));
        change(&mut observed, node, |guest| guest.configure(files));
    }
    let actions = next(&wanted, Some(&recorded), &observed).actions;
    let others = ["m1", "m2", "w1"];
    assert_eq!(actions, others.map(|node| Action::Configure(name(node))));
}

/// A worker that could not be switched to the load balancer would lose the API together with that node.
#[test]
fn the_old_endpoint_node_stays_while_a_client_uses_it() {
    let recorded = plan_with(|spec| spec.control_plane.endpoint = Endpoint::None);
    let mut wanted = plan_with(|_| {});
    wanted.nodes.retain(|node| node.name != name("m1"));
    for failed in [None, Some("w1")] {
        let mut observed = at_rest(&recorded);
        observed.run.given_up.extend(failed.map(name));
        let sequence = preview(&wanted, Some(&recorded), &observed).concat();
        assert!(sequence.contains(&Action::Endpoint), "{sequence:?}");
        let goes = sequence.contains(&Action::Remove(name("m1")));
        assert_eq!(goes, failed.is_none(), "{sequence:?}");
    }
}

/// The endpoint's name still resolves to that node, so clients that use the name would lose the API.
#[test]
fn the_old_endpoint_node_stays_while_the_name_resolves_to_it() {
    let named = |endpoint| {
        let mut plan = plan_with(|spec| spec.control_plane.endpoint = endpoint);
        plan.network.endpoint_called = "api.example.org:6443".parse().ok();
        plan
    };
    let recorded = named(Endpoint::None);
    let mut wanted = named(Endpoint::LoadBalancer);
    wanted.nodes.retain(|node| node.name != name("m1"));
    for astray in [false, true] {
        let mut observed = at_rest(&recorded);
        let place = [wanted.network.endpoint, recorded.network.endpoint][usize::from(astray)];
        guest(&mut observed, "w1").place = Some(place);
        let sequence = preview(&wanted, Some(&recorded), &observed).concat();
        let goes = sequence.contains(&Action::Remove(name("m1")));
        assert_eq!(goes, !astray, "{sequence:?}");
    }
}

/// A removal is rolled back when the node is added to cluster.yaml again.
#[test]
fn a_drained_node_that_is_planned_again_is_uncordoned() {
    let (plan, mut observed) = cluster(3, 2);
    observed.checks.clear();
    known(&mut observed, "w2").leaving = Some(Leaving::Drained);
    let result = next(&plan, Some(&plan), &observed);
    assert_eq!(result.actions, [Action::Stay(name("w2"))]);
}

/// The only planned control-plane node lost its disk, so the leaving nodes have the last copy of the data.
#[test]
fn the_last_copy_is_not_removed() {
    let (recorded, wanted, mut observed) = shrinking(3, 1);
    take_out(&mut observed, &wanted, "m1");
    let unasked = ObservedState {
        // No remaining node has a client certificate for etcd, or the leaving nodes are off.
        etcd: Default::default(),
        ..observed.clone()
    };
    for observed in [&observed, &unasked] {
        let result = next(&wanted, Some(&recorded), observed);
        assert_eq!(result.actions, []);
        let refusal = result.refusals[0].to_string();
        assert_contains(&refusal, "m2, m3, no longer in cluster.yaml");
    }
}

/// With one member silent, the remaining members would have no quorum.
#[test]
fn a_quorum_is_not_given_away() {
    let arithmetic = "only 1 of the other 2 voting members answer, and 2 are needed";
    // Before and after it was drained.
    for leaving in [None, Some(Leaving::Drained)] {
        let (recorded, wanted, mut observed) = shrinking(3, 2);
        observed.run.waited = true;
        observed.etcd.statuses.remove(&name("m1"));
        known(&mut observed, "m3").leaving = leaving;
        let result = next(&wanted, Some(&recorded), &observed);
        assert_eq!(result.actions, []);
        let refusal = result.refusals[0].to_string();
        assert!(
            refusal.starts_with("m3: ") && refusal.contains(arithmetic),
            "{refusal}"
        );
        // The hint names the silent member that blocks the removal.
        let sequence = "run `regent up --accept-data-loss m1`";
        assert!(refusal.contains(sequence), "{refusal}");
    }
}

/// Three of five nodes stay and two members are silent. The silent leaving member goes first.
#[test]
fn a_silent_member_leaves_first() {
    let (recorded, wanted, mut observed) = shrinking(5, 3);
    for node in ["m3", "m4"] {
        observed.etcd.statuses.remove(&name(node));
    }
    let result = next(&wanted, Some(&recorded), &observed);
    assert_eq!(result.actions, [Action::Drain(name("m4"))]);
}

/// etcd has no quorum without the leaving node's member, so the node is started first and removed afterwards.
#[test]
fn a_node_that_etcd_needs_starts_before_it_goes() {
    let (recorded, wanted, mut observed) = shrinking(2, 1);
    observed.api = Api::Silent("no quorum".to_owned());
    observed.etcd.quorum = false;
    observed.etcd.statuses.remove(&name("m2"));
    observed.domains.insert(name("m2"), DomainState::Off);
    let result = next(&wanted, Some(&recorded), &observed);
    let start = Action::Start(name("m2"));
    assert!(result.actions.contains(&start), "{result:?}");
    // If it does not start, it is not retried forever.
    observed.run.given_up.insert(name("m2"));
    let result = next(&wanted, Some(&recorded), &observed);
    assert!(!result.actions.contains(&start), "{result:?}");
}

/// A scale-up to two control-plane nodes failed after m2 was promoted, and was rolled back. Then the host lost power.
/// m2 is in no plan, so regent can neither start it nor give it up. In the second case m1 has rebooted too, and does
/// not answer without a quorum.
#[test]
fn an_unplanned_node_that_etcd_needs_must_be_added_to_the_file() {
    let (_, wanted, mut observed) = shrinking(2, 1);
    no_quorum(&mut observed);
    observed.domains.insert(name("m2"), DomainState::Off);
    observed.nodes.remove(&name("m2"));
    observed.etcd.statuses.remove(&name("m2"));
    let booted = ObservedState {
        etcd: Default::default(),
        ..observed.clone()
    };
    for mut observed in [observed, booted] {
        let result = next(&wanted, Some(&wanted), &observed);
        let waits = matches!(&result.actions[..], [Action::AwaitEtcd(_)]);
        assert!(waits, "{result:?}");
        observed.run.waited = true;
        let result = next(&wanted, Some(&wanted), &observed);
        assert_eq!(result.actions, []);
        let message = result.refusals[0].to_string();
        let sequence = message.contains("m2") && message.contains("add them to cluster.yaml");
        assert!(
            sequence && !message.contains("--accept-data-loss"),
            "{message}"
        );
    }
}

/// Without the admin's RBAC binding no Node is visible. w2 must not be deleted with its disk before it is drained.
#[test]
fn no_node_is_removed_while_nodes_are_hidden() {
    let (recorded, mut observed) = cluster(1, 2);
    let wanted = planned(1, 1);
    configured(&mut observed, &wanted);
    observed.api = Api::Answers(Box::new(ApiObservation {
        unfounded: vec!["RBAC binding for the admin user".to_owned()],
        ..ApiObservation::default()
    }));
    let result = next(&wanted, Some(&recorded), &observed);
    assert_eq!(result.actions, [Action::Init(name("m1"))]);
}
