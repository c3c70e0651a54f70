//! A simulated host and the network outside it, made by the script `outside/outside`. Neither has a route anywhere
//! else, so a lab with a way out can run on the host without sending traffic beyond the test.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_testing::registry::Options;
use rustix::net::Shutdown;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::harness::check::{Result, eventually, expect};
use crate::harness::process::{Background, succeeds};

/// The address of the outside. Every name below `example.test` resolves to it.
pub const ADDRESS: &str = "203.0.113.1";

/// The address of the host, as the outside sees it.
pub const HOST_ADDRESS: &str = "203.0.113.2";

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/vmtests/outside/outside");

/// One of the two network namespaces.
#[derive(Debug, Clone, Copy)]
pub enum Side {
    /// The user's machine, where regent, kubectl and curl run.
    Host,
    /// The rest of the world, with a DNS server.
    Outside,
}

impl Side {
    const fn name(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Outside => "outside",
        }
    }
}

/// Both namespaces. They and their processes are removed when this is dropped or when this process exits.
pub struct Outside {
    holder: Child,
    directory: Utf8PathBuf,
}

impl Outside {
    /// Creates the namespaces and starts the DNS server.
    pub fn new() -> Result<Self> {
        let mut hold = Command::new(SCRIPT);
        hold.arg("hold")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut holder = hold.process_group(0).spawn()?;
        let mut said = String::new();
        BufReader::new(holder.stdout.take().ok_or("no pipe")?).read_line(&mut said)?;
        let directory = said.trim_end().into();
        let outside = Self { holder, directory };
        expect(said.starts_with('/'), "a host and its outside").map(|()| outside)
    }

    /// Returns a scratch directory. Its `resolv.conf` is the host's, and `dns.log` lists the DNS queries.
    pub fn directory(&self) -> &Utf8Path {
        &self.directory
    }

    /// Builds a command that runs a local binary on one side. It does not inherit this machine's proxy variables.
    pub fn command(&self, side: Side, program: &str) -> Command {
        command(&self.directory, side, program)
    }

    /// Starts a server that was built by [`command`](Self::command), and waits until it listens on a TCP port.
    pub fn serve(&self, side: Side, command: Command, port: u16) -> Result<Background> {
        let daemon = Background::start(command)?;
        eventually(|| {
            let mut sockets = self.command(side, "ss");
            sockets.args(["-Hltn", &format!("sport = {port}")]);
            expect(
                !succeeds(sockets)?.is_empty(),
                format_args!("a listener on port {port}: {}", daemon.printed()?),
            )
        })?;
        Ok(daemon)
    }

    /// Runs `work` on a thread in one side's network. The sockets that it opens stay in that network. Names are not
    /// resolved there.
    pub fn within<T: Send>(
        &self,
        side: Side,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> Result<T> {
        let namespace = File::open(self.namespace(side)?)?;
        let enter_and_work = || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            work()
        };
        let done = std::thread::scope(|scope| scope.spawn(enter_and_work).join());
        Ok(done.map_err(|_| "a thread panicked")??)
    }

    /// The options of a plain registry on one side.
    pub fn registry(&self, side: Side) -> Result<Options> {
        let namespace = Some(self.namespace(side)?.into());
        Ok(match side {
            Side::Host => Options {
                namespace,
                ..Options::default()
            },
            Side::Outside => Options {
                namespace,
                address: ADDRESS.parse()?,
                ..Options::default()
            },
        })
    }

    fn namespace(&self, side: Side) -> Result<String> {
        let pid = std::fs::read_to_string(self.directory.join(format!("{}.pid", side.name())))?;
        Ok(format!("/proc/{}/ns/net", pid.trim()))
    }

    /// Starts an HTTP server that answers every request with `body`. `address` is an IP address with a port.
    pub fn web(&self, side: Side, address: &str, body: &'static str) -> Result<Web> {
        let listener = self.within(side, || TcpListener::bind(address))?;
        let requests = Arc::default();
        let (accepting, seen) = (listener.try_clone()?, Arc::clone(&requests));
        let thread = std::thread::spawn(move || {
            for client in accepting.incoming().map_while(io::Result::ok) {
                // A client that fails notices that itself.
                let _ = answer(&client, body, &seen);
            }
        });
        Ok(Web {
            listener,
            requests,
            thread: Some(thread),
        })
    }

    /// Removes both namespaces. Fails if a process or a file is left.
    pub fn end(mut self) -> Result {
        let removed = self.holder.wait()?.success() && !self.directory.exists();
        expect(removed, "nothing is left of the host and its outside")
    }
}

impl Drop for Outside {
    fn drop(&mut self) {
        // `wait` closes the holder's standard input, which tells it to exit.
        let _ = self.holder.wait();
    }
}

/// Like [`Outside::command`], for the `Outside` that has this directory.
pub fn command(directory: &Utf8Path, side: Side, program: &str) -> Command {
    let mut command = Command::new(SCRIPT);
    command.args([side.name(), directory.as_str(), program]);
    command.stdin(Stdio::null());
    for name in ["http_proxy", "https_proxy", "all_proxy", "no_proxy"] {
        command.env_remove(name).env_remove(name.to_uppercase());
    }
    command
}

/// An HTTP server in this process. It stops when this is dropped.
pub struct Web {
    listener: TcpListener,
    requests: Arc<Mutex<Vec<String>>>,
    thread: Option<JoinHandle<()>>,
}

impl Web {
    /// Returns the request line and the headers of every connection so far.
    pub fn requests(&self) -> Vec<String> {
        let requests = self.requests.lock();
        requests.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Web {
    fn drop(&mut self) {
        // This makes the thread's `accept` fail.
        if rustix::net::shutdown(&self.listener, Shutdown::Both).is_ok() {
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}

fn answer(mut client: &TcpStream, body: &str, seen: &Mutex<Vec<String>>) -> io::Result<()> {
    client.set_read_timeout(Some(Duration::from_secs(10)))?;
    let lines = BufReader::new(client).lines().map_while(io::Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
    seen.push(head.join("\n"));
    let length = body.len();
    write!(
        client,
        "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
    )
}
