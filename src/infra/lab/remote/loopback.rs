//! Relays connections from ports on 127.0.0.1 to the Unix sockets that `ssh` forwards. It replaces the network
//! namespace for an ordinary user, and clients find the ports through [`regent_load::forwards`].

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener};
use std::thread::JoinHandle;

use camino::Utf8PathBuf;
use regent_load::forwards::Forwards;
use tokio_util::sync::CancellationToken;

use super::relay::accept;

/// A running relay. Dropping it closes its ports.
pub(super) struct LoopbackRelay {
    forwards: Option<Forwards>,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl LoopbackRelay {
    /// Listens on a free port for each address, and relays it to that address's socket.
    pub(super) fn start(sockets: &[(SocketAddrV4, Utf8PathBuf)]) -> io::Result<Self> {
        let (mut pairs, mut listeners) = (Vec::new(), Vec::new());
        for (remote, socket) in sockets {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            listener.set_nonblocking(true)?;
            pairs.push((SocketAddr::from(*remote), listener.local_addr()?));
            listeners.push((listener, socket.clone()));
        }
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        let entered = runtime.enter();
        for (listener, socket) in listeners {
            runtime.spawn(accept(tokio::net::TcpListener::from_std(listener)?, socket));
        }
        drop(entered);
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let thread = std::thread::Builder::new().name("regent-relay".to_owned());
        Ok(Self {
            thread: Some(thread.spawn(move || runtime.block_on(stopped))?),
            forwards: Some(Forwards::add(pairs)),
            stop,
        })
    }
}

impl Drop for LoopbackRelay {
    fn drop(&mut self) {
        // The ports must not be in the table once another process can have them.
        drop(self.forwards.take());
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpStream;
    use std::os::unix::net::UnixListener;

    use regent_load::forwards::{covers, route};

    use super::*;

    #[test]
    fn an_address_behind_a_jump_host_has_a_local_port_while_the_relay_runs() {
        let directory = tempfile::tempdir().unwrap();
        let socket = Utf8PathBuf::try_from(directory.path().join("far")).unwrap();
        let far = UnixListener::bind(&socket).unwrap();
        let remote: SocketAddrV4 = "203.0.113.47:6443".parse().unwrap();
        let relay = LoopbackRelay::start(&[(remote, socket)]).unwrap();
        let remote = SocketAddr::from(remote);
        let local = route(remote);
        assert!(local.ip().is_loopback() && covers(remote.ip()));

        let mut near = TcpStream::connect(local).unwrap();
        far.accept().unwrap().0.write_all(b"hello").unwrap();
        let mut heard = [0; 5];
        near.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, b"hello");

        drop(relay);
        assert!(route(remote) == remote && !covers(remote.ip()));
    }
}
