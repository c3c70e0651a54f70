//! The request that each kind of probe sends, and the connection pools that the probes use.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request};
use rustls::pki_types::CertificateDer;
use serde::Deserialize;

use crate::connection::{Answer, Connection, Failure, request};
use crate::endpoint::Endpoint;
use crate::sample::Outcome;

/// The number of connections to open per API server: `KEPT` for each of the four pools, and one for a watch.
pub(crate) const FOR_EACH: usize = 4 * KEPT + 1;

/// The number of connections per API server in each pool (reused connections, reads, writes and registers). Every pool
/// thus has connections to whichever server the fault hits.
const KEPT: usize = 2;

/// The path that clients request on a persistent connection. An API server that is shutting down fails `/readyz` to
/// turn load balancers away, but still serves existing connections, so the `shutdown` check is excluded.
const SERVES: &str = "/readyz?exclude=shutdown";

/// The certificate of the API server that handles a request. It is set before the response arrives, so that unanswered
/// requests can be attributed too.
pub(crate) type Shown = Cell<Option<CertificateDer<'static>>>;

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
    pub(crate) async fn new_connection(&self, shown: &Shown) -> Outcome {
        let ready = || request(Method::GET, "/readyz", Vec::new());
        let (answer, _) = exchange(&self.endpoint, None, ready, shown).await;
        verdict(answer, 200)
    }

    /// Checks readiness on a persistent connection. The pool rotates its connections to keep samples independent: on a
    /// single connection each request would wait for all earlier ones, and one slow response would spoil a second of
    /// samples.
    pub(crate) async fn reused_connection(&self, shown: &Shown) -> Outcome {
        let ready = || request(Method::GET, SERVES, Vec::new());
        let answer = self.reused.ask(&self.endpoint, ready, shown).await;
        verdict(answer, 200)
    }

    /// Reads the newest acknowledged write. The request has no resource version, so the API server does a linearizable
    /// read from etcd.
    pub(crate) async fn read(&self, shown: &Shown) -> Outcome {
        let path = format!("{}/{}", self.collection, self.newest.borrow());
        let read = || request(Method::GET, &path, Vec::new());
        let answer = self.readers.ask(&self.endpoint, read, shown).await;
        verdict(answer, 200)
    }

    /// Creates a `ConfigMap`. Returns the outcome and, if the write was acknowledged, its resource version.
    pub(crate) async fn write(
        &self,
        name: &str,
        content: &str,
        shown: &Shown,
    ) -> (Outcome, Option<u64>) {
        let body = serde_json::json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": name},
            "data": {"content": content},
        });
        let body = self.endpoint.labelled(body).to_string().into_bytes();
        let write = || request(Method::POST, &self.collection, body.clone());
        let answer = self.writers.ask(&self.endpoint, write, shown).await;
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

/// A round-robin pool of connections: the one that has been idle longest goes next. A hanging request blocks only its
/// own connection.
///
/// A closed connection keeps its slot and is reopened when its turn comes. All silently broken connections are
/// therefore found within one round. Any further delay would count as an outage of the cluster.
pub(crate) struct Pool {
    idle: RefCell<VecDeque<Option<Connection>>>,
}

impl Pool {
    /// Takes one pool's share of the open connections, alternating between the servers.
    pub(crate) fn of(open: &mut BTreeMap<String, Vec<Connection>>) -> Self {
        let turns = (0..KEPT).flat_map(|_| {
            let next = open.values_mut().filter_map(Vec::pop);
            next.collect::<Vec<_>>()
        });
        let mut idle: VecDeque<_> = turns.map(Some).collect();
        idle.resize_with(idle.len().max(KEPT), || None);
        Self {
            idle: RefCell::new(idle),
        }
    }

    /// Like [`Self::ask`], for callers that do not need to know which server responded.
    pub(crate) async fn exchange(
        &self,
        endpoint: &Endpoint,
        request: impl Fn() -> Request<Full<Bytes>>,
    ) -> Result<Answer, Outcome> {
        self.ask(endpoint, request, &Shown::default()).await
    }

    async fn ask(
        &self,
        endpoint: &Endpoint,
        request: impl Fn() -> Request<Full<Bytes>>,
        shown: &Shown,
    ) -> Result<Answer, Outcome> {
        let Some(kept) = self.idle.borrow_mut().pop_front() else {
            return exchange(endpoint, None, request, shown).await.0;
        };
        let mut turn = Turn {
            pool: self,
            left: None,
        };
        let (answer, left) = exchange(endpoint, kept, request, shown).await;
        turn.left = left;
        answer
    }
}

/// A slot taken from the pool. On drop it returns to the back of the queue, with its connection if that is still
/// usable. This also happens when the sample times out.
struct Turn<'a> {
    pool: &'a Pool,
    left: Option<Connection>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.pool.idle.borrow_mut().push_back(self.left.take());
    }
}

/// Sends a request on `kept`, or on a new connection if `kept` is missing or closed before the request was sent. Also
/// returns the connection if it can be reused.
async fn exchange(
    endpoint: &Endpoint,
    kept: Option<Connection>,
    request: impl Fn() -> Request<Full<Bytes>>,
    shown: &Shown,
) -> (Result<Answer, Outcome>, Option<Connection>) {
    if let Some(mut connection) = kept.filter(Connection::alive) {
        shown.set(connection.certificate.clone());
        match connection.exchange(request()).await {
            Ok(answer) => return (Ok(answer), Some(connection)),
            Err(Failure::Outcome(outcome)) => return (Err(outcome), None),
            Err(Failure::Unsent) => shown.set(None),
        }
    }
    let mut connection = match Connection::open(endpoint).await {
        Ok(connection) => connection,
        Err(outcome) => return (Err(outcome), None),
    };
    shown.set(connection.certificate.clone());
    match connection.exchange(request()).await {
        Ok(answer) => (Ok(answer), Some(connection)),
        Err(failure) => (Err(failure.outcome()), None),
    }
}
