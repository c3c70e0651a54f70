//! The HTTP proxy at a lab's gateway. It passes requests on to the host's proxy, or connects directly if none applies.
//!
//! It adds the host's credentials, so they never enter the lab. It also refuses the host's loopback, which a proxy that
//! runs on the host would serve.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::PROXY_AUTHORIZATION;
use hyper::service::service_fn;
use hyper::upgrade::{self, OnUpgrade};
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use regent_model::plan::Plan;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use super::HostProxy;
use crate::lab::services::relay::{first_to_answer, run_in};
use crate::lab::services::{Service, Services, read_config};

/// The proxy's name as an argument of `regent lab-service`.
pub const KIND: &str = "proxy";

const PORT: u16 = 3128;

/// The timeout for resolving a name that this proxy connects to.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// The same for a name that the host's proxy resolves. Behind a proxy, outside lookups often get no answer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause after descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
struct Config {
    listen: SocketAddr,
    network: Utf8PathBuf,
    host: HostProxy,
}

type Answer = Response<Either<Incoming, Full<Bytes>>>;

/// Why a request was not passed on. The client gets the message.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("this is an HTTP proxy; set http_proxy and https_proxy to its address")]
    NoProxyRequest,
    #[error("{0} is a loopback or link-local address of the host, which a lab must not reach")]
    Forbidden(String),
    #[error("cannot connect to {0}: {1}")]
    Connect(String, #[source] io::Error),
    #[error("the request failed: {0}")]
    Http(#[from] hyper::Error),
}

/// The proxy's address in the lab.
pub(super) fn address(plan: &Plan) -> SocketAddr {
    (plan.network.gateway, PORT).into()
}

/// The lab service that runs the proxy.
pub(super) fn service(name: &str, plan: &Plan, services: &Services, host: HostProxy) -> Service {
    let config = Config {
        listen: address(plan),
        network: services.network(),
        host,
    };
    Service::regent(name, KIND, &config)
}

/// Runs the proxy that the file describes. Returns only if it cannot start.
pub fn run(config: &Utf8Path) -> io::Result<()> {
    let config: Config = read_config(config)?;
    let namespaces = [Some(config.network.as_path()), None];
    run_in(config.listen, namespaces, async |listener| {
        serve(listener, config.host.matcher()).await;
    })
}

async fn serve(listener: TcpListener, matcher: Matcher) {
    let matcher = Arc::new(matcher);
    loop {
        let Ok((client, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let _ = client.set_nodelay(true);
        let matcher = Arc::clone(&matcher);
        let service = service_fn(move |request| answer(request, Arc::clone(&matcher)));
        let server = hyper::server::conn::http1::Builder::new();
        let connection = server.serve_connection(TokioIo::new(client), service);
        tokio::spawn(connection.with_upgrades());
    }
}

async fn answer(request: Request<Incoming>, matcher: Arc<Matcher>) -> Result<Answer, Infallible> {
    Ok(forward(request, &matcher).await.unwrap_or_else(|failure| {
        let status = match failure {
            Failure::NoProxyRequest => StatusCode::BAD_REQUEST,
            Failure::Forbidden(_) => StatusCode::FORBIDDEN,
            Failure::Connect(..) | Failure::Http(_) => StatusCode::BAD_GATEWAY,
        };
        own_answer(status, format!("regent: {failure}\n"))
    }))
}

fn own_answer(status: StatusCode, text: String) -> Answer {
    let mut response = Response::new(Either::Right(Full::from(text)));
    *response.status_mut() = status;
    response
}

async fn forward(mut request: Request<Incoming>, matcher: &Matcher) -> Result<Answer, Failure> {
    let is_tunnel = request.method() == Method::CONNECT;
    let uri = request.uri().clone();
    let (scheme, port) = match (is_tunnel, uri.scheme_str()) {
        (true, _) => ("https", 443),
        (false, Some("http")) => ("http", 80),
        (false, _) => return Err(Failure::NoProxyRequest),
    };
    let host = uri.host().ok_or(Failure::NoProxyRequest)?;
    let target = format!("{host}:{}", uri.port_u16().unwrap_or(port));
    let site = format!("{scheme}://{target}/").parse::<Uri>();
    let proxy = matcher.intercept(&site.map_err(|_| Failure::NoProxyRequest)?);

    let limit = proxy.as_ref().map_or(LOOKUP_TIMEOUT, |_| CHECK_TIMEOUT);
    if is_localhost(host) {
        return Err(Failure::Forbidden(target));
    }
    let addresses = resolve(&target, limit).await;
    if addresses.iter().flatten().any(|it| is_local(it.ip())) {
        return Err(Failure::Forbidden(target));
    }
    let headers = request.headers_mut();
    headers.remove(PROXY_AUTHORIZATION);
    headers.remove("proxy-connection");
    let client = upgrade::on(&mut request);
    let server = match &proxy {
        Some(proxy) => {
            if let Some(credentials) = proxy.basic_auth() {
                let headers = request.headers_mut();
                headers.insert(PROXY_AUTHORIZATION, credentials.clone());
            }
            let (host, port) = (proxy.uri().host(), proxy.uri().port_u16());
            let proxy = format!("{}:{}", host.unwrap_or_default(), port.unwrap_or(80));
            let addresses = resolve(&proxy, LOOKUP_TIMEOUT).await;
            connect(format!("the host's proxy {proxy}"), addresses).await?
        }
        None if is_tunnel => {
            let server = connect(target, addresses).await?;
            tokio::spawn(join(client, server));
            return Ok(own_answer(StatusCode::OK, String::new()));
        }
        None => {
            let path = uri.path_and_query().cloned();
            *request.uri_mut() = path.map(Uri::from).unwrap_or_default();
            connect(target, addresses).await?
        }
    };
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(server)).await?;
    tokio::spawn(connection.with_upgrades());
    let mut response = sender.send_request(request).await?;
    let is_connected = is_tunnel && response.status().is_success();
    if is_connected || response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let server = upgrade::on(&mut response).await?;
        tokio::spawn(join(client, TokioIo::new(server)));
    }
    Ok(match is_connected {
        true => own_answer(StatusCode::OK, String::new()),
        false => response.map(Either::Left),
    })
}

async fn resolve(target: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
    Ok(timeout(limit, lookup_host(target)).await??.collect())
}

async fn connect(
    name: String,
    addresses: io::Result<Vec<SocketAddr>>,
) -> Result<TcpStream, Failure> {
    let connected = match addresses {
        Ok(addresses) => first_to_answer(addresses.into_iter().map(TcpStream::connect)).await,
        Err(error) => Err(error),
    };
    let stream = connected.map_err(|error| Failure::Connect(name, error))?;
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

/// Copies between a client and a server, once the client has got its answer.
async fn join(client: OnUpgrade, mut server: impl AsyncRead + AsyncWrite + Unpin) {
    if let Ok(client) = client.await {
        let _ = copy_bidirectional(&mut TokioIo::new(client), &mut server).await;
    }
}

/// Whether a name is reserved for the loopback (RFC 6761). The host's proxy may know that without asking a resolver.
fn is_localhost(name: &str) -> bool {
    let last = name.trim_end_matches('.').rsplit('.').next();
    last.is_some_and(|label| label.eq_ignore_ascii_case("localhost"))
}

/// Whether an address means the host itself or its link.
fn is_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(it) => it.is_loopback() || it.is_link_local() || it.octets()[0] == 0,
        IpAddr::V6(it) => it.is_loopback() || it.is_unicast_link_local() || it.is_unspecified(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Starts a proxy whose host has a proxy with a password. Returns a client of the first, and the second's listener.
    async fn behind_a_proxy() -> (TcpStream, TcpListener) {
        let upstream = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://me:p%40ss@{}", upstream.local_addr().unwrap());
        let host = HostProxy {
            http: url.clone(),
            https: url,
            no: String::new(),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap());
        let client = client.await.unwrap();
        tokio::spawn(serve(listener, host.matcher()));
        (client, upstream)
    }

    /// Reads up to an empty line.
    async fn head(stream: &mut TcpStream) -> String {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            let byte = timeout(Duration::from_secs(20), stream.read_u8()).await;
            head.push(byte.unwrap().unwrap().into());
        }
        head
    }

    async fn send(stream: &mut TcpStream, text: &str) {
        stream.write_all(text.as_bytes()).await.unwrap();
    }

    const CREDENTIALS: &str = "proxy-authorization: Basic bWU6cEBzcw==\r\n";

    #[tokio::test]
    async fn every_request_of_a_connection_gets_the_credentials() {
        let (mut client, upstream) = behind_a_proxy().await;
        for _ in 0..2 {
            let line = "GET http://203.0.113.9/a?b HTTP/1.1\r\n";
            send(&mut client, &format!("{line}Host: 203.0.113.9\r\n\r\n")).await;
            let (mut server, _) = upstream.accept().await.unwrap();
            let request = head(&mut server).await;
            assert!(request.starts_with(line), "{request}");
            assert!(request.contains(CREDENTIALS), "{request}");
            send(&mut server, "HTTP/1.1 204 No Content\r\n\r\n").await;
            assert!(head(&mut client).await.starts_with("HTTP/1.1 204"));
        }
    }

    #[tokio::test]
    async fn a_tunnel_goes_through_the_proxy_of_the_host() {
        let (mut client, upstream) = behind_a_proxy().await;
        let line = "CONNECT 203.0.113.9:443 HTTP/1.1\r\n";
        send(&mut client, &format!("{line}Host: 203.0.113.9:443\r\n\r\n")).await;
        let (mut server, _) = upstream.accept().await.unwrap();
        let request = head(&mut server).await;
        assert!(request.starts_with(line) && request.contains(CREDENTIALS));
        send(&mut server, "HTTP/1.0 200 Connected\r\n\r\nhello\r\n\r\n").await;
        assert!(head(&mut client).await.starts_with("HTTP/1.1 200"));
        assert_eq!(head(&mut client).await, "hello\r\n\r\n");
        send(&mut client, "bye\r\n\r\n").await;
        assert_eq!(head(&mut server).await, "bye\r\n\r\n");
    }

    #[tokio::test]
    async fn the_loopback_of_the_host_is_refused() {
        let hosts = ["127.0.0.1", "127.1", "0.0.0.0", "[::ffff:127.0.0.1]"];
        for host in hosts.into_iter().chain(["localhost", "a.LocalHost."]) {
            for start in ["CONNECT ", "GET http://"] {
                let (mut client, upstream) = behind_a_proxy().await;
                let port = upstream.local_addr().unwrap().port();
                let request = format!("{start}{host}:{port} HTTP/1.1\r\n\r\n");
                send(&mut client, &request).await;
                let answer = head(&mut client).await;
                assert!(answer.starts_with("HTTP/1.1 403"), "{request}: {answer}");
            }
        }
    }
}
