//! A single HTTP/1.1 connection over TLS. There is no session resumption, and no pooling or retry unless the caller
//! [asks for it](Endpoint::keeping).

use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST, RETRY_AFTER};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::pki_types::CertificateDer;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use crate::endpoint::Endpoint;
use crate::sample::Outcome;

/// The largest response body that is read. A page of 500 of the load's `ConfigMaps` is about 400 KB.
const MAX_ANSWER: usize = 16 << 20;

/// The open-file limit that the load needs. When a cluster hangs, the clients hold 800 connections. Through an SSH
/// tunnel this process holds both ends of each, plus the onward connection. A shell's usual limit is 1024.
const OPEN: u64 = 8192;

/// Raises the soft open-file limit to `OPEN`, or to the hard limit if that is lower.
pub(crate) fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let room = limit.maximum.map_or(OPEN, |most| most.min(OPEN));
    if limit.current.is_some_and(|now| now < room) {
        let current = Some(room);
        // A lower limit only means fewer clients while the cluster hangs.
        let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    }
}

/// An open connection. Dropping it closes it.
pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    host: String,
    /// The certificate that the server presented.
    pub(crate) certificate: Option<CertificateDer<'static>>,
    // The task that drives the connection's I/O. It is aborted on drop.
    _driver: AbortOnDropHandle<()>,
}

/// A complete HTTP response.
#[derive(Debug)]
pub struct Answer {
    /// The status code.
    pub status: StatusCode,
    /// The complete body.
    pub body: Bytes,
}

impl Answer {
    /// The checks that a response of `/readyz` lists as failed.
    pub(crate) fn failed_checks(&self) -> Vec<&str> {
        if self.status != StatusCode::INTERNAL_SERVER_ERROR {
            return Vec::new();
        }
        let lines = str::from_utf8(&self.body).unwrap_or_default().lines();
        let failed = lines.filter_map(|line| line.strip_prefix("[-]")?.split(' ').next());
        failed.collect()
    }
}

/// Why a request got no response.
pub(crate) enum Failure {
    /// The connection was already closed and the request was never sent, so the caller may send it on another one.
    Unsent,
    /// A server that is shutting down in order did not take the request. The caller may send it again after the delay.
    Declined(Outcome, Duration),
    /// The request failed with this outcome.
    Outcome(Outcome),
}

impl Connection {
    /// Opens a TCP connection and does a full TLS handshake.
    pub(crate) async fn open(endpoint: &Endpoint) -> Result<Self, Outcome> {
        let tcp = TcpStream::connect(crate::forwards::route(endpoint.address))
            .await
            .map_err(|_| Outcome::Connect)?;
        tcp.set_nodelay(true).map_err(|_| Outcome::Connect)?;
        let tls = TlsConnector::from(endpoint.tls.clone())
            .connect(endpoint.server_name(), tcp)
            .await
            .map_err(|_| Outcome::Tls)?;
        let shown = tls.get_ref().1.peer_certificates();
        let certificate = shown.and_then(|chain| Some(chain.first()?.clone().into_owned()));
        let (sender, connection) = http1::handshake(TokioIo::new(tls))
            .await
            .map_err(|_| Outcome::Closed)?;
        let driver = tokio::spawn(async move {
            // The request in flight reports any connection error.
            let _ = connection.await;
        });
        Ok(Self {
            sender,
            host: endpoint.address.to_string(),
            certificate,
            _driver: AbortOnDropHandle::new(driver),
        })
    }

    /// Returns true if the connection can take another request.
    pub(crate) fn alive(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Sends a request and waits for the response headers.
    pub(crate) async fn send(
        &mut self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Failure> {
        let host = self
            .host
            .parse()
            .map_err(|_| Failure::Outcome(Outcome::Connect))?;
        request.headers_mut().insert(HOST, host);
        self.sender.ready().await.map_err(|_| Failure::Unsent)?;
        match self.sender.try_send_request(request).await {
            Ok(response) => Ok(response),
            Err(mut error) => Err(match error.take_message() {
                Some(_) => Failure::Unsent,
                // Without TLS's `close_notify`, as after a crash or a cut, the end of the stream is an I/O error instead.
                None if error.error().is_incomplete_message() => {
                    Failure::Declined(Outcome::Closed, Duration::ZERO)
                }
                None => Failure::Outcome(Outcome::Closed),
            }),
        }
    }

    /// Sends a request and reads the complete response.
    pub(crate) async fn exchange(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Answer, Failure> {
        read(self.send(request).await?).await
    }

    /// Like [`Self::exchange`], but the response of a server that is shutting down is [`Failure::Declined`].
    pub(crate) async fn offer(&mut self, request: Request<Full<Bytes>>) -> Result<Answer, Failure> {
        let response = self.send(request).await?;
        let outcome = Outcome::Status(response.status().as_u16());
        if let Some(delay) = shutdown_delay(&response) {
            return Err(Failure::Declined(outcome, delay));
        }
        // `/readyz` is never deferred. Its checks of etcd fail once the server has finished its other requests.
        let answer = read(response).await?;
        let failed = answer.failed_checks();
        match failed.len() > 1 && failed.contains(&"shutdown") {
            true => Err(Failure::Declined(outcome, Duration::ZERO)),
            false => Ok(answer),
        }
    }
}

async fn read(response: Response<Incoming>) -> Result<Answer, Failure> {
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_ANSWER)
        .collect()
        .await
        .map_err(|_| Failure::Outcome(Outcome::Closed))?
        .to_bytes();
    Ok(Answer { status, body })
}

/// Returns the delay that an API server asks for while it shuts down (`WithWaitGroup` in `k8s.io/apiserver`).
fn shutdown_delay<B>(response: &Response<B>) -> Option<Duration> {
    let delay = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
    let seconds: u8 = delay.parse().ok()?;
    (response.status() == StatusCode::SERVICE_UNAVAILABLE)
        .then(|| Duration::from_secs(seconds.into()))
}

impl Failure {
    /// Returns the outcome of a sample that has no other connection to try.
    pub(crate) fn outcome(self) -> Outcome {
        match self {
            // Nothing was sent, which is equivalent to a failed connect.
            Self::Unsent => Outcome::Connect,
            Self::Declined(outcome, _) | Self::Outcome(outcome) => outcome,
        }
    }
}

/// Builds a request with a JSON content type.
pub(crate) fn request(method: Method, path: &str, body: Vec<u8>) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(Bytes::from(body)));
    *request.method_mut() = method;
    // regent builds every path from its own names and numbers. An invalid path would get a 404.
    *request.uri_mut() = path.parse().unwrap_or_default();
    let json = hyper::header::HeaderValue::from_static("application/json");
    request.headers_mut().insert(CONTENT_TYPE, json);
    request
}

/// Sends one request, on the endpoint's kept connection if it has one, otherwise on a new connection. Dropping the
/// future closes the connection.
async fn once(endpoint: &Endpoint, request: Request<Full<Bytes>>) -> Result<Answer, Outcome> {
    let mut kept = endpoint.kept.as_ref().and_then(|kept| kept.try_lock().ok());
    let (connection, answer) = if let Some(mut old) = kept.as_mut().and_then(|kept| kept.take())
        && let Ok(answer) = old.exchange(request.clone()).await
    {
        (old, answer)
    } else {
        let mut new = Connection::open(endpoint).await?;
        let answer = new.exchange(request).await.map_err(Failure::outcome)?;
        (new, answer)
    };
    if let Some(mut kept) = kept.filter(|_| answer.status.is_success()) {
        *kept = Some(connection);
    }
    Ok(answer)
}

/// Returns the certificate (DER) that the server presents.
pub async fn certificate(endpoint: &Endpoint) -> Result<Option<Vec<u8>>, Outcome> {
    let shown = Connection::open(endpoint).await?.certificate;
    Ok(shown.map(|certificate| certificate.to_vec()))
}

/// Sends a `GET` request, on a new connection unless the endpoint keeps one.
pub async fn get(endpoint: &Endpoint, path: &str) -> Result<Answer, Outcome> {
    once(endpoint, request(Method::GET, path, Vec::new())).await
}

/// Sends a request with a JSON body, on a new connection unless the endpoint keeps one.
pub async fn send(
    endpoint: &Endpoint,
    method: Method,
    path: &str,
    body: serde_json::Value,
) -> Result<Answer, Outcome> {
    once(
        endpoint,
        request(method, path, body.to_string().into_bytes()),
    )
    .await
}

#[cfg(test)]
mod tests {
    use hyper::header::CONNECTION;

    use super::*;

    #[test]
    fn only_the_answers_of_a_stopping_server_lead_to_a_resend() {
        for (status, header, value, seconds) in [
            (503, RETRY_AFTER, "1", Some(1)),
            (503, RETRY_AFTER, "soon", None),
            (503, CONNECTION, "close", None),
            (429, RETRY_AFTER, "1", None),
            (500, CONNECTION, "close", None),
        ] {
            let response = Response::builder().status(status).header(header, value);
            let delay = shutdown_delay(&response.body(()).unwrap());
            assert_eq!(delay, seconds.map(Duration::from_secs), "{status} {value}");
        }
    }
}
