//! Cordons and drains Nodes. Evictions respect PodDisruptionBudgets.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, EvictParams, ListParams, ResourceExt as _};
use serde_json::json;

use super::pod::{controller, has_finished, is_static, namespace};
use super::{Kubernetes, KubernetesError, failed, if_found};

/// The annotation of a Node that regent is draining. A manual cordon does not set it, so regent can undo only its own.
const LEAVING: &str = "regent/leaving";

/// The annotation of a Node that was already cordoned before the drain.
pub(super) const CORDONED: &str = "regent/cordoned";

/// The prefix of the namespaces of `verify`. Pods that an interrupted run leaves there are disposable.
pub const VERIFICATION: &str = "regent-verify-";

/// The progress of a Node's drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaving {
    /// Its pods are being evicted.
    Draining,
    /// Its pods are evicted, and other nodes no longer depend on it.
    Drained,
}

impl Leaving {
    fn word(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Drained => "drained",
        }
    }

    /// Reads the progress from a Node. A Node that was uncordoned since no longer counts as drained.
    pub fn of(node: &Node) -> Option<Self> {
        let annotations = node.metadata.annotations.as_ref()?;
        let cordoned = node.spec.as_ref()?.unschedulable == Some(true);
        match annotations.get(LEAVING)?.as_str() {
            "drained" if cordoned => Some(Self::Drained),
            _ => Some(Self::Draining),
        }
    }
}

/// A pod on a node that is to be drained.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{namespace}/{name}")]
pub struct HostedPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID, which tells it from a later pod of the same name.
    pub uid: String,
    /// The effect of evicting it.
    pub fate: Fate,
    /// How long it may take to terminate.
    pub grace_period: Duration,
}

/// The effect of evicting a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is not evicted: it is a DaemonSet or static pod, or has finished.
    Stays,
    /// Its controller makes another one elsewhere.
    Replaced,
    /// It has no controller, so it would be permanently lost.
    Lost,
    /// It is already terminating.
    Leaves,
    /// It is a terminating CoreDNS pod, which answers remaining clients for 5 s (`lameduck` in kubeadm's Corefile).
    Lingers,
}

impl Kubernetes {
    /// Cordons a Node and records the progress of its drain.
    pub async fn record_drain(&self, node: &str, leaving: Leaving) -> Result<(), KubernetesError> {
        let mut patch = json!({
            "metadata": { "annotations": { LEAVING: leaving.word() } },
            "spec": { "unschedulable": true },
        });
        let nodes = self.nodes().await?;
        let now = nodes.iter().find(|now| now.name == node);
        if now.is_some_and(|now| now.unschedulable && now.leaving.is_none()) {
            patch["metadata"]["annotations"][CORDONED] = json!("by hand");
        }
        self.patch_node(node, patch).await
    }

    /// Undoes [`record_drain`](Self::record_drain). A Node that was cordoned before stays cordoned.
    pub async fn undo_drain(&self, node: &str) -> Result<(), KubernetesError> {
        let now = self.node(node).await?;
        let cordoned = now.is_some_and(|now| now.annotations().contains_key(CORDONED));
        let patch = json!({
            "metadata": { "annotations": { LEAVING: null, CORDONED: null } },
            "spec": { "unschedulable": cordoned.then_some(true) },
        });
        self.patch_node(node, patch).await
    }

    /// Lists the pods on a node.
    pub async fn hosted(&self, node: &str) -> Result<Vec<HostedPod>, KubernetesError> {
        let params = ListParams::default().fields(&format!("spec.nodeName={node}"));
        let api: Api<Pod> = Api::all(self.client());
        match api.list(&params).await {
            Ok(list) => Ok(list.items.iter().map(hosted).collect()),
            Err(error) => Err(failed("list the pods of a node")(error)),
        }
    }

    /// Deletes the DaemonSet and static pods of a deleted Node. Services would route to them until the garbage
    /// collector runs, 40 s later. Other pods are left to it: no replacement may start before they have certainly
    /// stopped.
    pub async fn delete_daemon_set_pods(&self, node: &str) -> Result<(), KubernetesError> {
        let at_once = DeleteParams::default().grace_period(0);
        let pods = self.hosted(node).await?.into_iter();
        for pod in pods.filter(|pod| pod.fate == Fate::Stays) {
            let api: Api<Pod> = self.api(&pod.namespace);
            let deleted = if_found(api.delete(&pod.name, &at_once).await);
            deleted.map_err(failed("delete a pod of a deleted Node"))?;
        }
        Ok(())
    }

    /// Returns the API server addresses behind the `kubernetes` Service.
    pub async fn servers(&self) -> Result<BTreeSet<String>, KubernetesError> {
        let api: Api<EndpointSlice> = self.api("default");
        let slice = api.get_opt("kubernetes").await;
        let slice = slice.map_err(failed("return the endpoints of the Service kubernetes"))?;
        let endpoints = slice.into_iter().flat_map(|slice| slice.endpoints);
        Ok(endpoints.flat_map(|endpoint| endpoint.addresses).collect())
    }

    /// Evicts a pod. If a PodDisruptionBudget blocks that, returns the reason.
    pub async fn evict(
        &self,
        namespace: &str,
        pod: &str,
    ) -> Result<Option<String>, KubernetesError> {
        let api: Api<Pod> = self.api(namespace);
        match api.evict(pod, &EvictParams::default()).await {
            Ok(_) => Ok(None),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            // 500 means that several budgets match the pod, or that a webhook is down. Other pods can still be evicted.
            Err(kube::Error::Api(status)) if matches!(status.code, 429 | 500) => {
                Ok(Some(status.message.trim_end_matches('.').to_owned()))
            }
            Err(error) => Err(failed("evict a pod")(error)),
        }
    }
}

pub(super) fn hosted(pod: &Pod) -> HostedPod {
    let meta = &pod.metadata;
    let own = namespace(pod).starts_with(VERIFICATION);
    let app = pod.labels().get("k8s-app");
    let dns = app.is_some_and(|app| app == "kube-dns");
    let fate = match controller(pod).map(|owner| owner.kind.as_str()) {
        _ if has_finished(pod) || is_static(pod) || own => Fate::Stays,
        Some("DaemonSet") => Fate::Stays,
        _ if meta.deletion_timestamp.is_some() && dns => Fate::Lingers,
        _ if meta.deletion_timestamp.is_some() => Fate::Leaves,
        Some(_) => Fate::Replaced,
        None => Fate::Lost,
    };
    let grace = pod.spec.as_ref();
    let grace = grace.and_then(|spec| u64::try_from(spec.termination_grace_period_seconds?).ok());
    HostedPod {
        grace_period: Duration::from_secs(grace.unwrap_or_default()),
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone().unwrap_or_default(),
        fate,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn fate(pod: Value) -> Fate {
        hosted(&serde_json::from_value(pod).unwrap()).fate
    }

    #[test]
    fn owner_decides_the_fate_of_a_pod() {
        let owned = |kind: &str| {
            let owner = json!({ "apiVersion": "v1", "kind": kind, "name": "x", "uid": "1", "controller": true });
            json!({ "ownerReferences": [owner] })
        };
        let deleted = |mut meta: Value| {
            meta["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            meta
        };
        let mirror = json!({ "annotations": { "kubernetes.io/config.mirror": "x" } });
        let verifier = json!({ "namespace": "regent-verify-1795797999" });
        let mut dns = owned("ReplicaSet");
        dns["labels"] = json!({ "k8s-app": "kube-dns" });
        for (meta, phase, wanted) in [
            (owned("ReplicaSet"), "Running", Fate::Replaced),
            (owned("DaemonSet"), "Running", Fate::Stays),
            (mirror, "Running", Fate::Stays),
            (json!({}), "Succeeded", Fate::Stays),
            (verifier, "Running", Fate::Stays),
            (json!({}), "Running", Fate::Lost),
            (deleted(owned("Job")), "Running", Fate::Leaves),
            (deleted(dns), "Running", Fate::Lingers),
        ] {
            let pod = json!({ "metadata": meta, "status": { "phase": phase } });
            assert_eq!(fate(pod.clone()), wanted, "{pod}");
        }
    }

    /// A manual cordon is not a drain, and an uncordoned Node is not drained.
    #[test]
    fn only_regents_annotation_marks_a_drain() {
        let node = |mark: Option<&str>, cordoned: bool| -> Node {
            let annotations = mark.map(|mark| json!({ LEAVING: mark }));
            let node = json!({ "metadata": { "annotations": annotations }, "spec": { "unschedulable": cordoned } });
            serde_json::from_value(node).unwrap()
        };
        for (mark, cordoned, wanted) in [
            (None, true, None),
            (Some("draining"), true, Some(Leaving::Draining)),
            (Some("drained"), true, Some(Leaving::Drained)),
            (Some("drained"), false, Some(Leaving::Draining)),
        ] {
            assert_eq!(Leaving::of(&node(mark, cordoned)), wanted);
        }
    }
}
