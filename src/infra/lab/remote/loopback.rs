//! Relays connections from ports on 127.0.0.1 to the Unix sockets that `ssh` forwards. It replaces the network
//! namespace for an ordinary user, and clients find the ports through [`regent_load::forwards`].

use std::io;
use std::net::{SocketAddr, SocketAddrV4};

use camino::Utf8PathBuf;
use regent_load::forwards::Forwards;

use super::relay::{RelayThread, relay};
use crate::host::user::PrivateListener;

/// A running relay. Dropping it closes its ports.
pub(super) struct LoopbackRelay {
    // Dropped first: the ports must not be in the table once another process can have them.
    _forwards: Forwards,
    _thread: RelayThread,
}

impl LoopbackRelay {
    /// Listens on a free port for each address, and relays this user's connections to that address's socket.
    pub(super) fn start(sockets: &[(SocketAddrV4, Utf8PathBuf)]) -> io::Result<Self> {
        let mut pairs = Vec::new();
        let listen = || {
            for (remote, socket) in sockets.iter().cloned() {
                let mut listener = PrivateListener::bind(0)?;
                pairs.push((SocketAddr::from(remote), listener.local_addr()?));
                tokio::spawn(async move {
                    loop {
                        relay(listener.accept().await, &socket).await;
                    }
                });
            }
            Ok(())
        };
        Ok(Self {
            _thread: RelayThread::start(listen)?,
            _forwards: Forwards::add(pairs),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpStream;
    use std::os::unix::net::UnixListener;

    use regent_load::forwards::{covers, route};
    use regent_testing::{TempDir, skipped};
    use rustix::thread::{Uid, set_thread_uid};

    use super::*;

    #[test]
    fn an_address_behind_a_jump_host_has_a_local_port_while_the_relay_runs() {
        let directory = TempDir::new();
        let socket = directory.join("far");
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

    #[test]
    fn another_user_of_this_machine_is_not_relayed() {
        const NOBODY: u32 = 65534;
        if skipped::without_root() {
            return;
        }
        let directory = TempDir::new();
        let socket = directory.join("far");
        let far = UnixListener::bind(&socket).unwrap();
        let remote: SocketAddrV4 = "203.0.113.48:6443".parse().unwrap();
        let _relay = LoopbackRelay::start(&[(remote, socket)]).unwrap();
        let local = route(remote.into());
        assert!(local.ip().is_loopback());
        let send = move |text: &[u8]| {
            let mut near = TcpStream::connect(local)?;
            near.write_all(text).map(|()| near)
        };
        let other_user = std::thread::spawn(move || {
            set_thread_uid(Uid::from_raw(NOBODY)).unwrap();
            // The kernel reports root as the owner of a socket that is closed already.
            drop(send(b"other"));
            send(b"other")
        });
        let _open = other_user.join().unwrap();

        let _own = send(b"owner").unwrap();
        let mut heard = [0; 5];
        far.accept().unwrap().0.read_exact(&mut heard).unwrap();
        assert_eq!(str::from_utf8(&heard), Ok("owner"));
    }
}
