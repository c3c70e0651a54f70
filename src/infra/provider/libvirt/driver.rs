//! The interface for everything that differs between containers and virtual machines.

use std::fmt;
use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use jiff::Timestamp;
use regent_model::config;
use regent_model::file;
use regent_model::name::{ClusterName, NodeName};
use regent_model::plan::{NodePlan, Plan};

use super::connection::Libvirt;
use super::{Fault, NodeMedia, ProviderError, Result, Strength, host, lxc, qemu, remote};
use crate::host::process::ProcessId;
use crate::lab::LabLocation;

/// After a SIGKILL the kernel ends a node's processes in a few ms; more only if a disk hangs.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// A node as a driver sees it.
#[derive(Clone, Copy)]
pub(super) struct Guest<'a> {
    /// The lab's location.
    pub(super) place: &'a LabLocation,
    /// The libvirt that has its domain.
    pub(super) libvirt: &'a Libvirt,
    /// Its name.
    pub(super) node: &'a NodeName,
    /// Its domain's name.
    pub(super) domain: &'a str,
}

/// Whether a node's cable is plugged in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plug {
    /// The link is up.
    In,
    /// The node runs, but its link is down.
    Out,
}

/// Runs one kind of node. Every method blocks, and can be repeated after an interruption. The defaults are for
/// virtual machines.
pub(super) trait Driver: fmt::Debug + Send + Sync {
    /// Creates everything that the node's domain refers to, and returns the domain's XML.
    fn prepare(
        &self,
        guest: &Guest<'_>,
        plan: &Plan,
        node: &NodePlan,
        media: &NodeMedia,
    ) -> Result<String>;

    /// Prepares a restart: removes leftovers of the previous run, and remounts what a host reboot has unmounted. A VM
    /// needs neither.
    fn clear(&self, _: &Guest<'_>) -> Result<()> {
        Ok(())
    }

    /// Finds the process whose exit ends the node; libvirt may not know it yet. It runs on the node's host, which only
    /// the driver knows.
    fn find(&self, place: &LabLocation, domain: &str) -> Result<Option<ProcessId>>;

    /// Cuts a node's power: its peers get no packets, and its memory is lost. Returns the instant just before.
    ///
    /// For a VM, SIGKILL is enough, because its network stack dies with its memory. Taking the link down first would
    /// give it time to store what it has acknowledged. On a remote host the cut happens slightly after the returned
    /// instant.
    fn cut(&self, guest: &Guest<'_>, process: ProcessId) -> Result<Instant> {
        let before = Instant::now();
        self.kill(guest.node, guest.domain, process)?;
        Ok(before)
    }

    /// Kills a node while its network stays up.
    fn destroy(&self, guest: &Guest<'_>, process: ProcessId) -> Result<()> {
        guest.libvirt.destroy(guest.domain)?;
        self.kill(guest.node, guest.domain, process)
    }

    /// Kills the process, suspended or not, and waits until it is gone.
    fn kill(&self, node: &NodeName, domain: &str, process: ProcessId) -> Result<()>;

    /// Asks for an orderly shutdown, and does not wait for it.
    fn stop(&self, guest: &Guest<'_>, _: ProcessId) -> Result<()> {
        guest.libvirt.shut_down(guest.domain)
    }

    /// Kills what is left of a node that has no domain.
    fn end(&self, guest: &Guest<'_>) -> Result<()> {
        match self.find(guest.place, guest.domain)? {
            Some(process) => self.kill(guest.node, guest.domain, process),
            None => Ok(()),
        }
    }

    /// Removes the files of a node that has ended.
    fn remove(&self, guest: &Guest<'_>) -> Result<()> {
        let directory = guest.place.paths.node(guest.node);
        let node = guest.node.as_str();
        host::remove_if_exists(node, file::remove_directory, &directory)
    }

    /// Checks that a node's files can be kept after its removal.
    fn can_set_aside(&self, _: &NodeName) -> Result<()> {
        Ok(())
    }

    /// Moves a stopped node's files aside, and returns their new path if there are any.
    fn set_aside(&self, guest: &Guest<'_>) -> Result<Option<Utf8PathBuf>> {
        let (node, paths) = (guest.node, &guest.place.paths);
        let (from, to) = (paths.node(node), paths.set_aside(node, Timestamp::now()));
        if !from.exists() {
            return Ok(None);
        }
        let parent = to.parent().unwrap_or(&to);
        std::fs::create_dir_all(parent)
            .and_then(|()| std::fs::rename(&from, &to))
            .map_err(ProviderError::io(node, "setting aside", &from))?;
        Ok(Some(to))
    }

    /// Removes the files that an external libvirt keeps for a removed domain.
    fn remove_traces(&self, domain: &str) -> Result<()>;

    /// Removes the files that an external libvirt keeps for a removed cluster and its network.
    fn sweep(&self, _: &Libvirt, _: &ClusterName, network: &str) -> Result<()> {
        host::remove_network_traces(network)
    }

    /// Sets a running node's link up or down.
    fn plug(&self, guest: &Guest<'_>, plan: &Plan, state: Plug) -> Result<()> {
        qemu::plug(guest, plan, state)
    }

    /// How fully this driver supports a fault.
    fn strength(&self, fault: Fault) -> Strength {
        qemu::strength(fault)
    }

    /// The end of the node's console output, if it has a console.
    fn console(&self, guest: &Guest<'_>) -> Option<Vec<u8>>;
}

/// Returns the driver for a lab's location.
pub(super) fn of(driver: config::Driver, place: &LabLocation) -> Box<dyn Driver> {
    match (driver, place.route.host()) {
        (config::Driver::Lxc, _) => Box::new(lxc::Lxc),
        (config::Driver::Qemu, None) => Box::new(qemu::Qemu::default()),
        (config::Driver::Qemu, Some(host)) => Box::new(remote::RemoteQemu::new(host)),
    }
}

/// Kills a node's process and waits until it is gone. `release` removes what keeps it from dying.
pub(super) fn kill(
    node: &NodeName,
    process: ProcessId,
    release: impl Fn() -> std::io::Result<()>,
) -> Result<()> {
    let failed = |error| ProviderError::io(node, "killing", "its process")(error);
    process.kill().map_err(failed)?;
    match process
        .wait_released(KILL_TIMEOUT, release)
        .map_err(failed)?
    {
        true => Ok(()),
        false => Err(ProviderError::Unkillable {
            node: node.clone(),
            pid: process.pid,
        }),
    }
}

/// Returns the PID namespace in which the lab's libvirt starts nodes.
pub(super) fn namespace(place: &LabLocation) -> Option<String> {
    let daemon = place.holder.map(|holder| holder.0);
    daemon
        .or_else(|| ProcessId::of(std::process::id()))?
        .namespace("pid")
}
