//! The probes' pools of open connections.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request};
use rustls::pki_types::CertificateDer;

use crate::connection::{Answer, Connection, Failure};
use crate::endpoint::Endpoint;
use crate::sample::Outcome;

/// The number of connections to open per API server: `KEPT` for each of the four pools, and one for a watch.
pub(crate) const FOR_EACH: usize = 4 * KEPT + 1;

/// The number of connections per API server in each pool (reused connections, reads, writes and registers). Every pool
/// thus has connections to whichever server the fault hits.
const KEPT: usize = 2;

/// What is known of a request before its response arrives, so that it is also known of one that times out.
#[derive(Default)]
pub(crate) struct Trace {
    /// The certificate of the API server that handles it.
    pub(crate) certificate: Cell<Option<CertificateDer<'static>>>,
    /// Whether it was sent a second time.
    pub(crate) resent: Cell<bool>,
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

    /// Sends a request at most once.
    pub(crate) async fn exchange(
        &self,
        endpoint: &Endpoint,
        request: impl Fn() -> Request<Full<Bytes>>,
    ) -> Result<Answer, Outcome> {
        self.take_turn(endpoint, request, &Trace::default())
            .await
            .map_err(Failure::outcome)
    }

    /// Sends a request that cannot take effect twice. If a server that is shutting down declines it, it is sent once more,
    /// as Kubernetes' own clients do (ADR 57).
    pub(crate) async fn ask(
        &self,
        endpoint: &Endpoint,
        request: impl Fn() -> Request<Full<Bytes>>,
        trace: &Trace,
    ) -> Result<Answer, Outcome> {
        match self.take_turn(endpoint, &request, trace).await {
            Err(Failure::Declined(outcome, delay)) => {
                node_time::sleep(delay).await;
                trace.resent.set(true);
                let again = on_new_connection(endpoint, &request, trace).await;
                // The first write may have taken effect, so a failure of the second is no rejection.
                let is_read = request().method() == Method::GET;
                again
                    .ok()
                    .filter(|it| is_read || it.status.is_success())
                    .ok_or(outcome)
            }
            answer => answer.map_err(Failure::outcome),
        }
    }

    async fn take_turn(
        &self,
        endpoint: &Endpoint,
        request: impl Fn() -> Request<Full<Bytes>>,
        trace: &Trace,
    ) -> Result<Answer, Failure> {
        let Some(kept) = self.idle.borrow_mut().pop_front() else {
            return exchange(endpoint, None, request, trace).await.0;
        };
        let mut turn = Turn {
            pool: self,
            left: None,
        };
        let (answer, left) = exchange(endpoint, kept, request, trace).await;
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

pub(crate) async fn on_new_connection(
    endpoint: &Endpoint,
    request: impl Fn() -> Request<Full<Bytes>>,
    trace: &Trace,
) -> Result<Answer, Outcome> {
    let (answer, _) = exchange(endpoint, None, request, trace).await;
    answer.map_err(Failure::outcome)
}

/// Sends a request on `kept`, or on a new connection if `kept` is missing or closed before the request was sent. Also
/// returns the connection if it can be reused.
async fn exchange(
    endpoint: &Endpoint,
    kept: Option<Connection>,
    request: impl Fn() -> Request<Full<Bytes>>,
    trace: &Trace,
) -> (Result<Answer, Failure>, Option<Connection>) {
    if let Some(mut connection) = kept.filter(Connection::alive) {
        trace.certificate.set(connection.certificate.clone());
        match connection.offer(request()).await {
            Ok(answer) => return (Ok(answer), Some(connection)),
            Err(Failure::Unsent) => trace.certificate.set(None),
            Err(failure) => return (Err(failure), None),
        }
    }
    let mut connection = match Connection::open(endpoint).await {
        Ok(connection) => connection,
        Err(outcome) => return (Err(Failure::Outcome(outcome)), None),
    };
    trace.certificate.set(connection.certificate.clone());
    match connection.exchange(request()).await {
        Ok(answer) => (Ok(answer), Some(connection)),
        // The load balancer must not lead new connections to a server that is shutting down.
        Err(failure) => (Err(Failure::Outcome(failure.outcome())), None),
    }
}
