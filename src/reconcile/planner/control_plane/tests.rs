//! Tests of the rules that protect etcd's data.

use regent_clients::etcd::Member;
use regent_infra::provider::DomainState;

use crate::fixture::{api, assert_contains};
use crate::observe::state::{Kubeconfig, ObservedState};
use crate::planner::fixture::{
    actions, all_actions, assert_refused, assert_rejoins, blank, change, cluster, fail_to_start,
    forget_member, name, no_answers, no_quorum, planned, refusals, remove_file, take_out,
};
use crate::planner::{Action, Next, next, preview, steps};

/// A brief outage and a permanent removal need different quorums.
#[test]
fn a_member_may_be_down_only_if_the_others_are_a_quorum_of_all() {
    let missed = |count: u8, silent: &[&str]| {
        let (_, mut observed) = cluster(count, 0);
        for node in silent {
            observed.etcd.statuses.remove(&name(node));
        }
        let member = observed.etcd.members.as_ref().unwrap()[0].clone();
        observed.etcd.can_miss(&member)
    };
    assert_eq!(missed(3, &[]), Ok(()));
    let why = missed(3, &["m2"]).unwrap_err();
    assert_eq!(
        why,
        "only 1 of the other voting members answer, and 2 are needed"
    );
    assert_eq!(missed(5, &["m2"]), Ok(()));
    assert!(missed(5, &["m2", "m3"]).is_err());
    // The same member could be removed permanently.
    assert!(missed(4, &["m2"]).is_err());
    // With one or two members, the check always passes.
    assert_eq!(missed(2, &[]), Ok(()));
    assert_eq!(missed(1, &[]), Ok(()));
}

/// Decisions follow from kubeadm's files, not from a marker that regent wrote.
#[test]
fn an_interrupted_init_keeps_the_keys_and_the_data() {
    // `init` finished, but regent did not fetch the kubeconfig.
    let (plan, mut observed) = cluster(1, 1);
    observed.kubeconfig = Kubeconfig::Missing;
    assert_eq!(all_actions(&plan, &observed), ["kubeconfig m1"]);
    // `init` lost power before it finished: the data stays, and the rest is regenerated.
    let (plan, mut observed) = cluster(1, 1);
    change(&mut observed, "m1", |guest| {
        guest.kubeadm.files.remove("admin.conf");
        guest.kubelet = false;
    });
    no_answers(&mut observed);
    assert_eq!(
        all_actions(&plan, &observed),
        ["restore m1", "await etcd", "await API", "settle"]
    );
    let (plan, mut observed) = cluster(1, 0);
    observed.checks.clear();
    api(&mut observed).unfounded = vec!["Deployment kube-system/coredns".to_owned()];
    assert_eq!(all_actions(&plan, &observed), ["init m1", "settle"]);
    // A kubeadm from a killed `up` waits for the API behind a load balancer that does not have the CA yet.
    let (plan, mut observed) = cluster(1, 0);
    change(&mut observed, "m1", |guest| guest.kubeadm.busy = true);
    change(&mut observed, "lb1", |guest| guest.balancing = None);
    let named = actions(&plan, &observed);
    assert_eq!(named, ["await kubeadm m1", "load balancer lb1"]);
    // Killed after the CA was created. The connectivity check uses the load balancer's port, so the load balancer
    // waits.
    let plan = planned(2, 1);
    let mut observed = ObservedState::default();
    for action in steps(&plan) {
        observed.expect(&plan, &action);
        if matches!(action, Action::Authority(_)) {
            break;
        }
    }
    observed.run = Default::default();
    let rounds = preview(&plan, None, &observed);
    assert_eq!(rounds[0], [Action::Connectivity]);
    assert_eq!(rounds[1], [Action::Balance(name("lb1"))]);
    // Without the keys nothing can be regenerated, and still nothing is wiped.
    let (plan, mut observed) = cluster(1, 1);
    change(&mut observed, "m1", |guest| {
        guest.kubeadm.files.clear();
    });
    assert_eq!(
        refusals(&plan, &observed),
        [
            "m1: it has etcd's data, but not the keys in /etc/kubernetes/pki that are needed to regenerate its other files; \
             nothing was removed; put the keys back"
        ]
    );
}

/// MARK-2: The host died between m2's promotion and the end of its kubeadm: two voters, and m2 is needed.
#[test]
fn an_interrupted_second_join_keeps_both_members() {
    let (plan, mut observed) = cluster(2, 0);
    observed.domains.insert(name("m2"), DomainState::Off);
    observed.nodes.remove(&name("m2"));
    observed.etcd.statuses.remove(&name("m2"));
    no_quorum(&mut observed);
    observed.checks.clear();
    assert_eq!(actions(&plan, &observed), ["start m2"]);
    // m2 answers, and its kubelet has no kubeconfig yet. That is regenerated, and nothing is removed.
    let (_, mut observed) = cluster(2, 0);
    remove_file(&mut observed, "m2", "kubelet.conf");
    observed.etcd.statuses.remove(&name("m2"));
    no_quorum(&mut observed);
    assert_eq!(
        all_actions(&plan, &observed),
        ["restore m2", "await etcd", "await API", "settle"]
    );
    // Its disk is new, and without its vote there is no quorum: m1's data is not risked.
    let (_, mut observed) = cluster(2, 0);
    blank(&mut observed, "m2");
    no_quorum(&mut observed);
    assert_eq!(
        refusals(&plan, &observed),
        [
            "etcd has lost its quorum: the data on m2 is gone, so 1 of 2 voting members are left and 2 are \
             needed; nothing was removed; put the disks of these nodes back, then run `regent up`; if they are \
             permanently lost, continue from the data on m1 (up to revision 1) with `regent restore \
             --accept-data-loss m2`"
        ]
    );
    // m2 has its data, and may still come back.
    let (_, mut observed) = cluster(2, 0);
    observed.etcd.statuses.remove(&name("m2"));
    no_quorum(&mut observed);
    assert_eq!(actions(&plan, &observed), ["await etcd"]);
    observed.run.waited = true;
    assert_eq!(
        refusals(&plan, &observed),
        [
            "etcd has data and no quorum: its members on m2 do not answer; nothing was removed; find the cause \
             with `regent logs NODE`, repair the node, then run `regent up`; if they are permanently lost, \
             continue from the data on m1 (up to revision 1) with `regent restore --accept-data-loss m2`"
        ]
    );
}

/// Lost nodes are set aside before the survivor continues, even if they are no longer planned, and only while a
/// survivor with data answers.
#[test]
fn a_lost_node_cannot_come_back_with_its_data() {
    let lost = || {
        let (plan, mut observed) = cluster(3, 0);
        for node in ["m2", "m3"] {
            observed.etcd.statuses.remove(&name(node));
        }
        no_quorum(&mut observed);
        observed.run.waited = true;
        observed.run.lost = [name("m2"), name("m3")].into();
        (plan, observed)
    };
    // The nodes answer but their members do not, so their data is useless.
    let (plan, mut observed) = lost();
    assert_eq!(actions(&plan, &observed), ["set aside m2", "set aside m3"]);
    observed.run.lost.remove(&name("m3"));
    assert_refused(&plan, &observed, "--accept-data-loss m2,m3");
    // One node is already blank.
    let (plan, mut observed) = lost();
    blank(&mut observed, "m2");
    assert_eq!(actions(&plan, &observed), ["set aside m3"]);
    // Both are blank.
    blank(&mut observed, "m3");
    assert_eq!(actions(&plan, &observed), ["revive etcd m1"]);
    // No survivor answers.
    let (plan, mut observed) = lost();
    observed.etcd.statuses.clear();
    let message = refusals(&plan, &observed);
    assert!(!message[0].contains("--accept-data-loss"), "{message:?}");
    // One node is no longer planned, and its machine is gone.
    let (_, mut observed) = lost();
    observed.domains.remove(&name("m3"));
    observed.nodes.remove(&name("m3"));
    blank(&mut observed, "m2");
    let mut plan = planned(3, 0);
    plan.nodes.retain(|node| node.name.as_str() != "m3");
    assert_eq!(actions(&plan, &observed), ["revive etcd m1"]);
    // With a quorum, no member is given up.
    let (plan, mut observed) = lost();
    observed.etcd.quorum = true;
    assert_eq!(actions(&plan, &observed), ["await API"]);
}

#[test]
fn a_node_that_lost_its_disk_joins_again() {
    let (plan, mut observed) = cluster(3, 2);
    blank(&mut observed, "m2");
    change(&mut observed, "m2", |guest| guest.configured = None);
    let first = ["configure", "forget member", "delete node"];
    assert_rejoins(&plan, &observed, "m2", &first);
    // The first node is not special.
    let (_, mut observed) = cluster(3, 2);
    blank(&mut observed, "m1");
    assert!(all_actions(&plan, &observed).contains(&"join control plane m1".to_owned()));
    // The only node lost its disk, so the data is reported as lost.
    let (plan, mut observed) = cluster(1, 1);
    blank(&mut observed, "m1");
    no_answers(&mut observed);
    assert_refused(&plan, &observed, "the data is lost");
}

/// Two nodes joined before `up` failed, and then the only recorded node lost its disk. A backup must not replace the
/// quorum that the two still have.
#[test]
fn data_on_unrecorded_nodes_is_not_reported_lost() {
    let (plan, mut observed) = cluster(1, 0);
    blank(&mut observed, "m1");
    no_answers(&mut observed);
    for (node, backup, message) in [
        ("m2", false, "m2 may have the cluster's data"),
        ("m2", true, "m2 may have the cluster's data"),
        // A worker has no etcd data.
        ("w1", false, "the data is lost"),
    ] {
        let mut observed = observed.clone();
        observed.domains.insert(name(node), DomainState::Running);
        observed.run.backup = backup;
        let refused = refusals(&plan, &observed);
        assert!(
            refused.len() == 1 && refused[0].contains(message),
            "{refused:?}"
        );
    }
}

/// The lab's kubeconfig was moved away, and the only control-plane node lost its disk. regent must neither create an
/// empty cluster nor remove unrecorded nodes of the old one.
#[test]
fn a_recorded_cluster_is_not_initialised_again() {
    let (plan, mut observed) = cluster(1, 0);
    blank(&mut observed, "m1");
    no_answers(&mut observed);
    (observed.kubeconfig, observed.trusted) = (Kubeconfig::Missing, None);
    let message = |observed: &ObservedState| {
        let Next { actions, refusals } = next(&plan, Some(&plan), observed);
        assert_eq!(actions, []);
        refusals[0].to_string()
    };
    let lost = message(&observed);
    assert!(lost.contains("the data is lost"), "{lost}");
    // Without a record, the first `up` is simply unfinished.
    assert_ne!(next(&plan, None, &observed).actions, []);
    observed.domains.insert(name("m2"), DomainState::Running);
    let elsewhere = message(&observed);
    assert_contains(&elsewhere, "m2 may have the cluster's data");
}

/// etcd is down, and an action failed on the only node. Reporting its data as lost would suggest `regent down`, which
/// deletes it.
#[test]
fn data_on_a_failed_node_is_not_reported_lost() {
    let (plan, mut observed) = cluster(1, 1);
    observed.checks.clear();
    no_answers(&mut observed);
    observed.run.given_up.insert(name("m1"));
    for backup in [false, true] {
        observed.run.backup = backup;
        assert_eq!(next(&plan, None, &observed), Next::default());
    }
}

/// Removing a member never costs the quorum, whichever other member is silent.
#[test]
fn a_member_is_removed_only_if_the_quorum_survives() {
    let (plan, mut observed) = cluster(3, 0);
    blank(&mut observed, "m2");
    fail_to_start(&mut observed, "m3");
    observed.run.waited = true;
    // Two of three do not answer.
    no_quorum(&mut observed);
    assert_eq!(refusals(&plan, &observed).len(), 1);
    // A removed member's data is not wiped without a quorum either.
    let (_, mut observed) = cluster(3, 0);
    forget_member(&mut observed, &plan, "m3");
    no_quorum(&mut observed);
    observed.run.waited = true;
    assert_eq!(refusals(&plan, &observed).len(), 1);
}

#[test]
fn a_leftover_learner_is_removed_first() {
    let (plan, mut observed) = cluster(2, 0);
    let members = observed.etcd.members.as_mut().unwrap();
    members[1].learner = true;
    observed.checks.clear();
    let first = ["forget member", "reset", "delete node"];
    assert_rejoins(&plan, &observed, "m2", &first);
}

/// m1's log was removed by hand, and its etcd bootstrapped a cluster of its own.
#[test]
fn a_member_of_another_cluster_is_removed() {
    let (plan, mut observed) = cluster(3, 0);
    observed.checks.clear();
    observed.etcd.statuses.get_mut(&name("m1")).unwrap().cluster = 666;
    let sequence = all_actions(&plan, &observed);
    assert_eq!(sequence[..2], ["forget member m1", "reset m1"]);
}

/// The owner may have added a node to an adopted cluster: its member stays. If the owner deleted a node but not its
/// member, the member is removed.
#[test]
fn a_node_joined_by_the_owner_keeps_its_member() {
    let (mut plan, mut observed) = cluster(3, 0);
    plan.nodes[1].adopted = true;
    observed.checks.clear();
    let api = api(&mut observed);
    let mut node = api.nodes[0].clone();
    node.name = "server4".to_owned();
    node.address = Some("192.0.2.4".to_owned());
    api.nodes.push(node);
    let mut joined = |name: &str, at: u8| {
        let members = observed.etcd.members.as_mut().unwrap();
        members.truncate(3);
        members.push(Member {
            id: 0xabc,
            name: name.to_owned(),
            peer: format!("https://192.0.2.{at}:2380"),
            learner: false,
        });
        next(&plan, None, &observed)
    };
    for owners in [joined("server4", 44), joined("etcd4", 4)] {
        let result = owners.refusals[0].to_string();
        assert!(result.contains("under `adopted`"), "{result}");
        assert_eq!(owners.actions, []);
    }
    for without_a_node in ["server5", "m9"] {
        let gone = joined(without_a_node, 44).actions;
        assert!(matches!(&gone[..], [Action::Forget { .. }]), "{gone:?}");
    }
}

/// etcd accepts no second learner while one is never promoted.
#[test]
fn a_stuck_learner_is_removed_before_a_join() {
    let (plan, mut observed) = cluster(3, 0);
    fail_to_start(&mut observed, "m2");
    let members = observed.etcd.members.as_mut().unwrap();
    members[1].learner = true;
    assert_eq!(next(&plan, None, &observed).actions, []);
    take_out(&mut observed, &plan, "m3");
    assert_eq!(actions(&plan, &observed), ["forget member m2"]);
}
