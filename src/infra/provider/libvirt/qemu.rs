//! The driver for local virtual machines: the work that libvirt does not do for them. Everything here blocks.
//!
//! Below a node's directory: `disk.qcow2`, an overlay over the disk in the store that all nodes share, `credentials`,
//! which QEMU hands to systemd in the guest, and `console.log`.

use std::fs;
use std::sync::OnceLock;

use camino::Utf8Path;
use regent_model::config::Memory;
use regent_model::file::write_whole;
use regent_model::name::{LabId, NodeName};
use regent_model::plan::render::libvirt::{self as render, Accelerator, MachineFiles, share};
use regent_model::plan::{NodePlan, Plan};
use regent_store::image::MachineImage;

use super::driver::{self, Driver, Guest, Plug};
use super::host::{create_once, first_boot, make_directory, remove_if_exists, run};
use super::{Boot, Fault, NodeMedia, ProviderError, Result, Strength, console, identity};
use crate::host::process::{self, ProcessId};
use crate::host_checks;
use crate::lab::LabLocation;

/// Virtual machines.
#[derive(Debug, Default)]
pub(super) struct Qemu {
    /// Cached, because several nodes start at once and the test may boot a VM.
    accelerator: OnceLock<Accelerator>,
}

impl Driver for Qemu {
    fn prepare(
        &self,
        guest: &Guest<'_>,
        plan: &Plan,
        node: &NodePlan,
        media: &NodeMedia,
    ) -> Result<String> {
        let place = guest.place;
        let directory = place.paths.node(&node.name);
        let boot = first_boot(&node.name, &directory, media)?;
        let MachineImage {
            kernel,
            initrd,
            disk,
        } = image(node, &boot)?;
        write_credentials(&directory.join("credentials"), node, media)?;
        if !node.mounts.is_empty() {
            make_directory(&node.name, &directory.join(share::DIRECTORY), 0o755)?;
        }
        create_once(&node.name, &directory.join(render::DISK), |partial| {
            make_overlay(place, &node.name, disk, partial, plan.disk_size())
        })?;
        let accelerator = match self.accelerator.get() {
            Some(accelerator) => *accelerator,
            None => {
                let found = host_checks::accelerator(&place.paths.state(), kernel, initrd)?;
                *self.accelerator.get_or_init(|| found)
            }
        };
        let machine = render::Machine {
            accelerator,
            kernel: &place.host(kernel),
            initrd: &place.host(initrd),
            files: &MachineFiles::below(&place.node(&node.name)),
        };
        document(&place.id, plan, node, &machine)
    }

    fn find(&self, place: &LabLocation, domain: &str) -> Result<Option<ProcessId>> {
        let namespace = driver::namespace(place);
        Ok(process::all().find(|process| {
            names(&process.arguments(), domain) && process.namespace("pid") == namespace
        }))
    }

    fn kill(&self, node: &NodeName, _: &str, process: ProcessId) -> Result<()> {
        driver::kill(node, process, || Ok(()))
    }

    fn remove_traces(&self, domain: &str) -> Result<()> {
        let log = Utf8Path::new("/var/log/libvirt/qemu").join(format!("{domain}.log"));
        remove_if_exists(domain, fs::remove_file, &log)
    }

    fn console(&self, guest: &Guest<'_>) -> Option<Vec<u8>> {
        let directory = guest.place.paths.node(guest.node);
        console::end(&directory.join(render::CONSOLE)).ok()
    }
}

/// Returns the VM image, or fails if `boot` is for a container.
pub(super) fn image<'a>(node: &NodePlan, boot: &'a Boot) -> Result<&'a MachineImage> {
    match boot {
        Boot::Machine(image) => Ok(image),
        Boot::Container { .. } => Err(ProviderError::Media {
            node: node.name.clone(),
            wanted: "machine image",
        }),
    }
}

/// Renders the XML of a node's domain.
pub(super) fn document(
    lab: &LabId,
    plan: &Plan,
    node: &NodePlan,
    machine: &render::Machine<'_>,
) -> Result<String> {
    render::qemu_domain(Some(lab), plan, node, machine)
        .map_err(ProviderError::xml("writing", &node.domain))
}

/// Sets the link state through libvirt.
pub(super) fn plug(guest: &Guest<'_>, plan: &Plan, state: Plug) -> Result<()> {
    let Some(node) = plan.node(guest.node) else {
        return Ok(());
    };
    let link = match state {
        Plug::In => render::Link::Up,
        Plug::Out => render::Link::Down,
    };
    let device =
        render::qemu_link(plan, node, link).map_err(ProviderError::xml("writing", guest.domain))?;
    guest.libvirt.change_device(guest.domain, &device)
}

/// How fully a virtual machine supports a fault.
pub(super) fn strength(fault: Fault) -> Strength {
    match fault {
        Fault::PowerCut | Fault::Reset => Strength::Weaker(
            "the VM's memory is lost, but the host keeps its power: writes that reached the virtual disk survive, \
             synced or not",
        ),
        Fault::Kill => Strength::Weaker(
            "the VM keeps running until QEMU exits; writes that reached the virtual disk survive, synced or not",
        ),
        // A paused VM acknowledges nothing, like one whose hypervisor has stalled.
        Fault::Stop | Fault::Pause | Fault::LinkDown | Fault::SlowDisk => Strength::Full,
    }
}

/// Whether these are the arguments with which libvirt starts the domain's QEMU: `-name guest=DOMAIN,debug-threads=on`.
pub(super) fn names(arguments: &[String], domain: &str) -> bool {
    arguments.windows(2).any(|pair| {
        let guest = pair[1].strip_prefix("guest=");
        pair[0] == "-name" && guest.is_some_and(|guest| guest.split(',').next() == Some(domain))
    })
}

/// Writes the VM's systemd credentials. They include the host key, so only root may read them.
fn write_credentials(directory: &Utf8Path, node: &NodePlan, media: &NodeMedia) -> Result<()> {
    make_directory(&node.name, directory, 0o700)?;
    let fstab =
        (!node.mounts.is_empty()).then(|| (share::CREDENTIAL, share::fstab(node).into_bytes()));
    for (name, content) in identity::credentials(node, media).into_iter().chain(fstab) {
        let file = directory.join(name);
        write_whole(&file, &content, 0o600)
            .map_err(ProviderError::io(&node.name, "writing", &file))?;
    }
    Ok(())
}

/// Creates a copy-on-write overlay of a disk.
fn make_overlay(
    place: &LabLocation,
    node: &NodeName,
    disk: &Utf8Path,
    overlay: &Utf8Path,
    size: Memory,
) -> Result<()> {
    // The overlay stores its backing file's path, so that path must be valid where QEMU runs.
    let (below, directory) = (place.host(disk), place.node(node));
    let overlay = directory.join(overlay.file_name().unwrap_or(render::DISK));
    let arguments = ["create", "-q", "-f", "qcow2", "-F", "raw", "-b"];
    run(
        node,
        place
            .command("qemu-img")
            .args(arguments)
            .args([&below, &overlay])
            .arg(size.0.to_string()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_s_process_is_known_by_its_whole_name() {
        for (guest, is_named) in [
            ("guest=demo-m1,debug-threads=on", true),
            ("guest=demo-m1", true),
            ("guest=demo-m11,debug-threads=on", false),
            ("demo-m1", false),
        ] {
            let arguments =
                ["/usr/bin/qemu-system-x86_64", "-name", guest, "-S"].map(str::to_owned);
            assert_eq!(names(&arguments, "demo-m1"), is_named, "{guest}");
        }
        assert!(!names(&[], "demo-m1"));
    }
}
