//! The directories of the host that a node sees.

use camino::Utf8PathBuf;
use serde::{Deserialize, Serialize};

use super::{NodePlan, NodeRole};
use crate::config::MountSpec;

/// A directory of the host on one node. Displays as `HOST-PATH:NODE-PATH[:ro]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{host_path}:{node_path}{}", if self.read_only { ":ro" } else { "" })]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Mount {
    /// The directory on the host. It is absolute in a plan that was read from a file.
    pub host_path: Utf8PathBuf,
    /// The absolute path on the node.
    pub node_path: Utf8PathBuf,
    /// Whether the node can only read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

/// Returns the mounts of a control-plane node or worker, sorted by their paths on the node.
pub(super) fn of_node(all: &[MountSpec], node: &NodePlan) -> Vec<Mount> {
    let is_worker = node.role == NodeRole::Worker;
    let own = all
        .iter()
        .filter(|mount| mount.is_for(node.name.as_str(), is_worker));
    let planned = own.map(|mount| Mount {
        host_path: mount.host_path.clone(),
        node_path: mount.node_path.clone(),
        read_only: mount.read_only,
    });
    let mut mounts: Vec<_> = planned.collect();
    mounts.sort_by(|one, other| one.node_path.cmp(&other.node_path));
    mounts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::planned;
    use crate::plan::{Plan, Reach, derive, difference};

    fn with_mount(nodes: &[&str]) -> Plan {
        planned(|spec| {
            spec.mounts = vec![MountSpec {
                host_path: "/home/src".into(),
                node_path: "/src".into(),
                read_only: false,
                nodes: nodes.iter().map(ToString::to_string).collect(),
            }];
        })
    }

    #[test]
    fn a_mount_reaches_the_nodes_that_it_names() {
        let names = |plan: Plan| {
            let nodes = plan.nodes.iter().filter(|node| !node.mounts.is_empty());
            Vec::from_iter(nodes.map(|node| node.name.as_str())).join(" ")
        };
        assert_eq!(names(with_mount(&[])), "m1 m2 m3 w1 w2");
        assert_eq!(names(with_mount(&["workers", "m2"])), "m2 w1 w2");
    }

    #[test]
    fn up_can_change_a_mount() {
        let changes = difference(&planned(|_| {}), &with_mount(&["w1"]));
        let [change] = &changes[..] else {
            panic!("{changes:?}");
        };
        assert_eq!(change.to_string(), "mounts at /src: none → /home/src on w1");
        assert_eq!(change.reach, Reach::Up);
    }

    /// The twin runs next to the lab, and a rehearsal must not change the user's files.
    #[test]
    fn a_twin_cannot_write_to_the_host() {
        let twin = derive::twin(&with_mount(&["w1"])).unwrap();
        let mounts = twin.nodes.iter().flat_map(|node| &node.mounts);
        let mounts: Vec<_> = mounts.map(Mount::to_string).collect();
        assert_eq!(mounts, ["/home/src:/src:ro"]);
    }

    #[test]
    fn a_virtual_machine_keeps_its_mounts() {
        let mut plans = [with_mount(&["w1"]), with_mount(&["w2"])];
        for plan in &mut plans {
            plan.driver = crate::config::Driver::Qemu;
        }
        assert_eq!(difference(&plans[0], &plans[1])[0].reach, Reach::Never);
    }
}
