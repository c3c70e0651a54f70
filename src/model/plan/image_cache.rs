//! The plan of a lab's pull-through image cache, and the file that points containerd at it.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use serde::{Deserialize, Serialize};

use super::Plan;
use crate::config::{ClusterSpec, Connect, ImageCacheMode};

/// containerd's settings for every registry that has none of its own. containerd reads the file at each pull.
pub const HOSTS_FILE: &str = "/etc/containerd/certs.d/_default/hosts.toml";

/// The first line of that file. regent removes only a file that starts with it.
pub const HOSTS_MARK: &str = "# regent's image cache";

const PORT: u16 = 5000;

/// A lab's image cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImageCachePlan {
    /// Whether the lab has no egress. It then gets the pinned images, or without pins any cached image.
    pub sealed: bool,
    /// The lock file's digests, by fully qualified image name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pins: BTreeMap<String, String>,
}

impl ImageCachePlan {
    /// Returns `None` if the cluster has no cache.
    pub(super) fn derive(spec: &ClusterSpec, pins: BTreeMap<String, String>) -> Option<Self> {
        let sealed = !spec.network.egress;
        let wanted = match spec.image_cache {
            ImageCacheMode::Auto => !sealed || !pins.is_empty(),
            ImageCacheMode::Enabled => true,
            ImageCacheMode::Disabled => false,
        };
        (wanted && spec.connect() == Connect::Private).then_some(Self { sealed, pins })
    }
}

/// The address at which nodes reach the cache.
pub fn address(plan: &Plan) -> SocketAddrV4 {
    SocketAddrV4::new(plan.network.gateway, PORT)
}

/// Renders [`HOSTS_FILE`]. It names no `server`, so containerd still asks the registry itself if the cache fails: a
/// registry may run inside the lab, and only the node has a pod's `imagePullSecrets`.
pub(super) fn hosts_file(plan: &Plan) -> String {
    let address = address(plan);
    format!("{HOSTS_MARK}\n[host.\"http://{address}\"]\ncapabilities = [\"pull\", \"resolve\"]\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Driver;
    use crate::plan::derive::{self, ReferencedFiles};
    use crate::plan::{Change, Reach, difference};
    use crate::testing::{assert_refused, spec};

    const EGRESS: &str = "network: {egress: true}\n";
    const SHARED: &str = "hypervisor: {connect: 'lxc:///system'}\n";

    fn plan(keys: &str, pin: Option<&str>) -> Plan {
        let pins = pin.map(|digest| ("example.com/app:1".to_owned(), digest.to_owned()));
        let files = ReferencedFiles {
            image_pins: pins.into_iter().collect(),
            ..ReferencedFiles::default()
        };
        derive::plan(&spec(keys), Driver::Lxc, files)
    }

    #[test]
    fn the_cache_follows_egress_and_pins_unless_the_file_decides() {
        let disabled = format!("{EGRESS}imageCache: disabled");
        for (keys, pin, sealed) in [
            ("", None, None),
            (EGRESS, None, Some(false)),
            (EGRESS, Some("a"), Some(false)),
            ("", Some("a"), Some(true)),
            ("imageCache: enabled", None, Some(true)),
            (&disabled, Some("a"), None),
            (SHARED, Some("a"), None),
        ] {
            let plan = plan(keys, pin);
            let found = plan.image_cache.as_ref().map(|cache| cache.sealed);
            assert_eq!(found, sealed, "{keys} {pin:?}");
            for node in &plan.nodes {
                let has_file = node.files.iter().any(|file| file.path == HOSTS_FILE);
                assert_eq!(has_file, sealed.is_some() && node.joins(), "{keys}");
            }
        }
    }

    #[test]
    fn the_cache_is_refused_outside_a_private_lab() {
        let keys = format!("{SHARED}imageCache: enabled");
        assert_refused(&keys, "inside a lab's own network");
    }

    #[test]
    fn switching_and_pinning_are_shown_and_recreate_no_node() {
        let shown = |now: &Plan, wanted: &Plan| -> Vec<String> {
            let mut nodes = now.nodes.iter().zip(&wanted.nodes);
            assert!(nodes.all(|(now, wanted)| now.settings == wanted.settings));
            let changes = difference(now, wanted);
            assert!(changes.iter().all(|change| change.reach == Reach::Up));
            changes.iter().map(ToString::to_string).collect()
        };
        let [off, first, second] = [None, Some("a"), Some("b")].map(|pin| plan("", pin));
        assert_eq!(shown(&off, &first), ["imageCache: off → sealed"]);
        assert_eq!(
            shown(&first, &second),
            ["regent.lock, example.com/app:1: a → b"]
        );
    }

    #[test]
    fn a_dry_run_lists_a_changed_pin_and_leaves_nodes_to_the_planner() {
        let listed = |now: &Plan, wanted: &Plan| -> Vec<bool> {
            let changes = difference(now, wanted);
            changes
                .iter()
                .map(Change::is_applied_without_action)
                .collect()
        };
        let [off, first, second] = [None, Some("a"), Some("b")].map(|pin| plan("", pin));
        assert_eq!(listed(&off, &first), [true]);
        assert_eq!(listed(&first, &second), [true]);
        assert_eq!(listed(&off, &plan("workers: {count: 1}", None)), [false]);
    }

    #[test]
    fn containerd_is_pointed_at_the_gateway() {
        insta::assert_snapshot!(hosts_file(&plan(EGRESS, None)), @r#"
        # regent's image cache
        [host."http://198.18.0.1:5000"]
        capabilities = ["pull", "resolve"]
        "#);
    }
}
