//! Finds the host parts of a node image, and combines images.
//!
//! The image of a cluster without container nodes has no root file system. Its `root` and `containerd` are then an empty
//! directory, whose name tells the version and the source.

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Architecture, KubernetesVersion};

use super::HostPart;
use super::part::PREFIX;
use crate::image::parts::archive_name;
use crate::image::upstream::PROVENANCE;
use crate::image::{ImageError, NodeImage};

/// The name of that empty directory, before the version.
pub(super) const MARKER: &str = "server-node-";

/// Whether a part of this name belongs to host nodes, and not to the image that containers boot.
pub fn is_host_part(name: &str) -> bool {
    let name = name.strip_prefix(PROVENANCE).unwrap_or(name);
    name.starts_with(PREFIX)
}

impl NodeImage {
    /// Whether it has the Debian root file system that containers and virtual machines boot.
    pub fn has_root(&self) -> bool {
        !self.root.file_name().unwrap_or_default().contains(MARKER)
    }

    /// The directory of a host part, if the image has it and it is still in the store.
    pub(crate) fn host_part(
        &self,
        part: HostPart,
        architecture: Architecture,
    ) -> Option<&Utf8Path> {
        let wanted = part.name(architecture);
        let (_, path) = self.parts.iter().find(|(name, _)| *name == wanted)?;
        path.exists().then_some(path)
    }

    /// Like [`host_part`](Self::host_part), with an error that says how to get a missing part.
    pub fn require_host_part(
        &self,
        part: HostPart,
        architecture: Architecture,
    ) -> Result<&Utf8Path, ImageError> {
        let found = self.host_part(part, architecture);
        found.ok_or_else(|| ImageError::Absent {
            what: part.name(architecture),
        })
    }

    /// The path of a binary that nodes have, such as `kubeadm` or `age`.
    pub fn program(
        &self,
        name: &str,
        architecture: Architecture,
    ) -> Result<Utf8PathBuf, ImageError> {
        let has_root = self.has_root() && architecture == Architecture::Amd64;
        let in_root = has_root.then(|| self.root.join("usr/bin").join(name));
        let parts = HostPart::ALL.into_iter();
        let mut parts = parts.filter(|part| part.programs().contains(&name));
        let in_part = parts.find_map(|part| self.require_host_part(part, architecture).ok());
        let found = match in_part {
            Some(part) if !in_root.as_ref().is_some_and(|path| path.exists()) => {
                Some(part.join(name))
            }
            _ => in_root,
        };
        found.ok_or_else(|| ImageError::Absent {
            what: format!("{name} for {architecture}"),
        })
    }

    /// The path of a binary that runs on regent's own machine, such as `kube-apiserver`.
    pub fn local_program(&self, name: &str) -> Option<Utf8PathBuf> {
        let built = self.binary(name).map(Utf8Path::to_owned);
        let in_part = || self.program(name, Architecture::Amd64).ok();
        built.or_else(|| in_part().filter(|path| path.exists()))
    }

    /// The archive of the container image `reference`.
    pub fn archive_for(&self, reference: &str, architecture: Architecture) -> Option<Utf8PathBuf> {
        let own = self.archive(reference);
        let own = own.filter(|_| architecture == Architecture::Amd64);
        own.map(Utf8Path::to_owned).or_else(|| {
            let parts = HostPart::ALL.into_iter();
            let parts = parts.filter_map(|part| self.host_part(part, architecture));
            let mut archives = parts.map(|part| part.join(archive_name(reference)));
            archives.find(|archive| archive.exists())
        })
    }

    /// Its version of Kubernetes, with which the name of its root ends.
    pub fn version(&self) -> Option<KubernetesVersion> {
        KubernetesVersion::any(self.root.as_str().rsplit('-').next()?)
    }

    /// Adds what `other` has and this image lacks. Both must be of one version and source.
    pub fn completed_by(&self, other: &Self) -> Self {
        let frame = match self.has_root() || (self.is_in_store() && !other.has_root()) {
            true => self,
            false => other,
        };
        // The marker's name goes on with a version, unlike that of `HostPart::NodeImages`.
        let is_marker = |name: &str| {
            let rest = name.split_once(MARKER);
            rest.is_some_and(|(_, rest)| rest.starts_with(|it: char| it.is_ascii_digit()))
        };
        let is_host = |name: &str| is_host_part(name) && !is_marker(name);
        let all = self.parts.iter().chain(&other.parts);
        let mut hosts: Vec<_> = all.filter(|(name, _)| is_host(name)).collect();
        // Of two parts of one name, the first that exists stays.
        hosts.sort_by_key(|(name, path)| (name.clone(), !path.exists()));
        hosts.dedup_by_key(|(name, _)| name.clone());
        let own = frame.parts.iter().filter(|(name, _)| !is_host(name));
        Self {
            parts: own.chain(hosts).cloned().collect(),
            ..frame.clone()
        }
    }
}
