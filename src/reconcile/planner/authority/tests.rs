use crate::infra::provider::DomainState;
use crate::plan::Plan;
use crate::reconcile::observe::state::{Api, Kubeconfig, ObservedState};
use crate::reconcile::planner::fixture::{
    actions, apart, blank, change, cluster, forget_member, name, no_quorum, refusals, silence, way,
};
use crate::reconcile::planner::{after_up, next};

/// Somebody has reset a control-plane node and begun a cluster on it, of which etcd's members say nothing.
fn begun_by_hand(node: &str) -> (Plan, ObservedState) {
    let (plan, mut world) = cluster(3, 2);
    change(&mut world, node, |guest| {
        guest.ca = Some("another".to_owned());
    });
    world.etcd.statuses.remove(&name(node));
    (plan, world)
}

/// It is one node, whichever it is; the cluster is where the lab's kubeconfig has its CA from.
#[test]
fn a_node_of_another_cluster_joins_this_one() {
    for node in ["m1", "m2"] {
        let (plan, mut world) = begun_by_hand(node);
        let anew = [
            format!("forget member {node}"),
            format!("reset {node}"),
            format!("delete node {node}"),
            "connectivity".to_owned(),
            format!("join control plane {node}"),
            "settle".to_owned(),
        ];
        assert_eq!(way(&plan, &world), anew);
        // Nor is it where that is lost: the others are more.
        (world.trusted, world.kubeconfig) = (None, Kubeconfig::Missing);
        assert_eq!(actions(&plan, &world), anew[..1]);
    }
}

/// Nobody who answers is of the cluster: it may be on those that do not, and is not elsewhere.
#[test]
fn another_cluster_does_not_take_the_place_of_one_that_is_silent() {
    let (plan, mut world) = begun_by_hand("m2");
    for node in ["m1", "m3"] {
        silence(&mut world, node);
        world.run.given_up.insert(name(node));
    }
    world.etcd = Default::default();
    world.api = Api::Silent("no answer".to_owned());
    world.run.waited = true;
    assert_eq!(next(&plan, None, &world).actions, []);
    // Their disks are lost: so is the data, whatever m2 has.
    let (_, mut world) = begun_by_hand("m2");
    for node in ["m1", "m3"] {
        blank(&mut world, node);
    }
    world.etcd = Default::default();
    no_quorum(&mut world);
    let told = refusals(&plan, &world);
    assert!(told[0].contains("the data is lost"), "{told:?}");
}

/// Two labs' kubeconfigs were swapped, and one of three nodes is dead, which may have been the one that the lab trusts: nobody was asked for the
/// right one.
#[test]
fn more_than_half_of_all_are_the_cluster() {
    let (plan, mut world) = cluster(3, 0);
    let another = || "another".to_owned();
    world.trusted = Some(another());
    world.kubeconfig = Kubeconfig::Usable { ca: another() };
    world.api = Api::Silent("no answer".to_owned());
    silence(&mut world, "m3");
    world.run.given_up.insert(name("m3"));
    assert_eq!(actions(&plan, &world), ["kubeconfig m1"]);
    // With these it may be more.
    for node in ["m4", "m5"] {
        world.domains.insert(name(node), DomainState::Running);
    }
    assert_eq!(next(&plan, None, &world).actions, []);
}

/// `regent rotate ca` died before the lab had a new kubeconfig, and the nodes have booted since: the data of who had the new CA was called
/// lost, or his member was taken out.
#[test]
fn who_has_the_next_ca_is_of_the_cluster() {
    let begun = |count| {
        let (plan, mut world) = cluster(count, 0);
        change(&mut world, "m1", |guest| {
            (guest.ca, guest.rotating) = (Some("the next".to_owned()), true);
        });
        world.api = Api::Silent("no answer".to_owned());
        (plan, world)
    };
    let (plan, world) = begun(3);
    assert_eq!(way(&plan, &world), ["await API", "trust", "settle"]);
    let (plan, mut world) = begun(1);
    world.etcd = Default::default();
    let all = ["await etcd", "await API", "trust", "settle"];
    assert_eq!(way(&plan, &world), all);
}

/// A rotation was cut short, and one of etcd's nodes has lost its disk: it joins when the others trust the new CA.
#[test]
fn members_start_again_while_none_is_missing() {
    let plan = apart(3, 1, 0);
    let mut world = after_up(&plan);
    world.run = Default::default();
    change(&mut world, "e1", |guest| guest.rotating = true);
    assert_eq!(actions(&plan, &world), ["trust"]);
    blank(&mut world, "e3");
    assert_eq!(actions(&plan, &world), ["forget member e3"]);
    forget_member(&mut world, &plan, "e3");
    assert_eq!(actions(&plan, &world), ["trust"]);
    (world.run.rotated, world.run.connected) = (true, true);
    assert_eq!(actions(&plan, &world), ["join etcd e3"]);
}

/// One of two was taken for the cluster because it is the first, or has workers, and the other's keys or data were removed.
#[test]
fn of_two_clusters_none_is_chosen_by_a_guess() {
    let both = [cluster(2, 2).0, apart(3, 2, 0), apart(3, 2, 2)];
    for (plan, node) in both.iter().flat_map(|plan| [(plan, "m1"), (plan, "m2")]) {
        let mut world = after_up(plan);
        world.run = Default::default();
        change(&mut world, node, |guest| {
            guest.ca = Some("another".to_owned());
        });
        (world.trusted, world.kubeconfig) = (None, Kubeconfig::Missing);
        world.api = Api::Silent("no kubeconfig".to_owned());
        assert_eq!(actions(plan, &world), [""; 0]);
        let told = refusals(plan, &world);
        assert!(told[0].contains("one on m1, and another on m2"), "{told:?}");
    }
}

/// The kubeconfig that is fetched decides the next `up`, to which the silent node is then of another cluster.
#[test]
fn a_kubeconfig_is_not_fetched_from_who_may_be_of_another_cluster() {
    let plan = apart(3, 2, 1);
    let mut world = after_up(&plan);
    world.run = Default::default();
    (world.trusted, world.kubeconfig) = (None, Kubeconfig::Missing);
    world.api = Api::Silent("no kubeconfig".to_owned());
    silence(&mut world, "m2");
    world.run.given_up.insert(name("m2"));
    assert_eq!(actions(&plan, &world), ["kubeconfig m1"]);
    for node in ["m1", "w1"] {
        change(&mut world, node, |guest| {
            guest.ca = Some("another".to_owned());
        });
    }
    assert_eq!(actions(&plan, &world), [""; 0]);
    let told = refusals(&plan, &world);
    assert!(
        told[0].contains("on m1 may be another than on m2"),
        "{told:?}"
    );
}
