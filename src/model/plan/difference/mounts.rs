//! Compares the mounts of two plans.

use std::collections::{BTreeMap, BTreeSet};

use camino::Utf8Path;

use super::{Changes, HostService, Reach, or_none};
use crate::config::Driver;
use crate::plan::Plan;

impl Changes {
    /// Reports one change for each path on the nodes. Nodes that only one of the plans has do not count.
    pub(super) fn mounts(&mut self, now: &Plan, wanted: &Plan) {
        let nodes = now.nodes.iter().chain(&wanted.nodes);
        let mounts = nodes.flat_map(|node| &node.mounts);
        let paths: BTreeSet<_> = mounts.map(|mount| &mount.node_path).collect();
        let reach = match now.driver {
            Driver::Lxc => Reach::Up,
            // virtiofsd and the guest take their mounts when they start.
            Driver::Qemu => Reach::Never,
        };
        for path in paths {
            let (old, new) = (sources(now, wanted, path), sources(wanted, now, path));
            let setting = HostService.at(format!("mounts at {path}"));
            self.compare(setting, &old, &new, reach);
        }
    }
}

/// Describes what `plan` mounts at a path, on the nodes that `other` has too.
fn sources(plan: &Plan, other: &Plan, path: &Utf8Path) -> String {
    let (mut sources, other) = (BTreeMap::<_, Vec<_>>::new(), other.indexed());
    for node in plan
        .nodes
        .iter()
        .filter(|it| other.node(&it.name).is_some())
    {
        for mount in node.mounts.iter().filter(|it| it.node_path == path) {
            let nodes = sources.entry((&mount.host_path, mount.read_only));
            nodes.or_default().push(node.name.as_str());
        }
    }
    let words = sources.iter().map(|((source, read_only), nodes)| {
        let mode = if *read_only { " (read-only)" } else { "" };
        format!("{source}{mode} on {}", nodes.join(" "))
    });
    or_none(words.collect())
}
