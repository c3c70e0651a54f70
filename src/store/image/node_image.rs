//! The node image: the store's interface to the rest of regent.

use std::collections::{BTreeMap, BTreeSet};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Architecture, Driver, KubernetesVersion, Source};
use regent_model::event::Events;
use serde::{Deserialize, Serialize};

use super::boot::Boot;
use super::lock::{Lock, LockError, Problem};
use super::parts::{Parts, archive_name, parts};
use super::recipe;
use super::selection::Selector;
use super::server::{HostPart, ServerSources};
use crate::{DownloadError, Store, StoreError, StorePathError};

/// The built store paths that a node needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeImage {
    /// The unpacked root file system: Debian, Kubernetes binaries, regent's own node files. Never written into. It is
    /// empty, like `containerd`, if the cluster has only host nodes and adopted nodes.
    pub root: Utf8PathBuf,
    /// The pre-imported `/var/lib/containerd`: each node gets a [`link_tree`](super::link_tree) of it, with real
    /// copies of the [`DATABASES`](super::DATABASES).
    pub containerd: Utf8PathBuf,
    /// The files that a virtual machine boots, or `None` for containers.
    pub machine: Option<MachineImage>,
    /// The name and store path of each main derivation, for the evidence.
    pub parts: Vec<(String, Utf8PathBuf)>,
}

/// The built, read-only files that a virtual machine boots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineImage {
    /// The kernel. It needs no `root=` argument, because the initrd mounts the disk.
    pub kernel: Utf8PathBuf,
    /// The initrd. It mounts `/dev/vda`; with `regent.probe` on the command line it prints a line and powers off.
    pub initrd: Utf8PathBuf,
    /// A sparse raw file with ext4 on the whole disk, the root file system with all images: the backing file of each
    /// machine's overlay, seen as `/dev/vda`.
    pub disk: Utf8PathBuf,
}

/// An error in building a node image.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// This version of Kubernetes is neither built in nor pinned in the lock file.
    #[error(
        "regent.lock in the current directory has no pins for Kubernetes {version}; `regent store build` adds them"
    )]
    Version {
        /// The version.
        version: KubernetesVersion,
    },
    /// Upstream has not released this version of Kubernetes, or the mirror lacks it.
    #[error("upstream has no Kubernetes {version}: {url} does not exist")]
    NoRelease {
        /// The version.
        version: KubernetesVersion,
        /// The URL of kubeadm's checksum.
        url: String,
    },
    /// A file or image from upstream has no pin, and `--locked` allows no new one.
    #[error(
        "regent.lock does not pin {what}; run `regent store build` without `--locked` to pin it"
    )]
    Unpinned {
        /// The file or image.
        what: String,
    },
    /// The lock file does not fit the recipes.
    #[error(
        "regent.lock does not match the recipes: {problem}; run `regent lock --update` to regenerate it"
    )]
    Lock {
        /// The first mismatch.
        problem: Problem,
    },
    /// The lock file cannot be used.
    #[error(transparent)]
    LockFile(#[from] LockError),
    /// A version of Kubernetes cannot be pinned.
    #[error(transparent)]
    Pin(#[from] Box<super::NewVersionError>),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A recipe is missing.
    #[error("there is no recipe images/{path}")]
    NoRecipe {
        /// Its path below `images/`.
        path: String,
    },
    /// A recipe is invalid.
    #[error("the recipe images/{path} is invalid")]
    Recipe {
        /// Its path below `images/`.
        path: String,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
    /// A recipe uses a binary that no recipe builds.
    #[error("no recipe builds the binary `{binary}`")]
    Unbuilt {
        /// Its name.
        binary: String,
    },
    /// The cluster's recorded image lacks a part, or the store has lost it.
    #[error("the store does not have {what}; run `regent up` to get it")]
    Absent {
        /// The part or binary.
        what: String,
    },
    /// Something is available only for amd64.
    #[error("regent cannot provide {what} for {architecture}; {remedy}")]
    Architecture {
        /// The artifact.
        what: &'static str,
        /// The architecture of the node that needs it.
        architecture: Architecture,
        /// What to do instead.
        remedy: &'static str,
    },
    /// Debian's packages for another architecture could not be looked up.
    #[error(
        "cannot pin Debian's packages for {architecture}; this needs apt, the package debian-archive-keyring and a mirror"
    )]
    Packages {
        /// The architecture.
        architecture: Architecture,
        /// The cause.
        #[source]
        source: Box<super::ResolveError>,
    },
    /// A name in a recipe or the lock file is not valid in a store path.
    #[error(transparent)]
    Path(#[from] StorePathError),
}

impl From<DownloadError> for ImageError {
    fn from(error: DownloadError) -> Self {
        Self::Store(error.into())
    }
}

impl ImageError {
    pub(super) fn unbuilt(binary: &str) -> Self {
        let binary = binary.to_owned();
        Self::Unbuilt { binary }
    }

    /// runc contains C code, and the pinned C compiler builds only for amd64.
    pub(super) fn no_runc(architecture: Architecture) -> Self {
        Self::Architecture {
            what: "a build of runc",
            architecture,
            remedy: "set `source: upstream`",
        }
    }

    /// Whether one of upstream's servers, or its mirror, could not be reached.
    pub(crate) fn is_unreachable(&self) -> bool {
        match self {
            Self::Store(StoreError::Download(error)) => error.is_unreachable(),
            Self::Store(StoreError::Oci(error)) => error.is_unreachable(),
            _ => false,
        }
    }
}

/// Realises the node image for `version` and a kind of node in the store at `store`, building what is missing from
/// source. It does not know the plan, so it includes the programs for backups.
///
/// A package that the mirrors have dropped comes from Debian's snapshot archive. If that fails too and the lock file is
/// the built-in one, the mirrors' current versions are recorded in the store and used from then on, unless
/// `REGENT_LOCKED` is set.
///
/// # Errors
/// When the lock file does not fit, or something cannot be fetched or built.
pub fn realise(
    store: &Utf8Path,
    version: KubernetesVersion,
    driver: Driver,
    events: &Events,
) -> Result<NodeImage, ImageError> {
    super::build_pins::ensure(store, version, events)?;
    let mut image = realise_parts(store, events, |lock| parts(lock, version, driver))?;
    let sources = ServerSources {
        lock: &Selector::new(store).select()?.lock,
        foreign: &BTreeMap::new(),
        release: None,
        version,
    };
    let backup = sources.part(HostPart::Backup, Architecture::Amd64)?;
    let path = Store::open(store)?.realise(&backup, events)?;
    image
        .parts
        .push((HostPart::Backup.name(Architecture::Amd64), path));
    Ok(image)
}

/// Like [`realise`], for the parts that `derive` gives for a lock file.
pub(super) fn realise_parts(
    store: &Utf8Path,
    events: &Events,
    derive: impl Fn(&Lock) -> Result<Parts, ImageError>,
) -> Result<NodeImage, ImageError> {
    let (store, parts) = Selector::new(store).build(events, |lock| {
        let parts = derive(lock)?;
        let store = Store::open(store)?;
        // Realise more than nodes need: the evidence names these paths, so they must exist.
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

/// Realises only the kernel and initrd, in that order, for the probe of hardware virtualisation. This takes seconds.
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

/// Returns the name and path of each main derivation of a node image, without building or changing anything.
///
/// # Errors
/// When the lock file does not match the recipes.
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
    /// Returns where its binaries and images came from: [`Source::Upstream`] or [`Source::Build`].
    pub fn source(&self) -> Source {
        super::source_of(&self.parts)
    }

    /// The directory of the store that holds it.
    pub fn store(&self) -> Option<&Utf8Path> {
        self.root.parent()
    }

    /// Whether the image is still in the store.
    pub fn is_in_store(&self) -> bool {
        let disk = self.machine.as_ref().map(|machine| &machine.disk);
        let mut parts = [&self.root, &self.containerd].into_iter().chain(disk);
        parts.all(|part| part.exists())
    }

    /// Returns the archive of the container image `reference`.
    pub fn archive(&self, reference: &str) -> Option<&Utf8Path> {
        let name = archive_name(reference);
        let mut parts = self.parts.iter();
        let (_, path) = parts.find(|(part, _)| *part == name)?;
        Some(path)
    }

    /// Returns the path of a binary such as `kube-apiserver`. It also runs on the host.
    pub fn binary(&self, name: &str) -> Option<&Utf8Path> {
        let mut parts = self.parts.iter();
        let (_, path) = parts.find(|(part, _)| {
            let version = part.strip_prefix(name);
            version.is_some_and(|version| version.starts_with('-'))
        })?;
        Some(path)
    }
}

/// Protects the images' store paths from collection as long as the lab's `directory` exists.
///
/// # Errors
/// When the root cannot be written.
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
