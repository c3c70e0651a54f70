use jiff::{SignedDuration, Timestamp};
use regent_model::config::Driver;
use regent_model::fixture::{etcd_client, spec};
use regent_model::plan::derive;

use crate::observe::state::ObservedState;
use crate::planner::fixture::{
    actions, all_actions, assert_refused, assert_rejoins, assert_snapshot, blank, change,
    delete_node, healthy, plan_with_etcd, refusals,
};
use crate::planner::preview;

#[test]
fn etcd_comes_first_one_by_one() {
    let plan = plan_with_etcd(3, 2, 1);
    let rounds = preview(&plan, None, &ObservedState::default());
    assert_snapshot("recipe_external_etcd", &rounds);
    healthy(&plan);
}

/// A lost etcd disk is handled as with stacked etcd. A control-plane node has only keys, and their last copy is
/// protected.
#[test]
fn lost_nodes_are_recreated_unless_the_keys_are_lost() {
    let plan = plan_with_etcd(3, 2, 1);
    let mut observed = healthy(&plan);
    blank(&mut observed, "e2");
    let all = all_actions(&plan, &observed);
    let expected = ["forget member e2", "connectivity", "join etcd e2", "settle"];
    assert_eq!(all, expected);

    let mut observed = healthy(&plan);
    blank(&mut observed, "m1");
    delete_node(&mut observed, "m1");
    assert_rejoins(&plan, &observed, "m1", &[]);
    blank(&mut observed, "m2");
    let result = refusals(&plan, &observed);
    assert!(
        result.len() == 1 && result[0].contains("no control-plane node has the cluster's keys"),
        "{result:?}"
    );
}

/// regent waits for an existing etcd, never changes it, and gives the API servers its client certificate.
#[test]
fn an_existing_etcd_is_only_observed() {
    let plan = |certificate: &str| {
        let mut spec = spec(2, 0);
        spec.etcd.external.endpoints = vec!["https://192.0.2.7:2379".parse().unwrap()];
        derive::plan(&spec, Driver::Lxc, etcd_client(certificate))
    };
    let mut observed = healthy(&plan("1"));
    let renewed = ["renew certificates m1", "renew certificates m2"];
    assert_eq!(all_actions(&plan("2"), &observed), renewed);

    observed.checks.clear();
    observed.etcd.quorum = false;
    assert_eq!(actions(&plan("1"), &observed), ["await etcd"]);
    observed.run.waited = true;
    let words = "regent does not manage an existing etcd";
    assert_refused(&plan("1"), &observed, words);
}

/// API servers get their etcd client certificate from the etcd nodes, so those renew first, whether it has expired or
/// will soon.
#[test]
fn etcd_nodes_renew_their_certificates_first() {
    let plan = plan_with_etcd(3, 2, 0);
    let now = Timestamp::constant(1_764_000_000, 0);
    for days in [0, 20] {
        let mut observed = healthy(&plan);
        for node in ["e1", "e2", "e3", "m1", "m2"] {
            change(&mut observed, node, |guest| {
                let end = now + SignedDuration::from_hours(24 * days);
                guest.certificates = vec![("CN=kube-apiserver-etcd-client".to_owned(), end)];
                guest.earlier_clock = Some(now);
            });
        }
        if days == 0 {
            let first = ["e1", "e2", "e3"].map(|node| format!("renew certificates {node}"));
            assert_eq!(actions(&plan, &observed), first);
        }
        let mut sequence = all_actions(&plan, &observed);
        sequence.retain(|step| step != "settle");
        let all = ["e1", "e2", "e3", "m1", "m2"];
        assert_eq!(
            sequence,
            all.map(|node| format!("renew certificates {node}"))
        );
    }
}
