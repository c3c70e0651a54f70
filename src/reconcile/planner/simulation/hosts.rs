//! Clusters of host nodes, whose servers come and go anywhere in the list.

use proptest::prelude::*;
use proptest::sample::Index;
use regent_model::plan::Plan;
use regent_model::plan::derive::without_server;

use super::damage::Damage;
use super::model::Model;
use super::once::resume;
use super::{
    assert_killed_anywhere, assert_killed_anywhere_or_rolled_back, changing, kills, running, up,
    with_hashed_files,
};
use crate::ReconcileError;
use crate::fixture::assert_contains;
use crate::plan_tests::servers::{containers, file, planned_after};
use crate::planner::fixture::{change, name, set_ca};
use crate::planner::{after_up, next, preview};

/// The plan for these servers, after the plan `now`. The server N is called sN.
fn hosts(now: Option<&Plan>, control_plane: &[&str], workers: &[&str]) -> Plan {
    let text = file("", control_plane, workers);
    with_hashed_files(planned_after(now, &text, &[]).unwrap().0)
}

fn three() -> Plan {
    hosts(None, &["1", "2", "3"], &["4"])
}

#[test]
fn installation_resumes_from_every_point() {
    assert_killed_anywhere(&Model::new(&three()));
}

#[test]
fn any_server_leaves_or_stays_from_every_point() {
    let now = three();
    for others in [["2", "3"], ["1", "3"]] {
        let wanted = hosts(Some(&now), &others, &[]);
        assert_killed_anywhere_or_rolled_back(&changing(&now, wanted), &now);
    }
}

#[test]
fn a_server_is_exchanged_from_every_point() {
    let now = three();
    let wanted = hosts(Some(&now), &["9", "2", "3"], &["4"]);
    // The new load balancer starts only when the others know it.
    let steps = preview(&wanted, Some(&now), &after_up(&now)).concat();
    let at = |step: &str| steps.iter().position(|it| it.to_string() == step).unwrap();
    assert!(at("configure s2") < at("load balancer s9"), "{steps:?}");
    assert_killed_anywhere(&changing(&now, wanted));
}

#[test]
fn a_container_node_is_converted_from_every_point() {
    let now = containers(&["1", "2", "3"], &["4"]);
    let text = file("", &["1", "2 install: host", "3"], &["4"]);
    let (wanted, converted) = planned_after(Some(&now), &text, &[]).unwrap();
    let without = with_hashed_files(without_server(&wanted, converted[0]));
    let mut model = changing(&with_hashed_files(now.clone()), without);
    assert_killed_anywhere(&model);
    up(&model).unwrap();
    model.replan(with_hashed_files(wanted));
    model.kill(Vec::new());
    assert_killed_anywhere(&model);
}

/// A lab would reset the first node, and remove the second one's etcd member.
#[test]
fn what_the_owner_did_with_plain_kubeadm_stays() {
    let plan = three();
    let mut observed = after_up(&plan);
    set_ca(&mut observed, "s4", "another");
    let refused = next(&plan, Some(&plan), &observed);
    assert_eq!(refused.actions, []);
    let problem = &refused.refusals[0].problem;
    assert_contains(problem, "s4 now belongs to another cluster");

    let mut observed = after_up(&hosts(None, &["1", "2", "3", "5"], &["4"]));
    for node in &plan.nodes {
        change(&mut observed, node.name.as_str(), |guest| {
            guest.configure(Some(node));
        });
    }
    let rolled_back = next(&plan, Some(&plan), &observed).actions;
    assert_eq!(rolled_back[0].to_string(), "forget member s5");
    observed.domains.remove(&name("s5"));
    let refused = next(&plan, Some(&plan), &observed);
    assert_eq!(refused.actions, []);
    assert!(
        refused.refusals[0]
            .problem
            .contains("joined without regent")
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    /// The model's invariants hold, and `up` ends, whatever is damaged and wherever regent and the servers die.
    #[test]
    fn any_damage_to_host_nodes_is_repaired_or_reported(
        damages in prop::collection::vec((any::<Damage>(), any::<Index>()), 1..4),
        kills in kills(),
    ) {
        let model = running(&three());
        for (damage, node) in damages {
            model.damage(damage, node);
        }
        let is_foreign = model.state.borrow().machines.values().any(|it| it.foreign);
        let is_repairable = model.why_unrepairable().is_none() && !is_foreign && kills.iter().all(|kill| !kill.node);
        model.kill(kills);
        if let Err(error) = resume(&model) {
            let is_endless = matches!(error, ReconcileError::NotConverging { .. });
            prop_assert!(!is_endless && !is_repairable, "{error}\n{}", model.trace());
        }
    }
}
