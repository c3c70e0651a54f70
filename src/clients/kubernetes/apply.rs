//! Reads, applies and deletes objects whose resource name follows from their kind. This needs no discovery, which an
//! unavailable aggregated API would slow down.

use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::discovery::ApiResource;
use serde_json::{Value, json};

use super::{Kubernetes, KubernetesError, failed, if_found};

impl Kubernetes {
    /// Returns the stored object with the kind, namespace and name of this one, if there is one.
    pub async fn stored(&self, object: &Value) -> Result<Option<Value>, KubernetesError> {
        let (api, name) = self.api_of(object);
        // The answer is the same if the kind does not exist.
        let found = if_found(api.get(name).await).map_err(failed("return an object"))?;
        Ok(found.map(|found| json!(found)))
    }

    /// Creates or updates an object by server-side apply.
    pub async fn apply(&self, object: &Value) -> Result<(), KubernetesError> {
        let (api, name) = self.api_of(object);
        let forced = PatchParams::apply("regent").force();
        let applied = api.patch(name, &forced, &Patch::Apply(object)).await;
        applied.map(drop).map_err(failed("apply an object"))
    }

    /// Deletes the object with the kind, namespace and name of this one, if there is one.
    pub async fn delete_object(&self, object: &Value) -> Result<(), KubernetesError> {
        let (api, name) = self.api_of(object);
        let deleted = if_found(api.delete(name, &DeleteParams::background()).await);
        deleted.map(drop).map_err(failed("delete an object"))
    }

    fn api_of<'o>(&self, object: &'o Value) -> (Api<DynamicObject>, &'o str) {
        let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
        let version = text("/apiVersion").unwrap_or_default();
        let (group, version) = version.split_once('/').unwrap_or(("", version));
        let kind = GroupVersionKind::gvk(group, version, text("/kind").unwrap_or_default());
        let resource = ApiResource::from_gvk(&kind);
        let api = match text("/metadata/namespace") {
            Some(namespace) => Api::namespaced_with(self.client(), namespace, &resource),
            None => Api::all_with(self.client(), &resource),
        };
        (api, text("/metadata/name").unwrap_or_default())
    }
}

impl KubernetesError {
    /// Whether a write may succeed later: its kind is not served yet, its namespace is still being deleted, or the
    /// control plane is busy.
    pub fn is_transient(&self) -> bool {
        match self.of_request() {
            Some(kube::Error::Api(status)) => {
                matches!(status.code, 404 | 405 | 409 | 429 | 500..)
                    || status.message.contains("terminat")
            }
            _ => self.is_unanswered(),
        }
    }
}
