//! Blocking operations on a lab's domains.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use camino::Utf8PathBuf;
use regent_model::config;
use regent_model::event::Events;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};
use tokio::sync::broadcast;

use super::connection::Libvirt;
use super::driver::{self, Driver, Guest, Plug};
use super::{
    DomainChange, DomainState, Fault, NodeMedia, ProviderError, Result, SLOW_DISK, Strength,
};
use crate::host::{cgroup, cpu_weight};
use crate::lab::LabLocation;

/// The state behind a connection to a lab's libvirt.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) place: LabLocation,
    /// The plan, extended by every node that the lab may have.
    pub(super) plan: Plan,
    pub(super) libvirt: Libvirt,
    pub(super) driver: Box<dyn Driver>,
    pub(super) changes: broadcast::Sender<DomainChange>,
    pub(super) events: Events,
    /// Serializes starts. Concurrent starts create libvirt's `machine` cgroup together, and if one fails, libvirt
    /// removes it with the others' still empty groups (virCgroupNewPartition in vircgroup.c). Seen once: `Unable to
    /// write to '…/cpuset/machine/lxc-104-vmtest-w2.libvirt-lxc/tasks'`.
    pub(super) starting: Mutex<()>,
}

impl Inner {
    pub(super) fn domain(&self, node: &NodeName) -> String {
        format!("{}-{node}", self.plan.cluster)
    }

    /// The domain's state. libvirt does not know of containers that [`suspend`](Self::suspend) has suspended by itself.
    pub(super) fn state(&self, domain: &str) -> Result<DomainState> {
        Ok(self.effective_state(domain, self.libvirt.state(domain)?))
    }

    pub(super) fn effective_state(&self, domain: &str, reported: DomainState) -> DomainState {
        match reported {
            DomainState::Running if self.is_frozen(domain) => DomainState::Paused,
            reported => reported,
        }
    }

    fn is_frozen(&self, domain: &str) -> bool {
        self.plan.driver == config::Driver::Lxc && cgroup::is_frozen(domain)
    }

    /// On cgroup v2, libvirt cannot suspend a container: `vircgroupv2.c` has no `setFreezerState`. regent then freezes
    /// the cgroup and broadcasts the change itself.
    fn suspend(&self, node: &NodeName, domain: &str) -> Result<()> {
        let frozen = match self.plan.driver {
            config::Driver::Lxc => cgroup::freeze(domain),
            config::Driver::Qemu => Ok(false),
        };
        match frozen.map_err(ProviderError::io(node, "suspending", domain))? {
            false => self.libvirt.suspend(domain),
            true => {
                DomainChange::broadcast(&self.changes, node, "suspended", DomainState::Paused);
                Ok(())
            }
        }
    }

    pub(super) fn resume(&self, node: &NodeName, domain: &str) -> Result<()> {
        if !self.is_frozen(domain) {
            self.forget_memory(node, domain)?;
            return self.libvirt.resume(domain);
        }
        let holder = self.place.holder.map(|holder| holder.0);
        let thawed = cgroup::of_container(domain, holder).and_then(|groups| cgroup::thaw(&groups));
        thawed.map_err(ProviderError::io(node, "resuming", domain))?;
        DomainChange::broadcast(&self.changes, node, "resumed", DomainState::Running);
        Ok(())
    }

    /// Defines and starts the node's domain. Returns true if it had to be started or resumed.
    pub(super) fn ensure(&self, node: &NodePlan, media: &NodeMedia) -> Result<bool> {
        match self.state(&node.domain)? {
            DomainState::Undefined => {}
            DomainState::Off => self.check_owner(&node.name)?,
            state @ (DomainState::Running | DomainState::Paused) => {
                // A running node may have its link down.
                self.heal(&node.name)?;
                return Ok(state == DomainState::Paused);
            }
        }
        let guest = self.guest(&node.name, &node.domain);
        let document = self.driver.prepare(&guest, &self.plan, node, media)?;
        self.libvirt.define(&node.domain, &document)?;
        self.driver.clear(&guest)?;
        self.start(&node.name, &node.domain)?;
        Ok(true)
    }

    fn start(&self, node: &NodeName, domain: &str) -> Result<()> {
        // Restores need no lock: a private libvirt puts VMs in no cgroups.
        if self.wake(node, domain)? {
            return Ok(());
        }
        let planned = self.plan.node(node);
        if let Some(planned) = planned {
            self.ensure_mounts(planned)?;
        }
        let alone = self.starting.lock().unwrap_or_else(PoisonError::into_inner);
        self.libvirt.start(domain)?;
        drop(alone);
        let is_container = self.plan.driver == config::Driver::Lxc;
        if let Some(planned) = planned.filter(|it| is_container && self.plan.cpu_weight(it) > 1) {
            cpu_weight::await_cgroup(domain);
            self.set_cpu_weight(planned);
        }
        Ok(())
    }

    /// Gives a running container its planned CPU weight. A failure costs only speed. A private libvirt puts virtual
    /// machines in no cgroups, so they have no weights.
    pub(super) fn set_cpu_weight(&self, node: &NodePlan) {
        if self.plan.driver != config::Driver::Lxc {
            return;
        }
        let holder = self.place.holder.map(|holder| holder.0);
        if let Err(error) = cpu_weight::set(&node.domain, holder, self.plan.cpu_weight(node)) {
            tracing::debug!("cannot set the CPU weight of {}: {error}", node.name);
        }
    }

    pub(super) fn remove(&self, node: &NodeName) -> Result<()> {
        let domain = self.domain(node);
        let guest = self.ended(node, &domain)?;
        self.driver.remove(&guest)
    }

    pub(super) fn set_aside(&self, node: &NodeName) -> Result<Option<Utf8PathBuf>> {
        self.driver.can_set_aside(node)?;
        let domain = self.domain(node);
        let guest = self.ended(node, &domain)?;
        self.driver.set_aside(&guest)
    }

    /// Removes a node's domain and processes, and keeps its files.
    fn ended<'a>(&'a self, node: &'a NodeName, domain: &'a str) -> Result<Guest<'a>> {
        let guest = self.guest(node, domain);
        if self.libvirt.state(domain)? != DomainState::Undefined {
            self.check_owner(node)?;
            remove_domain(&*self.driver, &guest)?;
        }
        self.driver.end(&guest)?;
        Ok(guest)
    }

    /// Applies the fault; returns the instant before it.
    pub(super) fn inject(&self, node: &NodeName, fault: Fault) -> Result<Instant> {
        if let Strength::Missing(why) = self.driver.strength(fault) {
            return Err(ProviderError::unsupported(node, fault, why));
        }
        let domain = self.domain(node);
        let state = self.state(&domain)?;
        let refused = ProviderError::in_state(fault.verb(), node, state);
        let process = self.driver.find(&self.place, &domain)?;
        let process = process.filter(|_| state.allows(fault)).ok_or(refused)?;
        self.check_owner(node)?;
        let guest = self.guest(node, &domain);
        let before = Instant::now();
        match fault {
            Fault::PowerCut => return self.driver.cut(&guest, process),
            Fault::Kill => self.driver.destroy(&guest, process)?,
            Fault::Stop => self.driver.stop(&guest, process)?,
            Fault::Pause => self.suspend(node, &domain)?,
            Fault::LinkDown => self.driver.plug(&guest, &self.plan, Plug::Out)?,
            Fault::Reset => self.libvirt.reset(&domain)?,
            Fault::SlowDisk => self.libvirt.throttle(&domain, SLOW_DISK)?,
        }
        Ok(before)
    }

    pub(super) fn heal(&self, node: &NodeName) -> Result<()> {
        let domain = self.domain(node);
        self.check_owner(node)?;
        match self.state(&domain)? {
            DomainState::Running => self.unimpair(node, &domain),
            DomainState::Paused => match self.resume(node, &domain) {
                // An interrupted command was saving the node's memory, and libvirt has just finished.
                Err(_) if self.state(&domain)? == DomainState::Off => self.heal(node),
                resumed => resumed.and_then(|()| self.unimpair(node, &domain)),
            },
            DomainState::Off => {
                self.driver.clear(&self.guest(node, &domain))?;
                self.start(node, &domain)
            }
            state @ DomainState::Undefined => Err(ProviderError::in_state("start", node, state)),
        }
    }

    /// Restores a running node's link and disk speed. A fresh start does that by itself.
    fn unimpair(&self, node: &NodeName, domain: &str) -> Result<()> {
        let guest = self.guest(node, domain);
        self.driver.plug(&guest, &self.plan, Plug::In)?;
        match self.driver.strength(Fault::SlowDisk) {
            Strength::Missing(_) => Ok(()),
            // 0 removes the limit.
            Strength::Full | Strength::Weaker(_) => self.libvirt.throttle(domain, 0),
        }
    }

    pub(super) fn guest<'a>(&'a self, node: &'a NodeName, domain: &'a str) -> Guest<'a> {
        Guest {
            place: &self.place,
            libvirt: &self.libvirt,
            node,
            domain,
        }
    }

    pub(super) fn check_owner(&self, node: &NodeName) -> Result<()> {
        let domain = self.domain(node);
        match self.libvirt.owner(&domain)? {
            Some(owner) if owner.lab.as_ref() == Some(&self.place.id) => Ok(()),
            _ => Err(ProviderError::Foreign {
                node: node.clone(),
                domain,
            }),
        }
    }
}

/// Checks that the libvirt at a URI accepts connections.
pub(crate) fn answers(uri: &str) -> Result<()> {
    Libvirt::open(uri).map(drop)
}

/// Removes the lab's domains and network from an external libvirt. Objects without the lab's tag stay, whatever their
/// names.
pub(crate) fn sweep(place: &LabLocation, driver: config::Driver) -> Result<()> {
    let cluster = place.paths.cluster();
    let driver = driver::of(driver, place);
    let libvirt = Libvirt::at(place)?;
    for (node, domain, _) in libvirt.of_lab(&place.id)? {
        let guest = Guest {
            place,
            libvirt: &libvirt,
            node: &node,
            domain: &domain,
        };
        remove_domain(&*driver, &guest)?;
    }
    let network = format!("regent-{cluster}");
    match libvirt.remove_network(&place.id, &network)? {
        true => driver.sweep(&libvirt, cluster, &network),
        false => Ok(()),
    }
}

fn remove_domain(driver: &dyn Driver, guest: &Guest<'_>) -> Result<()> {
    let Guest {
        place,
        libvirt,
        node,
        domain,
    } = *guest;
    // libvirt's own destroy takes two seconds for the same result.
    if let Some(process) = driver.find(place, domain)? {
        driver.kill(node, domain, process)?;
    }
    if libvirt.state(domain)?.is_active()
        && let Err(error) = libvirt.destroy(domain)
        && libvirt.state(domain)?.is_active()
    {
        // The domain did not stop by itself meanwhile.
        return Err(error);
    }
    if place.holder.is_none() {
        driver.remove_traces(domain)?;
    }
    // Last: a domain that is still defined is how an interrupted removal is found again.
    libvirt.undefine(domain)
}
