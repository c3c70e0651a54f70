//! Service account tokens: those that objects request, and those in Secrets (`kubernetes.io/service-account-token`),
//! which never expire.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::api::{Api, ListParams, Patch, PatchParams, ResourceExt as _};
use serde_json::{Value, json};

use super::pod::has_finished;
use super::{Kubernetes, KubernetesError, failed};

impl Kubernetes {
    /// Returns the longest token lifetime, in seconds, that a live pod or a CSI driver requests, and the name of that
    /// object.
    pub async fn longest_requested_token(&self) -> Result<Option<(i64, String)>, KubernetesError> {
        let pods: Vec<Pod> = self.list_all("/api/v1/pods", "list pods").await?;
        let drivers = self.list_all("/apis/storage.k8s.io/v1/csidrivers", "list CSI drivers");
        let drivers = drivers.await?.into_iter().filter_map(requested_by_driver);
        Ok(pods
            .into_iter()
            .filter_map(requested_by_pod)
            .chain(drivers)
            .max())
    }

    /// Removes from Secrets each token that was not signed by the key with this ID, so that the controller manager
    /// issues a new one. Returns the number of Secrets that had no token of that key.
    pub async fn renew_tokens_of_secrets(&self, key: &str) -> Result<usize, KubernetesError> {
        let all: Api<Secret> = Api::all(self.client());
        let tokens = ListParams::default().fields("type=kubernetes.io/service-account-token");
        let tokens = all.list(&tokens).await.map_err(failed("list Secrets"))?;
        let mut others = 0;
        for secret in tokens {
            let token = secret.data.as_ref().and_then(|data| data.get("token"));
            if token.is_some_and(|token| signed_by(&token.0).as_deref() == Some(key)) {
                continue;
            }
            others += 1;
            let (Some(name), Some(namespace), true) = (
                secret.metadata.name,
                secret.metadata.namespace,
                token.is_some(),
            ) else {
                continue;
            };
            let api: Api<Secret> = self.api(&namespace);
            let without = Patch::Merge(json!({ "data": { "token": null } }));
            let patched = api.patch(&name, &PatchParams::default(), &without).await;
            patched.map_err(failed("remove a token from a Secret"))?;
        }
        Ok(others)
    }
}

fn requested_by_pod(pod: Pod) -> Option<(i64, String)> {
    if has_finished(&pod) {
        return None;
    }
    let name = format!("pod {}/{}", pod.namespace()?, pod.name_any());
    let volumes = pod.spec?.volumes?.into_iter();
    let sources = volumes
        .filter_map(|volume| volume.projected?.sources)
        .flatten();
    let seconds = sources.filter_map(|source| source.service_account_token?.expiration_seconds);
    Some((seconds.max()?, name))
}

fn requested_by_driver(driver: CSIDriver) -> Option<(i64, String)> {
    let name = format!("CSI driver {}", driver.name_any());
    let requests = driver.spec.token_requests?.into_iter();
    let seconds = requests.filter_map(|request| request.expiration_seconds);
    Some((seconds.max()?, name))
}

/// The key ID (`kid`) in a token's header.
fn signed_by(token: &[u8]) -> Option<String> {
    let head = token.split(|byte| *byte == b'.').next()?;
    let head: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(head).ok()?).ok()?;
    Some(head["kid"].as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_its_key() {
        let head = URL_SAFE_NO_PAD.encode(r#"{"alg":"RS256","kid":"abc"}"#);
        assert_eq!(
            signed_by(format!("{head}.e30.c2ln").as_bytes()).as_deref(),
            Some("abc")
        );
        for none in ["", "abc", "e30.e30.c2ln"] {
            assert_eq!(signed_by(none.as_bytes()), None);
        }
    }
}
