//! Saves and restores the memory of virtual machines with libvirt's managed save. The files are in the lab's directory,
//! so snapshots include them.
//!
//! Saved memory matches only the disk of that moment, so it is durably removed before the VM resumes.

use std::fs::File;

use regent_model::config::Driver;
use regent_model::event::chain;
use regent_model::name::NodeName;
use virt::domain::Domain;

use super::domains::Inner;
use super::{DomainState, ProviderError, Result};

impl Inner {
    /// Saves a paused VM's memory and stops it. Does nothing if this lab keeps no memory.
    pub(super) fn save_memory(&self, node: &NodeName) -> Result<()> {
        if !self.keeps_memory() {
            return Ok(());
        }
        self.check_owner(node)?;
        let save = |domain: &Domain| domain.managed_save(0);
        let domain = self.domain(node);
        self.libvirt.with(&domain, "saving the memory of", save)
    }

    /// Starts a VM from its saved memory, and returns whether it runs. Unreadable memory, as from another QEMU, is
    /// discarded.
    pub(super) fn wake(&self, node: &NodeName, domain: &str) -> Result<bool> {
        if !self.keeps_memory() || !self.libvirt.has_memory(domain)? {
            return Ok(false);
        }
        let started = self.libvirt.start(domain);
        let why = match &started {
            // The VM was paused when it was saved.
            Ok(()) if self.libvirt.state(domain)? == DomainState::Paused => {
                return self.resume(node, domain).map(|()| true);
            }
            // libvirt has booted the VM from its disk instead.
            Ok(()) => "the save was incomplete".to_owned(),
            Err(error) => {
                self.forget_memory(node, domain)?;
                // QEMU prints the reason last.
                let message = chain(error);
                message.lines().last().unwrap_or_default().to_owned()
            }
        };
        self.events.warn(format!(
            "{node} starts from its disk, as after a power cut, because its saved memory cannot be restored: {why}"
        ));
        Ok(started.is_ok())
    }

    /// Removes a VM's saved memory durably, so that it is not used even after the host loses power.
    pub(super) fn forget_memory(&self, node: &NodeName, domain: &str) -> Result<()> {
        if !self.keeps_memory() {
            return Ok(());
        }
        // libvirt has removed it where the machine started from it.
        if self.libvirt.has_memory(domain)? {
            let remove = |domain: &Domain| domain.managed_save_remove(0);
            self.libvirt
                .with(domain, "removing the memory of", remove)?;
        }
        let directory = self.place.paths.memory();
        File::open(&directory)
            .and_then(|directory| directory.sync_all())
            .map_err(ProviderError::io(node, "syncing", &directory))
    }

    /// Containers cannot save their memory, and saved memory in an external libvirt may be its owner's.
    fn keeps_memory(&self) -> bool {
        self.place.holder.is_some() && self.plan.driver == Driver::Qemu
    }
}
