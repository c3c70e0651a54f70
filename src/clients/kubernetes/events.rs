//! Reads what controllers report as Events.

use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;

use super::{Kubernetes, KubernetesError, failed};

/// A controller folds its repeated failures into few Events.
const MAX_EVENTS: u32 = 200;

impl Kubernetes {
    /// Why controllers could not create pods in `kube-system`, the latest first: the name of the DaemonSet or ReplicaSet, and
    /// the API's refusal.
    pub async fn refused_system_pods(&self) -> Result<Vec<(String, String)>, KubernetesError> {
        let selection = ListParams::default()
            .fields("reason=FailedCreate")
            .limit(MAX_EVENTS);
        let events = self.api::<Event>("kube-system").list(&selection).await;
        let mut events = events.map_err(failed("list Events"))?.items;
        events.sort_by(|a, b| b.last_timestamp.cmp(&a.last_timestamp));
        let refusals = events
            .into_iter()
            .filter_map(|it| it.involved_object.name.zip(it.message));
        Ok(refusals.collect())
    }
}
