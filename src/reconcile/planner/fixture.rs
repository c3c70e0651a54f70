//! Test fixtures: predicted states in which every action succeeds, and functions that damage them.

use std::fmt::Write as _;

use regent_clients::etcd;
use regent_model::config::{ClusterSpec, Driver};
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_model::plan::derive::{self, ReferencedFiles};

use super::{Action, Next, after_up, next, preview};
use crate::fingerprint;
use crate::fixture::{api, assert_contains, guest, strings};
use crate::observe::state::{Api, Inside, NodeObservation, ObservedState};

pub(super) fn planned(control_plane: u8, workers: u8) -> Plan {
    plan_with_etcd(0, control_plane, workers)
}

/// A plan with this many external etcd nodes, or with stacked etcd for 0.
pub(super) fn plan_with_etcd(etcd: u8, control_plane: u8, workers: u8) -> Plan {
    plan_with(|spec| {
        spec.etcd.external.count = (etcd > 0).then_some(etcd);
        (spec.control_plane.count, spec.workers.count) = (control_plane, workers);
    })
}

/// The plan of the default spec with one load balancer, after a change.
pub(super) fn plan_with(change: impl FnOnce(&mut ClusterSpec)) -> Plan {
    let mut spec = ClusterSpec::new("demo".parse().unwrap());
    spec.load_balancer.count = 1;
    change(&mut spec);
    let files = ReferencedFiles {
        manifests: vec![("10-app.yaml".to_owned(), "kind: ConfigMap".to_owned())],
        ..ReferencedFiles::default()
    };
    derive::plan(&spec, Driver::Lxc, files)
}

pub(super) fn name(node: &str) -> NodeName {
    node.parse().unwrap()
}

/// A healthy cluster.
pub(super) fn cluster(control_plane: u8, workers: u8) -> (Plan, ObservedState) {
    let plan = planned(control_plane, workers);
    let observed = healthy(&plan);
    (plan, observed)
}

/// The state in which a later run finds the cluster of a plan.
pub(super) fn at_rest(plan: &Plan) -> ObservedState {
    ObservedState {
        run: Default::default(),
        ..after_up(plan)
    }
}

/// Like [`at_rest`], and asserts that the planner has nothing to do.
pub(super) fn healthy(plan: &Plan) -> ObservedState {
    let observed = at_rest(plan);
    assert_eq!(next(plan, None, &observed), Next::default());
    observed
}

/// Changes a node's state, and marks the cluster unhealthy.
pub(super) fn change(
    observed: &mut ObservedState,
    node: &str,
    change: impl FnOnce(&mut NodeObservation),
) {
    observed.checks.clear();
    change(guest(observed, node));
}

/// As after `kubeadm reset`, or on a new disk.
pub(super) fn blank(observed: &mut ObservedState, node: &str) {
    change(observed, node, |guest| {
        (guest.kubeadm, guest.kubelet, guest.ca) = Default::default();
    });
    observed.etcd.statuses.remove(&name(node));
}

pub(super) fn silence(observed: &mut ObservedState, node: &str) {
    observed.checks.clear();
    observed
        .nodes
        .insert(name(node), Inside::Silent("no answer".to_owned()));
    observed.etcd.statuses.remove(&name(node));
}

/// Silences a node, which the run has then given up.
pub(super) fn fail_to_start(observed: &mut ObservedState, node: &str) {
    silence(observed, node);
    observed.run.given_up.insert(name(node));
}

pub(super) fn remove_file(observed: &mut ObservedState, node: &str, file: &str) {
    change(observed, node, |guest| _ = guest.kubeadm.files.remove(file));
}

pub(super) fn set_ca(observed: &mut ObservedState, node: &str, ca: &str) {
    change(observed, node, |guest| guest.ca = Some(ca.to_owned()));
}

pub(super) fn forget_member(observed: &mut ObservedState, plan: &Plan, node: &str) {
    let peer = etcd::peer_url(plan.node(&name(node)).unwrap().address);
    let members = observed.etcd.members.as_mut().unwrap();
    members.retain(|member| member.peer != peer);
}

pub(super) fn delete_node(observed: &mut ObservedState, node: &str) {
    observed.checks.clear();
    api(observed).nodes.retain(|known| known.name != node);
}

pub(super) fn no_quorum(observed: &mut ObservedState) {
    observed.etcd.quorum = false;
    observed.api = Api::Silent("no answer".to_owned());
}

/// Neither the API nor any etcd member answers.
pub(super) fn no_answers(observed: &mut ObservedState) {
    observed.etcd = Default::default();
    no_quorum(observed);
}

/// Resets a control-plane node, and removes its member and its Node.
pub(super) fn take_out(observed: &mut ObservedState, plan: &Plan, node: &str) {
    blank(observed, node);
    forget_member(observed, plan, node);
    delete_node(observed, node);
}

/// Gives every node its planned files.
pub(super) fn configured(observed: &mut ObservedState, wanted: &Plan) {
    for node in &wanted.nodes {
        guest(observed, node.name.as_str()).configured = Some(fingerprint::of_node(node));
    }
}

/// Every action until the cluster matches the plan, one per line.
pub(super) fn all_actions(plan: &Plan, observed: &ObservedState) -> Vec<String> {
    let rounds = preview(plan, None, observed);
    let mut after = observed.clone();
    for action in rounds.iter().flatten() {
        after.expect(plan, action);
    }
    assert_eq!(
        next(plan, None, &after),
        Next::default(),
        "the way ends elsewhere: {rounds:?}"
    );
    strings(rounds.concat())
}

pub(super) fn actions(plan: &Plan, observed: &ObservedState) -> Vec<String> {
    strings(next(plan, None, observed).actions)
}

pub(super) fn refusals(plan: &Plan, observed: &ObservedState) -> Vec<String> {
    let next = next(plan, None, observed);
    assert_eq!(
        next.actions,
        [],
        "nothing is done where something is refused"
    );
    strings(next.refusals)
}

/// Asserts that nothing is done, and that the first refusal has these words. Returns that refusal.
#[track_caller]
pub(super) fn assert_refused(plan: &Plan, observed: &ObservedState, words: &str) -> String {
    let first = refusals(plan, observed).remove(0);
    assert_contains(&first, words);
    first
}

/// Asserts that a control-plane node joins again, after these actions on it.
#[track_caller]
pub(super) fn assert_rejoins(plan: &Plan, observed: &ObservedState, node: &str, first: &[&str]) {
    let mut expected = strings(first.iter().map(|action| format!("{action} {node}")));
    let join = format!("join control plane {node}");
    expected.extend(strings(["connectivity", &join, "settle"]));
    assert_eq!(all_actions(plan, observed), expected);
}

/// The preview, with each round's actions on one line.
pub(super) fn rounds(
    plan: &Plan,
    recorded: Option<&Plan>,
    observed: &ObservedState,
) -> Vec<String> {
    let rounds = preview(plan, recorded, observed).into_iter();
    rounds.map(|round| strings(round).join(", ")).collect()
}

pub(super) fn assert_snapshot(name: &str, rounds: &[Vec<Action>]) {
    let mut text = String::new();
    for (number, actions) in rounds.iter().enumerate() {
        let _ = writeln!(text, "{:2}. {}", number + 1, strings(actions).join(", "));
    }
    let mut settings = insta::Settings::clone_current();
    settings.set_snapshot_path(concat!(env!("CARGO_MANIFEST_DIR"), "/../../snapshots"));
    settings.set_prepend_module_to_snapshot(false);
    settings.bind(|| insta::assert_snapshot!(name, text));
}
