//! A connection for callers that read response bodies as they arrive, such as watches.

use hyper::body::Incoming;
use hyper::{Method, Response};

use crate::connection::{Connection, Failure, request};
use crate::endpoint::Endpoint;
use crate::sample::Outcome;

/// One open connection, which carries one request at a time. Dropping it closes it.
pub struct Client(Connection);

impl Client {
    /// Connects to the endpoint.
    pub async fn open(endpoint: &Endpoint) -> Result<Self, Outcome> {
        Connection::open(endpoint).await.map(Self)
    }

    /// Sends a `GET` request and waits for the response headers. Read the body to its end before the next request.
    pub async fn get(&mut self, path: &str) -> Result<Response<Incoming>, Outcome> {
        let request = request(Method::GET, path, Vec::new());
        self.0.send(request).await.map_err(Failure::outcome)
    }
}
