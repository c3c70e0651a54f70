//! Opens a check's TCP connections, from a node or from this host.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;

use ipnet::Ipv4Net;
use regent_infra::host::network;
use regent_infra::node::{Tunnel, TunnelError};
use regent_model::config::HostPort;
use regent_model::name::NodeName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpSocket;

use super::dns;
use super::record::{Failure, UNOBSERVED};

/// A TCP connection, or TLS over one.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

pub(super) type Stream = Box<dyn Duplex>;

/// The cluster's DNS.
#[derive(Debug, Clone)]
pub(super) struct Resolver {
    pub(super) server: SocketAddr,
    pub(super) domain: String,
}

/// Where an attempt's connections start.
#[derive(Clone)]
pub(super) enum Route {
    /// This host. Addresses in `lab` are reached in the lab's network, and all others in the host's own.
    Host { lab: Option<Ipv4Net> },
    /// A node, with the cluster's DNS and its Service routing.
    Node {
        name: NodeName,
        tunnel: Arc<Tunnel>,
        resolver: Resolver,
    },
}

impl Route {
    /// The node's name, or `host`.
    pub(super) fn origin(&self) -> &str {
        match self {
            Self::Host { .. } => "host",
            Self::Node { name, .. } => name.as_str(),
        }
    }

    /// Resolves the name, and tries its addresses in turn until one does not refuse. The caller sets the timeout.
    pub(super) async fn connect(&self, to: &HostPort) -> Result<Stream, Failure> {
        let mut last = Failure::new("dns", format!("{} has no address", to.host));
        for address in self.resolve(&to.host).await? {
            match self.open(SocketAddr::new(address, to.port)).await {
                Ok(stream) => return Ok(stream),
                Err(failure) => last = failure,
            }
        }
        Err(last)
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, Failure> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![address]);
        }
        let failed = |why: String| Failure::new("dns", format!("cannot resolve {host}: {why}"));
        match self {
            Self::Host { .. } => {
                let name = host.to_owned();
                let lookup = move || network::outside(|| (name.as_str(), 0_u16).to_socket_addrs());
                let found = tokio::task::spawn_blocking(lookup).await;
                match found.unwrap_or_else(|error| Err(io::Error::other(error))) {
                    Ok(found) => Ok(found.map(|address| address.ip()).collect()),
                    Err(error) => Err(failed(format!("on the host: {error}"))),
                }
            }
            Self::Node { .. } if host == "localhost" => Ok(vec![Ipv4Addr::LOCALHOST.into()]),
            Self::Node { resolver, .. } => match self.open(resolver.server).await {
                Ok(server) => dns::resolve(server, host, &resolver.domain)
                    .await
                    .map_err(|error| failed(error.to_string())),
                Err(failure) if failure.is_observed() => Err(failed(failure.detail)),
                Err(failure) => Err(failure),
            },
        }
    }

    async fn open(&self, to: SocketAddr) -> Result<Stream, Failure> {
        let refused = |why: String| {
            let from = self.origin();
            let detail = format!("cannot connect from {from} to {to}: {why}");
            Failure::new("refused", detail)
        };
        match self {
            Self::Host { lab } => {
                let create = || match to {
                    SocketAddr::V4(_) => TcpSocket::new_v4(),
                    SocketAddr::V6(_) => TcpSocket::new_v6(),
                };
                // This thread is in the lab's network, and a socket stays in the network in which it was created.
                let socket = match (lab, to.ip()) {
                    (Some(lab), IpAddr::V4(address)) if lab.contains(&address) => create(),
                    (Some(lab), IpAddr::V6(_)) if lab.prefix_len() == 0 => create(),
                    _ => network::outside(create),
                };
                let socket = socket.map_err(|error| {
                    Failure::new(UNOBSERVED, format!("cannot create a socket: {error}"))
                })?;
                match socket.connect(to).await {
                    Ok(stream) => {
                        // Without it the connection is only slower.
                        let _ = stream.set_nodelay(true);
                        Ok(Box::new(stream))
                    }
                    Err(error) => Err(refused(error.to_string())),
                }
            }
            Self::Node { name, tunnel, .. } => match tunnel.connect(to).await {
                Ok(stream) => Ok(Box::new(stream)),
                Err(error @ TunnelError::Refused) => Err(refused(error.to_string())),
                Err(error) => Err(Failure::new(UNOBSERVED, format!("{name}: {error}"))),
            },
        }
    }
}
