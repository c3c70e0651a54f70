//! The add-ons of a plan: which are on, where their pods run, and which images each node needs.

use std::collections::{BTreeMap, BTreeSet};

use camino::{Utf8Path, Utf8PathBuf};
use serde::{Deserialize, Serialize};

use super::{CONTROL_PLANE, ImageArchive, NodePlan, NodeRole, Plan};
use crate::config::{AddressRange, ClusterSpec, PodNetwork};

/// A project that regent installs in the cluster. The order is that of installation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Addon {
    Flannel,
    Storage,
    LoadBalancer,
    MetricsServer,
}

/// The images that every node needs: Flannel runs on all of them, and a volume can be on any.
const ON_EVERY_NODE: [&str; 3] = ["flannel", "flannel-cni-plugin", "busybox"];

impl Addon {
    pub const ALL: [Self; 4] = [
        Self::Flannel,
        Self::Storage,
        Self::LoadBalancer,
        Self::MetricsServer,
    ];

    /// The name in labels, messages and the cluster's record. It cannot change.
    pub fn name(self) -> &'static str {
        match self {
            Self::Flannel => "flannel",
            Self::Storage => "local-path-provisioner",
            Self::LoadBalancer => "metallb",
            Self::MetricsServer => "metrics-server",
        }
    }

    /// Its images' names on a node. `images/addons.json` has their recipes.
    fn references(self) -> &'static [&'static str] {
        match self {
            Self::Flannel => &[
                "regent.internal/flannel:0.27.4",
                "regent.internal/flannel-cni-plugin:1",
            ],
            Self::Storage => &[
                "regent.internal/busybox:1",
                "regent.internal/local-path-provisioner:0.0.37",
            ],
            Self::LoadBalancer => &[
                "regent.internal/metallb-controller:0.16.2",
                "regent.internal/metallb-speaker:0.16.2",
            ],
            Self::MetricsServer => &["regent.internal/metrics-server:0.9.0"],
        }
    }
}

/// The add-ons of a cluster. Flannel follows from the network's CNI plugin.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AddonsPlan {
    /// Whether local-path-provisioner is installed.
    pub storage: bool,
    /// The addresses that MetalLB assigns, or `None` if it is not installed.
    pub load_balancer: Option<AddressRange>,
    /// Whether metrics-server is installed.
    pub metrics_server: bool,
    /// Whether their pods run on control-plane nodes too. It is stored, so that the pods do not move while the only
    /// worker is replaced.
    pub on_control_plane: bool,
    /// Whether several nodes run their pods.
    pub on_several_nodes: bool,
    /// The keys of the taints on those nodes.
    pub tolerated: BTreeSet<String>,
    /// Their images, by name without registry and version. An archive has a path and a hash once `up` has built it.
    pub images: BTreeMap<String, ImageArchive>,
    /// For a new lab of containers: the node image's containerd directory, and its copy that has these images too.
    pub preloaded: Option<[Utf8PathBuf; 2]>,
}

impl AddonsPlan {
    /// Whether the cluster has no add-ons.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The directory from which a new node gets its images, given that of its node image. The node imports the add-on
    /// images that are not in it.
    pub fn containerd_directory<'a>(&'a self, of_image: &'a Utf8Path) -> &'a Utf8Path {
        match &self.preloaded {
            Some([base, preloaded]) if base == of_image => preloaded,
            _ => of_image,
        }
    }
}

impl Plan {
    /// Fills in the add-ons. The nodes and the network must be complete.
    pub(super) fn derive_addons(&mut self, spec: &ClusterSpec) {
        self.addons = AddonsPlan {
            storage: spec.addons.storage,
            load_balancer: spec.service_addresses(),
            metrics_server: spec.addons.metrics_server,
            ..AddonsPlan::default()
        };
        if self.enabled_addons().next().is_none() {
            return;
        }
        self.addons.on_control_plane = spec.workers.count == 0 || spec.control_plane.schedulable;
        let hosts = self.nodes.iter().filter(|node| self.runs_addons(node));
        let hosts: Vec<_> = hosts.collect();
        let taints = hosts.iter().flat_map(|node| &node.taints);
        let mut tolerated: BTreeSet<_> = taints.map(|taint| taint.key.clone()).collect();
        if self.addons.on_control_plane {
            tolerated.insert(CONTROL_PLANE.to_owned());
        }
        (self.addons.on_several_nodes, self.addons.tolerated) = (hosts.len() > 1, tolerated);
        self.reset_addon_images();
    }

    /// Lists the images of this regent's add-ons, as not built yet.
    pub fn reset_addon_images(&mut self) {
        let images = self.addon_references().into_iter().map(|reference| {
            let name = reference.split(['/', ':']).nth(1).unwrap_or(reference);
            let archive = ImageArchive {
                file: reference.into(),
                source: Default::default(),
                sha256: String::new(),
                names: [reference.to_owned()].into(),
                versioned: true,
            };
            (name.to_owned(), archive)
        });
        (self.addons.images, self.addons.preloaded) = (images.collect(), None);
    }

    pub fn has_addon(&self, addon: Addon) -> bool {
        match addon {
            Addon::Flannel => self.network.cni == PodNetwork::Flannel,
            Addon::Storage => self.addons.storage,
            Addon::LoadBalancer => self.addons.load_balancer.is_some(),
            Addon::MetricsServer => self.addons.metrics_server,
        }
    }

    pub fn enabled_addons(&self) -> impl Iterator<Item = Addon> {
        Addon::ALL.into_iter().filter(|it| self.has_addon(*it))
    }

    /// The names of the images that this regent uses for the plan's add-ons.
    pub fn addon_references(&self) -> Vec<&'static str> {
        let references = self.enabled_addons().flat_map(Addon::references);
        references.copied().collect()
    }

    /// The add-on images that a node needs.
    pub fn addon_archives(&self, node: &NodePlan) -> impl Iterator<Item = &ImageArchive> {
        let (joins, runs_addons) = (node.joins(), self.runs_addons(node));
        self.addons
            .images
            .iter()
            .filter_map(move |(name, archive)| {
                let everywhere = ON_EVERY_NODE.contains(&name.as_str());
                (runs_addons || (joins && everywhere)).then_some(archive)
            })
    }

    fn runs_addons(&self, node: &NodePlan) -> bool {
        node.role == NodeRole::Worker || (node.joins() && self.addons.on_control_plane)
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::planned;
    use crate::plan::{Reach, difference};

    #[test]
    fn a_plan_without_addons_is_stored_as_before() {
        let plan = planned(|spec| spec.workers.count = 0);
        assert_eq!(serde_json::to_value(&plan).unwrap().get("addons"), None);
    }

    #[test]
    fn control_plane_nodes_get_the_large_images_only_without_workers() {
        let counts = |workers| {
            let plan = planned(|spec| {
                (spec.addons.storage, spec.addons.load_balancer) = (true, true);
                (spec.control_plane.count, spec.workers.count) = (1, workers);
            });
            let nodes = plan.nodes.iter();
            let counts = nodes.map(|node| plan.addon_archives(node).count());
            counts.collect::<Vec<_>>()
        };
        assert_eq!(counts(1), [0, 1, 4]);
        assert_eq!(counts(0), [0, 4]);
    }

    #[test]
    fn switching_addons_changes_no_node() {
        let off = planned(|_| {});
        let on = planned(|spec| (spec.addons.storage, spec.addons.load_balancer) = (true, true));
        assert_eq!(on.nodes, off.nodes);
        let changes = difference(&on, &off);
        assert!(changes.iter().all(|change| change.reach == Reach::Up));
        let changes: Vec<_> = changes.iter().map(ToString::to_string).collect();
        assert_eq!(
            changes,
            [
                "addons.storage: on → off (its volumes stay)",
                "addons.loadBalancer: 198.18.0.13-198.18.0.20 → off"
            ]
        );
    }
}
