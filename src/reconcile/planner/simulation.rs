//! Runs the whole control loop on a model of nodes, disks, etcd's membership, the CA and the API.
//!
//! Whatever is damaged, and wherever regent or a node dies during an action, `up` must end in the planned cluster or in
//! an error that says what to do. It must never remove needed data, and never cost etcd its quorum.

mod damage;
mod effects;
mod hosts;
mod invariants;
mod kubeadm;
mod lost;
mod model;
mod once;
mod seen;
mod two_clusters;

use std::sync::Mutex;

use proptest::prelude::*;
use proptest::sample::Index;
use regent_model::config::{BalancerNodes, Endpoint, SecretsCipher};
use regent_model::fixture::planned;
use regent_model::name::NodeName;
use regent_model::plan::{ImageArchive, NodeRole, Plan};
use regent_model::sha256::Sha256;

use self::damage::Damage;
use self::model::{Kill, Model};
use self::once::{killed_anywhere, once, resume};
use super::fixture::plan_with;
use crate::ReconcileError;
use crate::control_loop::{Outcome, ReconcileTarget, drive};

/// Runs `up` on the model to its end.
fn up(model: &Model) -> Result<Outcome, ReconcileError> {
    driven(model, model)
}

/// Runs `up` on a wrapper around the model.
fn driven(model: &Model, worked: &impl ReconcileTarget) -> Result<Outcome, ReconcileError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    runtime.block_on(drive(&model.plan, model.recorded.as_ref(), worked))
}

/// A cluster that `up` has created.
fn running(plan: &Plan) -> Model {
    static RUNNING: Mutex<Vec<(Plan, Model)>> = Mutex::new(Vec::new());
    once(&RUNNING, plan, || {
        let model = Model::new(plan);
        up(&model).unwrap();
        model.kill(Vec::new());
        model
    })
}

/// Runs `up` until it is no longer killed, and returns the last result.
fn up_again(model: &Model) -> Result<Outcome, ReconcileError> {
    loop {
        let result = up(model);
        if !model.revive() {
            return result;
        }
    }
}

fn assert_healthy(model: &Model) {
    assert_eq!(up(model).unwrap(), Outcome::Unchanged);
}

/// Asserts that `up` finishes after a kill at this place.
fn assert_resumes(model: &Model, place: &str) {
    if let Err(error) = resume(model) {
        panic!("killed at {place}: {error:?}\n{}", model.trace());
    }
}

/// Kills `up` at every point, alone or together with the action's node. The next run must reach the same result as an
/// undisturbed one.
fn assert_killed_anywhere(begun: &Model) {
    for (place, model) in killed_anywhere(begun) {
        assert_resumes(&model, &place);
    }
}

/// Like [`assert_killed_anywhere`], and also with a rollback to the plan `before`.
fn assert_killed_anywhere_or_rolled_back(begun: &Model, before: &Plan) {
    for (place, mut left) in killed_anywhere(begun) {
        assert_resumes(&left.clone(), &place);
        left.plan = before.clone();
        assert_resumes(&left, &format!("{place}, and rolled back"));
    }
}

/// A cluster's shape: external etcd nodes (0 for stacked etcd), control-plane nodes, workers, and the load balancers'
/// placement.
type Size = (u8, u8, u8, BalancerNodes);

const OWN: BalancerNodes = BalancerNodes::Own;
const COLOCATED: BalancerNodes = BalancerNodes::ControlPlane;

fn sizes() -> impl Strategy<Value = Size> {
    prop_oneof![
        Just((0, 1, 1, OWN)),
        Just((0, 2, 0, OWN)),
        Just((0, 3, 1, OWN)),
        Just((0, 5, 0, OWN)),
        Just((1, 1, 1, OWN)),
        Just((3, 2, 1, OWN)),
        Just((0, 1, 1, COLOCATED)),
        Just((0, 3, 1, COLOCATED)),
        Just((3, 2, 1, COLOCATED)),
    ]
}

fn kills() -> impl Strategy<Value = Vec<Kill>> {
    let kill = (0..40_usize, 0..12_usize, any::<bool>()).prop_map(|(action, stage, node)| Kill {
        action,
        stage,
        node,
    });
    prop::collection::vec(kill, 0..3)
}

/// A plan that makes use of every action.
fn with_images(control_plane: u8, workers: u8) -> Plan {
    sized((0, control_plane, workers, OWN))
}

fn sized(size: Size) -> Plan {
    static SIZED: Mutex<Vec<(Size, Plan)>> = Mutex::new(Vec::new());
    once(&SIZED, &size, || derived(size))
}

fn derived((etcd, control_plane, workers, on): Size) -> Plan {
    let mut plan = plan_with(|spec| {
        spec.etcd.external.count = (etcd > 0).then_some(etcd);
        (spec.control_plane.count, spec.workers.count) = (control_plane, workers);
        spec.load_balancer.on = on;
        spec.encryption.secrets = SecretsCipher::Secretbox;
    });
    plan.images.push(ImageArchive {
        file: "app.tar".into(),
        source: "app.tar".into(),
        sha256: "00ff".to_owned(),
        names: ["lab.example.com/app:1".to_owned()].into(),
        versioned: false,
    });
    with_hashed_files(plan)
}

/// Replaces each file's content by its hash. Only differences matter here, and every observation compares all files.
fn with_hashed_files(mut plan: Plan) -> Plan {
    for file in plan.nodes.iter_mut().flat_map(|node| &mut node.files) {
        file.content = Sha256::of(file.content.as_bytes()).to_string();
    }
    plan
}

#[test]
fn creation_resumes_from_every_point() {
    for size in [
        (0, 1, 1, OWN),
        (0, 3, 1, OWN),
        (1, 1, 0, OWN),
        (3, 2, 1, OWN),
        (0, 3, 1, COLOCATED),
    ] {
        assert_killed_anywhere(&Model::new(&sized(size)));
    }
}

/// A cluster from which nodes are being removed.
fn shrinking(from: (u8, u8), to: (u8, u8)) -> Model {
    changing(&with_images(from.0, from.1), with_images(to.0, to.1))
}

/// A running cluster with a changed plan.
fn changing(from: &Plan, to: Plan) -> Model {
    let mut model = running(from);
    model.replan(to);
    model
}

#[test]
fn removal_resumes_or_rolls_back_from_every_point() {
    for (from, to) in [((3, 2), (1, 1)), ((5, 0), (3, 0)), ((2, 1), (1, 0))] {
        assert_killed_anywhere_or_rolled_back(&shrinking(from, to), &with_images(from.0, from.1));
    }
}

/// Each worker takes three rounds, so the round limit must grow with the cluster.
#[test]
fn any_number_of_workers_leaves_at_once() {
    let model = shrinking((3, 25), (3, 2));
    assert_eq!(up(&model).unwrap(), Outcome::Changed);
    assert_healthy(&model);
}

/// `regent replace m1`: the first node leaves as if it were no longer planned, and a new one joins. After a kill at any
/// point, `up` completes the cluster.
#[test]
fn the_first_node_leaves_and_returns_from_every_point() {
    let all = with_images(3, 1);
    let mut others = all.clone();
    others.nodes.retain(|node| node.name.as_str() != "m1");
    let mut returns = changing(&all, others);
    for (place, mut model) in killed_anywhere(&returns) {
        model.plan = all.clone();
        assert_resumes(&model, &format!("{place}, as it left"));
    }
    up(&returns).unwrap();
    returns.plan = all;
    returns.kill(Vec::new());
    assert_killed_anywhere(&returns);
}

/// A cluster with one worker and this many load balancers.
fn balanced(count: u8) -> Plan {
    with_hashed_files(planned(|spec| {
        (spec.control_plane.count, spec.workers.count) = (1, 1);
        spec.load_balancer.count = count;
    }))
}

#[test]
fn a_second_load_balancer_comes_and_goes_from_every_point() {
    for (from, to) in [(1, 2), (2, 1)] {
        assert_killed_anywhere(&changing(&balanced(from), balanced(to)));
    }
}

#[test]
fn control_plane_nodes_that_balance_come_and_go_from_every_point() {
    let of = |count| sized((0, count, 1, COLOCATED));
    for (from, to) in [(1, 3), (3, 1)] {
        assert_killed_anywhere(&changing(&of(from), of(to)));
    }
}

/// A single-node control plane from a plain `kubeadm init`, which is planned to become three nodes behind a load
/// balancer.
fn migrating() -> Model {
    let wanted = with_images(3, 1);
    Model {
        target: Some(wanted.clone()),
        ..changing(&behind_the_first(1), wanted)
    }
}

/// Control-plane nodes whose endpoint is the first one's own address, and a worker.
fn behind_the_first(control_plane: u8) -> Plan {
    let plan = planned(|spec| {
        spec.control_plane.endpoint = Endpoint::None;
        spec.encryption.secrets = SecretsCipher::Secretbox;
        (spec.control_plane.count, spec.workers.count) = (control_plane, 1);
    });
    with_hashed_files(Plan {
        images: with_images(1, 1).images,
        ..plan
    })
}

/// The migration resumes after a kill at any point. It can be rolled back until etcd has a second member.
#[test]
fn one_becomes_three_from_every_point_and_goes_back_before_the_second() {
    let alone = behind_the_first(1);
    let (mut back, mut refused) = (0, 0);
    for (place, left) in killed_anywhere(&migrating()) {
        for rolled_back in [false, true] {
            let mut model = left.clone();
            if rolled_back {
                model.plan = alone.clone();
            }
            let mut result = resume(&model);
            if let (true, Err(ReconcileError::Refused(refusals))) = (rolled_back, &result) {
                let problem = &refusals[0].problem;
                assert!(problem.contains("no way back"), "{place}: {refusals:?}");
                refused += 1;
                model.plan = with_images(3, 1);
                result = resume(&model);
            } else if rolled_back {
                back += 1;
            }
            assert!(
                result.is_ok(),
                "{place}, back {rolled_back}: {result:?}\n{}",
                model.trace()
            );
        }
    }
    assert!(
        back > 0 && refused > 0,
        "{back} went back, {refused} were refused"
    );
}

/// Three adopted control-plane nodes use the first one's address. They get a load balancer, or roll back, wherever `up`
/// is killed.
#[test]
fn three_nodes_behind_one_address_get_a_load_balancer_from_every_point() {
    let made = |mut plan: Plan| {
        let nodes = plan.nodes.iter_mut();
        for node in nodes.filter(|node| node.role == NodeRole::ControlPlane) {
            node.adopted = true;
        }
        plan
    };
    let (now, wanted) = (made(behind_the_first(3)), made(with_images(3, 1)));
    let begun = Model {
        recorded: Some(now.clone()),
        target: Some(wanted.clone()),
        ..changing(&behind_the_first(3), wanted)
    };
    assert_killed_anywhere_or_rolled_back(&begun, &now);
}

/// The node whose address was the endpoint leaves only after no client uses it, although the plan removes it at once.
#[test]
fn the_old_endpoint_node_leaves_last_from_every_point() {
    let mut others = with_images(3, 1);
    others.nodes.retain(|node| node.name.as_str() != "m1");
    assert_killed_anywhere(&changing(&behind_the_first(3), others));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    /// Creation with random kills.
    #[test]
    fn any_interruption_ends_in_the_same_place(size in sizes(), kills in kills()) {
        let model = Model::new(&sized(size));
        model.kill(kills);
        let result = resume(&model);
        prop_assert!(result.is_ok(), "{result:?}\n{}", model.trace());
    }

    /// Nodes leave a damaged cluster while regent and nodes die. No needed data is removed.
    #[test]
    fn nodes_go_from_any_cluster(
        (from, to) in prop_oneof![Just(((3, 1), (1, 1))), Just(((3, 0), (2, 0))), Just(((5, 1), (3, 0)))],
        damages in prop::collection::vec((any::<Damage>(), any::<Index>()), 0..4),
        kills in kills(),
    ) {
        let mut model = running(&with_images(from.0, from.1));
        for (damage, node) in damages {
            model.damage(damage, node);
        }
        model.replan(with_images(to.0, to.1));
        model.kill(kills);
        match resume(&model) {
            Ok(()) => {}
            Err(error @ ReconcileError::NotConverging { .. }) => {
                prop_assert!(false, "{error}\n{}", model.trace());
            }
            Err(error) => prop_assert!(!error.to_string().is_empty()),
        }
    }

    /// A running cluster is damaged, and regent and nodes die during the repair.
    #[test]
    fn any_damage_is_repaired_or_reported(
        size in sizes(),
        damages in prop::collection::vec((any::<Damage>(), any::<Index>()), 1..4),
        kills in kills(),
    ) {
        let model = running(&sized(size));
        for (damage, node) in damages {
            model.damage(damage, node);
        }
        let why_unrepairable = model.why_unrepairable();
        let mild = kills.iter().all(|kill| !kill.node);
        model.kill(kills);
        let result = resume(&model);
        match (&result, why_unrepairable) {
            (Ok(()), _) => {}
            (Err(ReconcileError::NotConverging { .. }), _) => {
                prop_assert!(false, "{result:?}\n{}", model.trace());
            }
            (Err(error), None) if mild => {
                prop_assert!(false, "could have been repaired: {error}\n{}", model.trace());
            }
            (Err(error), _) => prop_assert!(!error.to_string().is_empty()),
        }
    }
}
