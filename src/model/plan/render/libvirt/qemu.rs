//! A domain that is a virtual machine.

use std::fmt;

use camino::Utf8Path;

use super::element::{Element, domain, element, interface, lifecycle, metadata, size};
use super::files::{CREDENTIALS, MachineFiles};
use super::share;
use crate::name::{LabId, NodeName};
use crate::plan::render::node_clock;
use crate::plan::{NodePlan, Plan};
use crate::xml::XmlError;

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

/// Whether an interface's cable is plugged in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// Plugged in.
    Up,
    /// Unplugged: the guest sees no carrier.
    Down,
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
        .map(|(name, file)| {
            element("entry")
                .attr("name", format!("opt/io.systemd.credentials/{name}"))
                .attr("file", file)
        });
    domain(accelerator.domain_type(), lab, plan, node)
        .children(has_mounts.then(share::memory_backing))
        .child(element("vcpu").text(node.cpus))
        .child(element("sysinfo").attr("type", "fwcfg").children(entries))
        .children(platform(machine, accelerator, &arguments))
        .children(lifecycle("restart"))
        .child(devices(plan, node, files))
        .document()
}

/// The kernel that a machine boots, its board and its CPU.
fn platform(machine: &Machine<'_>, accelerator: Accelerator, arguments: &str) -> [Element; 3] {
    [
        element("os")
            .child(element("type").attr("machine", "q35").text("hvm"))
            .child(element("kernel").text(machine.kernel))
            .child(element("initrd").text(machine.initrd))
            .child(element("cmdline").text(arguments)),
        // Without ACPI the guest would ignore its power button and not find fw_cfg.
        element("features").children(["acpi", "apic"].map(element)),
        element("cpu").attr("mode", accelerator.processor()),
    ]
}

/// Renders only a node's interface, with a link state. All else must match its domain document.
pub fn qemu_link(plan: &Plan, node: &NodePlan, link: Link) -> Result<String, XmlError> {
    let state = match link {
        Link::Up => "up",
        Link::Down => "down",
    };
    let link = element("link").attr("state", state);
    virtio_interface(plan, node).child(link).document()
}

/// The node's interface, without the network boot ROM, which is unused and slows the boot.
fn virtio_interface(plan: &Plan, node: &NodePlan) -> Element {
    interface(plan, node)
        .child(element("model").attr("type", "virtio"))
        .child(element("rom").attr("enabled", "no"))
}

fn devices(plan: &Plan, node: &NodePlan, files: &MachineFiles) -> Element {
    let shared = share::filesystem(&files.disk.with_file_name(share::DIRECTORY));
    let entropy = element("backend")
        .attr("model", "random")
        .text("/dev/urandom");
    element("devices")
        .child(disk(&files.disk))
        .child(virtio_interface(plan, node))
        .child(serial(&files.console))
        // Keys are generated early, when the guest has little entropy.
        .child(element("rng").attr("model", "virtio").child(entropy))
        .children((!node.mounts.is_empty()).then_some(shared))
        .children(unwanted())
}

fn disk(file: &Utf8Path) -> Element {
    let driver = element("driver")
        .attr("name", "qemu")
        .attr("type", "qcow2")
        // A guest's sync returns only after the host has synced the file (fdatasync), including qcow2's tables. etcd's
        // writes therefore survive a crash of QEMU, and of the host if its disk honours syncs. `unsafe` would keep those
        // tables in QEMU's memory. `none` would bypass the page cache, and read the shared base disk once per node.
        .attr("cache", "writeback")
        // `native` needs a cache mode without the page cache.
        .attr("io", "threads")
        .attr("discard", "unmap");
    let target = element("target")
        .attr("dev", DISK_TARGET)
        .attr("bus", "virtio");
    element("disk")
        .attr("type", "file")
        .attr("device", "disk")
        .children([driver, element("source").attr("file", file), target])
}

/// Logs the guest's kernel and systemd from the first line, to diagnose failed boots.
fn serial(log: &Utf8Path) -> Element {
    let source = element("source").attr("path", log).attr("append", "on");
    element("serial").attr("type", "file").child(source)
}

/// Disables devices that libvirt would add. A node always has its planned memory.
fn unwanted() -> [Element; 3] {
    [
        element("controller")
            .attr("type", "usb")
            .attr("model", "none"),
        element("video").child(element("model").attr("type", "none")),
        element("memballoon").attr("model", "none"),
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
    let arguments = format!("{} regent.probe panic=-1", accelerator.kernel_arguments());
    let console = serial(&machine.files.console);
    element("domain")
        .attr("type", accelerator.domain_type())
        .child(element("name").text(format!("{}-{name}", plan.cluster)))
        .child(metadata(lab, plan, name))
        .child(size("memory", 256 << 20))
        .child(element("vcpu").text(1))
        .children(platform(machine, accelerator, &arguments))
        // A CPU that cannot continue resets.
        .children(lifecycle("destroy"))
        .child(element("devices").child(console).children(unwanted()))
        .document()
}
