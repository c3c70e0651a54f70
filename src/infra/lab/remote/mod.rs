//! Routes to nodes that this host cannot reach directly: on a remote host or behind a jump host. A route ends with this
//! process.

mod error;
mod jump;
mod login;
mod loopback;
mod relay;
mod shell;
mod ssh;
#[cfg(test)]
pub(crate) mod test_server;
mod tunnel;

use std::collections::BTreeSet;
use std::fs::File;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::sync::Arc;

use camino::Utf8Path;
pub use error::RemoteError;
pub(crate) use jump::{JumpHost, heard, jump_host};
pub(crate) use login::Login;
use regent_model::config::RemoteUri;
use regent_model::event::Events;
use regent_model::plan::{NodeRole, Plan};
use relay::Relay;
pub(crate) use shell::{Session, Shell};
pub(crate) use ssh::{Ssh, SshOptions};
use tunnel::Tunnel;

/// The forwarded ports, other than etcd's: SSH, the API servers and their load balancer, and the kubelets. A user's
/// commands can reach only these too. `None` stands for the plan's API port.
const PORTS: [(Option<u16>, &[NodeRole]); 3] = {
    use NodeRole::{ControlPlane, Etcd, LoadBalancer, Worker};
    [
        (Some(22), &[LoadBalancer, Etcd, ControlPlane, Worker]),
        (None, &[LoadBalancer, ControlPlane]),
        (Some(10250), &[ControlPlane, Worker]),
    ]
};

/// Returns the sorted addresses to forward for these plans: nodes, etcd members and endpoints.
pub(super) fn reachable<'a>(plans: impl IntoIterator<Item = &'a Plan>) -> Vec<SocketAddrV4> {
    let mut all = BTreeSet::new();
    for plan in plans {
        for (port, roles) in PORTS {
            let port = port.unwrap_or(plan.layout.api_port);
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

/// The route from this host to the nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) enum Route {
    /// The nodes are local, or directly reachable.
    Direct,
    /// The nodes run in a remote host's libvirt.
    Host(Arc<RemoteHost>),
    /// The nodes' servers are behind a jump host.
    Jump(Arc<JumpHost>),
}

impl Route {
    /// The remote libvirt host, if any.
    pub(crate) fn host(&self) -> Option<&Arc<RemoteHost>> {
        match self {
            Self::Host(host) => Some(host),
            Self::Direct | Self::Jump(_) => None,
        }
    }

    /// The network namespace from which the nodes are reachable. `None` means this process's own.
    pub(super) fn network(&self) -> Option<&File> {
        match self {
            Self::Direct => None,
            Self::Host(host) => host.relay.as_ref().map(Relay::namespace),
            Self::Jump(jump) => jump.network(),
        }
    }

    /// If the nodes are reached through local ports: a private directory that lasts as long as they do.
    pub(super) fn forwarded(&self) -> Option<&Path> {
        match self {
            Self::Jump(jump) if jump.network().is_none() => Some(jump.directory()),
            Self::Jump(_) | Self::Direct | Self::Host(_) => None,
        }
    }
}

/// A connection to a remote libvirt host, as root.
#[derive(derive_more::Debug)]
#[debug("RemoteHost({uri})")]
pub(crate) struct RemoteHost {
    uri: RemoteUri,
    /// Receives the progress of slow operations on the host.
    events: Events,
    // Fields are dropped in this order.
    relay: Option<Relay>,
    tunnel: Tunnel,
}

impl RemoteHost {
    /// Logs in, and makes the `reachable` addresses available in a new network namespace. The sockets go in a new
    /// directory below `directory`.
    pub(crate) fn log_in(
        uri: &RemoteUri,
        reachable: &[SocketAddrV4],
        directory: &Utf8Path,
        events: &Events,
    ) -> Result<Self, RemoteError> {
        let libvirt = uri.socket().to_string();
        let (login, directory) = (Login::from(uri), directory.as_std_path());
        let tunnel = Tunnel::start(login, Session::User, reachable, Some(libvirt), directory)?;
        let uid = tunnel.ssh.run("checking the SSH user", "id -u")?;
        if uid.trim() != "0" {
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

    /// The libvirt URI as the user wrote it.
    pub(crate) fn uri(&self) -> &RemoteUri {
        &self.uri
    }

    /// The libvirt URI for this process, which uses the existing `ssh`. An `ssh` that libvirt started would die of a
    /// Ctrl-C meant for regent.
    pub(crate) fn libvirt_uri(&self) -> String {
        format!("qemu:///system?socket={}", self.tunnel.libvirt)
    }

    /// Receives the progress of slow operations on the host.
    pub(crate) fn events(&self) -> &Events {
        &self.events
    }

    /// Runs a script on the host with `sh`, and returns its output. The script must hold no secret.
    pub(crate) fn run(&self, doing: &'static str, script: &str) -> Result<String, RemoteError> {
        self.tunnel.ssh.run(doing, script)
    }
}

/// The path by which other processes find an open file of this one.
pub(super) fn descriptor(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

#[cfg(test)]
mod tests {
    use regent_model::config::Driver;
    use regent_model::fixture::spec;
    use regent_model::plan::derive::{self, ReferencedFiles};

    use super::*;

    #[test]
    fn a_node_is_reached_where_it_listens() {
        let mut spec = spec(1, 1);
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
        // Departing nodes stay reachable, and so does an external etcd.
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
