//! An SSH session to one node: one connection, many channels, reconnected when it died.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use regent_model::name::NodeName;
use regent_model::plan::Layout;
use russh::Channel;
use russh::client::Msg;
use russh::keys::{PrivateKey, PublicKey};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};

use super::link::{Connector, Link, LinkError, connect};
use super::pool::{Pool, Slot};
use super::{Command, KeyPair, NodeError, Transport, Tunnel};

/// For TCP's handshake: one repeated SYN (after 1 s) and its answer fit, on any network that nodes share.
const CONNECT: Duration = Duration::from_secs(3);

/// The same timeout while a node boots. An attempt from before the node had its address would otherwise wait for the
/// next SYN retransmission.
const CONNECT_BOOTING: Duration = Duration::from_millis(500);

/// A running server opens a channel at once. After this time the connection counts as dead.
const OPEN: Duration = Duration::from_secs(5);

/// sshd allows 10 sessions on a connection (`MaxSessions`); some room for one that is being closed.
const CHANNELS: usize = 8;

/// A node that answers on SSH. Cheap to clone; clones share the connection.
#[derive(Clone, derive_more::Debug)]
#[debug("Node({} at {})", _0.name, _0.address)]
pub struct Node(Arc<Shared>, Arc<Layout>);

struct Shared {
    name: NodeName,
    address: SocketAddrV4,
    connector: Connector,
    client: Arc<PrivateKey>,
    host: PublicKey,
    link: Arc<Slot>,
    /// Set if the node shares a bounded number of connections with others.
    pool: OnceLock<Arc<Pool>>,
    channels: Semaphore,
}

impl Node {
    /// Describes the node at `address`; connects on first use. `host` is the only host key accepted.
    pub fn new(
        name: &NodeName,
        address: Ipv4Addr,
        client: &KeyPair,
        host: &KeyPair,
    ) -> Result<Self, NodeError> {
        Self::at(name, SocketAddrV4::new(address, 22), client, host)
    }

    /// [`Node::new`] with a port.
    pub fn at(
        name: &NodeName,
        address: SocketAddrV4,
        client: &KeyPair,
        host: &KeyPair,
    ) -> Result<Self, NodeError> {
        Self::by(Connector::Address(address), name, address, client, host)
    }

    /// [`Node::new`] for a node whose SSH server is at the other end of a command.
    pub(crate) fn through(
        transport: Transport,
        name: &NodeName,
        address: Ipv4Addr,
        client: &KeyPair,
        host: &KeyPair,
    ) -> Result<Self, NodeError> {
        let address = SocketAddrV4::new(address, 22);
        Self::by(Connector::Command(transport), name, address, client, host)
    }

    fn by(
        connector: Connector,
        name: &NodeName,
        address: SocketAddrV4,
        client: &KeyPair,
        host: &KeyPair,
    ) -> Result<Self, NodeError> {
        let shared = Shared {
            name: name.clone(),
            address,
            connector,
            client: Arc::new(client.private_key()?),
            host: host.public_key()?,
            link: Arc::default(),
            pool: OnceLock::new(),
            channels: Semaphore::new(CHANNELS),
        };
        Ok(Self(Arc::new(shared), Arc::default()))
    }

    /// Returns this session for a cluster with another layout than kubeadm's default.
    pub fn with_layout(self, layout: &Layout) -> Self {
        Self(self.0, Arc::new(layout.clone()))
    }

    /// Counts this node's connections against a pool. A node stays in its first pool.
    pub(super) fn join_pool(&self, pool: &Arc<Pool>) {
        let _ = self.0.pool.set(Arc::clone(pool));
    }

    /// The node's port and directories. Every command gets them as `REGENT_API_PORT`, `REGENT_PKI` and
    /// `REGENT_ETCD_DATA`; a systemd unit must export [them](Layout::environment) itself.
    pub fn layout(&self) -> &Layout {
        &self.1
    }

    /// Reads the cluster's CA certificate.
    pub async fn read_ca(&self) -> Result<Vec<u8>, NodeError> {
        self.read(&self.layout().ca()).await
    }

    /// The node's name.
    pub fn name(&self) -> &NodeName {
        &self.0.name
    }

    /// Whether root's login shell and profile are outside regent's control.
    pub(super) fn has_foreign_shell(&self) -> bool {
        matches!(&self.0.connector, Connector::Command(transport) if transport.foreign_shell)
    }

    /// Waits up to `deadline` until the node runs a command. The error includes that of the last attempt.
    pub async fn wait_reachable(&self, deadline: Duration) -> Result<(), NodeError> {
        let end = Instant::now() + node_time::on_host(deadline);
        let mut last = None;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let attempt = async {
                self.link(CONNECT_BOOTING).await?;
                self.command(["true"]).deadline(left).run().await
            };
            match timeout(left, attempt).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => last = Some(error),
                // An earlier error says more than this timeout.
                Err(_) => last = last.or(Some(self.link_error(LinkError::Deadline(left)))),
            }
            // Waiting does not fix a wrong host key.
            let wrong_host = matches!(last, Some(NodeError::HostKey { .. }));
            let left = end.saturating_duration_since(Instant::now());
            if let Some(last) = last.take_if(|_| wrong_host || left.is_zero()) {
                return Err(NodeError::NeverReachable {
                    node: self.0.name.clone(),
                    deadline,
                    last: Box::new(last),
                });
            }
            // A refused connection answers in microseconds; ten tries a second cost nothing and lose little.
            sleep(left.min(node_time::on_host(Duration::from_millis(100)))).await;
        }
    }

    /// Prepares a shell script that is fed to `sh -eu` on standard input, so no secret appears in the process list. It
    /// runs only after it has fully arrived, and its own standard input is empty. Errors show its first line. The
    /// default [deadline](Command::deadline) is 60 s.
    pub fn script(&self, script: impl Into<String>) -> Command {
        Command::script(self.clone(), &script.into())
    }

    /// Prepares a program with quoted arguments. They appear in the process list and in errors, so they must hold no
    /// secret. The default [deadline](Command::deadline) is 60 s.
    pub fn command<S: AsRef<str>>(&self, argv: impl IntoIterator<Item = S>) -> Command {
        Command::program(self.clone(), argv)
    }

    /// Reads a file.
    pub async fn read(&self, path: &str) -> Result<Vec<u8>, NodeError> {
        self.command(["cat", "--", path]).run_bytes().await
    }

    /// Opens another SSH connection, for TCP connections that start on the node.
    pub async fn tunnel(&self) -> Result<Tunnel, NodeError> {
        let shared = &*self.0;
        let link = connect(&shared.connector, &shared.client, &shared.host, CONNECT).await;
        link.map(Tunnel::new)
            .map_err(|error| self.link_error(error))
    }

    /// Closes the connection, if one is open; the next use opens a new one.
    pub async fn disconnect(&self) {
        if let Some(link) = self.0.link.lock().await.take() {
            // A courtesy: the session ends with its last handle in any case, so a stuck one is not waited for.
            let disconnect = link.disconnect(russh::Disconnect::ByApplication, "", "");
            let _ = timeout(Duration::from_millis(200), disconnect).await;
        }
    }

    /// Opens a channel, on the open connection if there is one that works. The permit bounds the channels of a
    /// connection and lives as long as the channel.
    pub(super) async fn channel(&self) -> Result<(Channel<Msg>, SemaphorePermit<'_>), NodeError> {
        #[expect(
            clippy::expect_used,
            reason = "the semaphore lives in self and is never closed"
        )]
        let permit = self.0.channels.acquire().await.expect("never closed");
        let link = self.link(CONNECT).await?;
        if let Ok(Ok(channel)) = node_time::timeout(OPEN, link.channel_open_session()).await {
            return Ok((channel, permit));
        }
        // The connection was dead. The command has not been sent yet, so a retry is safe.
        self.forget(&link).await;
        let link = self.link(CONNECT).await?;
        match node_time::timeout(OPEN, link.channel_open_session()).await {
            Ok(Ok(channel)) => Ok((channel, permit)),
            Ok(Err(error)) => Err(self.link_error(LinkError::Ssh(error))),
            Err(_) => Err(self.link_error(LinkError::Deadline(OPEN))),
        }
    }

    /// Returns the open connection, or opens one. Concurrent callers share the attempt.
    async fn link(&self, limit: Duration) -> Result<Arc<Link>, NodeError> {
        let mut slot = self.0.link.lock().await;
        if let Some(link) = slot.as_ref().filter(|link| !link.is_closed()) {
            return Ok(Arc::clone(link));
        }
        let shared = &*self.0;
        let link = connect(&shared.connector, &shared.client, &shared.host, limit)
            .await
            .map_err(|error| self.link_error(error))?;
        let link = Arc::new(link);
        *slot = Some(Arc::clone(&link));
        if let Some(pool) = shared.pool.get() {
            pool.add(&shared.link);
        }
        Ok(link)
    }

    /// Drops the connection, unless another has taken its place. Its running commands keep it alive for themselves.
    async fn forget(&self, dead: &Arc<Link>) {
        let mut slot = self.0.link.lock().await;
        if slot.as_ref().is_some_and(|link| Arc::ptr_eq(link, dead)) {
            *slot = None;
        }
    }

    fn link_error(&self, error: LinkError) -> NodeError {
        let node = self.0.name.clone();
        let address = self.0.address;
        match error {
            LinkError::Ssh(source) => NodeError::Unreachable {
                node,
                address,
                source,
            },
            LinkError::Deadline(limit) => NodeError::ConnectDeadline {
                node,
                address,
                limit,
            },
            LinkError::HostKey(found) => NodeError::HostKey {
                node,
                address,
                found,
            },
            LinkError::Refused => NodeError::Refused { node, address },
        }
    }
}
