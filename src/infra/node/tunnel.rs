//! TCP connections that start on a node: `direct-tcpip` channels of an SSH connection of their own. sshd's
//! `MaxSessions` does not count them, and they never delay regent's commands.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use russh::client::Msg;
use russh::{Channel, ChannelOpenFailure, ChannelStream};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::link::Link;

/// SSH cannot cancel a connect that hangs, so each keeps a socket in sshd for up to two minutes. sshd may have 1024.
const MAX_PENDING: usize = 256;

/// An SSH connection that forwards TCP connections. Dropping it ends them all, pending ones included.
pub struct Tunnel {
    /// Every pending connect holds a reference.
    link: Arc<Link>,
    dropped: CancellationToken,
}

/// Why a node did not open a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TunnelError {
    /// The destination's answer. SSH does not tell the two apart.
    #[error("connection refused, or host unreachable")]
    Refused,
    #[error("its SSH server does not forward connections (`AllowTcpForwarding`, `PermitOpen`)")]
    Forbidden,
    #[error("its SSH connection broke")]
    Broken,
}

impl Tunnel {
    pub(super) fn new(link: Link) -> Self {
        Self {
            link: Arc::new(link),
            dropped: CancellationToken::new(),
        }
    }

    /// Connects from the node to `to`. The caller sets the timeout.
    pub async fn connect(&self, to: SocketAddr) -> Result<ChannelStream<Msg>, TunnelError> {
        let (link, dropped) = (Arc::clone(&self.link), self.dropped.clone());
        let (sender, receiver) = oneshot::channel();
        // The task outlives a caller that gives up, and closes a connection that opens late.
        tokio::spawn(async move {
            let (host, port) = (to.ip().to_string(), u32::from(to.port()));
            let opening = link.channel_open_direct_tcpip(host, port, "127.0.0.1", 0);
            if let Some(opened) = dropped.run_until_cancelled(opening).await {
                let _ = sender.send(opened.map(Channel::into_stream));
            }
        });
        match receiver.await {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(russh::Error::ChannelOpenFailure(ChannelOpenFailure::ConnectFailed))) => {
                Err(TunnelError::Refused)
            }
            Ok(Err(russh::Error::ChannelOpenFailure(_))) => Err(TunnelError::Forbidden),
            Ok(Err(_)) | Err(_) => Err(TunnelError::Broken),
        }
    }

    /// Whether the node's SSH server answers within `limit`.
    pub async fn answers(&self, limit: Duration) -> bool {
        let answer = node_time::timeout(limit, self.link.send_ping()).await;
        // A ping also returns when the connection ends.
        matches!(answer, Ok(Ok(()))) && !self.link.is_closed()
    }

    /// Whether new connections should use a new tunnel: this one has closed, or has too many connects that hang.
    pub fn is_spent(&self) -> bool {
        self.link.is_closed() || Arc::strong_count(&self.link) > MAX_PENDING
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}
