//! Lists that may be long, read in pages so that no single response is large or slow.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Kubernetes, KubernetesError, failed, http_get};

/// Objects per page, as in kubectl.
pub(super) const PAGE: u32 = 500;

#[derive(Deserialize)]
struct Page<T> {
    #[serde(default)]
    metadata: kube::api::ListMeta,
    items: Option<Vec<T>>,
}

impl Kubernetes {
    /// Lists every object at an API path, such as `/api/v1/pods`. `T` needs only the fields that the caller reads.
    pub(super) async fn list_in_pages<T: DeserializeOwned>(
        &self,
        path: &str,
        what: &'static str,
    ) -> Result<Vec<T>, KubernetesError> {
        let mut all = Vec::new();
        let separator = if path.contains('?') { '&' } else { '?' };
        let first = format!("{path}{separator}limit={PAGE}");
        let mut url = first.clone();
        loop {
            let request = http_get(&url).map_err(kube::Error::HttpError);
            let page = self.0.request(request.map_err(failed(what))?).await;
            let page: Page<T> = page.map_err(failed(what))?;
            all.extend(page.items.into_iter().flatten());
            let Some(token) = page.metadata.continue_.filter(|token| !token.is_empty()) else {
                return Ok(all);
            };
            let token = utf8_percent_encode(&token, NON_ALPHANUMERIC);
            url = format!("{first}&continue={token}");
        }
    }
}
