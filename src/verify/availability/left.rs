//! Finds etcd members without a pod: their servers were removed, but the members were not.

use std::collections::BTreeSet;

use regent_clients::kubernetes::{Kubernetes, NodeStatus, PodStatus};
use regent_infra::host_checks::{State, missing};

/// The seconds of etcd's log to read. etcd logs an unreachable member every 5 s.
const LOG_SECONDS: i64 = 12;

/// Returns the addresses of such members from a healthy member's log; None if no log can be read.
pub(super) async fn observe(
    kubernetes: &Kubernetes,
    nodes: &[NodeStatus],
    members: &[PodStatus],
) -> Option<BTreeSet<String>> {
    let ready = members.iter().find(|member| member.ready)?;
    let log = kubernetes.recent_log("kube-system", &ready.name, LOG_SECONDS);
    Some(named(&log.await.ok()?, nodes, members))
}

/// The addresses of the unreachable members in etcd's log, except those that have a pod.
pub(super) fn named(log: &str, nodes: &[NodeStatus], members: &[PodStatus]) -> BTreeSet<String> {
    let on = members.iter().filter_map(|member| member.node.as_ref());
    let on: BTreeSet<_> = on.collect();
    let there = nodes.iter().filter(|node| on.contains(&node.name));
    let there: BTreeSet<_> = there.filter_map(|node| node.address.as_deref()).collect();
    let complaints = log.lines();
    let complaints = complaints.filter(|line| line.contains("prober detected unhealthy status"));
    let silent = complaints.filter_map(|line| line.split_once("dial tcp ")?.1.split_once(":2380"));
    let left = silent.filter(|(address, _)| !there.contains(address));
    left.map(|(address, _)| address.to_owned()).collect()
}

/// Describes their effect on the quorum, given the number of members with a pod and the number of healthy ones.
pub(super) fn count(left: &BTreeSet<String>, members: usize, ready: usize) -> State {
    let all = members + left.len();
    let needed = all / 2 + 1;
    let lost = match ready.saturating_sub(needed) {
        0 => "none".to_owned(),
        some => some.to_string(),
    };
    let at: Vec<_> = left.iter().map(String::as_str).collect();
    missing(
        format!(
            "etcd still lists a member at {}, which has no pod: quorum is {needed} of {all}, and {ready} are ready, of which {lost} can fail",
            at.join(", ")
        ),
        "delete its Node if it still has one, then run `regent up` (step `forget member`); manually: `etcdctl member remove` with the ID from `etcdctl member list`",
    )
}
