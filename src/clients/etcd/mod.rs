//! regent's only etcd client. It calls each member's JSON gateway directly, so that the loss of one member does not
//! affect requests to the others.
//!
//! ```text
//! Identity ─▶ Client ─ members, status, remove, range, compact, … ─▶ Member, MemberStatus, KeyValue
//! ```

mod client;
#[cfg(test)]
mod tests;
mod wire;

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use serde::Serialize;

pub use client::{Client, EtcdError, Identity};

/// etcd's port for clients.
pub const PORT: u16 = regent_model::config::layout::ETCD_PORT;

/// etcd's port for peers.
pub const PEER_PORT: u16 = regent_model::config::layout::ETCD_PEER_PORT;

/// The alarm that etcd raises at its quota. It then refuses all writes.
pub const NO_SPACE: &str = "NOSPACE";

/// Returns the range of all keys below a path, which has no slash at its end.
pub fn below(path: &str) -> [String; 2] {
    // `0` follows `/` in ASCII, so it ends the range.
    [format!("{path}/"), format!("{path}0")]
}

/// An etcd member, as the cluster knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Its identifier.
    pub id: u64,
    /// Its name, which kubeadm makes the node's; empty until the member has started.
    pub name: String,
    /// Its peer URL; kubeadm gives each member one.
    pub peer: String,
    /// Whether it is a learner, without a vote.
    pub learner: bool,
}

impl Member {
    /// The member's client address, on the host of its peer URL.
    pub fn client_address(&self) -> Option<SocketAddr> {
        let peer: SocketAddrV4 = self.peer.strip_prefix("https://")?.parse().ok()?;
        Some(client_address(*peer.ip()))
    }
}

/// The members of a cluster, as one of them lists them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberList {
    /// The cluster's identifier.
    pub cluster: u64,
    /// Every member, including dead ones.
    pub members: Vec<Member>,
}

/// The status that a member reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Its identifier.
    pub id: u64,
    /// The identifier of its cluster. A member that was bootstrapped again by mistake has another.
    pub cluster: u64,
    /// The identifier of the leader that it follows; 0 for none.
    pub leader: u64,
    /// Its term.
    pub term: u64,
    /// The newest revision that it has applied.
    pub revision: u64,
    /// The newest entry of its log.
    pub raft_index: u64,
    /// Whether it is a learner.
    pub learner: bool,
    /// etcd's version.
    pub version: String,
    /// Alarms and other errors, in etcd's words.
    pub errors: Vec<String>,
    /// How large its database is on the disk, in bytes.
    pub size: u64,
}

/// A key as one member stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Vec<u8>,
    /// The value; empty where only keys were asked for.
    pub value: Vec<u8>,
    /// The revision that made it.
    pub create_revision: u64,
    /// The revision that wrote it last.
    pub mod_revision: u64,
    /// How often it was written.
    pub version: u64,
}

/// The consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Confirmed by a quorum. Fails without one.
    Linearizable,
    /// From the member's local state.
    Serializable,
}

/// The peer URL that kubeadm gives the member on the node of that address.
pub fn peer_url(address: Ipv4Addr) -> String {
    format!("https://{address}:{PEER_PORT}")
}

/// A shell command for a member's node that prints an unauthenticated etcd path, `/metrics` or `/readyz`. Its exit
/// status is that of curl. `path` is a constant, without quotes.
pub fn ask_on_node(path: &str) -> String {
    let script = include_str!("../scripts/get-etcd-metrics-path.sh");
    format!("(: get-etcd-metrics-path.sh; set -- '{path}'\n{script})")
}

/// The client address of the member on the node with this address.
pub fn client_address(address: Ipv4Addr) -> SocketAddr {
    SocketAddr::from((address, PORT))
}
