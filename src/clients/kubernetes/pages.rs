//! Lists that may be long, read in pages so that no single response is large or slow.

use kube::api::{Api, ListMeta, ListParams, Request, Resource};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Kubernetes, KubernetesError, failed};

/// Objects per page, as in kubectl.
const PAGE: u32 = 500;

#[derive(Deserialize)]
#[serde(bound = "T: DeserializeOwned")]
struct Page<T> {
    #[serde(default)]
    metadata: ListMeta,
    /// Required, so that no other response counts as an empty list. It may be null.
    #[serde(deserialize_with = "Option::deserialize")]
    items: Option<Vec<T>>,
}

/// A position in the list of the objects at an API path.
pub(super) struct Pages {
    request: Request,
    /// The query for the next page; none after the last one.
    next: Option<ListParams>,
}

impl Pages {
    pub(super) fn new(path: &str, query: ListParams, size: u32) -> Self {
        Self {
            request: Request::new(path),
            next: Some(query.limit(size)),
        }
    }

    /// Reads the next page, if there is one.
    pub(super) async fn next<T: DeserializeOwned>(
        &mut self,
        client: &kube::Client,
    ) -> kube::Result<Option<Vec<T>>> {
        let Some(query) = self.next.take() else {
            return Ok(None);
        };
        let request = self.request.list(&query);
        let request = request.map_err(kube::Error::BuildRequest)?;
        let page: Page<T> = client.request(request).await?;
        let token = page.metadata.continue_.filter(|token| !token.is_empty());
        self.next = token.map(|token| query.continue_token(&token));
        Ok(Some(page.items.unwrap_or_default()))
    }
}

impl Kubernetes {
    /// Lists the objects at an API path, such as `/api/v1/pods`, that match a query. `T` needs only the fields that the
    /// caller reads.
    pub(super) async fn list_matching<T: DeserializeOwned>(
        &self,
        path: &str,
        query: ListParams,
        what: &'static str,
    ) -> Result<Vec<T>, KubernetesError> {
        let (mut pages, mut all) = (Pages::new(path, query, PAGE), Vec::new());
        while let Some(page) = pages.next::<T>(&self.0).await.map_err(failed(what))? {
            all.extend(page);
        }
        Ok(all)
    }

    /// Lists every object at an API path.
    pub(super) async fn list_all<T: DeserializeOwned>(
        &self,
        path: &str,
        what: &'static str,
    ) -> Result<Vec<T>, KubernetesError> {
        self.list_matching(path, ListParams::default(), what).await
    }

    /// Lists the objects that match a label selector.
    pub(super) async fn list<K: Resource + DeserializeOwned>(
        &self,
        api: Api<K>,
        labels: &str,
        what: &'static str,
    ) -> Result<Vec<K>, KubernetesError> {
        let query = ListParams::default().labels(labels);
        self.list_matching(api.resource_url(), query, what).await
    }
}
