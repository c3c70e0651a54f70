//! A TCP relay that listens in one network namespace and connects in another.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use futures::stream::{FuturesUnordered, StreamExt as _};
use rustix::net::sockopt;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::{READY, log, read_config};
use crate::host::network;

/// The relay's name as an argument of `regent lab-service`.
pub const KIND: &str = "relay";

/// The time that one connection attempt gets before the next one starts next to it.
const STAGGER: Duration = Duration::from_millis(100);

/// The time after which a client is disconnected if no target has answered.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A node without power sends no FIN or RST. Keepalive probes end its connections after about five seconds.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_PROBES: u32 = 4;

const BUFFER_SIZE: usize = 32 << 10;

/// A relay's configuration. A namespace of `None` is the host's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Relay {
    pub(crate) listen: SocketAddr,
    pub(crate) listen_in: Option<Utf8PathBuf>,
    /// Each connection goes to the first of these that answers.
    pub(crate) targets: Vec<SocketAddr>,
    pub(crate) connect_in: Option<Utf8PathBuf>,
}

/// Runs the relay that the file describes. Returns only if it cannot start.
pub fn run(config: &Utf8Path) -> io::Result<()> {
    let relay: Relay = read_config(config)?;
    let namespaces = [&relay.listen_in, &relay.connect_in].map(Option::as_deref);
    let connect = || first_to_answer(relay.targets.iter().copied().map(TcpStream::connect));
    run_in(relay.listen, namespaces, async |listener| {
        serve(listener, connect).await;
    })
}

/// Listens on `address` in the first namespace, moves this thread into the second, reports readiness and runs `work`.
pub(crate) fn run_in(
    address: SocketAddr,
    [listen_in, connect_in]: [Option<&Utf8Path>; 2],
    work: impl AsyncFnOnce(TcpListener),
) -> io::Result<()> {
    let enter = |namespace: Option<&Utf8Path>| match namespace {
        Some(path) => network::enter(&File::open(path)?),
        None => network::leave_namespace(),
    };
    // Each connection takes two descriptors, and the usual soft limit is 1024.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(async {
        enter(listen_in)?;
        let listener = TcpListener::bind(address).await.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))
        })?;
        enter(connect_in)?;
        log(READY);
        work(listener).await;
        Ok(())
    })
}

/// Relays each client to a connection from `connect`, forever. An error is logged once until it changes.
pub(crate) async fn serve<F>(listener: TcpListener, connect: impl Fn() -> F)
where
    F: Future<Output = io::Result<TcpStream>>,
{
    let mut connecting = FuturesUnordered::new();
    let mut last_error = String::new();
    loop {
        let error = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => {
                    let target = connect();
                    connecting.push(async { (client, target.await) });
                    continue;
                }
                Err(error) => {
                    // Descriptors have run out, until a connection ends.
                    sleep(STAGGER).await;
                    error
                }
            },
            Some((client, target)) = connecting.next() => match target {
                Ok(target) => {
                    tokio::spawn(join(client, target));
                    continue;
                }
                Err(error) => {
                    reset(client);
                    error
                }
            },
        };
        if error.to_string() != last_error {
            last_error = error.to_string();
            log(format_args!("{} {error}", jiff::Timestamp::now()));
        }
    }
}

/// Starts the attempts one after another without waiting long for any, and returns the first connection.
pub(crate) async fn first_to_answer<F>(
    mut attempts: impl Iterator<Item = F>,
) -> io::Result<TcpStream>
where
    F: Future<Output = io::Result<TcpStream>>,
{
    let race = async {
        let mut running = FuturesUnordered::new();
        let mut last = io::Error::other("there is nothing to connect to");
        loop {
            running.extend(attempts.next());
            match timeout(STAGGER, running.next()).await {
                Ok(Some(Ok(stream))) => return Ok(stream),
                Ok(Some(Err(error))) => last = error,
                Ok(None) => return Err(last),
                Err(_) => {}
            }
        }
    };
    timeout(CONNECT_TIMEOUT, race).await?
}

/// Copies both ways until both sides have closed. If one side fails, the other gets an RST, so that it does not take a
/// truncated stream for a complete one.
async fn join(mut client: TcpStream, mut target: TcpStream) {
    for stream in [&client, &target] {
        // The connection works without these options.
        let _ = stream.set_nodelay(true);
    }
    let _ = detect_silence(&target);
    let copied = copy_bidirectional_with_sizes(&mut client, &mut target, BUFFER_SIZE, BUFFER_SIZE);
    if copied.await.is_err() {
        reset(client);
        reset(target);
    }
}

fn detect_silence(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

fn reset(stream: TcpStream) {
    let _ = sockopt::set_socket_linger(&stream, Some(Duration::ZERO));
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn listener() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    #[tokio::test]
    async fn silent_and_refusing_targets_are_skipped() {
        let (_server, address) = listener().await;
        let attempts = [
            std::future::pending().boxed(),
            async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed(),
            TcpStream::connect(address).boxed(),
        ];
        let stream = first_to_answer(attempts.into_iter()).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), address);
    }

    #[tokio::test]
    async fn the_answer_arrives_after_the_client_has_closed_its_side() {
        let ((server, target), (front, address)) = (listener().await, listener().await);
        tokio::spawn(serve(front, move || TcpStream::connect(target)));
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(b"ping").await.unwrap();
        client.shutdown().await.unwrap();
        let (mut accepted, _) = server.accept().await.unwrap();
        let (mut request, mut answer) = (String::new(), String::new());
        accepted.read_to_string(&mut request).await.unwrap();
        accepted.write_all(b"pong").await.unwrap();
        drop(accepted);
        client.read_to_string(&mut answer).await.unwrap();
        assert_eq!([request, answer], ["ping", "pong"]);
    }

    #[tokio::test]
    async fn a_client_is_reset_if_no_target_answers() {
        let (front, address) = listener().await;
        let refused = || async { Err(io::ErrorKind::ConnectionRefused.into()) };
        tokio::spawn(serve(front, refused));
        let read = async { TcpStream::connect(address).await?.read_u8().await };
        let error = read.await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
}
