//! A world of data in which every action does what it says, and what tests do to it.

use std::fmt::Write as _;

use super::{Action, Next, after_up, next, preview};
use crate::clients::etcd;
use crate::config::{ClusterSpec, Driver};
use crate::name::NodeName;
use crate::plan::Plan;
use crate::plan::derive::{self, ReferencedFiles};
use crate::reconcile::observe::state::{Api, Inside, NodeObservation, ObservedState};

pub(super) fn planned(control_plane: u8, workers: u8) -> Plan {
    apart(0, control_plane, workers)
}

/// The same with an external etcd of so many nodes; 0: it is stacked.
pub(super) fn apart(etcd: u8, control_plane: u8, workers: u8) -> Plan {
    wished(|spec| {
        spec.etcd.external.count = (etcd > 0).then_some(etcd);
        (spec.control_plane.count, spec.workers.count) = (control_plane, workers);
    })
}

/// The plan of a file that says this.
pub(super) fn wished(change: impl FnOnce(&mut ClusterSpec)) -> Plan {
    let mut spec = ClusterSpec::new("demo".parse().unwrap());
    change(&mut spec);
    derive::plan(
        &spec,
        Driver::Lxc,
        ReferencedFiles {
            manifests: vec![("10-app.yaml".to_owned(), "kind: ConfigMap".to_owned())],
            ..ReferencedFiles::default()
        },
    )
}

pub(super) fn name(node: &str) -> NodeName {
    node.parse().unwrap()
}

/// A healthy cluster.
pub(super) fn cluster(control_plane: u8, workers: u8) -> (Plan, ObservedState) {
    let plan = planned(control_plane, workers);
    let mut world = after_up(&plan);
    world.run = Default::default();
    assert_eq!(next(&plan, None, &world), Next::default());
    (plan, world)
}

/// Changes a node's inside; the cluster is no longer healthy.
pub(super) fn change(
    world: &mut ObservedState,
    node: &str,
    change: impl FnOnce(&mut NodeObservation),
) {
    world.checks.clear();
    match world.nodes.get_mut(&name(node)) {
        Some(Inside::Answers(guest)) => change(guest),
        other => panic!("{other:?}"),
    }
}

/// As after `kubeadm reset`, or on a new disk.
pub(super) fn blank(world: &mut ObservedState, node: &str) {
    change(world, node, |guest| {
        (guest.kubeadm, guest.kubelet, guest.ca) = Default::default();
    });
    world.etcd.statuses.remove(&name(node));
}

pub(super) fn silence(world: &mut ObservedState, node: &str) {
    world.checks.clear();
    world
        .nodes
        .insert(name(node), Inside::Silent("no answer".to_owned()));
    world.etcd.statuses.remove(&name(node));
}

pub(super) fn forget_member(world: &mut ObservedState, plan: &Plan, node: &str) {
    let peer = etcd::peer_url(plan.node(&name(node)).unwrap().address);
    let members = world.etcd.members.as_mut().unwrap();
    members.retain(|member| member.peer != peer);
}

pub(super) fn delete_node(world: &mut ObservedState, node: &str) {
    world.checks.clear();
    match &mut world.api {
        Api::Answers(seen) => seen.nodes.retain(|known| known.name != node),
        Api::Silent(why) => panic!("{why}"),
    }
}

pub(super) fn no_quorum(world: &mut ObservedState) {
    world.etcd.quorum = false;
    world.api = Api::Silent("no answer".to_owned());
}

/// Every action on the way, in a line each, up to where the cluster is as wanted.
pub(super) fn way(plan: &Plan, world: &ObservedState) -> Vec<String> {
    let rounds = preview(plan, None, world);
    let mut after = world.clone();
    for action in rounds.iter().flatten() {
        after.expect(plan, action);
    }
    assert_eq!(
        next(plan, None, &after),
        Next::default(),
        "the way ends elsewhere: {rounds:?}"
    );
    rounds.concat().iter().map(ToString::to_string).collect()
}

pub(super) fn actions(plan: &Plan, world: &ObservedState) -> Vec<String> {
    let next = next(plan, None, world);
    next.actions.iter().map(ToString::to_string).collect()
}

pub(super) fn refusals(plan: &Plan, world: &ObservedState) -> Vec<String> {
    let next = next(plan, None, world);
    assert_eq!(
        next.actions,
        [],
        "nothing is done where something is refused"
    );
    next.refusals.iter().map(ToString::to_string).collect()
}

pub(super) fn assert_snapshot(name: &str, rounds: &[Vec<Action>]) {
    let mut text = String::new();
    for (number, actions) in rounds.iter().enumerate() {
        let actions: Vec<String> = actions.iter().map(ToString::to_string).collect();
        let _ = writeln!(text, "{:2}. {}", number + 1, actions.join(", "));
    }
    let mut settings = insta::Settings::clone_current();
    settings.set_snapshot_path(concat!(env!("CARGO_MANIFEST_DIR"), "/snapshots"));
    settings.set_prepend_module_to_snapshot(false);
    settings.bind(|| insta::assert_snapshot!(name, text));
}
