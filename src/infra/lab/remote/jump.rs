//! A jump host, by which the user's `ssh` gets to servers. Whatever else regent asks of them goes that way too.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddrV4;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use super::RemoteError;
use super::login::Login;
use super::relay::Relay;
use super::shell::Session;
use super::tunnel::Tunnel;
use crate::config::MachineAddress;

/// Finds the jump host by which the user's `ssh` gets to machines; none where it goes straight to all of them. They share a network, so
/// whoever leads to one of them reaches the others.
pub(crate) fn jump_host<'a>(
    machines: impl IntoIterator<Item = &'a MachineAddress>,
) -> Option<Login> {
    let logins = machines.into_iter().map(Login::from);
    // All at the same time.
    let asked: Vec<_> = logins
        .filter_map(|login| Some((login.configuration().ok()?, login)))
        .collect();
    let said = asked
        .into_iter()
        .filter_map(|(asked, login)| Some((asked.wait_with_output().ok()?, login)));
    let said: Vec<_> = said.collect();
    said.iter()
        .find_map(|(said, login)| login.jump(&String::from_utf8_lossy(&said.stdout)))
}

/// A jump host that is logged in to. Nothing is run there: it may let nobody do that.
pub(crate) struct JumpHost {
    // In the order in which they end.
    relay: Relay,
    _tunnel: Tunnel,
}

impl JumpHost {
    /// Logs in. What is `reachable` answers in a network of its own from then on. This process's sockets go below `directory`.
    pub(crate) fn log_in(
        login: Login,
        reachable: &[SocketAddrV4],
        directory: &Path,
    ) -> Result<Self, RemoteError> {
        let tunnel = Tunnel::start(login, Session::None, reachable, None, directory)?;
        Ok(Self {
            relay: Relay::start(tunnel.nodes.clone())?,
            _tunnel: tunnel,
        })
    }

    /// The network in which the nodes answer.
    pub(super) fn network(&self) -> &File {
        self.relay.namespace()
    }
}

impl fmt::Debug for JumpHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JumpHost")
    }
}

/// What is asked of who waits for that. It need not be understood: a server that wants TLS answers that it does.
const PROBE_REQUEST: &[u8] = b"GET / HTTP/1.0\r\n\r\n";

/// Returns those of some addresses at which somebody has a word to say to whoever comes through a jump host: by itself within `timeout`, or
/// else within as much again, once it is asked. Who refuses is not among them: from here that is as if nobody were there.
///
/// # Errors
/// When it cannot be logged in to.
pub(crate) fn heard(
    jump: Login,
    addresses: &[SocketAddrV4],
    timeout: Duration,
) -> Result<BTreeSet<SocketAddrV4>, RemoteError> {
    let tunnel = Tunnel::start(jump, Session::None, addresses, None, &std::env::temp_dir())?;
    Ok(std::thread::scope(|scope| {
        let asked = tunnel.nodes.iter().map(|(address, socket)| {
            let answer = scope.spawn(move || read_first_byte(socket.as_std_path(), timeout));
            (*address, answer)
        });
        let asked: Vec<_> = asked.collect();
        let heard = asked
            .into_iter()
            .filter_map(|(address, answer)| matches!(answer.join(), Ok(Ok(1))).then_some(address));
        heard.collect()
    }))
}

/// Reads the first byte that comes from a socket of `ssh`'s; 0: whoever is there ends the connection without one.
fn read_first_byte(socket: &Path, timeout: Duration) -> io::Result<usize> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(timeout))?;
    match stream.read(&mut [0]) {
        // An SSH server speaks first, and minds whoever has another language.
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

    /// Whether somebody is heard who does this with a connection.
    fn is_heard(far: impl FnOnce(UnixStream) + Send) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("far");
        let listener = UnixListener::bind(&socket).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(move || far(listener.accept().unwrap().0));
            matches!(read_first_byte(&socket, Duration::from_secs(2)), Ok(1))
        })
    }

    /// A server that lives without SSH counted as gone.
    #[test]
    fn who_waits_to_be_asked_is_heard() {
        let answer = |mut far: UnixStream, asked: usize| {
            far.read_exact(&mut vec![0; asked]).unwrap();
            far.write_all(b"word").unwrap();
        };
        assert!(is_heard(|far| answer(far, 0)));
        assert!(is_heard(|far| answer(far, PROBE_REQUEST.len())));
        assert!(!is_heard(drop), "refused");
        // It ends when it is given up.
        let silent = |mut far: UnixStream| drop(far.read_to_end(&mut Vec::new()));
        assert!(!is_heard(silent));
    }
}
