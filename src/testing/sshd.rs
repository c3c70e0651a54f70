//! An in-process SSH server for tests. The test decides how commands run.

use std::borrow::Cow;
use std::collections::HashMap;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use russh::keys::PrivateKey;
use russh::server::{self, Auth, Msg, Session, VerifiedPublicKey};
use russh::{
    Channel, ChannelId, ChannelMsg, ChannelOpenFailure, ChannelReadHalf, ChannelWriteHalf, kex,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

/// A command's exit status and output.
#[derive(Clone)]
pub struct Output {
    /// The exit status.
    pub status: u32,
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: Vec<u8>,
}

/// Maps a command line to its handler. For `None`, the channel closes without a status.
pub type Shell = Arc<dyn Fn(&str) -> Option<Work> + Send + Sync>;

/// The handler of a command.
pub enum Work {
    /// A process, with the standard streams that it is given.
    Process(Box<Command>),
    /// A function that starts once all input has arrived.
    Whole(Whole),
}

/// Maps a command's input to its output.
pub type Whole = Box<dyn FnOnce(Vec<u8>) -> BoxFuture<'static, Output> + Send>;

/// A running server. Dropping it closes its connections; commands that it has started keep running.
pub struct Sshd {
    _accepting: AbortOnDropHandle<()>,
    most_connections: Arc<AtomicUsize>,
}

impl Sshd {
    /// Accepts root with the authorized public key, and counts the commands that it starts.
    pub fn serve(
        listener: TcpListener,
        host_key: &str,
        authorized: &str,
        shell: Shell,
        commands: Arc<watch::Sender<usize>>,
    ) -> Self {
        let config = Arc::new(server::Config {
            keys: vec![PrivateKey::from_openssh(host_key).unwrap()],
            auth_rejection_time: Duration::ZERO,
            preferred: russh::Preferred {
                // The default key exchange costs more than the rest of a command.
                kex: Cow::Borrowed(&[kex::CURVE25519]),
                ..russh::Preferred::default()
            },
            ..server::Config::default()
        });
        let client: Arc<str> = authorized.into();
        let most_connections = Arc::new(AtomicUsize::new(0));
        let most = Arc::clone(&most_connections);
        let accepting = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                // As OpenSSH does: an answer in two parts would wait for the first to be acknowledged, 40 ms.
                stream.set_nodelay(true).unwrap();
                let connection = Connection {
                    client: Arc::clone(&client),
                    shell: Arc::clone(&shell),
                    commands: Arc::clone(&commands),
                    channels: HashMap::new(),
                };
                let config = Arc::clone(&config);
                connections.spawn(async move {
                    if let Ok(session) = server::run_stream(config, stream, connection).await {
                        let _ = session.await;
                    }
                });
                while connections.try_join_next().is_some() {}
                most.fetch_max(connections.len(), Ordering::Relaxed);
            }
        });
        Self {
            _accepting: AbortOnDropHandle::new(accepting),
            most_connections,
        }
    }

    /// The most connections that were open at the same time.
    pub fn most_connections(&self) -> usize {
        self.most_connections.load(Ordering::Relaxed)
    }
}

struct Connection {
    client: Arc<str>,
    shell: Shell,
    commands: Arc<watch::Sender<usize>>,
    channels: HashMap<ChannelId, Channel<Msg>>,
}

impl server::Handler for Connection {
    type Error = russh::Error;

    async fn auth_publickey(
        &mut self,
        user: &str,
        key: VerifiedPublicKey<'_>,
    ) -> Result<Auth, Self::Error> {
        let known = key.public_key.to_openssh().unwrap();
        Ok(
            if user == "root" && self.client.starts_with(known.trim_end()) {
                Auth::Accept
            } else {
                Auth::reject()
            },
        )
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: server::ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        self.channels.insert(channel.id(), channel);
        reply.accept().await;
        Ok(())
    }

    /// Forwards to loopback only, and forbids every other destination.
    async fn channel_open_direct_tcpip(
        &mut self,
        channel: Channel<Msg>,
        host: &str,
        port: u32,
        _: &str,
        _: u32,
        reply: server::ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), Self::Error> {
        if host != "127.0.0.1" {
            reply
                .reject(ChannelOpenFailure::AdministrativelyProhibited)
                .await;
            return Ok(());
        }
        match TcpStream::connect((host, port as u16)).await {
            Ok(mut stream) => {
                reply.accept().await;
                tokio::spawn(async move {
                    let mut channel = channel.into_stream();
                    let _ = tokio::io::copy_bidirectional(&mut channel, &mut stream).await;
                });
            }
            Err(_) => reply.reject(ChannelOpenFailure::ConnectFailed).await,
        }
        Ok(())
    }

    async fn exec_request(
        &mut self,
        id: ChannelId,
        line: &[u8],
        session: &mut Session,
    ) -> Result<(), Self::Error> {
        session.channel_success(id)?;
        let channel = self.channels.remove(&id).unwrap();
        let line = String::from_utf8(line.to_vec()).unwrap();
        tokio::spawn(run(channel, line, Arc::clone(&self.shell)));
        self.commands.send_modify(|count| *count += 1);
        Ok(())
    }
}

async fn run(channel: Channel<Msg>, line: String, shell: Shell) {
    let (read, write) = channel.split();
    match shell(&line) {
        None => write.close().await.unwrap(),
        Some(Work::Process(mut command)) => stream(&mut command, read, &write).await,
        Some(Work::Whole(work)) => {
            let input = all(read).await;
            let output = work(input).await;
            let _ = write.data_bytes(output.stdout).await;
            end(&write, output.stderr, output.status).await;
        }
    }
}

/// Reads a command's whole input.
async fn all(mut read: ChannelReadHalf) -> Vec<u8> {
    let mut input = Vec::new();
    loop {
        match read.wait().await {
            Some(ChannelMsg::Data { data }) => input.extend_from_slice(&data),
            None | Some(ChannelMsg::Eof | ChannelMsg::Close) => return input,
            Some(_) => {}
        }
    }
}

async fn stream(command: &mut Command, mut read: ChannelReadHalf, write: &ChannelWriteHalf<Msg>) {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    tokio::spawn(async move {
        let mut input = read.make_reader();
        let _ = tokio::io::copy(&mut input, &mut stdin).await;
        let _ = stdin.shutdown().await;
    });
    let mut stdout = child.stdout.take().unwrap();
    let mut stderr = child.stderr.take().unwrap();
    let _ = write.data(&mut stdout).await;
    let mut errors = Vec::new();
    stderr.read_to_end(&mut errors).await.unwrap();
    let status = child.wait().await.unwrap();
    end(write, errors, status.code().unwrap() as u32).await;
}

async fn end(write: &ChannelWriteHalf<Msg>, errors: Vec<u8>, status: u32) {
    let _ = write.extended_data_bytes(1, errors).await;
    // This order catches clients that stop reading at EOF.
    let _ = write.eof().await;
    let _ = write.exit_status(status).await;
    let _ = write.close().await;
}
