//! Nodes that this machine does not reach by itself, on another host or behind a jump host: a way there. Nothing of it outlives this process.

mod error;
mod jump;
mod login;
mod relay;
mod shell;
mod ssh;
#[cfg(test)]
pub(crate) mod test_server;
mod tunnel;

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;

use camino::Utf8Path;

use crate::config::RemoteUri;
use crate::config::layout::API_PORT;
use crate::event::Events;
use crate::plan::{NodeRole, Plan};
pub use error::RemoteError;
pub(crate) use jump::{JumpHost, heard, jump_host};
pub(crate) use login::Login;
use relay::Relay;
pub(crate) use shell::{Session, Shell};
pub(crate) use ssh::{Ssh, SshOptions};
use tunnel::Tunnel;

/// What this machine connects to on nodes, besides etcd's members: regent itself by SSH, to the API servers and their balancer, and to
/// kubelets; a user to what they like, as far as it is one of these.
const PORTS: [(u16, &[NodeRole]); 3] = {
    use NodeRole::{ControlPlane, Etcd, LoadBalancer, Worker};
    [
        (22, &[LoadBalancer, Etcd, ControlPlane, Worker]),
        (API_PORT, &[LoadBalancer, ControlPlane]),
        (10250, &[ControlPlane, Worker]),
    ]
};

/// Returns the addresses and ports of some plans' nodes, etcds and endpoints that can be reached from this machine, in order.
pub(super) fn reachable<'a>(plans: impl IntoIterator<Item = &'a Plan>) -> Vec<SocketAddrV4> {
    let mut all = BTreeSet::new();
    for plan in plans {
        for (port, roles) in PORTS {
            let nodes = plan.nodes.iter().filter(|node| roles.contains(&node.role));
            all.extend(nodes.map(|node| SocketAddrV4::new(node.address, port)));
        }
        let members = plan.members().into_iter();
        all.extend(members.filter_map(|(_, member)| match member {
            SocketAddr::V4(member) => Some(member),
            SocketAddr::V6(_) => None,
        }));
        all.insert(plan.endpoint());
    }
    all.into_iter().collect()
}

/// What leads from here to nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) enum Route {
    /// They are here, or this machine reaches them by itself.
    Direct,
    /// They are in another host's libvirt.
    Host(Arc<RemoteHost>),
    /// The user's `ssh` gets to their machines through a jump host.
    Jump(Arc<JumpHost>),
}

impl Route {
    /// The host whose libvirt has them.
    pub(crate) fn host(&self) -> Option<&Arc<RemoteHost>> {
        match self {
            Self::Host(host) => Some(host),
            Self::Direct | Self::Jump(_) => None,
        }
    }

    /// The network in which they answer; none for this process's own.
    pub(super) fn network(&self) -> Option<&File> {
        match self {
            Self::Direct => None,
            Self::Host(host) => host.relay.as_ref().map(Relay::namespace),
            Self::Jump(jump) => Some(jump.network()),
        }
    }
}

/// Another host, logged in to as root.
pub(crate) struct RemoteHost {
    uri: RemoteUri,
    /// Who is told of what takes its time there.
    events: Events,
    // In the order in which they end.
    relay: Option<Relay>,
    tunnel: Tunnel,
}

impl RemoteHost {
    /// Logs in. What is `reachable` answers in a network of its own from then on. This process's sockets go to a directory of their own
    /// below `directory`.
    pub(crate) fn log_in(
        uri: &RemoteUri,
        reachable: &[SocketAddrV4],
        directory: &Utf8Path,
        events: &Events,
    ) -> Result<Self, RemoteError> {
        let libvirt = uri.socket().to_string();
        let (login, directory) = (Login::from(uri), directory.as_std_path());
        let tunnel = Tunnel::start(login, Session::User, reachable, Some(libvirt), directory)?;
        let who = tunnel.ssh.run("checking the SSH user", "id -u")?;
        if who.trim() != "0" {
            let host = uri.host().to_owned();
            return Err(RemoteError::NotRoot { host });
        }
        let relay = match tunnel.nodes.is_empty() {
            true => None,
            false => Some(Relay::start(tunnel.nodes.clone())?),
        };
        Ok(Self {
            uri: uri.clone(),
            events: events.clone(),
            relay,
            tunnel,
        })
    }

    /// The URI of the libvirt there, as its user wrote it.
    pub(crate) fn uri(&self) -> &RemoteUri {
        &self.uri
    }

    /// The URI by which this process reaches it: through the `ssh` that is there anyway. One that libvirt started would
    /// die of a Ctrl-C that is meant for regent.
    pub(crate) fn libvirt_uri(&self) -> String {
        format!("qemu:///system?socket={}", self.tunnel.libvirt)
    }

    /// Who is told of what takes its time there.
    pub(crate) fn events(&self) -> &Events {
        &self.events
    }

    /// Runs a script there with `sh`; what it said. Nothing secret may stand in it.
    pub(crate) fn run(&self, doing: &'static str, script: &str) -> Result<String, RemoteError> {
        self.tunnel.ssh.run(doing, script)
    }
}

impl fmt::Debug for RemoteHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RemoteHost({})", self.uri)
    }
}

/// The path by which other processes find an open file of this one.
pub(super) fn descriptor(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ClusterSpec, Driver};
    use crate::plan::derive::{self, ReferencedFiles};

    #[test]
    fn a_node_is_reached_where_it_listens() {
        let mut spec = ClusterSpec::new("demo".parse().unwrap());
        (spec.control_plane.count, spec.workers.count) = (1, 1);
        let plan = derive::plan(&spec, Driver::Qemu, ReferencedFiles::default());
        let found = |plans: &[&Plan]| -> Vec<String> {
            let all = reachable(plans.iter().copied());
            all.iter().map(ToString::to_string).collect()
        };
        let expected = [
            "198.18.0.10:6443",
            "198.18.0.11:22",
            "198.18.0.11:6443",
            "198.18.0.21:22",
            "198.18.0.21:2379",
            "198.18.0.21:6443",
            "198.18.0.21:10250",
            "198.18.0.31:22",
            "198.18.0.31:10250",
        ];
        assert_eq!(found(&[&plan]), expected);
        // Who is about to leave is asked until then, and so is an etcd that has no node.
        let before = plan.clone();
        spec.workers.count = 0;
        spec.etcd.external.endpoints = vec!["https://192.0.2.5:2379".parse().unwrap()];
        let plan = derive::plan(&spec, Driver::Qemu, ReferencedFiles::default());
        let both = found(&[&before, &plan]);
        assert!(
            both.contains(&"198.18.0.31:10250".to_owned())
                && both.contains(&"192.0.2.5:2379".to_owned())
        );
    }
}
