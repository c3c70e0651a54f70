//! The whole loop of `up` played on a model of nodes, disks, etcd's membership, CA and API: whatever is damaged from
//! outside, and wherever regent or a node dies in the middle of an action, `up` ends in the wanted cluster or in an error
//! that says what to do; it never removes data that is needed, and never costs etcd its quorum.

mod damage;
mod effects;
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

use self::damage::Damage;
use self::model::{Kill, Model};
use self::once::{goes_on, killed_anywhere, once};
use super::fixture::wished;
use crate::config::{BalancerNodes, Endpoint, SecretsCipher};
use crate::name::NodeName;
use crate::plan::derive::tests::planned;
use crate::plan::{ImageArchive, NodeRole, Plan};
use crate::reconcile::ReconcileError;
use crate::reconcile::control_loop::{Outcome, Worked, drive};
use crate::sha256::Sha256;

/// Runs `up` on the model to its end.
fn up(model: &Model) -> Result<Outcome, ReconcileError> {
    driven(model, model)
}

/// The same with what stands between it and the model.
fn driven(model: &Model, worked: &impl Worked) -> Result<Outcome, ReconcileError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime.block_on(drive(&model.plan, model.recorded.as_ref(), worked))
}

/// A cluster that `up` has made.
fn running(plan: &Plan) -> Model {
    static RUNNING: Mutex<Vec<(Plan, Model)>> = Mutex::new(Vec::new());
    once(&RUNNING, plan, || {
        let model = Model::new(plan);
        up(&model).unwrap();
        model.kill(Vec::new());
        model
    })
}

/// Runs `up` until nothing kills it; what the last run said.
fn up_again(model: &Model) -> Result<Outcome, ReconcileError> {
    loop {
        let told = up(model);
        if !model.revive() {
            return told;
        }
    }
}

fn assert_healthy(model: &Model) {
    assert_eq!(up(model).unwrap(), Outcome::Unchanged);
}

/// Kills `up` at every place of a model, alone or with the node that it works on: it goes on, and ends where an undisturbed one
/// does.
fn assert_killed_anywhere(begun: &Model) {
    for (place, model) in killed_anywhere(begun) {
        let told = goes_on(&model);
        assert!(
            told.is_ok(),
            "killed at {place}: {told:?}\n{}",
            model.trace()
        );
    }
}

/// The same, and as well if the file is again what it was before.
fn assert_killed_anywhere_or_taken_back(begun: &Model, before: &Plan) {
    for (place, left) in killed_anywhere(begun) {
        for taken_back in [false, true] {
            let mut model = left.clone();
            if taken_back {
                model.plan = before.clone();
            }
            let told = goes_on(&model);
            assert!(
                told.is_ok(),
                "killed at {place}, taken back {taken_back}: {told:?}\n{}",
                model.trace()
            );
        }
    }
}

/// A cluster: members of an external etcd (0: it is stacked), control-plane nodes, workers, and where load balancers are.
type Size = (u8, u8, u8, BalancerNodes);

const OWN: BalancerNodes = BalancerNodes::Own;
const BESIDE: BalancerNodes = BalancerNodes::ControlPlane;

fn sizes() -> impl Strategy<Value = Size> {
    prop_oneof![
        Just((0, 1, 1, OWN)),
        Just((0, 2, 0, OWN)),
        Just((0, 3, 1, OWN)),
        Just((0, 5, 0, OWN)),
        Just((1, 1, 1, OWN)),
        Just((3, 2, 1, OWN)),
        Just((0, 1, 1, BESIDE)),
        Just((0, 3, 1, BESIDE)),
        Just((3, 2, 1, BESIDE)),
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
    let mut plan = wished(|spec| {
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
    brief(plan)
}

/// Puts a hash in the place of each file's content: here it only matters whether it is another one, and every look compares them all.
fn brief(mut plan: Plan) -> Plan {
    for file in plan.nodes.iter_mut().flat_map(|node| &mut node.files) {
        file.content = Sha256::of(file.content.as_bytes()).to_string();
    }
    plan
}

#[test]
fn from_nothing_and_back_from_every_point() {
    for size in [
        (0, 1, 1, OWN),
        (0, 3, 1, OWN),
        (1, 1, 0, OWN),
        (3, 2, 1, OWN),
        (0, 3, 1, BESIDE),
    ] {
        assert_killed_anywhere(&Model::new(&sized(size)));
    }
}

/// A cluster of which nodes are to go.
fn shrinking(from: (u8, u8), to: (u8, u8)) -> Model {
    changing(&with_images(from.0, from.1), with_images(to.0, to.1))
}

/// A cluster that is to become another one.
fn changing(from: &Plan, to: Plan) -> Model {
    let mut model = running(from);
    model.recorded = Some(std::mem::replace(&mut model.plan, to));
    model
}

#[test]
fn nodes_go_from_every_point_and_can_be_taken_back() {
    for (from, to) in [((3, 2), (1, 1)), ((5, 0), (3, 0)), ((2, 1), (1, 0))] {
        assert_killed_anywhere_or_taken_back(&shrinking(from, to), &with_images(from.0, from.1));
    }
}

/// Each takes three rounds, and there were sixty for all.
#[test]
fn any_number_of_workers_leaves_at_once() {
    let model = shrinking((3, 25), (3, 2));
    assert_eq!(up(&model).unwrap(), Outcome::Changed);
    assert_healthy(&model);
}

/// `regent replace m1`: the first of all leaves as one that the file has no more, and a new one comes. Killed anywhere, `up` makes what is
/// missing.
#[test]
fn the_first_node_leaves_and_returns_from_every_point() {
    let all = with_images(3, 1);
    let mut others = all.clone();
    others.nodes.retain(|node| node.name.as_str() != "m1");
    let mut returns = changing(&all, others);
    for (place, mut model) in killed_anywhere(&returns) {
        model.plan = all.clone();
        let told = goes_on(&model);
        assert!(
            told.is_ok(),
            "killed as it left, at {place}: {told:?}\n{}",
            model.trace()
        );
    }
    up(&returns).unwrap();
    returns.plan = all;
    returns.kill(Vec::new());
    assert_killed_anywhere(&returns);
}

/// The cluster of one worker with so many load balancers.
fn balanced(count: u8) -> Plan {
    brief(planned(|spec| {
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
    let of = |count| sized((0, count, 1, BESIDE));
    for (from, to) in [(1, 3), (3, 1)] {
        assert_killed_anywhere(&changing(&of(from), of(to)));
    }
}

/// A cluster of one control-plane node by plain `kubeadm init`, which is to become one of three behind a load balancer.
fn migrating() -> Model {
    let wanted = with_images(3, 1);
    Model {
        target: Some(wanted.clone()),
        ..changing(&alone(), wanted)
    }
}

/// One control-plane node without an endpoint, and a worker.
fn alone() -> Plan {
    behind_the_first(1)
}

/// Control-plane nodes whose endpoint is the first one's own address, and a worker.
fn behind_the_first(control_plane: u8) -> Plan {
    let plan = planned(|spec| {
        spec.control_plane.endpoint = Endpoint::None;
        spec.encryption.secrets = SecretsCipher::Secretbox;
        (spec.control_plane.count, spec.workers.count) = (control_plane, 1);
    });
    brief(Plan {
        images: with_images(1, 1).images,
        ..plan
    })
}

/// Wherever it is killed it comes to its end; and back, as long as etcd has no second member.
#[test]
fn one_becomes_three_from_every_point_and_goes_back_before_the_second() {
    let alone = alone();
    let (mut back, mut refused) = (0, 0);
    for (place, left) in killed_anywhere(&migrating()) {
        for taken_back in [false, true] {
            let mut model = left.clone();
            if taken_back {
                model.plan = alone.clone();
            }
            let mut told = goes_on(&model);
            if let (true, Err(ReconcileError::Refused(refusals))) = (taken_back, &told) {
                let seen = &refusals[0].seen;
                assert!(seen.contains("no way back"), "{place}: {refusals:?}");
                refused += 1;
                model.plan = with_images(3, 1);
                told = goes_on(&model);
            } else if taken_back {
                back += 1;
            }
            assert!(
                told.is_ok(),
                "{place}, back {taken_back}: {told:?}\n{}",
                model.trace()
            );
        }
    }
    assert!(
        back > 0 && refused > 0,
        "{back} went back, {refused} were refused"
    );
}

/// Somebody else has made three control-plane nodes behind the first one's address: they get a load balancer, wherever `up` is killed, and can go back.
#[test]
fn three_behind_one_s_address_get_a_load_balancer_from_every_point() {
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
    assert_killed_anywhere_or_taken_back(&begun, &now);
}

/// Whose address was the endpoint leaves when nobody looks for the API there any more, though the file has it go at once.
#[test]
fn who_had_the_endpoint_goes_after_it_from_every_point() {
    let mut others = with_images(3, 1);
    others.nodes.retain(|node| node.name.as_str() != "m1");
    assert_killed_anywhere(&changing(&behind_the_first(3), others));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    /// From nothing, killed here and there.
    #[test]
    fn any_interruption_ends_in_the_same_place(size in sizes(), kills in kills()) {
        let model = Model::new(&sized(size));
        model.kill(kills);
        let told = goes_on(&model);
        prop_assert!(told.is_ok(), "{told:?}\n{}", model.trace());
    }

    /// Nodes are to go from a cluster that is damaged, regent and nodes die meanwhile: no data goes that is needed.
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
        model.recorded = Some(std::mem::replace(&mut model.plan, with_images(to.0, to.1)));
        model.kill(kills);
        match goes_on(&model) {
            Ok(()) => {}
            Err(error @ ReconcileError::NotConverging { .. }) => {
                prop_assert!(false, "{error}\n{}", model.trace());
            }
            Err(error) => prop_assert!(!error.to_string().is_empty()),
        }
    }

    /// A running cluster is damaged, regent and nodes die while it is mended.
    #[test]
    fn any_damage_is_mended_or_named(
        size in sizes(),
        damages in prop::collection::vec((any::<Damage>(), any::<Index>()), 1..4),
        kills in kills(),
    ) {
        let model = running(&sized(size));
        for (damage, node) in damages {
            model.damage(damage, node);
        }
        let hopeless = model.hopeless();
        let mild = kills.iter().all(|kill| !kill.node);
        model.kill(kills);
        let told = goes_on(&model);
        match (&told, hopeless) {
            (Ok(()), _) => {}
            (Err(ReconcileError::NotConverging { .. }), _) => {
                prop_assert!(false, "{told:?}\n{}", model.trace());
            }
            (Err(error), None) if mild => {
                prop_assert!(false, "could be mended: {error}\n{}", model.trace());
            }
            (Err(error), _) => prop_assert!(!error.to_string().is_empty()),
        }
    }
}
