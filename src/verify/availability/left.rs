//! Members that etcd counts and that have no pod: somebody has taken their machines away, and not them.

use std::collections::BTreeSet;

use crate::clients::kubernetes::{Kubernetes, NodeStatus, PodStatus};
use crate::infra::host_checks::{State, missing};

/// For so many seconds etcd's log is read: every 5 s it complains of a member that does not answer.
const COMPLAINED: i64 = 12;

/// Where they were, by the log of a member that is well; none where that cannot be read.
pub(super) async fn look(
    kubernetes: &Kubernetes,
    nodes: &[NodeStatus],
    members: &[PodStatus],
) -> Option<BTreeSet<String>> {
    let well = members.iter().find(|member| member.ready)?;
    let log = kubernetes.recent_log("kube-system", &well.name, COMPLAINED);
    Some(named(&log.await.ok()?, nodes, members))
}

/// The addresses of members that etcd's log complains of, but for those that have a pod.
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

/// What they mean beside so many members that have a pod, of which some are well.
pub(super) fn count(left: &BTreeSet<String>, members: usize, well: usize) -> State {
    let all = members + left.len();
    let needed = all / 2 + 1;
    let lost = match well.saturating_sub(needed) {
        0 => "none".to_owned(),
        some => some.to_string(),
    };
    let at: Vec<_> = left.iter().map(String::as_str).collect();
    missing(
        format!(
            "etcd still lists a member at {}, which has no pod: quorum is {needed} of {all}, and {well} are ready, of which {lost} can fail",
            at.join(", ")
        ),
        "delete its Node if it still has one, then run `regent up` (step `forget member`); manually: `etcdctl member remove` with the ID from `etcdctl member list`",
    )
}
