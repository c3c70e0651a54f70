//! The node image: what the rest of regent wants from the store.

use std::collections::BTreeSet;

use camino::{Utf8Path, Utf8PathBuf};
use serde::{Deserialize, Serialize};

use super::boot::Boot;
use super::lock::{LockError, Problem};
use super::parts::{archive_name, parts};
use super::recipe;
use super::selection::Selector;
use crate::config::{Driver, KubernetesVersion};
use crate::event::Events;
use crate::store::{Store, StoreError, StorePathError};

/// Everything a node needs from the store, realised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeImage {
    /// The unpacked root file system: Debian, Kubernetes binaries, regent's own node files. Never written into.
    pub root: Utf8PathBuf,
    /// The pre-imported `/var/lib/containerd`: each node gets a [`link_tree`](super::link_tree) of it, with real
    /// copies of the [`DATABASES`](super::DATABASES).
    pub containerd: Utf8PathBuf,
    /// What a virtual machine boots; none where nodes are containers.
    pub machine: Option<MachineImage>,
    /// What it is made of, for the evidence: name and store path of every derivation that counts.
    pub parts: Vec<(String, Utf8PathBuf)>,
}

/// What a virtual machine boots, realised. None of it is ever written into.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineImage {
    /// The kernel. Its command line needs no `root=`: the initrd knows.
    pub kernel: Utf8PathBuf,
    /// The initrd: mounts `/dev/vda`, or with `regent.probe` on the command line says that it runs and powers off.
    pub initrd: Utf8PathBuf,
    /// A sparse raw file with ext4 on the whole disk, the root file system with all images: the backing file of each
    /// machine's overlay, seen as `/dev/vda`.
    pub disk: Utf8PathBuf,
}

/// Why an image could not be had.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImageError {
    /// There is no recipe for this version of Kubernetes.
    #[error("regent cannot build Kubernetes {version}")]
    Version {
        /// The version.
        version: KubernetesVersion,
    },
    /// The lock file does not fit the recipes.
    #[error("regent.lock does not fit: {problem}; write it anew with `regent lock --update`")]
    Lock {
        /// The first thing that does not fit.
        problem: Problem,
    },
    /// The lock file cannot be used.
    #[error(transparent)]
    LockFile(#[from] LockError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A recipe is missing.
    #[error("there is no recipe images/{path}")]
    NoRecipe {
        /// Its path below `images/`.
        path: String,
    },
    /// A recipe is wrong.
    #[error("the recipe images/{path} is wrong")]
    Recipe {
        /// Its path below `images/`.
        path: String,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// A recipe uses a binary that no recipe builds.
    #[error("no recipe builds the binary `{binary}`")]
    Unbuilt {
        /// Its name.
        binary: String,
    },
    /// A recipe or the lock file has a name that cannot stand in a path.
    #[error(transparent)]
    Path(#[from] StorePathError),
}

/// Realises the node image for `version` and a kind of node in the store at `store`, building what is missing.
///
/// A package that the mirrors have dropped comes from Debian's snapshot archive. If that fails too and the lock file is the built-in one, the
/// mirrors' current versions are recorded in the store and used from then on, unless `REGENT_LOCKED` is set.
///
/// # Errors
/// When the lock file does not fit, or something cannot be fetched or built.
pub fn realise(
    store: &Utf8Path,
    version: KubernetesVersion,
    driver: Driver,
    events: &Events,
) -> Result<NodeImage, ImageError> {
    let (store, parts) = Selector::new(store).build(events, |lock| {
        let parts = parts(lock, version, driver)?;
        let store = Store::open(store)?;
        // More than nodes need: an evidence names these paths, so whoever reads it must find them.
        store.realise_all(&parts.named(), events)?;
        Ok((store, parts))
    })?;
    let machine = parts.machine.as_ref().map(|machine| MachineImage {
        kernel: store.output(machine.kernel.path()),
        initrd: store.output(machine.initrd.path()),
        disk: store.output(machine.disk.path()),
    });
    Ok(NodeImage {
        root: store.output(parts.node_root.path()),
        containerd: store.output(parts.containerd.path()),
        machine,
        parts: parts
            .names()
            .into_iter()
            .map(|(name, path)| (name, store.output(&path)))
            .collect(),
    })
}

/// Realises kernel and initrd alone, in that order, which takes seconds: what a probe of this machine's virtualisation
/// boots.
///
/// # Errors
/// As for [`realise`].
pub fn realise_kernel(
    store: &Utf8Path,
    events: &Events,
) -> Result<(Utf8PathBuf, Utf8PathBuf), ImageError> {
    Selector::new(store).build(events, |lock| {
        let boot = Boot::derive(lock, &recipe::debian()?)?;
        let store = Store::open(store)?;
        let tops = [boot.kernel, boot.initrd];
        store.realise_all(&tops, events)?;
        let [kernel, initrd] = tops.map(|top| store.output(top.path()));
        Ok((kernel, initrd))
    })
}

/// Says what an image for `version` and a kind of node would be made of, in the store at `store`: name and path of every
/// derivation that counts. Builds and touches nothing.
///
/// # Errors
/// When the lock file does not fit.
pub fn names(
    store: &Utf8Path,
    version: KubernetesVersion,
    driver: Driver,
) -> Result<Vec<(String, Utf8PathBuf)>, ImageError> {
    let lock = Selector::new(store).select()?.lock;
    let names = parts(&lock, version, driver)?.names().into_iter();
    Ok(names
        .map(|(name, path)| (name, store.join(path.as_str())))
        .collect())
}

/// Returns the names of the images that nodes of a version have, as pods name them.
///
/// # Errors
/// When there is no recipe for the version.
pub fn references(version: KubernetesVersion) -> Result<Vec<String>, ImageError> {
    let images = recipe::kubernetes(version)?.images.into_iter();
    Ok(images.map(|image| image.reference).collect())
}

impl NodeImage {
    /// Whether the store still has it.
    pub fn is_there(&self) -> bool {
        let disk = self.machine.as_ref().map(|machine| &machine.disk);
        let mut parts = [&self.root, &self.containerd].into_iter().chain(disk);
        parts.all(|part| part.exists())
    }

    /// Where the archive of the container image is that pods call `reference`.
    pub fn archive(&self, reference: &str) -> Option<&Utf8Path> {
        let name = archive_name(reference);
        let mut parts = self.parts.iter();
        let (_, path) = parts.find(|(part, _)| *part == name)?;
        Some(path)
    }

    /// Where the program of that name is, such as `kube-apiserver`. It runs on this machine as on nodes.
    pub fn binary(&self, name: &str) -> Option<&Utf8Path> {
        let mut parts = self.parts.iter();
        let (_, path) = parts.find(|(part, _)| {
            let version = part.strip_prefix(name);
            version.is_some_and(|version| version.starts_with('-'))
        })?;
        Some(path)
    }
}

/// Keeps everything that images are made of from being collected for as long as `directory`, a lab's, exists.
///
/// # Errors
/// When it cannot be written down.
pub fn retain<'i>(
    store: &Utf8Path,
    images: impl Iterator<Item = &'i NodeImage>,
    directory: &Utf8Path,
) -> Result<(), ImageError> {
    let parts: BTreeSet<_> = images.flat_map(|image| &image.parts).collect();
    let names = parts.iter().filter_map(|(_, path)| path.file_name());
    let paths = names.map(str::parse).collect::<Result<Vec<_>, _>>()?;
    Ok(Store::open(store)?.retain(directory, &paths)?)
}
