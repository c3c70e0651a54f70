//! A node on its way out of the cluster: nothing new comes to it, and its pods leave as their disruption budgets allow.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, EvictParams, ListParams};
use serde_json::json;

use super::{Kubernetes, KubernetesError, failed};

/// The annotation of a Node that regent is taking out. Who cordons a node by hand does not set it, so that what regent
/// began it can also take back.
const LEAVING: &str = "regent/leaving";

/// The annotation of one that somebody had cordoned before.
const CORDONED: &str = "regent/cordoned";

/// How the namespaces of verifications begin. What a killed one leaves there nobody misses.
pub(crate) const VERIFICATION: &str = "regent-verify-";

/// How far a Node is on its way out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leaving {
    /// Its pods are being evicted.
    Draining,
    /// They are gone, and nothing that the others ask for runs there any more.
    Drained,
}

impl Leaving {
    fn word(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Drained => "drained",
        }
    }

    /// Reads it from a Node. One that was made schedulable since is on its way no longer.
    pub(crate) fn of(node: &Node) -> Option<Self> {
        let annotations = node.metadata.annotations.as_ref()?;
        let cordoned = node.spec.as_ref()?.unschedulable == Some(true);
        match annotations.get(LEAVING)?.as_str() {
            "drained" if cordoned => Some(Self::Drained),
            _ => Some(Self::Draining),
        }
    }
}

/// A pod on a node, for whoever wants it to leave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostedPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// What tells it from a later one of that name.
    pub uid: String,
    /// What becomes of it when it is evicted.
    pub fate: Fate,
    /// How long it may take to terminate.
    pub grace_period: Duration,
}

impl fmt::Display for HostedPod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// What becomes of a pod that is evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It belongs to its node, as a daemon's or a static one, or has ended.
    Stays,
    /// Its controller makes another one elsewhere.
    Replaced,
    /// It has no controller: it would be gone for good.
    Lost,
    /// It is leaving already.
    Leaves,
    /// It is CoreDNS, and leaving: all that it still does is to answer those who have not heard of that, for 5 s (`lameduck` in
    /// kubeadm's Corefile).
    Lingers,
}

impl Kubernetes {
    /// Cordons a Node and notes how far it is on its way out.
    pub async fn leave(&self, node: &str, leaving: Leaving) -> Result<(), KubernetesError> {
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

    /// Takes [`leave`](Self::leave) back: who was cordoned before still is.
    pub async fn stay(&self, node: &str) -> Result<(), KubernetesError> {
        let api: Api<Node> = Api::all(self.client());
        let now = api.get_opt(node).await.map_err(failed("return a Node"))?;
        let annotations = now.and_then(|now| now.metadata.annotations);
        let cordoned = annotations.is_some_and(|all| all.contains_key(CORDONED));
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

    /// Deletes the pods that belong to a node, which is no more: Services would send clients there until the garbage collector comes, 40 s later.
    /// The others are left to that: until it is certain that they have ended, none may begin elsewhere.
    pub async fn forget_daemons(&self, node: &str) -> Result<(), KubernetesError> {
        let at_once = DeleteParams::default().grace_period(0);
        let pods = self.hosted(node).await?.into_iter();
        for pod in pods.filter(|pod| pod.fate == Fate::Stays) {
            let api: Api<Pod> = Api::namespaced(self.client(), &pod.namespace);
            match api.delete(&pod.name, &at_once).await {
                Ok(_) => {}
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                Err(error) => return Err(failed("delete a pod of a deleted Node")(error)),
            }
        }
        Ok(())
    }

    /// Returns the addresses of the API servers that the `kubernetes` Service sends clients inside to.
    pub async fn servers(&self) -> Result<BTreeSet<String>, KubernetesError> {
        let api: Api<EndpointSlice> = Api::namespaced(self.client(), "default");
        let slice = api.get_opt("kubernetes").await;
        let slice = slice.map_err(failed("return the endpoints of the Service kubernetes"))?;
        let endpoints = slice.into_iter().flat_map(|slice| slice.endpoints);
        Ok(endpoints.flat_map(|endpoint| endpoint.addresses).collect())
    }

    /// Asks for a pod to leave; returns why it may not now, where a disruption budget forbids it.
    pub async fn evict(
        &self,
        namespace: &str,
        pod: &str,
    ) -> Result<Option<String>, KubernetesError> {
        let api: Api<Pod> = Api::namespaced(self.client(), namespace);
        match api.evict(pod, &EvictParams::default()).await {
            Ok(_) => Ok(None),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            // 500 where several budgets are about it, or a webhook does not answer: the others may go all the same.
            Err(kube::Error::Api(status)) if matches!(status.code, 429 | 500) => {
                Ok(Some(status.message.trim_end_matches('.').to_owned()))
            }
            Err(error) => Err(failed("evict a pod")(error)),
        }
    }
}

pub(super) fn hosted(pod: &Pod) -> HostedPod {
    let meta = &pod.metadata;
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    let ended = matches!(phase, Some("Succeeded" | "Failed"));
    let mirror = "kubernetes.io/config.mirror";
    let is_static = meta
        .annotations
        .as_ref()
        .is_some_and(|all| all.contains_key(mirror));
    let mut owners = meta.owner_references.iter().flatten();
    let controller = owners.find(|owner| owner.controller == Some(true));
    let own = meta
        .namespace
        .as_deref()
        .is_some_and(|namespace| namespace.starts_with(VERIFICATION));
    let label = |name: &str| meta.labels.as_ref()?.get(name);
    let dns = label("k8s-app").is_some_and(|app| app == "kube-dns");
    let fate = match controller.map(|owner| owner.kind.as_str()) {
        _ if ended || is_static || own => Fate::Stays,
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
        let owned = |kind: &str| json!([{ "apiVersion": "v1", "kind": kind, "name": "x", "uid": "1", "controller": true }]);
        for (meta, phase, wanted) in [
            (
                json!({ "ownerReferences": owned("ReplicaSet") }),
                "Running",
                Fate::Replaced,
            ),
            (
                json!({ "ownerReferences": owned("DaemonSet") }),
                "Running",
                Fate::Stays,
            ),
            (
                json!({ "annotations": { "kubernetes.io/config.mirror": "x" } }),
                "Running",
                Fate::Stays,
            ),
            (json!({}), "Succeeded", Fate::Stays),
            (
                json!({ "namespace": "regent-verify-1795797999" }),
                "Running",
                Fate::Stays,
            ),
            (json!({}), "Running", Fate::Lost),
            (
                json!({ "ownerReferences": owned("Job"), "deletionTimestamp": "2026-01-01T00:00:00Z" }),
                "Running",
                Fate::Leaves,
            ),
            (
                json!({
                    "ownerReferences": owned("ReplicaSet"), "deletionTimestamp": "2026-01-01T00:00:00Z",
                    "labels": { "k8s-app": "kube-dns" }
                }),
                "Running",
                Fate::Lingers,
            ),
        ] {
            let pod = json!({ "metadata": meta, "status": { "phase": phase } });
            assert_eq!(fate(pod.clone()), wanted, "{pod}");
        }
    }

    /// A node that somebody cordoned by hand is not on its way out, and one that was made schedulable is not drained.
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
