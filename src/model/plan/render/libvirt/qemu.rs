//! A domain that is a virtual machine.

use std::fmt;

use camino::Utf8Path;

use super::document::{
    Backend, Controller, Cpu, Device, Devices, Disk, DiskDriver, Domain, Entry, Features, File, Os,
    Rng, Serial, Sysinfo, Target, Video,
};
use super::element::{Interface, Kind, Link, Memory, Metadata, Model};
use super::files::{CREDENTIALS, MachineFiles};
use super::share::{self, Filesystem};
use crate::name::{LabId, NodeName};
use crate::plan::render::node_clock;
use crate::plan::{NodePlan, Plan};
use crate::xml::{self, XmlError};

/// The way in which a guest's CPUs run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accelerator {
    /// Hardware virtualisation with KVM.
    Kvm,
    /// QEMU's emulation. It works on any host, at a tenth of the speed or less.
    Emulated,
}

impl fmt::Display for Accelerator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Kvm => "kvm",
            Self::Emulated => "emulated",
        })
    }
}

impl Accelerator {
    /// Returns libvirt's domain `type`.
    pub fn domain_type(self) -> &'static str {
        match self {
            Self::Kvm => "kvm",
            Self::Emulated => "qemu",
        }
    }

    /// Returns a CPU model with all available features, because guests never migrate. They make cryptography six times
    /// faster, even when emulated.
    fn processor(self) -> &'static str {
        match self {
            Self::Kvm => "host-passthrough",
            Self::Emulated => "maximum",
        }
    }

    /// Returns the guest's kernel arguments. An emulated guest skips the most expensive features: CPU mitigations, and
    /// the HPET clock that it would otherwise choose.
    fn kernel_arguments(self) -> String {
        // The initrd mounts the root, so there is no `root`. `panic` keeps its default, so that a panicked node halts
        // and stays down.
        let common = "console=ttyS0";
        match self {
            Self::Kvm => common.to_owned(),
            Self::Emulated => format!("{common} mitigations=off tsc=reliable clocksource=tsc"),
        }
    }
}

/// The parts of a virtual machine, by paths as libvirt sees them.
#[derive(Debug, Clone, Copy)]
pub struct Machine<'a> {
    /// KVM or emulation.
    pub accelerator: Accelerator,
    /// The kernel.
    pub kernel: &'a Utf8Path,
    /// The initrd.
    pub initrd: &'a Utf8Path,
    /// The node's own files.
    pub files: &'a MachineFiles,
}

/// The disk's name, for libvirt and in the guest.
pub const DISK_TARGET: &str = "vda";

/// Writes the document of a node that is a virtual machine. Its architecture is the host's.
///
/// Credentials are files that QEMU reads, handed over by its firmware configuration device (`fw_cfg`), so that no key
/// appears in the document or among QEMU's arguments, which every user of the host may read.
pub fn qemu_domain(
    lab: Option<&LabId>,
    plan: &Plan,
    node: &NodePlan,
    machine: &Machine<'_>,
) -> Result<String, XmlError> {
    let files = machine.files;
    let (accelerator, arguments) = match plan.is_slowed() {
        // With KVM the guest would take its time from the host.
        true => {
            let common = Accelerator::Emulated.kernel_arguments();
            let slow = node_clock::kernel_arguments(plan.slowdown);
            (Accelerator::Emulated, format!("{common} {slow}"))
        }
        false => (machine.accelerator, machine.accelerator.kernel_arguments()),
    };
    let has_mounts = !node.mounts.is_empty();
    let fstab = files.credentials[0].with_file_name(share::CREDENTIAL);
    let entries = CREDENTIALS
        .iter()
        .zip(&files.credentials)
        .chain(has_mounts.then_some((&share::CREDENTIAL, &fstab)))
        .map(|(name, file)| Entry {
            name: format!("opt/io.systemd.credentials/{name}"),
            file: file.to_string(),
        })
        .collect();
    xml::to_string(
        "domain",
        &Domain {
            kind: accelerator.domain_type(),
            name: &node.domain,
            uuid: Some(node.uuid.to_string()),
            metadata: Metadata::of(lab, plan, &node.name),
            memory: Memory::of(node),
            memory_backing: has_mounts.then_some(share::SHARED_MEMORY),
            vcpu: node.cpus,
            sysinfo: Some(Sysinfo {
                kind: "fwcfg",
                entries,
            }),
            os: Os::of(machine.kernel, machine.initrd, arguments),
            // Without ACPI the guest would ignore its power button and not find fw_cfg.
            features: Features { acpi: (), apic: () },
            cpu: Cpu {
                mode: accelerator.processor(),
            },
            on_poweroff: "destroy",
            on_reboot: "restart",
            // A crashed node stays down until it is healed.
            on_crash: "destroy",
            devices: Devices {
                list: devices(plan, node, files),
            },
        },
    )
}

/// Renders only a node's interface, with a link state. All else must match its domain document.
pub fn qemu_link(plan: &Plan, node: &NodePlan, link: Link) -> Result<String, XmlError> {
    xml::to_string(
        "interface",
        &Interface::of(plan, node).virtio().linked(link),
    )
}

fn devices<'a>(plan: &'a Plan, node: &NodePlan, files: &MachineFiles) -> Vec<Device<'a>> {
    let shared = Filesystem::of(&files.disk.with_file_name(share::DIRECTORY));
    vec![
        Device::Disk(Disk {
            kind: "file",
            device: "disk",
            driver: DiskDriver {
                name: "qemu",
                kind: "qcow2",
                // A guest's sync returns only after the host has synced the file (fdatasync), including qcow2's tables.
                // etcd's writes therefore survive a crash of QEMU, and of the host if its disk honours syncs. `unsafe`
                // would keep those tables in QEMU's memory. `none` would bypass the page cache, and read the shared
                // base disk once per node.
                cache: "writeback",
                // `native` needs a cache mode without the page cache.
                io: "threads",
                discard: "unmap",
            },
            source: File {
                file: files.disk.to_string(),
            },
            target: Target {
                dev: DISK_TARGET,
                bus: "virtio",
            },
        }),
        Device::Interface(Interface::of(plan, node).virtio()),
        // Logs the guest's kernel and systemd from the first line, to diagnose failed boots.
        Device::Serial(Serial::to(&files.console)),
        // Keys are generated early, when the guest has little entropy.
        Device::Rng(Rng {
            model: "virtio",
            backend: Backend {
                model: "random",
                source: "/dev/urandom",
            },
        }),
    ]
    .into_iter()
    .chain((!node.mounts.is_empty()).then_some(Device::Filesystem(shared)))
    .chain(unwanted())
    .collect()
}

/// Disables devices that libvirt would add. A node always has its planned memory.
fn unwanted<'a>() -> [Device<'a>; 3] {
    [
        Device::Controller(Controller {
            kind: "usb",
            model: "none",
        }),
        Device::Video(Video {
            model: Kind { kind: "none" },
        }),
        Device::Memballoon(Model { model: "none" }),
    ]
}

/// Renders a minimal machine that tests whether KVM works on libvirt's host. Its initrd prints a word on the console
/// and powers off. It is tagged as node `name`, so that cleanup finds it.
pub fn trial_domain(
    lab: Option<&LabId>,
    plan: &Plan,
    name: &NodeName,
    machine: &Machine<'_>,
) -> Result<String, XmlError> {
    let accelerator = machine.accelerator;
    let devices = [Device::Serial(Serial::to(&machine.files.console))];
    xml::to_string(
        "domain",
        &Domain {
            kind: accelerator.domain_type(),
            name: &format!("{}-{name}", plan.cluster),
            uuid: None,
            metadata: Metadata::of(lab, plan, name),
            memory: Memory::mib(256),
            memory_backing: None,
            vcpu: 1,
            sysinfo: None,
            os: Os::of(
                machine.kernel,
                machine.initrd,
                format!("{} regent.probe panic=-1", accelerator.kernel_arguments()),
            ),
            features: Features { acpi: (), apic: () },
            cpu: Cpu {
                mode: accelerator.processor(),
            },
            on_poweroff: "destroy",
            // A CPU that cannot continue resets.
            on_reboot: "destroy",
            on_crash: "destroy",
            devices: Devices {
                list: devices.into_iter().chain(unwanted()).collect(),
            },
        },
    )
}
