use regent_infra::provider::DomainState;
use regent_model::plan::Plan;

use crate::observe::state::{Api, Kubeconfig, ObservedState};
use crate::planner::fixture::{
    actions, all_actions, assert_refused, assert_rejoins, at_rest, blank, change, cluster,
    fail_to_start, forget_member, name, no_answers, plan_with_etcd, set_ca,
};
use crate::planner::next;

/// A cluster in which one control-plane node was reset and initialised by hand. Its etcd member is silent.
fn initialised_by_hand(node: &str) -> (Plan, ObservedState) {
    let (plan, mut observed) = cluster(3, 2);
    set_ca(&mut observed, node, "another");
    observed.etcd.statuses.remove(&name(node));
    (plan, observed)
}

/// Whichever node it is, the cluster is the one whose CA the lab's kubeconfig trusts.
#[test]
fn a_node_of_another_cluster_joins_this_one() {
    for node in ["m1", "m2"] {
        let (plan, mut observed) = initialised_by_hand(node);
        let first = ["forget member", "reset", "delete node"];
        assert_rejoins(&plan, &observed, node, &first);
        // Without the kubeconfig, the majority decides.
        (observed.trusted, observed.kubeconfig) = (None, Kubeconfig::Missing);
        assert_eq!(actions(&plan, &observed), [format!("forget member {node}")]);
    }
}

/// No reachable node belongs to the cluster, but the unreachable ones may still have it.
#[test]
fn another_cluster_does_not_replace_an_unreachable_one() {
    let (plan, mut observed) = initialised_by_hand("m2");
    for node in ["m1", "m3"] {
        fail_to_start(&mut observed, node);
    }
    no_answers(&mut observed);
    observed.run.waited = true;
    assert_eq!(next(&plan, None, &observed).actions, []);
    // Their disks are lost, and so is the data, whatever m2 has.
    let (_, mut observed) = initialised_by_hand("m2");
    for node in ["m1", "m3"] {
        blank(&mut observed, node);
    }
    no_answers(&mut observed);
    assert_refused(&plan, &observed, "the data is lost");
}

/// Two labs' kubeconfigs were swapped, and one of three nodes is dead. It might have the trusted CA, but the majority
/// decides, and the right kubeconfig is fetched.
#[test]
fn a_majority_of_all_nodes_identifies_the_cluster() {
    let (plan, mut observed) = cluster(3, 0);
    let another = || "another".to_owned();
    observed.trusted = Some(another());
    observed.kubeconfig = Kubeconfig::Usable { ca: another() };
    observed.api = Api::Silent("no answer".to_owned());
    fail_to_start(&mut observed, "m3");
    assert_eq!(actions(&plan, &observed), ["kubeconfig m1"]);
    // With two more nodes, those two are no majority.
    for node in ["m4", "m5"] {
        observed.domains.insert(name(node), DomainState::Running);
    }
    assert_eq!(next(&plan, None, &observed).actions, []);
}

/// `regent rotate ca` died before the lab had a new kubeconfig, and the nodes have rebooted. The node with the new CA
/// must keep its data and its member.
#[test]
fn a_node_with_the_next_ca_belongs_to_the_cluster() {
    let begun = |count| {
        let (plan, mut observed) = cluster(count, 0);
        change(&mut observed, "m1", |guest| {
            (guest.ca, guest.rotating) = (Some("the next".to_owned()), true);
        });
        observed.api = Api::Silent("no answer".to_owned());
        (plan, observed)
    };
    let (plan, observed) = begun(3);
    assert_eq!(
        all_actions(&plan, &observed),
        ["await API", "trust", "settle"]
    );
    let (plan, mut observed) = begun(1);
    observed.etcd = Default::default();
    let all = ["await etcd", "await API", "trust", "settle"];
    assert_eq!(all_actions(&plan, &observed), all);
}

/// A rotation was interrupted, and an etcd node lost its disk. It joins once the others trust the new CA.
#[test]
fn members_restart_only_while_none_is_missing() {
    let plan = plan_with_etcd(3, 1, 0);
    let mut observed = at_rest(&plan);
    change(&mut observed, "e1", |guest| guest.rotating = true);
    assert_eq!(actions(&plan, &observed), ["trust"]);
    blank(&mut observed, "e3");
    assert_eq!(actions(&plan, &observed), ["forget member e3"]);
    forget_member(&mut observed, &plan, "e3");
    assert_eq!(actions(&plan, &observed), ["trust"]);
    (observed.run.rotated, observed.run.connected) = (true, true);
    assert_eq!(actions(&plan, &observed), ["join etcd e3"]);
}

/// A cluster must not win because its node comes first or it has workers: the other's keys or data would be removed.
#[test]
fn regent_does_not_guess_between_two_clusters() {
    let both = [
        cluster(2, 2).0,
        plan_with_etcd(3, 2, 0),
        plan_with_etcd(3, 2, 2),
    ];
    for (plan, node) in both.iter().flat_map(|plan| [(plan, "m1"), (plan, "m2")]) {
        let mut observed = at_rest(plan);
        set_ca(&mut observed, node, "another");
        (observed.trusted, observed.kubeconfig) = (None, Kubeconfig::Missing);
        observed.api = Api::Silent("no kubeconfig".to_owned());
        assert_eq!(actions(plan, &observed), [""; 0]);
        assert_refused(plan, &observed, "one on m1, and another on m2");
    }
}

/// The fetched kubeconfig decides the next `up`, which would then treat the silent node as another cluster's.
#[test]
fn no_kubeconfig_is_fetched_from_a_possibly_foreign_node() {
    let plan = plan_with_etcd(3, 2, 1);
    let mut observed = at_rest(&plan);
    (observed.trusted, observed.kubeconfig) = (None, Kubeconfig::Missing);
    observed.api = Api::Silent("no kubeconfig".to_owned());
    fail_to_start(&mut observed, "m2");
    assert_eq!(actions(&plan, &observed), ["kubeconfig m1"]);
    for node in ["m1", "w1"] {
        set_ca(&mut observed, node, "another");
    }
    assert_eq!(actions(&plan, &observed), [""; 0]);
    assert_refused(&plan, &observed, "on m1 may differ from the one on m2");
}
