//! Sets a container's share of the host's CPUs.
//!
//! libvirt's `<cputune>` cannot do this: on cgroup v2 a node moves from libvirt's cgroup into its own.

use std::fs;
use std::io;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::wait;

use super::cgroup;
use super::process::ProcessId;

/// The file that holds the weight on cgroup v1 and on v2, each with its default value.
const FILES: [(&str, usize); 2] = [("cpu.shares", 1024), ("cpu.weight", 100)];

/// A node's first process creates its cgroup within milliseconds.
const CGROUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Gives a running container a multiple of the default weight. Does nothing for one that is off. With an `ancestor`, the
/// container must [belong to it](cgroup::is_of).
pub(crate) fn set(domain: &str, ancestor: Option<ProcessId>, weight: usize) -> io::Result<()> {
    let mut groups = cgroup::of_container(domain, None)?;
    groups.retain(|group| {
        change(group, weight).is_some() && ancestor.is_none_or(|it| cgroup::is_of(group, &[it]))
    });
    let mut changes = groups.iter().filter_map(|group| change(group, weight));
    changes.try_for_each(|(file, value)| fs::write(file, value))
}

/// The file and the value that give a cgroup this weight. `None` if it has that weight, or no CPU controller.
pub(super) fn change(group: &Utf8Path, weight: usize) -> Option<(Utf8PathBuf, String)> {
    FILES.into_iter().find_map(|(name, default)| {
        let (file, value) = (group.join(name), (default * weight).to_string());
        (fs::read_to_string(&file).ok()?.trim() != value).then_some((file, value))
    })
}

/// Waits until a container that has just started has its own cgroup. On cgroup v1 it stays in libvirt's.
pub(crate) fn await_cgroup(domain: &str) {
    let root = Utf8Path::new("/sys/fs/cgroup");
    let own = root.join("machine").join(domain).join("cpu.weight");
    if root.join("cgroup.controllers").exists() {
        wait::blocking(CGROUP_TIMEOUT, Duration::from_millis(10), || own.exists());
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn a_weight_is_a_multiple_of_each_versions_default() {
        for (name, default, tenfold) in [
            ("cpu.shares", "1024\n", "10240"),
            ("cpu.weight", "100\n", "1000"),
        ] {
            let group = &TempDir::new();
            assert_eq!(change(group, 10), None);
            fs::write(group.join(name), default).unwrap();
            assert_eq!(change(group, 1), None);
            assert_eq!(change(group, 10), Some((group.join(name), tenfold.into())));
        }
    }
}
