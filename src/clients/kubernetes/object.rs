//! Objects of any kind, as manifests name them.

use std::collections::{HashMap, HashSet};

use futures::future::join_all;
use kube::api::{Api, DynamicObject};
use kube::core::GroupVersionKind;
use kube::discovery::{self, ApiResource, Scope};
use kube::error::DiscoveryError;
use serde_json::Value;

use super::Kubernetes;

/// The number of concurrent requests. Each takes a millisecond or two.
const AT_ONCE: usize = 32;

type Kinds = HashMap<GroupVersionKind, kube::Result<(ApiResource, Scope)>>;

impl Kubernetes {
    /// True if the API server reports any of these objects as missing. An object does not count if its aggregated API
    /// server is down or slow.
    pub async fn lacks_any(&self, objects: &[Value]) -> bool {
        let named: HashSet<_> = objects.iter().filter_map(kind).collect();
        let mut kinds = Kinds::new();
        for kind in named {
            let found = discovery::pinned_kind(&self.0, &kind).await;
            kinds.insert(kind, found.map(|(resource, can)| (resource, can.scope)));
        }
        for some in objects.chunks(AT_ONCE) {
            let lookups = some.iter().map(|object| self.lacks(object, &kinds));
            if join_all(lookups).await.contains(&true) {
                return true;
            }
        }
        false
    }

    async fn lacks(&self, object: &Value, kinds: &Kinds) -> bool {
        let name = object["metadata"]["name"].as_str();
        let Some((name, known)) = name.zip(kind(object).and_then(|kind| kinds.get(&kind))) else {
            return false;
        };
        let (resource, scope) = match known {
            Ok(known) => known,
            Err(error) => return is_missing(error),
        };
        let namespace = object["metadata"]["namespace"].as_str();
        let api: Api<DynamicObject> = match scope {
            Scope::Cluster => Api::all_with(self.client(), resource),
            Scope::Namespaced => {
                Api::namespaced_with(self.client(), namespace.unwrap_or("default"), resource)
            }
        };
        let found = api.get_metadata(name).await;
        found.is_err_and(|error| is_missing(&error))
    }
}

fn kind(object: &Value) -> Option<GroupVersionKind> {
    let version = object["apiVersion"].as_str()?;
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    Some(GroupVersionKind::gvk(
        group,
        version,
        object["kind"].as_str()?,
    ))
}

/// True if an error means that the object or its kind does not exist.
fn is_missing(error: &kube::Error) -> bool {
    match error {
        kube::Error::Api(status) => status.code == 404,
        kube::Error::Discovery(error) => matches!(error, DiscoveryError::MissingKind(_)),
        _ => false,
    }
}
