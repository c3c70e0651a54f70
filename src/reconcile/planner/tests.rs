//! Tests of the planner's order and safety conditions.

use regent_clients::etcd::Member;
use regent_clients::kubernetes::Lease;
use regent_infra::provider::DomainState;
use regent_model::config::{Driver, Endpoint, PodNetwork};
use regent_model::plan::Plan;

use super::fixture::{
    actions, all_actions, assert_rejoins, assert_snapshot, at_rest, blank, change, cluster,
    configured, delete_node, forget_member, name, no_quorum, plan_with, planned, set_ca, silence,
    take_out,
};
use super::{Action, Next, next, preview, steps};
use crate::fixture::{api, strings};
use crate::observe::state::{Api, Kubeconfig, ObservedState};

/// No node is Ready without a CNI plugin, which comes with the manifests.
#[test]
fn a_network_from_manifests_comes_before_nodes_are_waited_for() {
    let order = |cni| -> Vec<&'static str> {
        let plan = plan_with(|spec| spec.network.cni = cni);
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

#[test]
fn the_driver_decides_only_whether_masters_start_together() {
    let as_machines = |plan| {
        steps(&Plan {
            driver: Driver::Qemu,
            ..plan
        })
    };
    assert_eq!(steps(&planned(2, 2)), as_machines(planned(2, 2)));
    let together = |steps: Vec<Action>| {
        steps
            .iter()
            .filter(|it| matches!(it, Action::InitTogether(_)))
            .count()
    };
    let counts = [
        steps(&planned(3, 2)),
        as_machines(planned(3, 2)),
        steps(&planned(3, 5)),
    ]
    .map(together);
    assert_eq!(counts, [3, 0, 0]);
}

#[test]
fn one_more_worker_touches_only_what_must_know_it() {
    let (before, mut observed) = cluster(3, 1);
    let after = planned(3, 2);
    observed.checks.clear();
    assert_snapshot(
        "recipe_one_more_worker",
        &preview(&after, Some(&before), &observed),
    );
}

/// API servers get the new name in their certificates before any client uses it, and no node joins before the cluster's
/// objects name the endpoint.
#[test]
fn one_becomes_three_behind_a_load_balancer() {
    let alone = without_endpoint();
    let mut observed = at_rest(&alone);
    assert_eq!(next(&alone, None, &observed), Next::default());
    observed.checks.clear();
    observed.kubeconfig = Kubeconfig::Unusable("its server is another".to_owned());
    let wanted = planned(3, 2);
    assert_snapshot(
        "recipe_one_becomes_three",
        &preview(&wanted, Some(&alone), &observed),
    );
}

/// If the load balancer or a control-plane node fails, the cluster's objects, above all kube-proxy's, must keep the old
/// address.
#[test]
fn no_client_is_switched_after_a_failure() {
    let plain = regent_model::fixture::planned(|spec| spec.control_plane.endpoint = Endpoint::None);
    let wanted = planned(3, 2);
    for (node, why) in [
        ("m1", "m1 could not be switched"),
        ("m2", "m2 could not be switched"),
        ("lb1", "no load balancer serves"),
    ] {
        let mut observed = at_rest(&plain);
        observed.run.given_up.insert(name(node));
        for action in preview(&wanted, Some(&plain), &observed).concat() {
            let follows = matches!(action, Action::Repoint(_) | Action::Endpoint);
            assert!(!follows, "{node}: {action}");
            observed.expect(&wanted, &action);
        }
        let result = next(&wanted, Some(&plain), &observed);
        assert_eq!(result.actions, []);
        assert!(result.refusals[0].problem.starts_with(why), "{result:?}");
    }
}

/// One control-plane node by plain `kubeadm init`, and two workers.
fn without_endpoint() -> Plan {
    regent_model::fixture::planned(|spec| {
        (spec.control_plane.count, spec.control_plane.endpoint) = (1, Endpoint::None);
    })
}

#[test]
fn a_finished_cluster_needs_nothing() {
    for (control_plane, workers) in [(1, 0), (1, 1), (3, 2), (5, 3)] {
        cluster(control_plane, workers);
    }
}

/// Renewing an expired certificate needs the CA. A control-plane node has it, but a worker must join again.
#[test]
fn expired_and_expiring_certificates_are_renewed() {
    let (plan, mut observed) = cluster(3, 1);
    let ended = jiff::Timestamp::constant(1_764_000_000, 0);
    for node in ["m1", "m2", "w1"] {
        change(&mut observed, node, |guest| {
            guest.certificates = vec![("CN=ended".to_owned(), ended)];
            guest.earlier_clock = Some(ended);
        });
    }
    assert_eq!(
        actions(&plan, &observed),
        ["renew certificates m1", "renew certificates m2", "reset w1"]
    );
    observed.run.renewed.insert(name("m1"));
    assert_eq!(
        actions(&plan, &observed),
        ["renew certificates m2", "reset w1"]
    );
    // Certificates that stay valid are left alone. Those that expire soon are renewed node by node, on a healthy
    // cluster.
    let (plan, mut observed) = cluster(3, 1);
    for (node, days) in [("m1", 40), ("m2", 20), ("m3", 20), ("w1", 20)] {
        change(&mut observed, node, |guest| {
            let end = ended + jiff::SignedDuration::from_hours(24 * days);
            guest.certificates = vec![("CN=kube-apiserver".to_owned(), end)];
            guest.certificates.push((
                "O=system:nodes, CN=system:node:m1".to_owned(),
                ended + jiff::SignedDuration::from_hours(1),
            ));
            guest.earlier_clock = Some(ended);
        });
    }
    assert_eq!(
        all_actions(&plan, &observed),
        ["settle", "renew certificates m2", "renew certificates m3"]
    );
    // Expired by the node's clock, but not by regent's.
    let (plan, mut observed) = cluster(3, 1);
    for node in ["m1", "m2", "w1"] {
        change(&mut observed, node, |guest| {
            guest.certificates = vec![("CN=ended".to_owned(), ended)];
            guest.earlier_clock = ended.checked_sub(jiff::SignedDuration::from_secs(1)).ok();
        });
    }
    assert_eq!(actions(&plan, &observed), ["settle"]);
}

/// READD
#[test]
fn a_node_that_was_removed_by_hand_comes_back() {
    // `kubeadm reset`, and the Node deleted.
    let (plan, mut observed) = cluster(3, 1);
    blank(&mut observed, "w1");
    delete_node(&mut observed, "w1");
    assert_eq!(
        all_actions(&plan, &observed),
        ["connectivity", "join worker w1", "settle"]
    );
    // Only reset: the API still knows it, and kubeadm would refuse.
    let (_, mut observed) = cluster(3, 1);
    blank(&mut observed, "w1");
    assert_eq!(
        all_actions(&plan, &observed),
        ["delete node w1", "connectivity", "join worker w1", "settle"]
    );
    // A control-plane node, with and without its leftover member.
    let (_, mut observed) = cluster(3, 1);
    take_out(&mut observed, &plan, "m2");
    assert_rejoins(&plan, &observed, "m2", &[]);
    let (_, mut observed) = cluster(3, 1);
    blank(&mut observed, "m2");
    assert_rejoins(&plan, &observed, "m2", &["forget member", "delete node"]);
    // Only the Node was deleted.
    let (_, mut observed) = cluster(3, 1);
    delete_node(&mut observed, "w1");
    delete_node(&mut observed, "m3");
    assert_eq!(
        all_actions(&plan, &observed),
        ["register m3", "register w1", "mark m3", "settle"]
    );
    // Only the member was removed, so the node's etcd data is useless.
    let (_, mut observed) = cluster(3, 1);
    forget_member(&mut observed, &plan, "m3");
    observed.checks.clear();
    assert_rejoins(&plan, &observed, "m3", &["reset", "delete node"]);
    // Only the kubelet was stopped.
    let (_, mut observed) = cluster(3, 1);
    change(&mut observed, "w1", |guest| guest.kubelet = false);
    assert_eq!(all_actions(&plan, &observed), ["kubelet w1", "settle"]);
}

#[test]
fn one_silent_node_does_not_hide_the_others() {
    let (plan, mut observed) = cluster(3, 2);
    silence(&mut observed, "m3");
    blank(&mut observed, "w1");
    assert_eq!(actions(&plan, &observed), ["start m3"]);
    observed.run.given_up.insert(name("m3"));
    assert_eq!(actions(&plan, &observed), ["delete node w1"]);
    delete_node(&mut observed, "w1");
    observed.run.connected = true;
    assert_eq!(actions(&plan, &observed), ["join worker w1"]);
    // A control-plane node cannot join meanwhile, which is reported at once.
    take_out(&mut observed, &plan, "m2");
    observed.run.waited = true;
    let result = next(&plan, None, &observed);
    assert_eq!(result.actions, [Action::JoinWorker(name("w1"))]);
    assert!(
        result.refusals[0].problem.contains("member on m3"),
        "{result:?}"
    );
}

/// A scale-up failed and was rolled back in cluster.yaml.
#[test]
fn unplanned_and_unrecorded_nodes_are_removed() {
    let (plan, mut observed) = cluster(1, 1);
    for node in ["w2", "m2"] {
        observed.domains.insert(name(node), DomainState::Running);
    }
    observed.checks.clear();
    let members = observed.etcd.members.as_mut().unwrap();
    members.push(Member {
        id: 77,
        name: "m2".to_owned(),
        peer: "https://198.18.0.99:2380".to_owned(),
        learner: true,
    });
    assert_eq!(
        all_actions(&plan, &observed),
        ["forget member m2", "remove w2", "remove m2", "settle"]
    );
    // Without a quorum, regent cannot tell whether the node is needed.
    let (_, mut observed) = cluster(1, 1);
    observed.domains.insert(name("m2"), DomainState::Running);
    no_quorum(&mut observed);
    assert_eq!(actions(&plan, &observed), ["await etcd"]);
}

/// The `up` that added the node failed after the join, for example on a rejected manifest.
#[test]
fn an_unplanned_node_that_joined_is_drained_first() {
    let (_, mut observed) = cluster(1, 2);
    observed.checks.clear();
    let sequence = all_actions(&planned(1, 1), &observed);
    let at = |step: &str| sequence.iter().position(|done| done == step);
    let steps = ["drain w2", "delete node w2", "remove w2"].map(at);
    assert!(steps[0].is_some() && steps.is_sorted(), "{sequence:?}");
}

#[test]
fn an_unusable_kubeconfig_is_fetched_again() {
    for kept in [
        Kubeconfig::Missing,
        Kubeconfig::Unusable("it is cut short".to_owned()),
        Kubeconfig::Usable {
            ca: "another cluster's".to_owned(),
        },
    ] {
        let (plan, mut observed) = cluster(3, 1);
        observed.kubeconfig = kept;
        observed.api = Api::Silent("no kubeconfig".to_owned());
        assert_eq!(actions(&plan, &observed), ["kubeconfig m1"]);
    }
}

/// Two labs' kubeconfigs were swapped. `regent replace w2` must not drain the other cluster's w2.
#[test]
fn another_clusters_api_decides_nothing() {
    let (before, mut observed) = cluster(3, 2);
    let wanted = planned(3, 1);
    observed.checks.clear();
    configured(&mut observed, &wanted);
    let decided =
        |observed: &ObservedState| strings(next(&wanted, Some(&before), observed).actions);
    assert_eq!(decided(&observed), ["drain w2"]);
    observed.trusted = Some("another".to_owned());
    observed.kubeconfig = Kubeconfig::Unusable("its server is another".to_owned());
    assert_eq!(decided(&observed), ["kubeconfig m1"]);
    // The preview ignores that API too, which has no m2.
    let mut other = observed.clone();
    delete_node(&mut other, "m2");
    let foreseen = preview(&wanted, Some(&before), &other).concat();
    let register = Action::Register(name("m2"));
    assert!(!foreseen.contains(&register), "{foreseen:?}");
    // No node can provide the kubeconfig.
    let control_plane = wanted.control_plane();
    observed.run.given_up = control_plane.map(|node| node.name.clone()).collect();
    assert_eq!(decided(&observed), [""; 0]);
}

#[test]
fn a_worker_of_a_former_cluster_joins_again() {
    let (plan, mut observed) = cluster(1, 1);
    set_ca(&mut observed, "w1", "old");
    let sequence = all_actions(&plan, &observed);
    assert_eq!(sequence[0], "reset w1");
    assert!(sequence.contains(&"join worker w1".to_owned()));
}

/// Whatever its files say, its kubelet reports to the API that the cluster's CA identifies.
#[test]
fn a_worker_that_reports_to_the_cluster_is_left_alone() {
    let (plan, mut observed) = cluster(3, 1);
    let now = jiff::Timestamp::constant(1_764_000_000, 0);
    change(&mut observed, "w1", |guest| {
        guest.ca = Some("another".to_owned());
        (guest.booted, guest.now) = (Some(now), Some(now));
    });
    let lease = |renewed| Lease {
        renewed: Some(renewed),
        seconds: 40,
    };
    let report = |observed: &mut ObservedState, renewed| {
        api(observed).leases.insert("w1".to_owned(), lease(renewed));
    };
    report(&mut observed, now);
    assert_eq!(actions(&plan, &observed), ["settle"]);
    // The Node's status dates from before its boot.
    report(&mut observed, now - jiff::SignedDuration::from_secs(1));
    assert_eq!(actions(&plan, &observed), ["reset w1"]);
}

#[test]
fn static_pods_removed_by_hand_are_regenerated() {
    let (plan, mut observed) = cluster(3, 1);
    change(&mut observed, "m2", |guest| {
        guest
            .kubeadm
            .files
            .retain(|file| !file.starts_with("manifests/"));
    });
    assert_eq!(all_actions(&plan, &observed), ["restore m2", "settle"]);
}

#[test]
fn a_node_whose_proxy_has_stopped_is_configured_again() {
    let (plan, mut observed) = cluster(3, 1);
    change(&mut observed, "w1", |guest| {
        guest.stopped_units = vec!["regent-api-redirect".to_owned()];
    });
    assert_eq!(actions(&plan, &observed), ["configure w1"]);
}

#[test]
fn an_adopted_node_is_configured_only_to_get_or_lose_its_proxy() {
    use regent_model::config::Tuning;
    let with = |tuning| {
        plan_with(|spec| {
            regent_model::fixture::adopted(spec);
            spec.control_plane.endpoint = Endpoint::LoadBalancer;
            spec.load_balancer.external = Some("192.0.2.10".parse().unwrap());
            spec.load_balancer.tuning = tuning;
        })
    };
    let (stock, fast) = (with(Tuning::KubeadmDocs), with(Tuning::Fast));
    let mut observed = at_rest(&stock);
    let configures =
        |plan, observed: &_| actions(plan, observed).contains(&"configure server1".to_owned());
    change(&mut observed, "server1", |guest| guest.configured = None);
    assert!(!configures(&stock, &observed) && configures(&fast, &observed));
    configured(&mut observed, &fast);
    change(&mut observed, "server1", |guest| {
        guest.has_removable_services = true;
    });
    assert!(configures(&stock, &observed) && !configures(&fast, &observed));
}
