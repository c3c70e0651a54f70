//! What a look shows of one machine.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Interface;
use crate::config::Destination;

/// What a machine has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    /// What `ssh` calls it.
    pub host: Destination,
    /// Its host name.
    pub name: String,
    /// Its distribution and version, `debian 13`.
    pub system: String,
    /// The kind of its processors, as `uname` calls it.
    pub architecture: String,
    /// What is in `/etc/machine-id`.
    pub id: String,
    /// Its mainboard's identifier; empty where it has none.
    pub product: String,
    /// How many processors it has.
    pub processors: u64,
    /// Its memory, in MiB.
    pub memory_mib: u64,
    /// Where it swaps.
    pub swaps: Vec<String>,
    /// The file system of `/sys/fs/cgroup`.
    pub cgroup: String,
    /// For how long it has run.
    pub uptime: Duration,
    /// Whether it waits for a boot since an update.
    pub outdated: bool,
    /// The address by which others know it, or else from which it speaks to them.
    pub address: String,
    /// The interface that has it.
    pub interface: Option<Interface>,
    /// Whether that is one of its own.
    pub own: bool,
    /// Whether it has a default route.
    pub routed: bool,
    /// The largest packet that it sends from there, in bytes.
    pub mtu: u64,
    /// The modules that pods need, and its kernel neither has nor can load.
    pub modules: Vec<String>,
    /// Whether it hands on packets that are for others.
    pub forwards: bool,
    /// Whether its firewall drops what it hands on, unless a rule says otherwise.
    pub drops: bool,
    /// Its bridges with several ports, where what passes a bridge does not meet that firewall yet.
    pub unfiltered: Vec<String>,
    /// The links of somebody's containers on the bridge that pods are to have.
    pub containers: Vec<String>,
    /// The version of its containerd, if it has one.
    pub containerd: Option<String>,
    /// Whether that lets kubelet ask it for containers.
    pub cri: bool,
    /// Its name servers, if all of them are the machine itself.
    pub resolver: Option<String>,
    /// Whether it finds out the address of Kubernetes' images. Who needs none does not ask.
    pub resolves: bool,
    /// Kubernetes' ports on which somebody listens.
    pub ports: Vec<String>,
    /// Its address and port, for each on which it listened for others to try.
    pub open: BTreeSet<String>,
    /// What an earlier cluster has left.
    pub kubernetes: Vec<String>,
    /// The space that is left for `/var/lib`, in MiB.
    pub free_mib: u64,
    /// 99 of 100 small writes are on its disk by then; where it did not take a hundred in a while, all that it took.
    pub sync: Option<Duration>,
    /// By how much its clock and this machine's differ at the least.
    pub skew: Duration,
    /// Others that it does not reach as it must.
    pub lost: Vec<Peer>,
    /// The addresses of those that answer no ping of its own, so that no large packet was tried.
    pub unpinged: Vec<String>,
    /// Whether this machine reaches etcd and the API there, or the jump host does by which `ssh` gets there.
    pub reached: bool,
}

impl Machine {
    /// Its address in the cluster, and which interface has that.
    pub fn place(&self) -> String {
        match &self.interface {
            Some(Interface { name, address }) => format!("{address} on {name}"),
            None => self.address.clone(),
        }
    }
}

/// How another machine is out of reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its address.
    pub address: String,
    /// The ports on which nobody is heard, though somebody listens or nothing at all is said.
    pub ports: Vec<String>,
    /// Whether large packets get lost.
    pub packets: bool,
}
