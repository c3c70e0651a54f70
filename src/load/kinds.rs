//! The request that each kind of probe sends.

use std::cell::RefCell;
use std::collections::BTreeMap;

use hyper::Method;
use serde::Deserialize;

use crate::connection::{Answer, Connection, request};
use crate::endpoint::Endpoint;
use crate::pool::{Pool, Trace, on_new_connection};
use crate::sample::Outcome;

/// The state of the clients, owned by the probes' thread.
pub(crate) struct Clients {
    pub(crate) endpoint: Endpoint,
    /// `/api/v1/namespaces/NAMESPACE/configmaps`
    pub(crate) collection: String,
    /// The prefix of every write's content.
    pub(crate) run: String,
    reused: Pool,
    readers: Pool,
    writers: Pool,
    /// The newest acknowledged write, which a linearizable read must find.
    newest: RefCell<String>,
}

/// The fields of a `ConfigMap` that the load uses.
#[derive(Debug, Deserialize)]
pub struct Object {
    /// The object's metadata.
    #[serde(default)]
    pub metadata: Metadata,
    /// The object's data.
    #[serde(default)]
    pub data: Data,
    /// The status code. Set only in the error object that ends a watch.
    #[serde(default)]
    pub code: u16,
}

/// The metadata of an object or a list.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// The object's name.
    #[serde(default)]
    pub name: String,
    /// The resource version: a number in a string.
    #[serde(default)]
    pub resource_version: String,
    /// The continue token of a paginated list. Empty on the last page.
    #[serde(default, rename = "continue")]
    pub next: String,
}

/// The data of a `ConfigMap` that the load wrote.
#[derive(Debug, Default, Deserialize)]
pub struct Data {
    /// The content that the load wrote.
    #[serde(default)]
    pub content: String,
}

impl Object {
    /// Returns the resource version, or `None` if it is not a number (Kubernetes guarantees a number since 1.35).
    pub fn version(&self) -> Option<u64> {
        self.metadata.resource_version.parse().ok()
    }
}

impl Clients {
    /// Creates the clients. `anchor` is an existing `ConfigMap`, which reads request until the first write is
    /// acknowledged. `kept` holds open connections by server name.
    pub(crate) fn new(
        endpoint: Endpoint,
        namespace: &str,
        run: String,
        anchor: &str,
        kept: &mut BTreeMap<String, Vec<Connection>>,
    ) -> Self {
        let mut pool = || Pool::of(kept);
        let (reused, readers, writers) = (pool(), pool(), pool());
        Self {
            endpoint,
            collection: format!("/api/v1/namespaces/{namespace}/configmaps"),
            run,
            reused,
            readers,
            writers,
            newest: RefCell::new(anchor.to_owned()),
        }
    }

    /// Sends `GET /readyz` on a new connection, with a full handshake.
    pub(crate) async fn new_connection(&self, trace: &Trace) -> Outcome {
        let ready = || request(Method::GET, "/readyz", Vec::new());
        verdict(on_new_connection(&self.endpoint, ready, trace).await, 200)
    }

    /// Checks readiness on a persistent connection. The pool rotates its connections to keep samples independent: on a
    /// single connection each request would wait for all earlier ones, and one slow response would spoil a second of
    /// samples.
    pub(crate) async fn reused_connection(&self, trace: &Trace) -> Outcome {
        let ready = || request(Method::GET, "/readyz", Vec::new());
        match self.reused.ask(&self.endpoint, ready, trace).await {
            // A server that is shutting down fails this check to turn load balancers away, but still serves.
            Ok(answer) if answer.failed_checks() == ["shutdown"] => Outcome::Good,
            answer => verdict(answer, 200),
        }
    }

    /// Reads the newest acknowledged write. The request has no resource version, so the API server does a linearizable
    /// read from etcd.
    pub(crate) async fn read(&self, trace: &Trace) -> Outcome {
        let path = format!("{}/{}", self.collection, self.newest.borrow());
        let read = || request(Method::GET, &path, Vec::new());
        let answer = self.readers.ask(&self.endpoint, read, trace).await;
        verdict(answer, 200)
    }

    /// Creates a `ConfigMap`. Returns the outcome and, if the write was acknowledged, its resource version.
    pub(crate) async fn write(
        &self,
        name: &str,
        content: &str,
        trace: &Trace,
    ) -> (Outcome, Option<u64>) {
        let body = serde_json::json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name},
            "data": {"content": content},
        });
        let body = self.endpoint.labelled(body).to_string().into_bytes();
        let write = || request(Method::POST, &self.collection, body.clone());
        let answer = self.writers.ask(&self.endpoint, write, trace).await;
        let version = answer.as_ref().ok().and_then(|answer| {
            serde_json::from_slice::<Object>(&answer.body)
                .ok()?
                .version()
        });
        match verdict(answer, 201) {
            Outcome::Good if version.is_none() => (Outcome::Body, None),
            outcome => (outcome, version),
        }
    }

    /// Records an acknowledged write. Names increase, so the newest write has the largest name.
    pub(crate) fn acknowledged(&self, name: &str) {
        let mut newest = self.newest.borrow_mut();
        if !newest.starts_with("w-") || newest.as_str() < name {
            name.clone_into(&mut newest);
        }
    }
}

fn verdict(answer: Result<Answer, Outcome>, expected: u16) -> Outcome {
    match answer {
        Ok(answer) if answer.status.as_u16() == expected => Outcome::Good,
        Ok(answer) => Outcome::Status(answer.status.as_u16()),
        Err(outcome) => outcome,
    }
}
