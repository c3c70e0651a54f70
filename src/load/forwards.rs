//! The local ports that stand for addresses behind a jump host, in a process that cannot have a network namespace.
//!
//! The table belongs to the process, and is empty unless an ordinary user reaches servers through a jump host. Every
//! client of a cluster asks it where to connect.

use std::net::{IpAddr, SocketAddr};
use std::sync::{PoisonError, RwLock};

/// Pairs of remote and local address, oldest first.
static TABLE: RwLock<Vec<(SocketAddr, SocketAddr)>> = RwLock::new(Vec::new());

/// Entries of the table. Dropping it removes them.
#[derive(Debug)]
pub struct Forwards(Vec<(SocketAddr, SocketAddr)>);

impl Forwards {
    /// Adds pairs of remote and local address. An earlier entry for the same remote address takes precedence.
    pub fn add(pairs: Vec<(SocketAddr, SocketAddr)>) -> Self {
        let mut table = TABLE.write().unwrap_or_else(PoisonError::into_inner);
        table.extend(&pairs);
        Self(pairs)
    }
}

impl Drop for Forwards {
    fn drop(&mut self) {
        let mut table = TABLE.write().unwrap_or_else(PoisonError::into_inner);
        table.retain(|pair| !self.0.contains(pair));
    }
}

/// Returns the address to connect to for `remote`: its local port if it has one, and else itself.
pub fn route(remote: SocketAddr) -> SocketAddr {
    let table = TABLE.read().unwrap_or_else(PoisonError::into_inner);
    let found = table.iter().find(|(known, _)| *known == remote);
    found.map_or(remote, |(_, local)| *local)
}

/// Whether a host is reached only through forwarded ports.
pub fn covers(host: IpAddr) -> bool {
    let table = TABLE.read().unwrap_or_else(PoisonError::into_inner);
    table.iter().any(|(remote, _)| remote.ip() == host)
}
