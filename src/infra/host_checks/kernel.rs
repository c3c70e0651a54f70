//! Checks the kernel's features.

use std::fs;
use std::path::Path;

use camino::Utf8Path;

use super::{Finding, doubtful, facts, finding, fine, missing};
use crate::host::bridge_filter;

/// Namespaces that a lab and its nodes have of their own.
const NAMESPACES: &[&str] = &["cgroup", "ipc", "mnt", "net", "pid", "uts"];

/// The cgroup controllers that a node's kubelet and systemd need. On cgroup v2, `devices` and `freezer` are not
/// controllers.
const CONTROLLERS: &[&str] = &["cpu", "cpuset", "memory", "pids"];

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

pub(super) fn overlayfs() -> Finding {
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

pub(super) fn namespaces() -> Finding {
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

/// Whether the top of a version 2 hierarchy has processes, and is not the host's root, which alone has no `cgroup.type`.
/// The kernel lets such a cgroup enable no memory controller for its children.
fn holds_controllers_back(top: &Path) -> bool {
    let processes = || fs::read_to_string(top.join("cgroup.procs")).unwrap_or_default();
    top.join("cgroup.type").exists() && !processes().is_empty()
}

pub(super) fn cgroups() -> Finding {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let unified = fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    let lacking = facts::missing_controllers(&mounts, &unified, CONTROLLERS);
    let version = if unified.is_empty() { 1 } else { 2 };
    let state = if holds_controllers_back(Path::new("/sys/fs/cgroup")) {
        missing(
            "this container's processes are in its top cgroup, which can therefore give nodes no memory controller",
            "start the container with `--cgroupns=host`, or run `mkdir /sys/fs/cgroup/init && xargs -n 1 </sys/fs/cgroup/cgroup.procs >/sys/fs/cgroup/init/cgroup.procs`",
        )
    } else if lacking.is_empty() {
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

pub(super) fn kmsg() -> Finding {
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

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn only_a_containers_top_cgroup_with_processes_holds_controllers_back() {
        let holds = |files| holds_controllers_back(TempDir::with(files).as_std_path());
        assert!(holds(&[
            ("cgroup.type", "domain\n"),
            ("cgroup.procs", "1\n")
        ]));
        assert!(!holds(&[("cgroup.type", "domain\n"), ("cgroup.procs", "")]));
        assert!(!holds(&[("cgroup.procs", "1\n")]));
    }
}
