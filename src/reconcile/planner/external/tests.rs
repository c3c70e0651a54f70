use jiff::{SignedDuration, Timestamp};

use crate::config::{ClusterSpec, Driver};
use crate::plan::Plan;
use crate::plan::derive::{self, ReferencedFiles};
use crate::reconcile::observe::state::ObservedState;
use crate::reconcile::planner::fixture::{
    actions, apart, assert_snapshot, blank, change, delete_node, refusals, way,
};
use crate::reconcile::planner::{Next, after_up, next, preview};

fn healthy(plan: &Plan) -> ObservedState {
    let mut world = after_up(plan);
    world.run = Default::default();
    assert_eq!(next(plan, None, &world), Next::default());
    world
}

#[test]
fn etcd_comes_first_one_by_one() {
    let plan = apart(3, 2, 1);
    let rounds = preview(&plan, None, &ObservedState::default());
    assert_snapshot("recipe_external_etcd", &rounds);
    healthy(&plan);
}

/// A member's disk is dealt with as a stacked one's; a control-plane node has nothing but keys, of which the last stay.
#[test]
fn who_is_lost_is_made_anew_but_not_the_last_keys() {
    let plan = apart(3, 2, 1);
    let mut world = healthy(&plan);
    blank(&mut world, "e2");
    let all = way(&plan, &world);
    let way_back = ["forget member e2", "connectivity", "join etcd e2", "settle"];
    assert_eq!(all, way_back);

    let mut world = healthy(&plan);
    blank(&mut world, "m1");
    delete_node(&mut world, "m1");
    assert_eq!(
        way(&plan, &world),
        ["connectivity", "join control plane m1", "settle"]
    );
    blank(&mut world, "m2");
    let said = refusals(&plan, &world);
    assert!(
        said.len() == 1 && said[0].contains("no control-plane node has the cluster's keys"),
        "{said:?}"
    );
}

/// regent waits for an etcd that it has not made, does nothing to it, and brings API servers what it is shown.
#[test]
fn an_etcd_that_existed_is_only_looked_at() {
    let plan = |certificate: &str| {
        let mut spec = ClusterSpec::new("demo".parse().unwrap());
        (spec.control_plane.count, spec.workers.count) = (2, 0);
        spec.etcd.external.endpoints = vec!["https://192.0.2.7:2379".parse().unwrap()];
        derive::plan(
            &spec,
            Driver::Lxc,
            ReferencedFiles::etcd_client(certificate),
        )
    };
    let mut world = healthy(&plan("1"));
    let renewed = ["renew certificates m1", "renew certificates m2"];
    assert_eq!(way(&plan("2"), &world), renewed);

    world.checks.clear();
    world.etcd.quorum = false;
    assert_eq!(actions(&plan("1"), &world), ["await etcd"]);
    world.run.waited = true;
    let said = refusals(&plan("1"), &world);
    assert!(said[0].contains("regent only looks at an etcd"), "{said:?}");
}

/// API servers have what they show etcd from its nodes: there it is renewed first, whether it has ended or will soon.
#[test]
fn etcd_s_nodes_renew_their_certificates_first() {
    let plan = apart(3, 2, 0);
    let now = Timestamp::constant(1_764_000_000, 0);
    for days in [0, 20] {
        let mut world = healthy(&plan);
        for node in ["e1", "e2", "e3", "m1", "m2"] {
            change(&mut world, node, |guest| {
                let end = now + SignedDuration::from_hours(24 * days);
                guest.certificates = vec![("CN=kube-apiserver-etcd-client".to_owned(), end)];
                guest.past = Some(now);
            });
        }
        if days == 0 {
            let first = ["e1", "e2", "e3"].map(|node| format!("renew certificates {node}"));
            assert_eq!(actions(&plan, &world), first);
        }
        let mut way = way(&plan, &world);
        way.retain(|step| step != "settle");
        let all = ["e1", "e2", "e3", "m1", "m2"];
        assert_eq!(way, all.map(|node| format!("renew certificates {node}")));
    }
}
