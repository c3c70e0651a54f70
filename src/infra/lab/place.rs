//! The location of a lab's nodes, and the route to them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::Command;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Install, MachineAddress, RemoteUri};
use regent_model::event::Events;
use regent_model::name::{LabId, NodeName};
use regent_model::plan::NodeKind;

use super::holder::{HOST, Holder, LAB};
use super::record::{Connection, Record};
use super::remote::{JumpHost, RemoteHost, Route, jump_host};
use super::{LabError, LabPaths};
use crate::host::mounts;

/// The part of a lab that a provider needs: where its nodes run and how to reach them. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LabLocation {
    pub(crate) paths: LabPaths,
    /// The lab's unique identifier.
    pub(crate) id: LabId,
    /// The lab's libvirt.
    pub(crate) uri: String,
    /// `None` for an external libvirt, whose nodes run in the host's namespaces.
    pub(crate) holder: Option<Holder>,
    /// The route to the nodes.
    pub(crate) route: Route,
    /// The server of each node that has one.
    pub(crate) machines: BTreeMap<NodeName, MachineAddress>,
    /// The adopted nodes among them.
    pub(crate) adopted: BTreeSet<NodeName>,
    /// The host nodes among them that regent installs.
    pub(crate) hosts: BTreeSet<NodeName>,
}

impl LabLocation {
    /// Returns a node's kind.
    pub fn kind(&self, node: &NodeName) -> NodeKind {
        NodeKind::of(
            self.machines.contains_key(node),
            self.adopted.contains(node),
            match self.hosts.contains(node) {
                true => Install::Host,
                false => Install::Container,
            },
        )
    }

    /// Returns a node's directory, as the lab's libvirt sees it.
    pub(crate) fn node(&self, node: &NodeName) -> Utf8PathBuf {
        match self.holder {
            Some(_) => Utf8PathBuf::from(LAB).join("nodes").join(node.as_str()),
            None => self.paths.node(node),
        }
    }

    /// Returns a path of the host, as the lab's libvirt sees it.
    pub(crate) fn host(&self, path: &Utf8Path) -> Utf8PathBuf {
        match self.holder {
            // Resolve symbolic links: in the lab they may lead to one of its private directories.
            Some(_) => {
                let path = path.canonicalize_utf8().unwrap_or_else(|_| path.to_owned());
                Utf8PathBuf::from(format!("{HOST}{path}"))
            }
            None => path.to_owned(),
        }
    }

    /// Returns the mount points in the mount namespace of the lab's libvirt.
    pub(crate) fn mounts(&self) -> io::Result<Vec<Utf8PathBuf>> {
        let process = self
            .holder
            .map_or_else(std::process::id, |holder| holder.0.pid);
        Ok(mounts::of(process)?
            .into_iter()
            .map(|mount| mount.point)
            .collect())
    }

    /// Returns a command that runs where the lab's libvirt runs.
    pub(crate) fn command(&self, program: &str) -> Command {
        match self.holder {
            Some(holder) => holder.command(program),
            None => Command::new(program),
        }
    }
}

impl Record {
    pub(super) fn place(&self, paths: &LabPaths, route: Route) -> LabLocation {
        self.connection.place(paths, &self.id, route)
    }
}

impl Connection {
    pub(super) fn place(&self, paths: &LabPaths, id: &LabId, route: Route) -> LabLocation {
        let holder = self.holder.map(Holder);
        // A driver's name is also its libvirt URI scheme.
        let driver = self.driver;
        let uri = match (&self.uri, holder) {
            (Some(uri), _) => route
                .host()
                .map_or_else(|| uri.clone(), |host| host.libvirt_uri()),
            (None, Some(holder)) => format!(
                "{driver}:///system?socket={}/libvirt-sock",
                holder.runtime_directory()
            ),
            (None, None) => format!("{driver}:///system"),
        };
        LabLocation {
            paths: paths.clone(),
            id: id.clone(),
            uri,
            holder,
            route,
            machines: self.machines.clone(),
            adopted: self.adopted.clone(),
            hosts: self.hosts.clone(),
        }
    }
}

/// Opens the route to a lab's nodes by logging in to their remote libvirt host or their jump host. The jump host is
/// skipped if no address needs forwarding.
pub(super) fn log_in(
    paths: &LabPaths,
    connection: &Connection,
    events: &Events,
) -> Result<Route, LabError> {
    let Connection {
        uri,
        reachable,
        machines,
        ..
    } = connection;
    // The URI was validated before it was recorded.
    let uri = uri.as_ref().and_then(|uri| uri.parse::<RemoteUri>().ok());
    if let Some(uri) = uri {
        let host = RemoteHost::log_in(&uri, reachable, paths.root(), events)?;
        return Ok(Route::Host(Arc::new(host)));
    }
    let jump = match reachable.is_empty() {
        true => None,
        false => jump_host(machines.values()),
    };
    let Some(jump) = jump else {
        return Ok(Route::Direct);
    };
    events.note(format!(
        "connecting to etcd and the API through the jump host {}, as `ssh` does",
        jump.host()
    ));
    let jump = JumpHost::log_in(jump, reachable, paths.root().as_std_path())?;
    Ok(Route::Jump(Arc::new(jump)))
}
