//! Checks that this host has everything that a lab needs.

use std::fs;
use std::path::Path;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::Machine;
use regent_model::program;
use serde::Serialize;

use super::facts;
use super::guest::{Guests, guests};
use crate::host::bridge_filter;
use crate::lab::egress::STACK;
use crate::lab::holder::libvirt_drivers;

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The object of the check.
    pub subject: String,
    /// The outcome.
    #[serde(flatten)]
    pub state: State,
}

/// The outcome of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub enum State {
    /// The check passed.
    Fine {
        /// The observed fact.
        what: String,
    },
    /// A warning: regent works, with limits.
    Doubtful {
        /// The observed fact and its consequence.
        what: String,
        /// The suggested remedy.
        mend: String,
    },
    /// The check failed.
    Missing {
        /// The observed fact.
        what: String,
        /// The command or action that repairs it.
        mend: String,
    },
}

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

/// Namespaces that a lab and its nodes have of their own.
const NAMESPACES: &[&str] = &["cgroup", "ipc", "mnt", "net", "pid", "uts"];

/// The cgroup controllers that a node's kubelet and systemd need. On cgroup v2, `devices` and `freezer` are not
/// controllers.
const CONTROLLERS: &[&str] = &["cpu", "cpuset", "memory", "pids"];

/// The oldest Go tried (Debian 12's). It only fetches the toolchain that `regent.lock` names.
const GO: (u32, u32) = (1, 19);

/// Memory for the default cluster of 3 + 2 nodes and a load balancer (2.0 GiB measured), plus headroom.
const MEMORY: u64 = 3 << 30;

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
    [root(), kernel(), namespaces(), cgroups(), kmsg()]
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

/// Checks what Services need on container nodes. In a container, only loading the module shows that the kernel has it.
/// That changes the host, so it happens only if the caller `may_load` it.
pub fn for_services(may_load: bool) -> Finding {
    const REMEDY: &str = "as root, and outside any container: modprobe br_netfilter";
    let sysctl = Utf8Path::new("/proc/sys");
    let state = if bridge_filter::is_loaded(sysctl) || bridge_filter::is_installed() {
        fine("the kernel can filter bridged traffic")
    } else if !may_load {
        doubtful(
            "the kernel module br_netfilter is not loaded; `up` stops unless the kernel loads it on request",
            REMEDY,
        )
    } else if bridge_filter::load(sysctl) {
        fine(bridge_filter::LOADED)
    } else {
        missing(
            "cannot load the kernel module br_netfilter, without which pods have no DNS",
            REMEDY,
        )
    };
    finding("br_netfilter", state)
}

/// Checks what `network.egress` needs. Unless it is `needed`, a lack is only a warning.
pub fn for_egress(needed: bool) -> Finding {
    const TUN: &str = "/dev/net/tun";
    let lack = |what: String, mend: String| {
        let what = format!("{what}; `network.egress` needs it");
        match needed {
            true => missing(what, mend),
            false => doubtful(what, mend),
        }
    };
    let state = match program::find(STACK) {
        None => lack(
            format!("`{STACK}` is not installed"),
            format!("apt-get install {STACK}"),
        ),
        Some(_) if !Path::new(TUN).exists() => {
            lack(format!("{TUN} is missing"), "modprobe tun".to_owned())
        }
        Some(path) => fine(path.to_string()),
    };
    finding(STACK, state)
}

#[doc(hidden)]
pub fn finding(subject: impl Into<String>, state: State) -> Finding {
    Finding {
        subject: subject.into(),
        state,
    }
}

#[doc(hidden)]
pub fn fine(what: impl Into<String>) -> State {
    State::Fine { what: what.into() }
}

#[doc(hidden)]
pub fn missing(what: impl Into<String>, mend: impl Into<String>) -> State {
    State::Missing {
        what: what.into(),
        mend: mend.into(),
    }
}

#[doc(hidden)]
pub fn doubtful(what: impl Into<String>, mend: impl Into<String>) -> State {
    State::Doubtful {
        what: what.into(),
        mend: mend.into(),
    }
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

fn kernel() -> Finding {
    let filesystems = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    let release = rustix::system::uname();
    let module = Path::new("/lib/modules")
        .join(&*release.release().to_string_lossy())
        .join("kernel/fs/overlayfs");
    let state = if facts::knows_filesystem(&filesystems, "overlay") {
        fine("the kernel has overlayfs")
    } else if module.exists() {
        fine("the kernel has overlayfs as a module, which it loads on first use")
    } else {
        missing(
            "the kernel has no overlayfs",
            "boot a kernel that has overlayfs, such as Debian's",
        )
    };
    finding("overlayfs", state)
}

/// Checks that the state directory can hold a container's overlay, by mounting one in a temporary mount namespace. An
/// overlay cannot be the upper directory of another.
pub fn overlay(state: &Utf8Path) -> Finding {
    let subject = "overlay on the state";
    if !rustix::process::geteuid().is_root() {
        return finding(
            subject,
            doubtful("this check needs root", "sudo regent doctor"),
        );
    }
    let existing = state.ancestors().find(|directory| directory.is_dir());
    let existing = existing.unwrap_or(Utf8Path::new("/"));
    let state = match try_overlay(existing) {
        Ok(()) => fine(format!("overlayfs works in {existing}")),
        Err(why) => missing(
            format!("cannot mount an overlay for node disks in {existing}: {why}"),
            "set REGENT_STATE to a directory on an ordinary disk (ext4, xfs, btrfs)",
        ),
    };
    finding(subject, state)
}

fn try_overlay(directory: &Utf8Path) -> Result<(), String> {
    let scratch = tempfile::Builder::new()
        .prefix(".regent-overlay-")
        .tempdir_in(directory)
        .map_err(|error| error.to_string())?;
    for name in ["lower", "upper", "work", "root"] {
        fs::create_dir(scratch.path().join(name)).map_err(|error| error.to_string())?;
    }
    // Use relative paths: a colon or comma in the directory's name would split the option. Labs avoid that name too.
    let options = "lowerdir=lower,upperdir=upper,workdir=work";
    let output = Command::new("unshare")
        .args(["--mount", "--propagation", "private", "mount", "-t"])
        .args(["overlay", "-o", options, "overlay", "root"])
        .current_dir(scratch.path())
        .output()
        .map_err(|error| format!("unshare: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.lines().find(|line| !line.trim().is_empty());
    Err(said.unwrap_or("mount printed no error").trim().to_owned())
}

fn namespaces() -> Finding {
    let lacking: Vec<_> = NAMESPACES
        .iter()
        .copied()
        .filter(|name| !Path::new("/proc/self/ns").join(name).exists())
        .collect();
    let state = if lacking.is_empty() {
        fine(NAMESPACES.join(", "))
    } else {
        missing(
            format!("the kernel has no {} namespaces", lacking.join(", ")),
            "boot a kernel that supports them, such as Debian's",
        )
    };
    finding("namespaces", state)
}

fn cgroups() -> Finding {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let unified = fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    let lacking = facts::missing_controllers(&mounts, &unified, CONTROLLERS);
    let version = if unified.is_empty() { 1 } else { 2 };
    let state = if lacking.is_empty() {
        fine(format!("version {version}: {}", CONTROLLERS.join(", ")))
    } else {
        missing(
            format!(
                "these cgroup controllers are not mounted: {}",
                lacking.join(", ")
            ),
            "boot with systemd, which mounts them; in a container, mount the host's cgroups",
        )
    };
    finding("cgroups", state)
}

fn kmsg() -> Finding {
    let state = if Path::new("/dev/kmsg").exists() {
        fine("/dev/kmsg")
    } else {
        missing(
            "/dev/kmsg is missing, and the kubelet reads it",
            "mknod /dev/kmsg c 1 11",
        )
    };
    finding("kernel log", state)
}

fn program_finding(&(program, package, needed): &(&str, &str, bool)) -> Finding {
    let state = match program::find(program) {
        Some(path) => fine(path.to_string()),
        None => {
            let what = format!("`{program}` is not installed");
            let mend = format!("apt-get install {package}");
            if needed {
                missing(what, mend)
            } else {
                doubtful(what, mend)
            }
        }
    };
    finding(program, state)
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

fn libvirt_driver_finding(name: &str, package: &str) -> Finding {
    let state = match libvirt_driver(name) {
        Some(path) => fine(path.to_string()),
        None => missing(
            format!("libvirt's {name} driver is not installed"),
            format!("apt-get install {package}"),
        ),
    };
    finding(format!("{name} driver"), state)
}

/// Returns the path of an installed libvirt driver.
pub(super) fn libvirt_driver(name: &str) -> Option<Utf8PathBuf> {
    let places = libvirt_drivers().unwrap_or_default().into_iter();
    places
        .map(|place| place.join(format!("libvirt_driver_{name}.so")))
        .find(|driver| driver.exists())
}

fn go() -> Finding {
    let mend = "apt-get install golang-go";
    let said = Command::new("go").arg("version").output();
    let said = said.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    let state = match said {
        Ok(text) if program::go_version(&text).is_some_and(|version| version >= GO) => fine(text),
        Ok(text) => doubtful(
            format!(
                "{text}: building images needs Go {}.{} or later",
                GO.0, GO.1
            ),
            mend,
        ),
        Err(_) => doubtful("`go` is not installed; building images needs it", mend),
    };
    finding("go", state)
}

fn memory() -> Finding {
    let state = match Machine::observe().available_memory {
        Some(bytes) if bytes >= MEMORY => fine(format!("{} available", gib(bytes))),
        Some(bytes) => doubtful(
            format!(
                "{} available; the default cluster needs {}",
                gib(bytes),
                gib(MEMORY)
            ),
            "free some memory, or use fewer nodes",
        ),
        None => doubtful(
            "cannot read the available memory from /proc/meminfo",
            "check it with `free`",
        ),
    };
    finding("memory", state)
}

fn disk(subject: &str, dir: &Utf8Path, (needed, purpose): (u64, &str)) -> Finding {
    // The directory may not exist yet, so measure its nearest existing ancestor.
    let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or(dir);
    let state = match rustix::fs::statvfs(existing.as_std_path()) {
        Ok(stat) => {
            let free = stat.f_bavail.saturating_mul(stat.f_frsize);
            let what = format!("{} free at {existing}", gib(free));
            if free >= needed {
                fine(what)
            } else {
                doubtful(
                    format!("{what}; {purpose} needs {}", gib(needed)),
                    "free some disk space, or set REGENT_STATE and REGENT_STORE to a larger disk",
                )
            }
        }
        Err(error) => missing(
            format!("cannot read the free space of {existing}: {error}"),
            "set REGENT_STATE and REGENT_STORE to usable directories",
        ),
    };
    finding(subject, state)
}

fn gib(bytes: u64) -> String {
    format!("{:.1} GiB", bytes as f64 / f64::from(1u32 << 30))
}

#[cfg(test)]
mod tests;
