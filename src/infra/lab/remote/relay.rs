//! A network namespace that mirrors the nodes' addresses. Each connection to one is relayed to a Unix socket, which
//! `ssh` forwards to the node.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use tokio::io::{AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio_util::sync::CancellationToken;

use super::RemoteError;
use crate::host::network;
use crate::host::process::ProcessId;
use crate::lab::holder::first_line;

/// Sets up the namespace, and holds it until standard input closes.
const SCRIPT: &str = include_str!("../../scripts/relay-namespace.sh");

/// Creating the namespace takes 10 ms; the rest is for a busy host.
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(10);

/// A running relay. Dropping it stops it, and frees the namespace unless a thread is still in it.
pub(super) struct Relay {
    // Fields are dropped in this order.
    _thread: RelayThread,
    namespace: File,
}

impl Relay {
    /// Listens on these addresses in a new network namespace, and relays each to its socket.
    pub(super) fn start(forwards: Vec<(SocketAddrV4, Utf8PathBuf)>) -> Result<Self, RemoteError> {
        let addresses = forwards.iter().map(|(address, _)| *address.ip());
        let namespace = namespace(&addresses.collect())
            .map_err(RemoteError::relay("creating a network namespace"))?;
        let listen = |(address, socket)| Ok((std::net::TcpListener::bind(address)?, socket));
        let listeners = network::inside(&namespace, || forwards.into_iter().map(listen).collect())
            .map_err(RemoteError::relay("listening in the nodes' network"))?;
        let _thread = RelayThread::start(|| spawn_all(listeners)).map_err(RemoteError::relay(
            "starting a thread for the nodes' network",
        ))?;
        Ok(Self { _thread, namespace })
    }

    /// The network namespace from which the nodes are reachable.
    pub(super) fn namespace(&self) -> &File {
        &self.namespace
    }
}

/// The thread that relays the connections of some listeners, each to its Unix socket. Dropping it closes them.
pub(super) struct RelayThread {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl RelayThread {
    /// Starts the thread, with the tasks that `listen` spawns.
    pub(super) fn start(listen: impl FnOnce() -> io::Result<()>) -> io::Result<Self> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        let entered = runtime.enter();
        listen()?;
        drop(entered);
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let thread = std::thread::Builder::new().name("regent-relay".to_owned());
        let thread = Some(thread.spawn(move || {
            // The caller may be in another relay's namespace, which this thread must not keep alive.
            let _ = network::leave_namespace();
            runtime.block_on(stopped);
        })?);
        Ok(Self { stop, thread })
    }
}

impl Drop for RelayThread {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Creates a network namespace with these addresses on its loopback interface. It lives as long as the file is open.
fn namespace(addresses: &BTreeSet<Ipv4Addr>) -> io::Result<File> {
    let mut child = Command::new("unshare")
        .args(["--net", "sh", "-euc", SCRIPT, "sh"])
        .args(addresses.iter().map(Ipv4Addr::to_string))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let first = child
        .stdout
        .take()
        .map(|output| first_line(output, NAMESPACE_TIMEOUT));
    let namespace = match first {
        Some(Ok(line)) if line == "ready" => ProcessId::of(child.id())
            .ok_or_else(|| io::ErrorKind::NotFound.into())
            .and_then(network::of),
        Some(Err(error)) => Err(error),
        _ => Err(io::Error::other("`unshare --net` or `ip` failed")),
    };
    // The script exits when its standard input closes.
    drop(child.stdin.take());
    if namespace.is_err() {
        let _ = child.kill();
    }
    child.wait()?;
    namespace
}

/// Relays the connections of each listener to its socket. Other users cannot enter the namespace of these listeners.
fn spawn_all(listeners: Vec<(std::net::TcpListener, Utf8PathBuf)>) -> io::Result<()> {
    for (listener, socket) in listeners {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        tokio::spawn(async move {
            loop {
                relay(listener.accept().await.map(|(near, _)| near), &socket).await;
            }
        });
    }
    Ok(())
}

/// Starts to relay an incoming connection. A failure affects only that connection.
pub(super) async fn relay(accepted: io::Result<TcpStream>, socket: &Utf8Path) {
    match accepted {
        Ok(near) => {
            let socket = socket.to_owned();
            tokio::spawn(async move { relay_connection(near, &socket).await });
        }
        // Probably out of file descriptors, which other connections may release.
        Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
    }
}

/// Relays one connection. If the node refuses it, it is reset here; if the node is silent, it stays silent.
async fn relay_connection(mut near: TcpStream, socket: &Utf8Path) {
    let carried = match UnixStream::connect(socket).await {
        Ok(mut far) => both_ways(&mut near, &mut far).await,
        // No `ssh` at the moment.
        Err(error) => Err(error),
    };
    if carried.is_err() {
        // Send a reset, so that the client fails at once.
        let _ = near.set_zero_linger();
    }
}

/// Copies both ways until both sides close. Fails if either breaks off, or if the far side sends nothing, which is how
/// `ssh` reports a refused connection.
async fn both_ways(near: &mut TcpStream, far: &mut UnixStream) -> io::Result<()> {
    // Small packets that wait for an answer must not be held back.
    near.set_nodelay(true)?;
    let (mut from_near, mut to_near) = near.split();
    let (mut from_far, mut to_far) = far.split();
    let upstream = async {
        copy(&mut from_near, &mut to_far).await?;
        to_far.shutdown().await
    };
    let downstream = async {
        match copy(&mut from_far, &mut to_near).await? {
            0 => Err(io::ErrorKind::ConnectionRefused.into()),
            _ => to_near.shutdown().await,
        }
    };
    tokio::try_join!(upstream, downstream).map(drop)
}

#[cfg(test)]
mod tests {
    use regent_testing::{TempDir, skipped};

    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::{Shutdown, TcpStream};
    use std::os::unix::net::UnixListener;
    use std::time::Instant;

    /// Relays one address to a socket that stands in for `ssh`, and connects from inside the namespace.
    fn within<T: Send>(
        far: impl FnOnce(UnixListener) + Send,
        near: impl FnOnce(TcpStream) -> T + Send,
    ) -> Option<T> {
        if skipped::without_root() {
            return None;
        }
        let directory = TempDir::new();
        let socket = directory.join("far");
        let listener = UnixListener::bind(&socket).unwrap();
        let address: SocketAddrV4 = "198.18.0.21:22".parse().unwrap();
        let relay = Relay::start(vec![(address, socket)]).unwrap();
        Some(std::thread::scope(|scope| {
            scope.spawn(move || far(listener));
            let near = scope.spawn(|| {
                network::enter(relay.namespace()).unwrap();
                // Other ports and addresses stay closed.
                let refused = TcpStream::connect("198.18.0.21:23").unwrap_err();
                assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
                TcpStream::connect("198.18.0.22:22").unwrap_err();
                let stream = TcpStream::connect(address).unwrap();
                stream
                    .set_read_timeout(Some(Duration::from_secs(10)))
                    .unwrap();
                near(stream)
            });
            near.join().unwrap()
        }))
    }

    /// `ssh` must reach a jump host from regent's original namespace, not from the relay's.
    #[test]
    fn a_thread_in_the_relay_can_work_in_the_original_namespace() {
        if skipped::without_root() {
            return;
        }
        let relay = Relay::start(Vec::new()).unwrap();
        let place = || std::fs::read_link("/proc/thread-self/ns/net");
        let home = place().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                network::enter(relay.namespace()).unwrap();
                let there = place().unwrap();
                assert_ne!(there, home);
                assert_eq!(network::outside(place).unwrap(), home);
                assert_eq!(place().unwrap(), there);
                network::leave_namespace().unwrap();
                assert_eq!(place().unwrap(), home);
            });
        });
    }

    #[test]
    fn data_is_relayed_both_ways() {
        let far = |listener: UnixListener| {
            let mut far = listener.accept().unwrap().0;
            let mut request = String::new();
            far.read_to_string(&mut request).unwrap();
            far.write_all(format!("{request} yourself").as_bytes())
                .unwrap();
        };
        let received = within(far, |mut near| {
            near.write_all(b"hello").unwrap();
            near.shutdown(Shutdown::Write).unwrap();
            let mut received = String::new();
            near.read_to_string(&mut received).unwrap();
            received
        });
        assert!(received.is_none_or(|received| received == "hello yourself"));
    }

    #[test]
    fn a_refused_connection_is_reset() {
        let far = |listener: UnixListener| drop(listener.accept().unwrap());
        let received = within(far, |mut near| near.read(&mut [0]).unwrap_err().kind());
        assert!(received.is_none_or(|kind| kind == io::ErrorKind::ConnectionReset));
        // No `ssh` listens on the socket.
        let received = within(drop, |mut near| near.read(&mut [0]).unwrap_err().kind());
        assert!(received.is_none_or(|kind| kind == io::ErrorKind::ConnectionReset));
    }

    #[test]
    fn a_silent_connection_stays_silent() {
        let far = |listener: UnixListener| {
            let (mut silent, _) = listener.accept().unwrap();
            // Until the other side has given up.
            let _ = silent.read_to_end(&mut Vec::new());
        };
        let waited = within(far, |mut near| {
            let begun = Instant::now();
            near.set_read_timeout(Some(Duration::from_millis(300)))
                .unwrap();
            let kind = near.read(&mut [0]).unwrap_err().kind();
            assert_eq!(kind, io::ErrorKind::WouldBlock);
            begun.elapsed()
        });
        assert!(waited.is_none_or(|waited| waited >= Duration::from_millis(300)));
    }
}
