//! The host's directories on a virtual machine. One virtiofs share holds them all, and the guest binds each to its path.

use camino::Utf8Path;

use super::element::{Element, element};
use crate::plan::{Mount, NodePlan};

/// The directory, beside the node's disk, below which the lab mounts them.
pub const DIRECTORY: &str = "root";

/// The systemd credential that holds [`fstab`].
pub const CREDENTIAL: &str = "fstab.extra";

const TAG: &str = "mounts";

/// Where the guest mounts the share.
const IN_GUEST: &str = "/run/regent-mounts";

/// Returns a node's mounts with their paths in the share. Those are numbers, because virtiofsd 1.14 cannot open a mount
/// point with a space in its name.
pub fn mounts(node: &NodePlan) -> Vec<Mount> {
    let numbered = node.mounts.iter().enumerate().map(|(number, mount)| Mount {
        node_path: format!("/{number}").into(),
        ..mount.clone()
    });
    numbered.collect()
}

/// Renders the guest's fstab(5) lines.
pub fn fstab(node: &NodePlan) -> String {
    let mut lines = format!("{TAG} {IN_GUEST} virtiofs defaults\n");
    for (mount, shared) in node.mounts.iter().zip(mounts(node)) {
        let (source, path) = (shared.node_path, escaped(&mount.node_path));
        let mode = if mount.read_only { "ro" } else { "rw" };
        lines += &format!("{IN_GUEST}{source} {path} none bind,{mode}\n");
    }
    lines
}

fn escaped(path: &Utf8Path) -> String {
    let escape = |sign: char| match sign {
        ' ' | '\t' | '\n' | '\\' => format!("\\{:03o}", u32::from(sign)),
        _ => sign.to_string(),
    };
    path.as_str().chars().map(escape).collect()
}

/// The device that shares a directory of the host.
pub(super) fn filesystem(directory: &Utf8Path) -> Element {
    element("filesystem")
        .child(element("driver").attr("type", "virtiofs"))
        .child(element("source").attr("dir", directory))
        .child(element("target").attr("dir", TAG))
}

/// virtiofsd reads and writes the guest's memory.
pub(super) fn memory_backing() -> Element {
    element("memoryBacking")
        .child(element("source").attr("type", "memfd"))
        .child(element("access").attr("mode", "shared"))
}
