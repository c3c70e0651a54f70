//! Opens one SSH connection, with a pinned host key and keepalives.

use std::borrow::Cow;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use russh::cipher;
use russh::client::{self, Handle};
use russh::keys::key::PrivateKeyWithHashAlg;
use russh::keys::{Algorithm, HashAlg, PrivateKey, PublicKey, PublicKeyOrCertificate};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::Transport;

/// A silent link is dead after three unanswered keepalives: 20 s after the last packet, well above a stall of a
/// busy machine and well below the deadlines of long commands.
const KEEPALIVE: Duration = Duration::from_secs(5);
const KEEPALIVES: usize = 3;

/// Unacknowledged data closes the socket after this time. Keepalives alone do not notice a dead peer while the
/// session is blocked writing to it.
const USER_TIMEOUT: Duration = Duration::from_secs(15);

/// The timeout for the SSH handshake. It is quick on an idle host, but slow on one that boots five other nodes.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// russh's ciphers, with AES-GCM first. CPUs accelerate it, so files are sent in two thirds of the time.
const CIPHERS: &[cipher::Name] = &[
    cipher::AES_256_GCM,
    cipher::CHACHA20_POLY1305,
    cipher::AES_256_CTR,
    cipher::AES_192_CTR,
    cipher::AES_128_CTR,
];

pub(super) type Link = Handle<Pinned>;

/// Why a connection failed.
#[derive(Debug, derive_more::From)]
pub(super) enum LinkError {
    #[from(russh::Error, std::io::Error)]
    Ssh(russh::Error),
    HostKey(String),
    Refused,
    Deadline(Duration),
}

/// Accepts one host key and no other.
pub(super) struct Pinned(PublicKey);

impl client::Handler for Pinned {
    type Error = LinkError;

    async fn check_server_key(
        &mut self,
        shown: &PublicKeyOrCertificate,
    ) -> Result<bool, LinkError> {
        match shown {
            PublicKeyOrCertificate::PublicKey { key, .. }
                if key.key_data() == self.0.key_data() =>
            {
                Ok(true)
            }
            PublicKeyOrCertificate::PublicKey { key, .. } => Err(LinkError::HostKey(
                key.fingerprint(HashAlg::Sha256).to_string(),
            )),
            PublicKeyOrCertificate::Certificate(_) => Err(LinkError::HostKey("certificate".into())),
        }
    }
}

/// How to reach an SSH server.
pub(super) enum Connector {
    /// TCP.
    Address(SocketAddrV4),
    /// A command whose standard input and output are the connection.
    Command(Transport),
}

/// A login on a server may wait for failing DNS lookups, and `sudo` may repeat them.
const LOGIN: Duration = Duration::from_secs(30);

/// Connects as root within `limit` for TCP and [`HANDSHAKE`] for the rest.
pub(super) async fn connect(
    connector: &Connector,
    client: &Arc<PrivateKey>,
    host: &PublicKey,
    limit: Duration,
) -> Result<Link, LinkError> {
    let connected = match connector {
        Connector::Address(address) => {
            let stream = dial(*address, limit).await?;
            node_time::timeout(HANDSHAKE, handshake(stream, client, host)).await
        }
        Connector::Command(transport) => {
            let connected = async { handshake(transport.connect().await?, client, host).await };
            node_time::timeout(LOGIN + HANDSHAKE, connected).await
        }
    };
    connected.map_err(|_| LinkError::Deadline(HANDSHAKE))?
}

/// Connects by TCP within `limit`.
async fn dial(address: SocketAddrV4, limit: Duration) -> Result<TcpStream, LinkError> {
    let stream = node_time::timeout(limit, TcpStream::connect(address))
        .await
        .map_err(|_| LinkError::Deadline(limit))??;
    // Commands are small packets that wait for an answer: Nagle's algorithm would hold each back.
    stream.set_nodelay(true)?;
    let millis = node_time::on_host(USER_TIMEOUT).as_millis() as u32;
    rustix::net::sockopt::set_tcp_user_timeout(&stream, millis).map_err(std::io::Error::from)?;
    Ok(stream)
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    client: &Arc<PrivateKey>,
    host: &PublicKey,
) -> Result<Link, LinkError> {
    let config = client::Config {
        keepalive_interval: Some(node_time::on_host(KEEPALIVE)),
        keepalive_max: KEEPALIVES,
        preferred: russh::Preferred {
            // The kind of key that was pinned; else a server with several may show another.
            key: Cow::Borrowed(&[Algorithm::Ed25519]),
            cipher: Cow::Borrowed(CIPHERS),
            ..russh::Preferred::default()
        },
        ..client::Config::default()
    };
    let pinned = Pinned(host.clone());
    let mut link = client::connect_stream(Arc::new(config), stream, pinned).await?;
    let key = PrivateKeyWithHashAlg::new(Arc::clone(client), None);
    if link.authenticate_publickey("root", key).await?.success() {
        Ok(link)
    } else {
        Err(LinkError::Refused)
    }
}
