//! The lists of checks: what a host needs for labs, for virtual machines and for servers.

use camino::Utf8Path;

use super::guest::{Guests, guests};
use super::kernel::{cgroups, for_services, kmsg, namespaces, overlayfs};
use super::programs::{for_egress, go, libvirt_driver_finding, program_finding};
use super::resources::{disk, memory, overlay};
use super::{Finding, State, doubtful, finding, fine, missing};

/// The binaries that regent runs, their Debian packages, and whether every lab needs them.
const PROGRAMS: &[(&str, &str, bool)] = &[
    ("libvirtd", "libvirt-daemon", true),
    // A package of its own from Debian 13 on, which libvirt-daemon depends on.
    ("virtlogd", "libvirt-daemon", true),
    ("ip", "iproute2", true),
    ("iptables", "iptables", true),
    ("kill", "procps", true),
    ("mount", "mount", true),
    ("nsenter", "util-linux", true),
    ("unshare", "util-linux", true),
    // Only a build of the node image needs it, and that checks for it before it starts.
    ("mmdebstrap", "mmdebstrap", false),
    ("ssh", "openssh-client", false),
];

/// The additional binaries for virtual machines.
const MACHINE_PROGRAMS: &[(&str, &str, bool)] = &[
    (QEMU, "qemu-system-x86", true),
    ("qemu-img", "qemu-utils", true),
];

/// Runs virtual machines. There are images for this architecture only.
const QEMU: &str = "qemu-system-x86_64";

/// Disk space for a first build of the store with the Go caches (11.2 GiB measured with Kubernetes 1.37.2; 1.6 GiB more
/// for virtual machines), plus a lab's overlays.
const DISK: u64 = 14 << 30;

/// Disk space for a node image from a bundle or a binary cache, with that for virtual machines, plus a lab's overlays.
const DISK_PREBUILT: u64 = 4 << 30;

/// Runs every check for a lab with these state and store directories.
pub fn examine(state: &Utf8Path, store: &Utf8Path) -> Vec<Finding> {
    examine_with(state, store, (DISK, "a first build of the store"))
}

/// Like [`examine`], for a host that gets its node image from a bundle or a binary cache and builds nothing.
pub fn examine_prebuilt(state: &Utf8Path, store: &Utf8Path) -> Vec<Finding> {
    let mut findings = examine_with(state, store, (DISK_PREBUILT, "a lab with its node image"));
    for finding in &mut findings {
        let is_for_builds = matches!(&*finding.subject, "go" | "mmdebstrap");
        if is_for_builds && !matches!(finding.state, State::Fine { .. }) {
            finding.state = fine("not needed: the node image comes from a bundle or a cache");
        }
    }
    findings
}

/// Checks what an ordinary user needs to manage host nodes and adopted nodes.
pub fn examine_for_servers(store: &Utf8Path) -> Vec<Finding> {
    let programs = [
        ("ssh", "openssh-client", true),
        ("setpriv", "util-linux", true),
        ("dpkg-deb", "dpkg", true),
    ];
    let mut findings = Vec::from_iter(programs.iter().map(program_finding));
    let space = (DISK_PREBUILT, "a store for servers");
    findings.extend([go(), disk("disk of the store", store, space)]);
    findings
}

/// `space` is the disk space that is needed, and what for.
fn examine_with(state: &Utf8Path, store: &Utf8Path, space: (u64, &str)) -> Vec<Finding> {
    let mut findings = for_labs();
    findings.push(libvirt_driver_finding("lxc", "libvirt-daemon-driver-lxc"));
    // Part of libvirt-daemon in Debian 12, of its own from 13 on, where the lxc driver depends on it.
    findings.push(libvirt_driver_finding(
        "network",
        "libvirt-daemon-driver-lxc",
    ));
    findings.extend([for_services(false), for_egress(false)]);
    findings.extend([virtual_machines(state), go(), memory()]);
    findings.push(overlay(state));
    findings.push(disk("disk of the state", state, space));
    findings.push(disk("disk of the store", store, space));
    findings
}

/// Checks what every private lab needs, for either driver.
pub fn for_labs() -> Vec<Finding> {
    [root(), overlayfs(), namespaces(), cgroups(), kmsg()]
        .into_iter()
        .chain(PROGRAMS.iter().map(program_finding))
        .collect()
}

/// Checks the additional needs of a lab of virtual machines.
pub fn for_machines() -> Vec<Finding> {
    let programs = MACHINE_PROGRAMS.iter().map(program_finding);
    let driver = libvirt_driver_finding("qemu", "libvirt-daemon-driver-qemu");
    programs.chain([driver]).collect()
}

fn root() -> Finding {
    let state = if rustix::process::geteuid().is_root() {
        fine("running as root")
    } else {
        missing(
            "not running as root; labs need it, but servers do not",
            "sudo regent …",
        )
    };
    finding("user", state)
}

/// Reports what `driver: auto` selects. Virtual machines are optional, so their absence is not a failure.
fn virtual_machines(state: &Utf8Path) -> Finding {
    let state = match guests(state) {
        Err(error) => missing(
            error.to_string(),
            format!("rm {}, and regent repeats the KVM test", error.path()),
        ),
        Ok(Guests::Boot) => fine("KVM works: `driver: auto` selects qemu"),
        Ok(Guests::DoNot(why)) => fine(format!("`driver: auto` selects lxc: {why}")),
        Ok(Guests::Lacking(what)) => doubtful(
            format!("`driver: auto` selects lxc: {what}"),
            "apt-get install qemu-system-x86 qemu-utils libvirt-daemon-driver-qemu",
        ),
        Ok(Guests::Untried) => doubtful("KVM has not been tested yet", "sudo regent doctor"),
    };
    finding("virtual machines", state)
}
