//! Jump hosts. If the user's `ssh` reaches servers through one, regent's other connections use it too.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddrV4;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use regent_model::config::MachineAddress;

use super::RemoteError;
use super::login::Login;
use super::loopback::LoopbackRelay;
use super::relay::Relay;
use super::shell::Session;
use super::tunnel::Tunnel;
use crate::host::user::User;

/// Finds the jump host through which `ssh` reaches these servers, if any. They share a network, so a jump host for one
/// reaches all.
pub(crate) fn jump_host<'a>(
    machines: impl IntoIterator<Item = &'a MachineAddress>,
) -> Option<Login> {
    let logins = machines.into_iter().map(Login::from);
    // Start all `ssh -G` processes before waiting for any.
    let children: Vec<_> = logins
        .filter_map(|login| Some((login.configuration().ok()?, login)))
        .collect();
    let outputs: Vec<_> = children
        .into_iter()
        .filter_map(|(child, login)| Some((child.wait_with_output().ok()?, login)))
        .collect();
    outputs
        .iter()
        .find_map(|(output, login)| login.jump(&String::from_utf8_lossy(&output.stdout)))
}

/// A connection to a jump host. It runs no commands, which the host may forbid.
#[derive(derive_more::Debug)]
#[debug("JumpHost")]
pub(crate) struct JumpHost {
    // Fields are dropped in this order.
    relay: Listeners,
    tunnel: Tunnel,
}

/// Where the forwarded addresses can be connected to.
enum Listeners {
    /// Under their own addresses, in a network namespace. That needs root.
    Namespace(Relay),
    Loopback {
        _relay: LoopbackRelay,
    },
}

impl JumpHost {
    /// Logs in, and makes the `reachable` addresses available in a new network namespace, or without root on local
    /// ports. The sockets go below `directory`.
    pub(crate) fn log_in(
        login: Login,
        reachable: &[SocketAddrV4],
        directory: &Path,
    ) -> Result<Self, RemoteError> {
        let tunnel = Tunnel::start(login, Session::None, reachable, None, directory)?;
        let relay = match User::current().is_root() {
            true => Listeners::Namespace(Relay::start(tunnel.nodes.clone())?),
            false => Listeners::Loopback {
                _relay: LoopbackRelay::start(&tunnel.nodes)
                    .map_err(RemoteError::relay("listening on 127.0.0.1"))?,
            },
        };
        Ok(Self { relay, tunnel })
    }

    /// The network namespace from which the nodes are reachable, unless they have local ports.
    pub(super) fn network(&self) -> Option<&File> {
        match &self.relay {
            Listeners::Namespace(relay) => Some(relay.namespace()),
            Listeners::Loopback { .. } => None,
        }
    }

    /// The sockets' directory, which is removed with the connection.
    pub(super) fn directory(&self) -> &Path {
        self.tunnel.sockets.path()
    }
}

/// Sent to a server that waits for the client to speak first. Even a TLS server answers it, with an error.
const PROBE_REQUEST: &[u8] = b"GET / HTTP/1.0\r\n\r\n";

/// Returns the addresses that send data through the jump host, either within `timeout` or within another `timeout`
/// after a probe request. A refused connection looks the same as a dead server from here, and does not count.
///
/// # Errors
/// When the login to the jump host fails.
pub(crate) fn heard(
    jump: Login,
    addresses: &[SocketAddrV4],
    timeout: Duration,
) -> Result<BTreeSet<SocketAddrV4>, RemoteError> {
    let tunnel = Tunnel::start(jump, Session::None, addresses, None, &std::env::temp_dir())?;
    Ok(std::thread::scope(|scope| {
        let probes = tunnel.nodes.iter().map(|(address, socket)| {
            let answer = scope.spawn(move || read_first_byte(socket.as_std_path(), timeout));
            (*address, answer)
        });
        let probes: Vec<_> = probes.collect();
        let heard = probes
            .into_iter()
            .filter_map(|(address, answer)| matches!(answer.join(), Ok(Ok(1))).then_some(address));
        heard.collect()
    }))
}

/// Reads the first byte from a forwarded socket. Returns 0 if the peer closes without sending any.
fn read_first_byte(socket: &Path, timeout: Duration) -> io::Result<usize> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(timeout))?;
    match stream.read(&mut [0]) {
        // Wait before probing: an SSH server speaks first, and objects to other protocols.
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            stream.write_all(PROBE_REQUEST)?;
            stream.read(&mut [0])
        }
        heard => heard,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    /// Whether a peer that handles its connection with `far` counts as answering.
    fn is_heard(far: impl FnOnce(UnixStream) + Send) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("far");
        let listener = UnixListener::bind(&socket).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(move || far(listener.accept().unwrap().0));
            matches!(read_first_byte(&socket, Duration::from_secs(2)), Ok(1))
        })
    }

    /// A running server without SSH must not count as lost.
    #[test]
    fn a_server_that_waits_for_a_request_is_detected() {
        let answer = |mut far: UnixStream, length: usize| {
            far.read_exact(&mut vec![0; length]).unwrap();
            far.write_all(b"word").unwrap();
        };
        assert!(is_heard(|far| answer(far, 0)));
        assert!(is_heard(|far| answer(far, PROBE_REQUEST.len())));
        assert!(!is_heard(drop), "refused");
        // This peer returns when the probe gives up.
        let silent = |mut far: UnixStream| drop(far.read_to_end(&mut Vec::new()));
        assert!(!is_heard(silent));
    }
}
