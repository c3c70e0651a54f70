//! The facts about one server.

use std::collections::BTreeSet;
use std::time::Duration;

use regent_model::config::Destination;

use super::Interface;

/// The facts about a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// The SSH destination.
    pub host: Destination,
    /// Its host name.
    pub name: String,
    /// Its distribution and version, `debian 13`.
    pub system: String,
    /// The CPU architecture, as `uname` prints it.
    pub architecture: String,
    /// The content of `/etc/machine-id`.
    pub id: String,
    /// The product UUID; empty if there is none.
    pub product: String,
    /// The number of CPUs.
    pub processors: u64,
    /// Its memory, in MiB.
    pub memory_mib: u64,
    /// The active swap devices.
    pub swaps: Vec<String>,
    /// The file system of `/sys/fs/cgroup`.
    pub cgroup: String,
    /// The time since the last boot.
    pub uptime: Duration,
    /// Whether an update requires a reboot.
    pub outdated: bool,
    /// The address at which its peers reach it, or else its source address.
    pub address: String,
    /// The interface with that address.
    pub interface: Option<Interface>,
    /// Whether one of its interfaces has that address.
    pub own: bool,
    /// Whether it has a default route.
    pub routed: bool,
    /// The MTU of that interface, in bytes.
    pub mtu: u64,
    /// The kernel modules that pods need, and that are neither loaded nor loadable.
    pub modules: Vec<String>,
    /// Whether IP forwarding is enabled.
    pub forwards: bool,
    /// Whether the firewall's default policy drops forwarded packets.
    pub drops: bool,
    /// The bridges with several ports whose traffic does not pass the firewall yet.
    pub unfiltered: Vec<String>,
    /// The nftables sets and maps that nft 1.0.6 cannot read.
    pub new_nft_sets: Vec<String>,
    /// The interfaces of other containers on the bridge that pods need.
    pub containers: Vec<String>,
    /// The version of its containerd, if it has one.
    pub containerd: Option<String>,
    /// Whether containerd's CRI plugin is enabled.
    pub cri: bool,
    /// The name servers, if all of them are local.
    pub resolver: Option<String>,
    /// Whether it resolves Kubernetes' image registry. Not tested if it pulls no images.
    pub resolves: bool,
    /// The Kubernetes ports that are already in use.
    pub ports: Vec<String>,
    /// The `ADDRESS PORT` of each listener that the check started for its peers.
    pub open: BTreeSet<String>,
    /// The paths that an earlier cluster has left.
    pub kubernetes: Vec<String>,
    /// The space that is left for `/var/lib`, in MiB.
    pub free_mib: u64,
    /// The 99th percentile of 100 small synced writes. On a slow disk, the slowest of those that finished in time.
    pub sync: Option<Duration>,
    /// A lower bound of the difference between its clock and this host's.
    pub skew: Duration,
    /// The peers that it cannot fully reach.
    pub lost: Vec<Peer>,
    /// The peers that answer no ping, so that the MTU was not tested.
    pub unpinged: Vec<String>,
    /// Whether this host, or the jump host, reaches the ports of etcd and the API on it.
    pub reached: bool,
}

impl Machine {
    /// Describes its cluster address and the interface that has it.
    pub fn place(&self) -> String {
        match &self.interface {
            Some(Interface { name, address }) => format!("{address} on {name}"),
            None => self.address.clone(),
        }
    }
}

/// A peer that a server cannot fully reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its address.
    pub address: String,
    /// The ports that time out, or that refuse connections although a process listens.
    pub ports: Vec<String>,
    /// Whether large packets get lost.
    pub packets: bool,
}
