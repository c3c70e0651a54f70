//! Where a lab's nodes live.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::Command;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};

use super::holder::{HOST, Holder, LAB};
use super::record::{Connection, Record};
use super::remote::{JumpHost, RemoteHost, Route, jump_host};
use super::{LabError, LabPaths};
use crate::config::{MachineAddress, RemoteUri};
use crate::event::Events;
use crate::infra::host::mounts;
use crate::name::{LabId, NodeName};
use crate::plan::NodeKind;

/// Where a lab's nodes live and how to get there: what a provider needs of a lab. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct LabLocation {
    pub(crate) paths: LabPaths,
    /// What tells the lab from every other.
    pub(crate) id: LabId,
    /// The lab's libvirt.
    pub(crate) uri: String,
    /// None in a libvirt that is not the lab's own: the nodes then live in the host's namespaces.
    pub(crate) holder: Option<Holder>,
    /// What leads to the nodes.
    pub(crate) route: Route,
    /// The machines that the nodes are on, where these exist.
    pub(crate) machines: BTreeMap<NodeName, MachineAddress>,
    /// Those of them that somebody else has set up as the node.
    pub(crate) adopted: BTreeSet<NodeName>,
}

impl LabLocation {
    /// Returns a node's kind.
    pub(crate) fn kind(&self, node: &NodeName) -> NodeKind {
        NodeKind::of(
            self.machines.contains_key(node),
            self.adopted.contains(node),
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
            // The lab has directories of its own where a link may lead.
            Some(_) => {
                let path = path.canonicalize_utf8().unwrap_or_else(|_| path.to_owned());
                Utf8PathBuf::from(format!("{HOST}{path}"))
            }
            None => path.to_owned(),
        }
    }

    /// Returns where something is mounted in the mount namespace of the lab's libvirt.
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
        // A driver's name is libvirt's word for it.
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
        }
    }
}

/// Finds the way to a lab's nodes: logs in to the host of their libvirt, where that is not this machine, or to the jump host before their
/// machines. Without anything to reach there, the latter is not needed.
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
    // What is on record was valid once.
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
