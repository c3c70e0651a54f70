//! Waits for etcd members that have just started, for example after a join, so that they are not reported as defects.

use std::time::Duration;

use regent_clients::kubernetes::{Kubernetes, KubernetesError, NodeStatus, PodStatus};
use regent_model::wait::Wait;

/// The kubelet first runs etcd's startup probe 10 s after either starts, and then every 10 s. Until then even a healthy
/// member is not ready.
const PROBED: Duration = Duration::from_secs(25);

/// Returns the etcd pods, after the kubelets have had time to probe them.
pub(super) async fn members(kubernetes: &Kubernetes) -> Result<Vec<PodStatus>, KubernetesError> {
    let wait = Wait::new(PROBED, Duration::from_secs(1));
    loop {
        let members = kubernetes.pods("kube-system", "component=etcd").await?;
        if !may_be_starting(&members, &kubernetes.nodes().await?) || !wait.pause_for_retry().await {
            return Ok(members);
        }
    }
}

/// Whether a member is not ready on a Ready node, whose kubelet may still report it ready.
pub(super) fn may_be_starting(members: &[PodStatus], nodes: &[NodeStatus]) -> bool {
    let reports = |member: &PodStatus| {
        let mut nodes = nodes.iter();
        nodes.any(|node| node.ready && member.node.as_ref() == Some(&node.name))
    };
    members
        .iter()
        .any(|member| !member.ready && reports(member))
}
