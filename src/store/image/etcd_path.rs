//! etcd's supported upgrade paths, and the patch releases that regent builds to follow them.
//!
//! A rolling upgrade to a minor version needs every member at a minimum patch release of the previous one. kubeadm
//! ignores this: 1.36 deploys etcd 3.6.8 and 1.37 deploys 3.7.0, whose upgrade guide requires 3.6.11.

use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::KubernetesVersion;

use super::components::Components;
use super::lock::Lock;
use super::node_image::ImageError;
use super::parts::etcd_image;
use super::source::{Resolved, pinned_patch};
use super::upstream::Supplied;
use crate::Derivation;

/// A release of etcd 3.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("3.{minor}.{patch}")]
pub struct EtcdVersion {
    pub minor: u16,
    pub(crate) patch: u16,
}

impl EtcdVersion {
    const fn new(minor: u16, patch: u16) -> Self {
        Self { minor, patch }
    }

    /// Parses `3.6.8`, `v3.6.8` or `3.6.8-0`.
    pub fn parse(text: &str) -> Option<Self> {
        let release = text.trim_start_matches('v').split(['-', '+']).next()?;
        let (minor, patch) = release.strip_prefix("3.")?.split_once('.')?;
        Some(Self::new(minor.parse().ok()?, patch.parse().ok()?))
    }

    /// The release that kubeadm deploys, if the Kubernetes version is built in or pinned.
    pub fn of(kubernetes: KubernetesVersion) -> Option<Self> {
        Self::parse(Components::of(kubernetes).ok()?.etcd())
    }
}

/// The precondition of a rolling upgrade to one minor version of etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpgradePath {
    /// The oldest release that a member may run when the upgrade starts.
    pub minimum: EtcdVersion,
    /// The release to which regent patches older members first. Its module is in `images/go`.
    pub via: Option<EtcdVersion>,
}

/// From the checklists of <https://etcd.io/docs/v3.7/upgrades/>.
const PATHS: [UpgradePath; 2] = [
    UpgradePath {
        minimum: EtcdVersion::new(5, 32),
        via: Some(EtcdVersion::new(5, 37)),
    },
    UpgradePath {
        minimum: EtcdVersion::new(6, 11),
        via: Some(EtcdVersion::new(6, 18)),
    },
];

impl UpgradePath {
    /// Whether a cluster of this version may have members below `minimum`. They can run any patch release of their
    /// minor version, because the kubeadm that chose it may be older than the cluster.
    pub fn may_need_patch(kubernetes: KubernetesVersion, minimum: EtcdVersion) -> bool {
        EtcdVersion::of(kubernetes).is_none_or(|etcd| etcd.minor <= minimum.minor)
    }

    /// The path to the minor version of `target`.
    pub fn to(target: EtcdVersion) -> Option<Self> {
        let mut paths = PATHS.into_iter();
        paths.find(|path| path.minimum.minor + 1 == target.minor)
    }
}

/// The container image of an intermediate etcd release. No node image contains it: it is built only for clusters that
/// need it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PatchImage(pub EtcdVersion);

impl PatchImage {
    /// Every image that regent can build.
    pub fn all() -> impl Iterator<Item = Self> {
        PATHS.into_iter().filter_map(|path| path.via.map(Self))
    }

    /// Returns the image name for a static pod. It differs from any image that a cluster's owner has pinned.
    pub fn reference(self) -> String {
        format!("regent.internal/etcd:{}", self.0)
    }

    pub fn derivation(self, lock: &Lock) -> Result<Arc<Derivation>, ImageError> {
        etcd_image(
            lock,
            &self.0.to_string(),
            self.reference(),
            &Supplied::default(),
        )
    }

    /// The path of its archive in a store: the one with upstream's binaries if that exists, and else regent's build,
    /// whether or not it exists.
    pub fn archive(self, store: &Utf8Path) -> Result<Utf8PathBuf, ImageError> {
        let (lock, _) = Lock::current()?;
        let released = pinned_patch(&lock, self)?.map(|name| store.join(name));
        let built = store.join(self.derivation(&lock)?.path().as_str());
        Ok(released.filter(|path| path.exists()).unwrap_or(built))
    }

    /// Downloads or builds it, unless the store has it.
    pub fn realise(self, source: &Resolved) -> Result<(), ImageError> {
        let (lock, _) = Lock::current()?;
        source.realise_all(&[source.etcd_patch(&lock, self)?])
    }
}

#[cfg(test)]
mod tests {
    use regent_model::config::Versions;

    use super::super::embedded;
    use super::*;

    /// Fails when a Kubernetes version is added whose etcd has no entry in `PATHS`.
    #[test]
    fn every_upgrade_has_a_supported_etcd_path() {
        let built = Versions::known().built.keys();
        let releases: Vec<_> = built.map(|one| EtcdVersion::of(*one).unwrap()).collect();
        for target in &releases {
            let path = UpgradePath::to(*target).unwrap();
            let previous = |source: &&EtcdVersion| source.minor + 1 == target.minor;
            for source in releases.iter().filter(previous) {
                let patched = path.via.unwrap_or(*source).max(*source);
                assert!(patched >= path.minimum, "{source} to {target}");
                assert_eq!(patched.minor, source.minor);
            }
        }
    }

    #[test]
    fn every_patch_image_has_a_locked_module() {
        let (lock, _) = Lock::current().unwrap();
        for image in PatchImage::all() {
            let files = embedded::directory(&format!("go/etcd-{}", image.0));
            let server = format!("go.etcd.io/etcd/server/v3 v{}", image.0);
            let locked = files.iter().filter(|file| file.content.contains(&server));
            assert_eq!(locked.count(), 2, "go.mod and go.sum of {image:?}");
            let closure = Derivation::closure(&[image.derivation(&lock).unwrap()]);
            let binary = format!("etcd-{}", image.0);
            assert!(closure.iter().any(|part| part.name() == binary));
            assert!(!closure.iter().any(|part| part.name().contains("kube")));
        }
    }

    #[test]
    fn versions_are_parsed_as_members_and_tags_spell_them() {
        for text in ["3.6.8", "v3.6.8", "3.6.8-0", "3.6.8+fips"] {
            assert_eq!(EtcdVersion::parse(text), Some(EtcdVersion::new(6, 8)));
        }
        for text in ["", "3.6", "4.0.0", "3.6.x", "3.6.8.1", "3.99999.0"] {
            assert_eq!(EtcdVersion::parse(text), None, "{text}");
        }
        assert!(EtcdVersion::new(6, 8) < EtcdVersion::new(6, 11));
    }
}
