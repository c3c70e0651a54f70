//! The Secret operations for encryption at rest and its key rotation.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::json;

use super::pages::Pages;
use super::{Kubernetes, KubernetesError, SYSTEM, failed, if_found};

/// The page size for listing Secrets.
const PAGE: u32 = 100;

/// The metric of an API server's start, when it read its keys.
const STARTED: &str = "process_start_time_seconds";

/// The metrics of the moments at which an API server loads its Secret encryption keys.
const LOADED: [&str; 2] = [
    "apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds",
    STARTED,
];

impl Kubernetes {
    /// Returns when this API server last loaded its Secret encryption keys, in Unix seconds by its node's clock.
    pub async fn has_secrets_keys_since(&self) -> Result<f64, KubernetesError> {
        Ok(latest(&self.metrics().await?, &LOADED))
    }

    /// Returns when this API server started: Unix time by its node's clock, in seconds.
    pub async fn started(&self) -> Result<f64, KubernetesError> {
        Ok(latest(&self.metrics().await?, &[STARTED]))
    }

    /// Rewrites every Secret unchanged, so that etcd stores it with the current key. Returns their number. A Secret
    /// that is changed or deleted meanwhile needs no rewrite.
    pub async fn rewrite_secrets(&self) -> Result<usize, KubernetesError> {
        let mut pages = Pages::new("/api/v1/secrets", ListParams::default(), PAGE);
        let not_listed = failed("list Secrets");
        let mut written = 0;
        while let Some(page) = pages.next::<Secret>(&self.0).await.map_err(not_listed)? {
            for secret in &page {
                let (Some(name), Some(namespace)) =
                    (&secret.metadata.name, &secret.metadata.namespace)
                else {
                    continue;
                };
                let api: Api<Secret> = self.api(namespace);
                match api.replace(name, &PostParams::default(), secret).await {
                    Ok(_) => written += 1,
                    Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                    Err(error) => return Err(failed("rewrite a Secret")(error)),
                }
            }
        }
        Ok(written)
    }

    /// True if the Secret kubeadm-certs exists (`--upload-certs`). Its content is not read.
    pub async fn has_uploaded_keys(&self) -> Result<bool, KubernetesError> {
        let api: Api<Secret> = self.api(SYSTEM);
        let found = api.get_metadata_opt("kubeadm-certs").await;
        Ok(found
            .map_err(failed("return the Secret kubeadm-certs"))?
            .is_some())
    }

    /// Deletes every Secret, also one that a finalizer holds, without reading what is in it; returns how many.
    pub async fn delete_secrets(&self) -> Result<usize, KubernetesError> {
        let all: Api<Secret> = Api::all(self.client());
        let list = all.list_metadata(&ListParams::default()).await;
        let list = list.map_err(failed("list Secrets"))?.items;
        let freed = Patch::Merge(json!({ "metadata": { "finalizers": null } }));
        for secret in &list {
            let [name, namespace] = [&secret.metadata.name, &secret.metadata.namespace]
                .map(|name| name.as_deref().unwrap_or_default());
            let api: Api<Secret> = self.api(namespace);
            let deleted = async {
                if secret.metadata.finalizers.is_some() {
                    api.patch_metadata(name, &PatchParams::default(), &freed)
                        .await?;
                }
                api.delete(name, &DeleteParams::default()).await
            };
            if_found(deleted.await).map_err(failed("delete a Secret"))?;
        }
        Ok(list.len())
    }
}

/// The latest of these timestamp metrics, ignoring failed reloads.
fn latest(metrics: &str, moments: &[&str]) -> f64 {
    let of = |line: &str| {
        let (name, value) = line.rsplit_once(' ')?;
        let counts = moments.iter().any(|known| name.starts_with(known));
        let failed = name.contains(r#"status="failure""#);
        value.parse::<f64>().ok().filter(|_| counts && !failed)
    };
    metrics.lines().filter_map(of).fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_load_that_succeeded_counts() {
        let reload = |status: &str, at: &str| {
            format!(
                "{}{{apiserver_id_hash=\"sha256:1\",status=\"{status}\"}} {at}\n",
                LOADED[0]
            )
        };
        let started = "# TYPE process_start_time_seconds gauge\nprocess_start_time_seconds 1.76600000025e+09\n";
        assert_eq!(latest(started, &LOADED), 1_766_000_000.25);
        let all = [
            started,
            &reload("success", "1.7660001e+09"),
            &reload("failure", "1.7660002e+09"),
        ];
        assert_eq!(latest(&all.concat(), &LOADED), 1_766_000_100.0);
        assert_eq!(latest(&all.concat(), &[STARTED]), 1_766_000_000.25);
    }
}
