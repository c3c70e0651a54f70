//! Tells which user has made a TCP connection on loopback. Every user of a host can connect to a port there.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};
use tokio::net::{TcpListener, TcpStream};

use super::User;

// From sock_diag(7).
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
const REQUEST_BYTES: u32 = 72;

/// A listener on loopback that accepts only the connections of this process's user, and of the one who ran `sudo`.
#[derive(Debug)]
pub struct PrivateListener {
    listener: TcpListener,
    /// Asks the kernel about one socket. Reading `/proc/net/tcp` would take milliseconds, which the probes would measure.
    diagnostics: OwnedFd,
}

/// The parts of the kernel's `inet_diag_msg` that tell who has a socket.
struct Socket {
    state: u8,
    user: User,
    /// 0 once its process has closed it. The kernel then reports root as its user.
    inode: u32,
}

impl PrivateListener {
    /// Listens on a port of 127.0.0.1, or on a free one for 0. It needs a runtime.
    ///
    /// # Errors
    /// Also if the kernel cannot tell who owns a socket.
    pub fn bind(port: u16) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, port))?;
        listener.set_nonblocking(true)?;
        let (family, flags) = (AddressFamily::NETLINK, SocketFlags::CLOEXEC);
        let private = Self {
            listener: TcpListener::from_std(listener)?,
            diagnostics: socket_with(family, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG))?,
        };
        match private.find(private.local_addr()?, ([0; 4], 0).into()) {
            Some(_) => Ok(private),
            None => Err(io::Error::other(
                "the kernel does not say who owns a connection; load the module tcp_diag",
            )),
        }
    }

    /// The address that it listens on.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Waits for a connection of the user, and resets all others.
    pub async fn accept(&mut self) -> io::Result<TcpStream> {
        loop {
            let (stream, client) = self.listener.accept().await?;
            let is_own = |socket: Socket| {
                let is_connection = socket.inode != 0 && socket.state != TCP_LISTEN;
                is_connection && [User::current(), User::caller()].contains(&socket.user)
            };
            if self.find(client, self.local_addr()?).is_some_and(is_own) {
                return Ok(stream);
            }
            let _ = stream.set_zero_linger();
        }
    }

    /// The socket at `local` that is connected to `remote`, or else one that listens at `local`.
    fn find(&self, local: SocketAddr, remote: SocketAddr) -> Option<Socket> {
        let (SocketAddr::V4(local), SocketAddr::V4(remote)) = (local, remote) else {
            return None;
        };
        let request: &[&[u8]] = &[
            // nlmsghdr, without a sequence number or a port
            &REQUEST_BYTES.to_ne_bytes(),
            &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
            &NLM_F_REQUEST.to_ne_bytes(),
            &[0; 8],
            // inet_diag_req_v2, for any state
            &[AF_INET, IPPROTO_TCP, 0, 0],
            &[0xff; 4],
            // inet_diag_sockid, for any interface and without a cookie
            &local.port().to_be_bytes(),
            &remote.port().to_be_bytes(),
            &local.ip().octets(),
            &[0; 12],
            &remote.ip().octets(),
            &[0; 12],
            &[0; 4],
            &[0xff; 8],
        ];
        send(&self.diagnostics, &request.concat(), SendFlags::empty()).ok()?;
        // The kernel has answered by the time `send` returns.
        let mut answer = [0; 512];
        recv(&self.diagnostics, &mut answer[..], RecvFlags::DONTWAIT).ok()?;
        let number = |at: usize| Some(u32::from_ne_bytes(*answer[at..].first_chunk()?));
        let socket = Socket {
            state: answer[17],
            user: User(number(80)?),
            inode: number(84)?,
        };
        (answer[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes()).then_some(socket)
    }
}
