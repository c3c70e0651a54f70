//! Finds the clients of APIs that a later Kubernetes version removes.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::{Kubernetes, KubernetesError, failed, http_get};

/// A deprecated API that a client has requested.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{resource} of {group}/{version}")]
pub struct RemovedApi {
    /// Its group, such as `networking.k8s.io`; empty for the core group.
    pub group: String,
    /// Its version, such as `v1beta1`.
    pub version: String,
    /// Its resource, such as `servicecidrs`.
    pub resource: String,
    /// The first minor version of Kubernetes 1 that does not serve it.
    pub removed: u16,
}

/// An API server's gauge of the deprecated APIs that it was asked for since it started: one line each
/// (<https://kubernetes.io/docs/reference/using-api/deprecation-policy/>).
const REQUESTED: &str = "apiserver_requested_deprecated_apis{";

#[derive(Deserialize)]
struct List {
    items: Vec<Object>,
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    namespace: Option<String>,
    #[serde(default)]
    managed_fields: Vec<Managed>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Managed {
    api_version: String,
    manager: Option<String>,
}

impl Kubernetes {
    /// Returns the APIs that this API server was asked for since it started, and that Kubernetes 1.`minor` does not
    /// serve.
    pub async fn removed_apis(&self, minor: u16) -> Result<BTreeSet<RemovedApi>, KubernetesError> {
        let text = self.metrics().await?;
        let requested = text.lines().filter_map(requested);
        Ok(requested.filter(|api| api.removed <= minor).collect())
    }

    /// Returns the objects that were written through an API, each with its field manager: `kube-system/demo
    /// (kubectl-create)`.
    pub async fn objects_written_through(
        &self,
        api: &RemovedApi,
    ) -> Result<Vec<String>, KubernetesError> {
        let what = failed("list the objects of a deprecated API");
        let path = format!("/apis/{}/{}/{}", api.group, api.version, api.resource);
        let request = http_get(&path).map_err(what)?;
        let list: List = self.0.request(request).await.map_err(what)?;
        let version = format!("{}/{}", api.group, api.version);
        let objects = list.items.into_iter();
        Ok(objects
            .filter_map(|object| written(object.metadata, &version))
            .collect())
    }
}

/// An object's name and field manager, if it was written through this API version.
fn written(object: Metadata, version: &str) -> Option<String> {
    let mut managed = object.managed_fields.into_iter();
    let by = managed.find(|managed| managed.api_version == version)?;
    let namespace = object.namespace.map(|namespace| namespace + "/");
    let manager = by.manager.unwrap_or_else(|| "unknown".to_owned());
    Some(format!(
        "{}{} ({manager})",
        namespace.unwrap_or_default(),
        object.name
    ))
}

/// Parses a line of the gauge. An API without a removal release is skipped.
fn requested(line: &str) -> Option<RemovedApi> {
    let (labels, _) = line.strip_prefix(REQUESTED)?.rsplit_once('}')?;
    let label = |name: &str| {
        let mut labels = labels.split(',').filter_map(|label| label.split_once('='));
        let (_, value) = labels.find(|(label, _)| *label == name)?;
        Some(value.trim_matches('"').to_owned())
    };
    Some(RemovedApi {
        group: label("group")?,
        version: label("version")?,
        resource: label("resource")?,
        removed: label("removed_release")?.strip_prefix("1.")?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deprecated_api_metric_is_parsed() {
        let api = |line: &str| requested(line).map(|api| (api.to_string(), api.removed));
        let line = "apiserver_requested_deprecated_apis{group=\"networking.k8s.io\",removed_release=\"1.37\",\
                    resource=\"servicecidrs\",subresource=\"\",version=\"v1beta1\"} 1";
        let named = "servicecidrs of networking.k8s.io/v1beta1".to_owned();
        assert_eq!(api(line), Some((named, 37)));
        assert_eq!(api(&line.replace("1.37", "")), None);
        assert_eq!(api("apiserver_requested_deprecated_apis{"), None);
        assert_eq!(api("apiserver_request_total{group=\"apps\"} 3"), None);
    }

    #[test]
    fn field_manager_of_a_deprecated_api_is_named() {
        let object = |version: &str| {
            let text = format!(
                r#"{{"name": "spare", "managedFields": [{{"apiVersion": "{version}", "manager": "kubectl-create"}}]}}"#
            );
            written(
                serde_json::from_str(&text).unwrap(),
                "networking.k8s.io/v1beta1",
            )
        };
        let written = object("networking.k8s.io/v1beta1");
        assert_eq!(written.as_deref(), Some("spare (kubectl-create)"));
        assert_eq!(object("networking.k8s.io/v1"), None);
    }
}
