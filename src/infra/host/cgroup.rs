//! Finds, freezes, kills and removes the cgroups of nodes. Their names contain the cluster and the node, so no record
//! is needed: a node creates `machine/CLUSTER-NODE`, and libvirt creates `machine/lxc-ID-CLUSTER-NODE.libvirt-lxc` (or
//! the same with `qemu`).

use std::fs;
use std::io::{self, Write as _};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::file::ignore_missing;
use regent_model::name::{ClusterName, NodeName};
use regent_model::wait::Wait;
use rustix::io::Errno;

use super::mounts;
use super::process::ProcessId;

/// How long the kernel may take to release a cgroup whose processes are dead. Measured: under 100 ms.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a container's cgroups in every hierarchy. With an `ancestor`, returns only those that [belong to it](is_of).
pub(crate) fn of_container(
    domain: &str,
    ancestor: Option<ProcessId>,
) -> io::Result<Vec<Utf8PathBuf>> {
    let mut found = machines()?;
    found.retain(|directory| {
        let own = || ancestor.is_none_or(|ancestor| is_of(directory, &[ancestor]));
        is_container(directory, domain) && own()
    });
    Ok(found)
}

/// Whether a cgroup belongs to the container of that name. Another libvirt on this host may have a VM of the same name.
fn is_container(directory: &Utf8Path, domain: &str) -> bool {
    owner(directory) == domain && !directory.as_str().ends_with(".libvirt-qemu")
}

/// Returns the directories of all domains of a cluster, in every hierarchy.
pub(crate) fn of_cluster(cluster: &ClusterName) -> io::Result<Vec<Utf8PathBuf>> {
    let mut found = machines()?;
    found.retain(|directory| belongs_to_cluster(directory, cluster));
    Ok(found)
}

/// Whether a cgroup belongs to a domain of the cluster.
pub(crate) fn belongs_to_cluster(directory: &Utf8Path, cluster: &ClusterName) -> bool {
    owner(directory)
        .strip_prefix(cluster.as_str())
        .and_then(|rest| rest.strip_prefix('-'))
        // A node's name has no hyphen, or `a-b-m1` could be of cluster `a` as well as of `a-b`.
        .is_some_and(|node| !node.contains('-') && node.parse::<NodeName>().is_ok())
}

/// Removes empty `machine` cgroups that a killed process left behind. If only some hierarchies have one, libvirt 9.0
/// starts no container: `cpuset/machine/lxc-…/tasks: No such file or directory`.
pub(crate) fn tidy() -> io::Result<()> {
    for directory in parents()? {
        // Fails, as intended, if the cgroup is in use.
        let _ = fs::remove_dir(directory);
    }
    Ok(())
}

/// The path of the `machine` cgroup in each hierarchy, whether it exists or not.
pub(super) fn parents() -> io::Result<impl Iterator<Item = Utf8PathBuf>> {
    let hierarchies = mounts::all()?.into_iter();
    Ok(hierarchies
        .filter(|mount| matches!(mount.kind.as_str(), "cgroup" | "cgroup2"))
        .map(|mount| mount.point.join("machine")))
}

/// Returns the cgroups of all domains on this host.
pub(crate) fn machines() -> io::Result<Vec<Utf8PathBuf>> {
    let mut found = Vec::new();
    for parent in parents()? {
        let entries = match parent.read_dir_utf8() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            other => other?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                found.push(entry.into_path());
            }
        }
    }
    Ok(found)
}

/// Returns the domain that a directory below `machine` belongs to.
fn owner(directory: &Utf8Path) -> &str {
    let name = directory.file_name().unwrap_or_default();
    ["lxc", "qemu"]
        .iter()
        .find_map(|driver| {
            let rest = name.strip_suffix(&format!(".libvirt-{driver}"))?;
            rest.strip_prefix(driver)?
                .strip_prefix('-')?
                .split_once('-')
        })
        .map_or(name, |(_id, domain)| domain)
}

/// The running processes in a cgroup and its descendants.
fn processes_in(top: &Utf8PathBuf) -> impl Iterator<Item = ProcessId> {
    tree(top).into_iter().flat_map(|directory| {
        let members = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
        let process = |pid: &str| ProcessId::of(pid.parse().ok()?);
        members.lines().filter_map(process).collect::<Vec<_>>()
    })
}

/// Whether a cgroup or one of its descendants has a running process.
pub(crate) fn is_populated(directory: &Utf8PathBuf) -> bool {
    processes_in(directory).next().is_some()
}

/// Whether a cgroup is empty, or holds one of these processes or a descendant of one. Another libvirt may run a domain
/// of the same name.
pub(crate) fn is_of(directory: &Utf8PathBuf, ancestors: &[ProcessId]) -> bool {
    let own = |process: ProcessId| {
        let mut ancestors = ancestors.iter();
        ancestors.any(|one| process == *one || process.descends_from(one.pid))
    };
    // Check for emptiness last: the remaining processes may be exiting.
    processes_in(directory).any(own) || !is_populated(directory)
}

/// Kills every process in these directories and below.
pub(crate) fn kill(directories: &[Utf8PathBuf]) -> io::Result<()> {
    let mut processes = directories.iter().flat_map(processes_in);
    processes.try_for_each(ProcessId::kill)?;
    thaw(directories)
}

/// How long the kernel may take to freeze every process. Measured: milliseconds.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);

/// A container's cgroup on cgroup v2; `None` on v1.
fn unified(domain: &str) -> Option<Utf8PathBuf> {
    let group = Utf8Path::new("/sys/fs/cgroup/machine").join(domain);
    Some(group).filter(|group| group.join("cgroup.freeze").exists())
}

/// Freezes a container on cgroup v2. Returns false on v1, where libvirt does it.
pub(crate) fn freeze(domain: &str) -> io::Result<bool> {
    let Some(group) = unified(domain) else {
        return Ok(false);
    };
    fs::write(group.join("cgroup.freeze"), "1")?;
    let wait = Wait::new(FREEZE_TIMEOUT, Duration::from_millis(5));
    while !fs::read_to_string(group.join("cgroup.events"))?.contains("frozen 1") {
        if !wait.pause_for_retry_blocking() {
            fs::write(group.join("cgroup.freeze"), "0")?;
            return Err(io::ErrorKind::TimedOut.into());
        }
    }
    Ok(true)
}

/// Whether [`freeze`] has suspended a container.
pub(crate) fn is_frozen(domain: &str) -> bool {
    let requested = |group: Utf8PathBuf| fs::read_to_string(group.join("cgroup.freeze")).ok();
    unified(domain)
        .and_then(requested)
        .is_some_and(|requested| requested.trim() == "1")
}

/// Thaws these cgroups. On cgroup v1 a frozen process does not even die of SIGKILL, so descendants are thawed too: runc
/// freezes a container while it sets its limits, and may be killed meanwhile.
pub(crate) fn thaw(directories: &[Utf8PathBuf]) -> io::Result<()> {
    const STATE: &str = "freezer.state";
    let freezers = directories.iter().filter(|top| top.join(STATE).exists());
    for directory in freezers.flat_map(tree) {
        set(&directory.join(STATE), "THAWED")?;
    }
    let mut tops = directories.iter();
    tops.try_for_each(|top| set(&top.join("cgroup.freeze"), "0"))
}

/// Writes a cgroup file. Does nothing if this version or hierarchy lacks the file, or the cgroup is gone.
fn set(file: &Utf8Path, value: &str) -> io::Result<()> {
    let opened = fs::OpenOptions::new().write(true).open(file);
    let is_gone = |error| {
        matches!(
            Errno::from_io_error(error),
            Some(Errno::NOENT | Errno::NODEV)
        )
    };
    let written = opened.and_then(|mut file| file.write_all(value.as_bytes()));
    match written.as_ref().is_err_and(is_gone) {
        true => Ok(()),
        false => written,
    }
}

/// Removes these cgroups with their descendants, and `machine` itself once it is empty.
pub(crate) fn remove(directories: &[Utf8PathBuf]) -> io::Result<()> {
    let wait = Wait::new(REMOVE_TIMEOUT, Duration::from_millis(5));
    for top in directories {
        for directory in tree(top).into_iter().rev() {
            // No event reports that the last dead process has left.
            while let Err(error) = ignore_missing(fs::remove_dir(&directory)) {
                if !wait.pause_for_retry_blocking() {
                    let message = format!("{directory}: {error}");
                    return Err(io::Error::new(error.kind(), message));
                }
            }
        }
        if let Some(machine) = top.parent() {
            // Fails, as intended, if it holds another cgroup.
            let _ = fs::remove_dir(machine);
        }
    }
    Ok(())
}

/// Returns a directory and its descendants, parents first.
fn tree(top: &Utf8PathBuf) -> Vec<Utf8PathBuf> {
    let mut found = vec![top.clone()];
    let mut next = 0;
    while let Some(directory) = found.get(next).cloned() {
        next += 1;
        let entries = directory.read_dir_utf8().into_iter().flatten().flatten();
        found.extend(
            entries
                .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                .map(camino::Utf8DirEntry::into_path),
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    /// An unrelated domain `demo-db` next to the lab `demo` matches by name, but not by its processes.
    #[test]
    fn a_cgroup_with_a_lab_s_name_is_judged_by_its_processes() {
        let scratch = TempDir::new();
        let top = scratch.join("demo-db");
        assert!(belongs_to_cluster(&top, &"demo".parse().unwrap()));
        fs::create_dir_all(top.join("init.scope")).unwrap();
        assert!(!is_populated(&top));
        let members = top.join("init.scope/cgroup.procs");
        fs::write(&members, format!("{}\n", std::process::id())).unwrap();
        assert!(is_populated(&top));
        let own = ProcessId::of(std::process::id()).unwrap();
        let missing = ProcessId {
            pid: 4_194_304,
            ..own
        };
        assert!(is_of(&top, &[missing, own]) && !is_of(&top, &[missing]));
        // A process that no longer exists.
        fs::write(&members, "4194304\n").unwrap();
        assert!(!is_populated(&top) && is_of(&top, &[missing]));
    }

    #[test]
    fn directories_name_their_domain_and_cluster() {
        for (directory, domain, cluster) in [
            ("demo-m1", "demo-m1", "demo"),
            ("lxc-4711-demo-m1.libvirt-lxc", "demo-m1", "demo"),
            ("lxc-4711-a-b-m1.libvirt-lxc", "a-b-m1", "a-b"),
            ("qemu-1-demo-m1.libvirt-qemu", "demo-m1", "demo"),
        ] {
            let directory = Utf8Path::new("/sys/fs/cgroup/cpu/machine").join(directory);
            assert_eq!(owner(&directory), domain);
            assert!(belongs_to_cluster(&directory, &cluster.parse().unwrap()));
            assert!(!belongs_to_cluster(&directory, &"a".parse().unwrap()));
        }
        // A VM with the same name must not be taken for the lab's container.
        let named = |directory: &str| is_container(directory.into(), "demo-m1");
        assert!(named("demo-m1") && named("lxc-4711-demo-m1.libvirt-lxc"));
        assert!(!named("qemu-1-demo-m1.libvirt-qemu"));
        let other = "qemu-1-demo-m1.libvirt-lxc";
        assert_eq!(owner(other.into()), other);
    }
}
