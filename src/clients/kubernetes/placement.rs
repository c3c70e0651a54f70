//! Where pods run, and who holds a Lease.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};

use super::inventory::HOSTNAME;
use super::pod::{is_ready, phase};
use super::{Kubernetes, KubernetesError, failed};

/// The label of an API server's identity Lease.
const API_SERVER_IDENTITY: &str = "apiserver.kubernetes.io/identity";

/// The pods to list.
#[derive(Debug, Clone, Copy)]
pub enum PodQuery<'a> {
    Name(&'a str),
    /// A label selector.
    Labels(&'a str),
}

/// A pod and its node. It displays as `namespace/name`.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{namespace}/{name}")]
pub struct PlacedPod {
    pub namespace: String,
    pub name: String,
    /// None if the pod is pending, has finished or is terminating.
    pub running_on: Option<String>,
    pub ready: bool,
}

/// The holder of a Lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldLease {
    /// Its identity; empty if the Lease was released.
    pub holder: String,
    /// The host name, if this is an API server's identity Lease.
    pub api_server_host: Option<String>,
}

/// The node of a pod that runs and is not terminating.
pub(super) fn running_on(pod: &Pod) -> Option<&str> {
    let runs = phase(pod) == Some("Running");
    let node = pod.spec.as_ref()?.node_name.as_deref();
    node.filter(|_| runs && pod.metadata.deletion_timestamp.is_none())
}

impl Kubernetes {
    /// Lists pods in one namespace, or in all.
    pub async fn placed_pods(
        &self,
        namespace: Option<&str>,
        query: PodQuery<'_>,
    ) -> Result<Vec<PlacedPod>, KubernetesError> {
        let query = match query {
            PodQuery::Name(name) => ListParams::default().fields(&format!("metadata.name={name}")),
            PodQuery::Labels(selector) => ListParams::default().labels(selector),
        };
        let scope = namespace.map(|name| format!("/namespaces/{name}"));
        let path = format!("/api/v1{}/pods", scope.unwrap_or_default());
        let pods = self.list_matching::<Pod>(&path, query, "list pods").await?;
        let placed = pods.into_iter().map(|pod| PlacedPod {
            running_on: running_on(&pod).map(str::to_owned),
            ready: is_ready(&pod),
            namespace: pod.metadata.namespace.unwrap_or_default(),
            name: pod.metadata.name.unwrap_or_default(),
        });
        Ok(placed.collect())
    }

    /// Returns the holder of a Lease, or none if there is no such Lease.
    pub async fn held_lease(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<HeldLease>, KubernetesError> {
        let api: Api<Lease> = self.api(namespace);
        let lease = api.get_opt(name).await.map_err(failed("return a Lease"))?;
        Ok(lease.map(|lease| {
            let mut labels = lease.metadata.labels.unwrap_or_default();
            let host = labels.remove(HOSTNAME);
            let holder = lease.spec.and_then(|spec| spec.holder_identity);
            HeldLease {
                holder: holder.unwrap_or_default(),
                api_server_host: host.filter(|_| labels.contains_key(API_SERVER_IDENTITY)),
            }
        }))
    }
}
