//! The recipe's order and its guards, decision by decision.

use super::fixture::{
    actions, assert_snapshot, blank, change, cluster, delete_node, forget_member, name, no_quorum,
    planned, silence, way, wished,
};
use super::{Action, Next, after_up, next, preview, steps};
use crate::clients::etcd::Member;
use crate::clients::kubernetes::Lease;
use crate::config::{Driver, Endpoint, PodNetwork};
use crate::infra::provider::DomainState;
use crate::plan::Plan;
use crate::plan::derive;
use crate::reconcile::fingerprint;
use crate::reconcile::observe::state::{Api, Kubeconfig, ObservedState};

/// Without a network for pods no node is ready, and it comes with the manifests.
#[test]
fn a_network_from_manifests_comes_before_nodes_are_waited_for() {
    let order = |cni| -> Vec<&'static str> {
        let plan = wished(|spec| spec.network.cni = cni);
        let last = preview(&plan, None, &ObservedState::default()).concat();
        let last = last.iter().rev().take(2).rev();
        last.map(Action::name).collect()
    };
    assert_eq!(order(PodNetwork::Bridge), ["settle", "manifests"]);
    assert_eq!(order(PodNetwork::None), ["manifests", "settle"]);
}

#[test]
fn from_nothing_to_a_cluster() {
    let plan = planned(3, 2);
    assert_snapshot(
        "recipe_from_nothing",
        &preview(&plan, None, &ObservedState::default()),
    );
    assert_eq!(steps(&plan).len(), 22);
}

/// What runs the nodes is not the recipe's business.
#[test]
fn every_kind_of_node_is_treated_alike() {
    let containers = planned(3, 2);
    let machines = Plan {
        driver: Driver::Qemu,
        ..containers.clone()
    };
    assert_eq!(steps(&containers), steps(&machines));
}

#[test]
fn one_more_worker_touches_only_what_must_know_it() {
    let (before, mut world) = cluster(3, 1);
    let after = planned(3, 2);
    world.checks.clear();
    assert_snapshot(
        "recipe_one_more_worker",
        &preview(&after, Some(&before), &world),
    );
}

/// Whoever is asked has the new name in its certificate before anybody is sent there, and nobody joins before the cluster's
/// objects name the place.
#[test]
fn one_becomes_three_behind_a_load_balancer() {
    let alone = without_endpoint();
    let mut world = after_up(&alone);
    world.run = Default::default();
    assert_eq!(next(&alone, None, &world), Next::default());
    world.checks.clear();
    world.kubeconfig = Kubeconfig::Unusable("its server is another".to_owned());
    let wanted = planned(3, 2);
    assert_snapshot(
        "recipe_one_becomes_three",
        &preview(&wanted, Some(&alone), &world),
    );
}

/// A load balancer led nobody anywhere, and what the API says of the place, kube-proxy's above all, was changed all the same.
#[test]
fn nobody_follows_who_could_not_be_led_to_the_endpoint() {
    let plain = derive::tests::planned(|spec| spec.control_plane.endpoint = Endpoint::None);
    let wanted = planned(3, 2);
    for (node, why) in [
        ("m1", "m1 could not be led"),
        ("m2", "m2 could not be led"),
        ("lb1", "no load balancer answers"),
    ] {
        let mut world = after_up(&plain);
        world.run = Default::default();
        world.run.given_up.insert(name(node));
        for action in preview(&wanted, Some(&plain), &world).concat() {
            let follows = matches!(action, Action::Repoint(_) | Action::Endpoint);
            assert!(!follows, "{node}: {action}");
            world.expect(&wanted, &action);
        }
        let said = next(&wanted, Some(&plain), &world);
        assert_eq!(said.actions, []);
        assert!(said.refusals[0].seen.starts_with(why), "{said:?}");
    }
}

/// One control-plane node by plain `kubeadm init`, and two workers.
fn without_endpoint() -> Plan {
    derive::tests::planned(|spec| {
        (spec.control_plane.count, spec.control_plane.endpoint) = (1, Endpoint::None);
    })
}

#[test]
fn a_finished_cluster_needs_nothing() {
    for (control_plane, workers) in [(1, 0), (1, 1), (3, 2), (5, 3)] {
        cluster(control_plane, workers);
    }
}

/// Nobody but a CA renews what has ended: a control-plane node has it, a worker has to join again.
#[test]
fn certificates_that_have_ended_are_made_anew() {
    let (plan, mut world) = cluster(3, 1);
    let ended = jiff::Timestamp::constant(1_764_000_000, 0);
    for node in ["m1", "m2", "w1"] {
        change(&mut world, node, |guest| {
            guest.certificates = vec![("CN=ended".to_owned(), ended)];
            guest.past = Some(ended);
        });
    }
    assert_eq!(
        actions(&plan, &world),
        ["renew certificates m1", "renew certificates m2", "reset w1"]
    );
    world.run.renewed.insert(name("m1"));
    assert_eq!(
        actions(&plan, &world),
        ["renew certificates m2", "reset w1"]
    );
    // Nothing is done to those that are good for a while; what ends soon is renewed node by node, while all is well.
    let (plan, mut world) = cluster(3, 1);
    for (node, days) in [("m1", 40), ("m2", 20), ("m3", 20), ("w1", 20)] {
        change(&mut world, node, |guest| {
            let end = ended + jiff::SignedDuration::from_hours(24 * days);
            guest.certificates = vec![("CN=kube-apiserver".to_owned(), end)];
            guest.certificates.push((
                "O=system:nodes, CN=system:node:m1".to_owned(),
                ended + jiff::SignedDuration::from_hours(1),
            ));
            guest.past = Some(ended);
        });
    }
    assert_eq!(
        way(&plan, &world),
        ["settle", "renew certificates m2", "renew certificates m3"]
    );
    // The node's clock says so, and regent's does not.
    let (plan, mut world) = cluster(3, 1);
    for node in ["m1", "m2", "w1"] {
        change(&mut world, node, |guest| {
            guest.certificates = vec![("CN=ended".to_owned(), ended)];
        });
    }

    for node in ["m1", "m2", "w1"] {
        change(&mut world, node, |guest| {
            guest.past = ended.checked_sub(jiff::SignedDuration::from_secs(1)).ok();
        });
    }
    assert_eq!(actions(&plan, &world), ["settle"]);
}

#[test]
fn case_readd() {
    // `kubeadm reset`, and the Node deleted.
    let (plan, mut world) = cluster(3, 1);
    blank(&mut world, "w1");
    delete_node(&mut world, "w1");
    assert_eq!(
        way(&plan, &world),
        ["connectivity", "join worker w1", "settle"]
    );
    // Only reset: the API still knows it, and kubeadm would refuse.
    let (_, mut world) = cluster(3, 1);
    blank(&mut world, "w1");
    assert_eq!(
        way(&plan, &world),
        ["delete node w1", "connectivity", "join worker w1", "settle"]
    );
    // A control-plane node, whose member went with it, or lingers.
    let (_, mut world) = cluster(3, 1);
    blank(&mut world, "m2");
    delete_node(&mut world, "m2");
    forget_member(&mut world, &plan, "m2");
    assert_eq!(
        way(&plan, &world),
        ["connectivity", "join control plane m2", "settle"]
    );
    let (_, mut world) = cluster(3, 1);
    blank(&mut world, "m2");
    assert_eq!(
        way(&plan, &world),
        [
            "forget member m2",
            "delete node m2",
            "connectivity",
            "join control plane m2",
            "settle"
        ]
    );
    // Only the Node was deleted.
    let (_, mut world) = cluster(3, 1);
    delete_node(&mut world, "w1");
    delete_node(&mut world, "m3");
    assert_eq!(
        way(&plan, &world),
        ["register m3", "register w1", "mark m3", "settle"]
    );
    // Only the member was removed: what its etcd has is of no use.
    let (_, mut world) = cluster(3, 1);
    forget_member(&mut world, &plan, "m3");
    world.checks.clear();
    assert_eq!(
        way(&plan, &world),
        [
            "reset m3",
            "delete node m3",
            "connectivity",
            "join control plane m3",
            "settle"
        ]
    );
    // And its kubelet was stopped.
    let (_, mut world) = cluster(3, 1);
    change(&mut world, "w1", |guest| guest.kubelet = false);
    assert_eq!(way(&plan, &world), ["kubelet w1", "settle"]);
}

#[test]
fn one_silent_node_does_not_hide_the_others() {
    let (plan, mut world) = cluster(3, 2);
    silence(&mut world, "m3");
    blank(&mut world, "w1");
    assert_eq!(actions(&plan, &world), ["start m3"]);
    world.run.given_up.insert(name("m3"));
    assert_eq!(actions(&plan, &world), ["delete node w1"]);
    delete_node(&mut world, "w1");
    world.run.connected = true;
    assert_eq!(actions(&plan, &world), ["join worker w1"]);
    // A control-plane node cannot join meanwhile, and that is said at once.
    blank(&mut world, "m2");
    forget_member(&mut world, &plan, "m2");
    delete_node(&mut world, "m2");
    world.run.waited = true;
    let said = next(&plan, None, &world);
    assert_eq!(said.actions, [Action::JoinWorker(name("w1"))]);
    assert!(said.refusals[0].seen.contains("member on m3"), "{said:?}");
}

/// A growth that failed and was taken back in the file.
#[test]
fn what_is_neither_wanted_nor_recorded_goes() {
    let (plan, mut world) = cluster(1, 1);
    for node in ["w2", "m2"] {
        world.domains.insert(name(node), DomainState::Running);
    }
    world.checks.clear();
    let members = world.etcd.members.as_mut().unwrap();
    members.push(Member {
        id: 77,
        name: "m2".to_owned(),
        peer: "https://198.18.0.99:2380".to_owned(),
        learner: true,
    });
    assert_eq!(
        way(&plan, &world),
        ["forget member m2", "remove w2", "remove m2", "settle"]
    );
    // Without a quorum nobody knows whether it is needed.
    let (_, mut world) = cluster(1, 1);
    world.domains.insert(name("m2"), DomainState::Running);
    no_quorum(&mut world);
    assert_eq!(actions(&plan, &world), ["await etcd"]);
}

/// The `up` that brought it failed after it had joined, as by a manifest that is refused.
#[test]
fn who_had_joined_is_drained_before_it_goes() {
    let (_, mut world) = cluster(1, 2);
    world.checks.clear();
    let way = way(&planned(1, 1), &world);
    let at = |step: &str| way.iter().position(|done| done == step);
    let steps = ["drain w2", "delete node w2", "remove w2"].map(at);
    assert!(steps[0].is_some() && steps.is_sorted(), "{way:?}");
}

#[test]
fn a_kubeconfig_of_no_use_is_fetched_again() {
    for kept in [
        Kubeconfig::Missing,
        Kubeconfig::Unusable("it is cut short".to_owned()),
        Kubeconfig::Usable {
            ca: "another cluster's".to_owned(),
        },
    ] {
        let (plan, mut world) = cluster(3, 1);
        world.kubeconfig = kept;
        world.api = Api::Silent("no kubeconfig".to_owned());
        assert_eq!(actions(&plan, &world), ["kubeconfig m1"]);
    }
}

/// The kubeconfigs of two labs were swapped: `regent replace w2` drained the other cluster's node of that name.
#[test]
fn nothing_is_decided_by_another_cluster_s_api() {
    let (before, mut world) = cluster(3, 2);
    let wanted = planned(3, 1);
    for node in &wanted.nodes {
        let files = Some(fingerprint::of_node(node));
        change(&mut world, node.name.as_str(), |guest| {
            guest.configured = files;
        });
    }
    let decided = |world: &ObservedState| -> Vec<String> {
        let next = next(&wanted, Some(&before), world);
        next.actions.iter().map(ToString::to_string).collect()
    };
    assert_eq!(decided(&world), ["drain w2"]);
    world.trusted = Some("another".to_owned());
    world.kubeconfig = Kubeconfig::Unusable("its server is another".to_owned());
    assert_eq!(decided(&world), ["kubeconfig m1"]);
    // Nor is anything foreseen by it: that one has no m2.
    let mut other = world.clone();
    delete_node(&mut other, "m2");
    let foreseen = preview(&wanted, Some(&before), &other).concat();
    let foreseen: Vec<_> = foreseen.iter().map(ToString::to_string).collect();
    assert!(
        !foreseen.contains(&"register m2".to_owned()),
        "{foreseen:?}"
    );
    // Nobody has given it.
    let control_plane = wanted.control_plane();
    world.run.given_up = control_plane.map(|node| node.name.clone()).collect();
    assert_eq!(decided(&world), [""; 0]);
}

#[test]
fn a_worker_of_a_cluster_that_is_no_more_joins_anew() {
    let (plan, mut world) = cluster(1, 1);
    change(&mut world, "w1", |guest| guest.ca = Some("old".to_owned()));
    let way = way(&plan, &world);
    assert_eq!(way[0], "reset w1");
    assert!(way.contains(&"join worker w1".to_owned()));
}

/// Whatever became of its files: its kubelet speaks to the API that regent knows by the cluster's CA.
#[test]
fn a_worker_that_reports_to_the_cluster_is_left_alone() {
    let (plan, mut world) = cluster(3, 1);
    let now = jiff::Timestamp::constant(1_764_000_000, 0);
    change(&mut world, "w1", |guest| {
        guest.ca = Some("another".to_owned());
        (guest.booted, guest.now) = (Some(now), Some(now));
    });
    let lease = |renewed| Lease {
        renewed: Some(renewed),
        seconds: 40,
    };
    let report = |world: &mut ObservedState, renewed| match &mut world.api {
        Api::Answers(seen) => drop(seen.leases.insert("w1".to_owned(), lease(renewed))),
        Api::Silent(why) => panic!("{why}"),
    };
    report(&mut world, now);
    assert_eq!(actions(&plan, &world), ["settle"]);
    // What the API says of it is of before.
    report(&mut world, now - jiff::SignedDuration::from_secs(1));
    assert_eq!(actions(&plan, &world), ["reset w1"]);
}

#[test]
fn static_pods_that_were_removed_by_hand_are_made_anew() {
    let (plan, mut world) = cluster(3, 1);
    change(&mut world, "m2", |guest| {
        guest
            .kubeadm
            .files
            .retain(|file| !file.starts_with("manifests/"));
    });
    assert_eq!(way(&plan, &world), ["restore m2", "settle"]);
}
