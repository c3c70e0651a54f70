//! Detects what a lab leaves behind on a host, by comparing snapshots from before and after.

use std::collections::BTreeSet;
use std::fs;
use std::io;

use camino::{Utf8Path, Utf8PathBuf};

use super::host::Host;
use crate::host::{cgroup, mounts, process};

/// Host-wide settings that nodes, the kubelet or kube-proxy would like to change.
const SETTINGS: [&str; 9] = [
    "fs/inotify/max_user_instances",
    "fs/inotify/max_user_watches",
    "kernel/keys/root_maxbytes",
    "kernel/keys/root_maxkeys",
    "kernel/panic",
    "kernel/panic_on_oops",
    "net/ipv4/ip_forward",
    "net/netfilter/nf_conntrack_max",
    "vm/overcommit_memory",
];

/// System directories in which libvirt or regent keeps files.
const SHARED: [&str; 8] = [
    "/etc/libvirt",
    "/run/libvirt",
    "/run/netns",
    "/run/regent",
    "/run/regent.lock",
    "/var/cache/libvirt",
    "/var/lib/libvirt",
    "/var/log/libvirt",
];

/// Everything on a host that a lab could leave behind or change, one line each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    lines: BTreeSet<String>,
    /// Whether labs of other state directories were running. They may change the shared state.
    others: bool,
}

impl Snapshot {
    /// Lists the host's mounts, interfaces, machine cgroups, files and settings, and the processes that use the state
    /// directory. Leaves out the store, the evidence, the cached KVM test, and labs of other state directories.
    pub fn take(state: &Utf8Path) -> io::Result<Self> {
        let others = Host::of(state).labs_of_other_states(state);
        let mut lines: BTreeSet<String> = processes(state).collect();
        for mount in mounts::all()? {
            lines.insert(format!("mount {} ({})", mount.point, mount.kind));
        }
        lines.extend(names("/sys/class/net".into())?.map(|name| format!("interface {name}")));
        let is_other = |path: &Utf8PathBuf| {
            others
                .iter()
                .any(|(cluster, _)| cgroup::belongs_to_cluster(path, cluster))
        };
        let cgroups = cgroup::machines()?
            .into_iter()
            .filter(|path| !is_other(path));
        lines.extend(cgroups.map(|path| format!("cgroup {path}")));
        for directory in SHARED.into_iter().chain([state.as_str()]) {
            files(directory.into(), state, &mut lines)?;
        }
        for setting in SETTINGS {
            // Some are missing on some machines.
            if let Ok(value) = fs::read_to_string(format!("/proc/sys/{setting}")) {
                lines.insert(format!("setting {setting} = {}", value.trim()));
            }
        }
        Ok(Self {
            lines,
            others: !others.is_empty(),
        })
    }

    /// Returns what is there `after` and was not before (`+ …`), and what is gone (`- …`). Empty for a clean machine.
    /// Processes that have ended do not count.
    pub fn difference(&self, after: &Self) -> Vec<String> {
        let shared = |line: &str| line.contains("/run/regent") || line.contains(" fs/inotify/");
        let counts = |line: &&String| !(self.others || after.others) || !shared(line);
        let new = after.lines.difference(&self.lines).map(|line| ("+", line));
        let gone = self.lines.difference(&after.lines).map(|line| ("-", line));
        let gone = gone.filter(|(_, line)| !line.starts_with("process "));
        new.chain(gone)
            .filter(|(_, line)| counts(line))
            .map(|(sign, line)| format!("{sign} {line}"))
            .collect()
    }
}

/// Returns the processes that refer to the state directory in their arguments, their environment or, like every process
/// of a node, their mounts.
fn processes(state: &Utf8Path) -> impl Iterator<Item = String> {
    let host = fs::read_link("/proc/self/ns/mnt").ok();
    process::all().filter_map(move |process| {
        let has = |file: &str| {
            let text = fs::read(format!("/proc/{}/{file}", process.pid)).unwrap_or_default();
            String::from_utf8_lossy(&text).contains(state.as_str())
        };
        let elsewhere = fs::read_link(format!("/proc/{}/ns/mnt", process.pid)).ok() != host;
        let counts = has("cmdline") || has("environ") || (elsewhere && has("mountinfo"));
        // This process may well have it in its own arguments.
        let counts = counts && process.pid != std::process::id();
        counts.then(|| format!("process {} {}", process.pid, process.arguments().join(" ")))
    })
}

/// Returns the names in a directory.
fn names(directory: &Utf8Path) -> io::Result<impl Iterator<Item = String>> {
    let entries: Vec<_> = directory.read_dir_utf8()?.collect::<io::Result<_>>()?;
    Ok(entries
        .into_iter()
        .map(|entry| entry.file_name().to_owned()))
}

/// Adds a path and everything below it, if it is there.
fn files(top: &Utf8Path, state: &Utf8Path, lines: &mut BTreeSet<String>) -> io::Result<()> {
    let mut next: Vec<Utf8PathBuf> = vec![top.to_owned()];
    while let Some(path) = next.pop() {
        if ["store", "evidence", crate::host_checks::TRIAL]
            .map(|name| state.join(name))
            .contains(&path)
        {
            continue;
        }
        let Ok(metadata) = fs::symlink_metadata(&path) else {
            continue;
        };
        lines.insert(format!("file {path}"));
        if metadata.is_dir() {
            next.extend(names(&path)?.map(|name| path.join(name)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;
    use crate::testing::Process;
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    #[test]
    fn a_file_a_directory_and_a_process_are_noticed() {
        let state: &Utf8Path = &TempDir::new();
        let before = Snapshot::take(state).unwrap();

        let nodes = state.join("labs/demo/nodes");
        fs::create_dir_all(&nodes).unwrap();
        fs::create_dir_all(state.join("store/abc")).unwrap();
        let child = Process::spawn(Command::new("sleep").arg0(&nodes).arg("60"));
        let after = Snapshot::take(state).unwrap();

        let own = |line: &String| line.contains(state.as_str());
        let found: Vec<String> = before.difference(&after).into_iter().filter(own).collect();
        let mut expected = vec![
            format!("+ file {state}/labs"),
            format!("+ file {state}/labs/demo"),
            format!("+ file {nodes}"),
            format!("+ process {} {nodes} 60", child.id().pid),
        ];
        expected.sort();
        assert_eq!(found, expected);
    }
}
