//! Spreads the load over all API servers. A client cannot choose its server behind a layer-4 load balancer, but it can
//! tell which one it got, because each server presents its own certificate.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::Duration;

use rustls::pki_types::CertificateDer;

use crate::connection::Connection;
use crate::endpoint::Endpoint;

/// Maps each API server's certificate to the server's index.
pub(crate) type Known = HashMap<CertificateDer<'static>, usize>;

/// The maximum number of connection attempts per wanted connection. A round-robin load balancer needs one.
const TRIES: usize = 10;

/// An API server behind the endpoint.
#[derive(Debug, Clone)]
pub struct Server {
    /// The name of its node.
    pub name: String,
    /// Its direct address, which bypasses the load balancer.
    pub address: SocketAddr,
}

/// Opens connections through the endpoint until every server has `each` of them, or the timeout `patience` expires.
/// Returns the connections by server name, and the servers' certificates.
pub(crate) async fn connections(
    endpoint: &Endpoint,
    servers: &[Server],
    each: usize,
    patience: Duration,
) -> (BTreeMap<String, Vec<Connection>>, Known) {
    let mut found: BTreeMap<String, Vec<Connection>> = BTreeMap::new();
    let mut known = Known::new();
    let opening = async {
        known = certificates(endpoint, servers).await;
        // Keep surplus connections open for now, or a least-connections load balancer would pick the same server again.
        let mut spare = Vec::new();
        for _ in 0..servers.len() * each * TRIES {
            let full = |server: &Server| found.get(&server.name).is_some_and(|c| c.len() >= each);
            if servers.iter().all(full) {
                break;
            }
            let Ok(connection) = Connection::open(endpoint).await else {
                node_time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            let shown = connection.certificate.as_ref();
            let place = shown.and_then(|shown| known.get(shown));
            match place.map(|place| found.entry(servers[*place].name.clone()).or_default()) {
                Some(own) if own.len() < each => own.push(connection),
                _ => spare.push(connection),
            }
        }
    };
    // On timeout, use the connections opened so far.
    let _ = node_time::timeout(patience, opening).await;
    (found, known)
}

/// Fetches the certificate of every server that responds.
async fn certificates(endpoint: &Endpoint, servers: &[Server]) -> Known {
    let asked = servers.iter().enumerate().map(async |(place, server)| {
        let connection = Connection::open(&endpoint.at(server.address)).await.ok()?;
        Some((connection.certificate?, place))
    });
    let answers = futures::future::join_all(asked).await;
    answers.into_iter().flatten().collect()
}
