//! Members of etcd that have only just started, as right after a node has joined: they are no defect.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::clients::kubernetes::{Kubernetes, KubernetesError, NodeStatus, PodStatus};

/// kubelet asks a member of etcd 10 s after the start of either, and then every 10 s, whether it has begun (kubeadm's `StartupProbe`). Until then it
/// is not ready, however well it is.
const PROBED: Duration = Duration::from_secs(25);

/// The pods of etcd, once kubelets have had their time to find them ready.
pub(super) async fn members(kubernetes: &Kubernetes) -> Result<Vec<PodStatus>, KubernetesError> {
    let began = Instant::now();
    loop {
        let members = kubernetes.pods("kube-system", "component=etcd").await?;
        if began.elapsed() > PROBED || !may_be_starting(&members, &kubernetes.nodes().await?) {
            return Ok(members);
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Whether a member is not ready whose kubelet may yet say otherwise.
pub(super) fn may_be_starting(members: &[PodStatus], nodes: &[NodeStatus]) -> bool {
    let reports = |member: &PodStatus| {
        let mut nodes = nodes.iter();
        nodes.any(|node| node.ready && member.node.as_ref() == Some(&node.name))
    };
    members
        .iter()
        .any(|member| !member.ready && reports(member))
}
