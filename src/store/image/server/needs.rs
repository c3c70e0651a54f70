//! Works out what a cluster needs from the store, so that nothing else is downloaded or built.

use std::collections::BTreeSet;

use regent_model::config::{Architecture, Source};
use regent_model::plan::{NodePlan, NodeRole, Plan};

use super::HostPart;
use crate::image::{EtcdVersion, ImageError, NodeImage, UpgradePath};

/// The architecture of the machine that regent runs on.
const LOCAL: Architecture = Architecture::Amd64;

/// The host parts and images that the store must provide.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Needs {
    /// Whether the Debian root file system and containerd's directory are needed.
    pub root: bool,
    pub parts: BTreeSet<(HostPart, Architecture)>,
}

impl Needs {
    /// The parts that `up` needs to bring the cluster from the plan `now`, if it exists, to `wanted`.
    pub fn of(wanted: &Plan, now: Option<&Plan>) -> Self {
        let mut nodes = now.into_iter().chain([wanted]).flat_map(|plan| &plan.nodes);
        let mut needs = Self {
            root: nodes.any(|node| node.kind().has_regent_image()),
            parts: BTreeSet::new(),
        };
        let before = now.filter(|now| now.kubernetes != wanted.kubernetes);
        needs.add_installation_parts(wanted);
        if let Some(before) = before {
            for node in wanted.hosts() {
                needs.add(node, upgrade_parts(node));
                if node.has_member() && may_patch_etcd(before, wanted) {
                    needs.add(node, &[HostPart::EtcdPatch]);
                }
            }
        }
        if needs.root && wanted.backup.is_some() {
            needs.parts.insert((HostPart::Backup, LOCAL));
        }
        if !needs.root {
            // For `regent kubectl`, and for kubeadm's list of images.
            needs.parts.insert((HostPart::Kubernetes, LOCAL));
            let are_new = before.is_some()
                || now.map_or(wanted.uses_store_images(), |now| {
                    now.extra_args != wanted.extra_args
                });
            let mut components = wanted.extra_args.components().into_iter();
            if are_new && components.any(|(_, name, flags)| name != "kubelet" && !flags.is_empty())
            {
                needs.parts.insert((HostPart::FlagCheck, LOCAL));
            }
        }
        needs
    }

    /// The old version's parts for an upgrade to `wanted`: its kubeadm renders the static pods that are compared.
    pub fn before_upgrade(now: &Plan, wanted: &Plan) -> Self {
        let mut needs = Self::of(now, Some(now));
        needs.root |= Self::of(wanted, None).root;
        needs.add_installation_parts(wanted);
        for node in wanted.hosts() {
            needs.add(node, &[HostPart::Kubernetes]);
        }
        needs
    }

    /// Every part that a command may need, for a machine that cannot download or build.
    pub fn offline(wanted: &Plan, now: Option<&Plan>) -> Self {
        let mut needs = Self::of(wanted, now);
        for node in wanted.hosts() {
            needs.add(node, upgrade_parts(node));
            needs.add(node, &[HostPart::Backup, HostPart::Probe]);
        }
        needs.parts.insert((HostPart::Backup, LOCAL));
        if !needs.root {
            needs.parts.insert((HostPart::FlagCheck, LOCAL));
        }
        needs
    }

    /// The `parts` for every host node and adopted node of a running cluster, whose recorded image is `image`.
    pub fn for_command(plan: &Plan, image: Option<&NodeImage>, parts: &[HostPart]) -> Self {
        let has_root = image.is_some_and(NodeImage::has_root);
        let boots = plan.nodes.iter().any(|node| node.kind().has_regent_image());
        let mut architectures = BTreeSet::from_iter(plan.hosts().map(|node| node.architecture));
        // regent decrypts backups on its own machine.
        architectures.extend(parts.contains(&HostPart::Backup).then_some(LOCAL));
        let all = parts.iter().flat_map(|&part| {
            let is_in_root = (has_root || boots) && is_in_root(part);
            let lacking = architectures.iter();
            let lacking = lacking.filter(move |&&one| !(is_in_root && one == LOCAL));
            lacking.map(move |&architecture| (part, architecture))
        });
        Self {
            root: boots,
            parts: all.collect(),
        }
    }

    fn add_installation_parts(&mut self, plan: &Plan) {
        for node in &plan.nodes {
            self.add(node, &HostPart::for_node(plan, node));
        }
    }

    /// Adds parts for a node. An adopted node borrows from the Debian root, if there is one that it can run, but not
    /// Debian's programs.
    fn add(&mut self, node: &NodePlan, parts: &[HostPart]) {
        let borrows = self.root && !node.kind().is_installed_by_regent();
        let borrows = borrows && node.architecture == LOCAL;
        let is_own =
            |part: &&HostPart| !borrows || matches!(part, HostPart::Tools | HostPart::Balancer);
        let own = parts.iter().filter(is_own);
        self.parts
            .extend(own.map(|&part| (part, node.architecture)));
    }

    /// Returns the needs that `image` does not meet.
    pub fn without(mut self, image: &NodeImage) -> Self {
        self.root &= !image.has_root();
        let lacks = |&(part, architecture): &_| image.host_part(part, architecture).is_none();
        self.parts.retain(lacks);
        self
    }

    pub fn is_empty(&self) -> bool {
        !self.root && self.parts.is_empty()
    }

    /// Whether anything of the cluster's own release of Kubernetes is needed.
    pub(in crate::image) fn has_release(&self) -> bool {
        self.root || self.parts.iter().any(|(part, _)| !part.suits_any_version())
    }

    /// Whether a part is needed that only upstream can supply.
    pub(in crate::image) fn requires_upstream(&self) -> bool {
        let runc = (HostPart::Containerd, Architecture::Arm64);
        self.parts.contains(&runc)
    }
}

/// Whether a node image with a Debian root has the part's files too.
fn is_in_root(part: HostPart) -> bool {
    !matches!(
        part,
        HostPart::Tools
            | HostPart::Balancer
            | HostPart::CniPlugins
            | HostPart::EtcdPatch
            | HostPart::Backup
    )
}

fn upgrade_parts(node: &NodePlan) -> &'static [HostPart] {
    match node.role {
        NodeRole::ControlPlane => &[
            HostPart::Kubernetes,
            HostPart::NodeImages,
            HostPart::ControlPlaneImages,
        ],
        _ => &[HostPart::Kubernetes, HostPart::NodeImages],
    }
}

/// Whether the upgrade may pass through another etcd release. Versions that are not pinned yet may.
fn may_patch_etcd(now: &Plan, wanted: &Plan) -> bool {
    let Some(target) = EtcdVersion::of(wanted.kubernetes) else {
        return now.kubernetes.minor < wanted.kubernetes.minor;
    };
    UpgradePath::to(target).is_some_and(|path| {
        path.via.is_some() && UpgradePath::may_need_patch(now.kubernetes, path.minimum)
    })
}

/// Refuses a plan that needs something for arm64 that the store cannot provide from `source`.
pub fn check_architectures(plan: &Plan, source: Source) -> Result<(), ImageError> {
    let nodes = plan.nodes.iter();
    for node in nodes.filter(|node| node.architecture != LOCAL) {
        let (what, remedy) = if !node.kind().is_host() {
            (
                "the image of a container node",
                "remove `architecture` from its entry",
            )
        } else if !node.joins() {
            continue;
        } else if node.kind().is_installed_by_regent() && source == Source::Build {
            return Err(ImageError::no_runc(node.architecture));
        } else if plan.addon_archives(node).next().is_some() {
            (
                "the images of `addons` and Flannel",
                "apply their upstream manifests with `manifests`, so that the nodes pull the images",
            )
        } else if !plan.images.is_empty() {
            (
                "the archives under `images`",
                "push those images to a registry instead",
            )
        } else {
            continue;
        };
        return Err(ImageError::Architecture {
            what,
            architecture: node.architecture,
            remedy,
        });
    }
    Ok(())
}
