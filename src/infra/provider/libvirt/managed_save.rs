//! The memory of machines that are off, as libvirt's managed save keeps it: in the lab's own directory, so that a copy of that has it too.
//!
//! It fits the disk that the machine had then. So it is gone, for good, before the machine goes on.

use std::fs::File;

use virt::domain::Domain;

use super::domains::Inner;
use super::{DomainState, ProviderError};
use crate::config::Driver;
use crate::event::chain;
use crate::name::NodeName;

type Result<T> = std::result::Result<T, ProviderError>;

impl Inner {
    /// Ends a machine that is paused; its next start goes on from its memory. Does nothing where none is kept.
    pub(super) fn save_memory(&self, node: &NodeName) -> Result<()> {
        if !self.keeps_memory() {
            return Ok(());
        }
        self.check_owner(node)?;
        let save = |domain: &Domain| domain.managed_save(0);
        let domain = self.domain(node);
        self.libvirt.with(&domain, "saving the memory of", save)
    }

    /// Starts a machine from its memory; whether it runs. What cannot be read back, as by another QEMU, is given up.
    pub(super) fn wake(&self, node: &NodeName, domain: &str) -> Result<bool> {
        if !self.keeps_memory() || !self.libvirt.has_memory(domain)? {
            return Ok(false);
        }
        let started = self.libvirt.start(domain);
        let why = match &started {
            // As it was when it was saved.
            Ok(()) if self.libvirt.state(domain)? == DomainState::Paused => {
                return self.resume(node, domain).map(|()| true);
            }
            // libvirt boots the machine then.
            Ok(()) => "the save was incomplete".to_owned(),
            Err(error) => {
                self.forget_memory(node, domain)?;
                // QEMU says the reason last.
                let said = chain(error);
                said.lines().last().unwrap_or_default().to_owned()
            }
        };
        self.events.warn(format!(
            "{node} starts from its disk, as after a power cut, because its saved memory cannot be restored: {why}"
        ));
        Ok(started.is_ok())
    }

    /// Makes sure that a machine does not start from what was saved of its memory, not even after the host has lost its power.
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

    /// Containers have none that could be kept, and in a libvirt that is not the lab's own its owner may save some himself.
    fn keeps_memory(&self) -> bool {
        self.place.holder.is_some() && self.plan.driver == Driver::Qemu
    }
}
