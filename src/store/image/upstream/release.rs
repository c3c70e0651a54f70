//! Pins upstream's files and images, and turns the pins into derivations.

mod servers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;

use camino::Utf8Path;
use regent_model::config::layout::CONTROL_PLANE_PROGRAMS;
use regent_model::config::{Architecture, KubernetesVersion};
use serde::{Deserialize, Serialize};

use super::Upstream;
use super::builders::{Program, Programs, Provenance, ReleasedFile, ReleasedImage};
use super::layout::{self, Asset};
use crate::image::node_image::ImageError;
use crate::image::node_root::CNI_PLUGINS;
use crate::image::parts::archive_name;
use crate::image::recipe::{self, KubernetesRecipe};
use crate::oci::{Digest, Reference};
use crate::schedule::join_all;
use crate::{Derivation, DownloadError, Sha256, StoreError};

/// The start of the name of the part that lists a node image's pins. Only an image from upstream has it.
pub(in crate::image) const PROVENANCE: &str = "upstream-";

/// The registry of kubeadm's images. A node's other images are regent's own.
const REGISTRY: &str = "registry.k8s.io/";

const KUBERNETES: [&str; 3] = ["kubeadm", "kubectl", "kubelet"];
const CONTAINERD: [&str; 3] = ["containerd", "containerd-shim-runc-v2", "ctr"];
const ETCD: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];

/// The hashes of upstream's files, and the digests of its images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct UpstreamPins {
    /// By upstream's URL without the scheme.
    pub(crate) files: BTreeMap<String, Sha256>,
    /// By name and tag. The digest is that of the multi-architecture index.
    pub(crate) images: BTreeMap<String, Digest>,
}

impl UpstreamPins {
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.images.is_empty()
    }

    /// Reads the [`PROVENANCE`] part of a node image.
    pub(in crate::image) fn read(path: &Utf8Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path).ok()?).ok()
    }

    /// Adds the pins of `other` that are missing here.
    pub(in crate::image) fn complete(&mut self, other: &Self) {
        for (key, sha256) in &other.files {
            self.files.entry(key.clone()).or_insert(*sha256);
        }
        for (name, digest) in &other.images {
            self.images.entry(name.clone()).or_insert(*digest);
        }
    }

    /// Returns the file that stands for `asset`: its earlier form if that is pinned.
    fn chosen<'a>(&self, asset: &'a Asset) -> &'a Asset {
        let earlier = asset.earlier.as_deref();
        earlier
            .filter(|it| self.files.contains_key(&it.key()))
            .unwrap_or(asset)
    }

    /// The pinned releases of Kubernetes.
    pub(crate) fn versions(&self) -> impl Iterator<Item = KubernetesVersion> {
        let keys = self.files.keys();
        keys.filter_map(|key| layout::kubeadm_version(key))
    }
}

/// The parts of a node image that upstream supplies in place of builds.
#[derive(Debug, Default)]
pub(in crate::image) struct Supplied {
    pub(in crate::image) binaries: BTreeMap<String, Arc<Derivation>>,
    /// The container images, by name and tag.
    pub(in crate::image) images: BTreeMap<String, Arc<Derivation>>,
}

/// The versions of the projects that make up a node.
struct Projects {
    kubernetes: KubernetesVersion,
    containerd: String,
    runc: String,
    cni_plugins: String,
    crictl: String,
    etcd: String,
    images: Vec<String>,
}

impl Projects {
    /// Reads the versions from the recipe, so that both sources give a node the same ones.
    fn of(kubernetes: KubernetesVersion, recipe: &KubernetesRecipe) -> Result<Self, ImageError> {
        let version = |binary: &str| {
            let mut modules = recipe.modules.values();
            let module = modules.find(|module| module.binaries.contains_key(binary));
            let version = module.map(|module| module.version.clone());
            version.ok_or_else(|| ImageError::unbuilt(binary))
        };
        let images = recipe.images.iter().map(|image| image.reference.clone());
        // cri-tools follows Kubernetes' minor versions, but may be released after a new one.
        let crictl = kubernetes.minor.min(KubernetesVersion::default().minor);
        Ok(Self {
            kubernetes,
            containerd: version("containerd")?,
            runc: version("runc")?,
            cni_plugins: version("bridge")?,
            crictl: format!("1.{crictl}.0"),
            etcd: version("etcd")?,
            images: images.filter(|name| name.starts_with(REGISTRY)).collect(),
        })
    }

    fn assets(&self) -> Vec<Asset> {
        let mut assets = Vec::from(KUBERNETES.map(|name| Asset::kubernetes(name, self.kubernetes)));
        assets.extend([
            Asset::containerd(&self.containerd),
            Asset::runc(&self.runc),
            Asset::cni_plugins(&self.cni_plugins),
            Asset::crictl(&self.crictl),
            Asset::etcd(&self.etcd),
        ]);
        assets
    }
}

/// Upstream's files and images at their pinned hashes.
#[derive(Debug, Clone)]
pub(in crate::image) struct Release {
    upstream: Arc<Upstream>,
    pub(in crate::image) pins: UpstreamPins,
}

impl Release {
    pub(in crate::image) fn new(upstream: Upstream, pins: UpstreamPins) -> Self {
        let upstream = Arc::new(upstream);
        Self { upstream, pins }
    }

    /// Pins kubeadm, and so finds out whether the release exists. `from` is asked for what is not pinned yet, here and
    /// in the other `pin_` methods.
    pub(in crate::image) fn pin_kubeadm(
        &mut self,
        from: Option<&Upstream>,
        version: KubernetesVersion,
    ) -> Result<Arc<Derivation>, ImageError> {
        let asset = Asset::kubernetes("kubeadm", version);
        match self.pin(from, std::slice::from_ref(&asset), &[]) {
            Err(ImageError::Store(StoreError::Download(DownloadError::NotFound { url }))) => {
                Err(ImageError::NoRelease { version, url })
            }
            result => result.and_then(|()| self.file(asset)),
        }
    }

    /// Pins everything that a node needs.
    pub(in crate::image) fn pin_node(
        &mut self,
        from: Option<&Upstream>,
        version: KubernetesVersion,
    ) -> Result<(), ImageError> {
        let projects = Projects::of(version, &recipe::kubernetes(version)?)?;
        self.pin(from, &projects.assets(), &projects.images)
    }

    pub(in crate::image) fn pin_etcd(
        &mut self,
        from: Option<&Upstream>,
        release: &str,
    ) -> Result<(), ImageError> {
        self.pin(from, &[Asset::etcd(release)], &[])
    }

    pub(in crate::image) fn pin_images(
        &mut self,
        from: Option<&Upstream>,
        names: &[String],
    ) -> Result<(), ImageError> {
        self.pin(from, &[], names)
    }

    /// Looks up the missing hashes and digests, all at once. An answer that is an error outranks an unreachable server.
    fn pin(
        &mut self,
        from: Option<&Upstream>,
        assets: &[Asset],
        images: &[String],
    ) -> Result<(), ImageError> {
        let pins = &self.pins;
        let assets = assets
            .iter()
            .filter(|it| !pins.files.contains_key(&pins.chosen(it).key()));
        let images = images.iter().filter(|it| !pins.images.contains_key(*it));
        let Some(from) = from else {
            let mut missing = assets.map(Asset::key).chain(images.cloned());
            return missing.next().map_or(Ok(()), |what| Err(unpinned(what)));
        };
        let file = |asset: &Asset| -> Result<UpstreamPins, StoreError> {
            let mut pin = UpstreamPins::default();
            match (from.checksum(asset), &asset.earlier) {
                (Err(DownloadError::NotFound { .. }), Some(earlier)) => {
                    pin.files.insert(earlier.key(), from.checksum(earlier)?)
                }
                (sha256, _) => pin.files.insert(asset.key(), sha256?),
            };
            Ok(pin)
        };
        let image = |name: &String| -> Result<UpstreamPins, StoreError> {
            let (mut pin, reference) = (UpstreamPins::default(), name.parse::<Reference>()?);
            let digest = from.registry(&reference).resolve(&reference)?;
            pin.images.insert(name.clone(), digest);
            Ok(pin)
        };
        let results: Vec<_> = thread::scope(|scope| {
            let files = assets.map(|asset| scope.spawn(move || file(asset)));
            let images = images.map(|name| scope.spawn(move || image(name)));
            join_all(files.chain(images))
        });
        let mut errors = Vec::new();
        for result in results {
            match result {
                Ok(pin) => self.pins.complete(&pin),
                Err(error) => errors.push(ImageError::from(error)),
            }
        }
        let first = errors.into_iter().min_by_key(ImageError::is_unreachable);
        first.map_or(Ok(()), Err)
    }

    /// Returns upstream's parts of a node, and changes `recipe` to use them and to build only the rest.
    pub(in crate::image) fn supply(
        &self,
        version: KubernetesVersion,
        recipe: &mut KubernetesRecipe,
    ) -> Result<Supplied, ImageError> {
        let projects = Projects::of(version, recipe)?;
        let mut supplied = self.etcd(&projects.etcd)?;
        let Supplied { binaries, images } = &mut supplied;
        for name in &projects.images {
            images.insert(name.clone(), self.image(name)?);
        }
        // Only images contain the control plane's programs, which regent runs on the host to check flags.
        let programs = [KUBERNETES, CONTROL_PLANE_PROGRAMS, CONTAINERD].concat();
        for name in programs.into_iter().chain(["crictl", "runc"]) {
            let program = self.program(version, recipe, name, Architecture::Amd64)?;
            binaries.extend(program.map(|program| (name.to_owned(), program)));
        }
        let plugins = self.cni_plugins(version, recipe, Architecture::Amd64)?;
        binaries.insert(CNI_PLUGINS.into(), plugins);
        binaries.insert(PROVENANCE.into(), self.provenance(&projects)?);

        let replaced = recipe.images.iter();
        let replaced = replaced.filter(|image| images.contains_key(&image.reference));
        let mut replaced: Vec<_> = replaced.flat_map(|image| image.binaries.clone()).collect();
        replaced.append(&mut recipe.cni_plugins);
        let is_needed = |name: &String| !binaries.contains_key(name) && !replaced.contains(name);
        let modules = &mut recipe.modules;
        modules.retain(|_, module| module.binaries.keys().any(is_needed));
        recipe
            .node
            .extend(["crictl", CNI_PLUGINS].map(String::from));
        Ok(supplied)
    }

    /// Returns the binaries of an etcd release.
    pub(in crate::image) fn etcd(&self, release: &str) -> Result<Supplied, ImageError> {
        Ok(Supplied {
            binaries: self.programs(Asset::etcd(release), release, &ETCD)?,
            images: BTreeMap::new(),
        })
    }

    fn image(&self, name: &str) -> Result<Arc<Derivation>, ImageError> {
        self.image_as(name, name)
    }

    /// Returns the archive of the image `name`, which nodes import as `alias`.
    pub(in crate::image) fn image_as(
        &self,
        name: &str,
        alias: &str,
    ) -> Result<Arc<Derivation>, ImageError> {
        self.image_for(name, alias, Architecture::Amd64)
    }

    fn image_for(
        &self,
        name: &str,
        alias: &str,
        architecture: Architecture,
    ) -> Result<Arc<Derivation>, ImageError> {
        let digest = self.pins.images.get(name);
        let image = ReleasedImage {
            upstream: Arc::clone(&self.upstream),
            name: name.to_owned(),
            alias: alias.to_owned(),
            architecture,
            digest: *digest.ok_or_else(|| unpinned(name.to_owned()))?,
        };
        Ok(Derivation::build(&archive_name(alias), image)?)
    }

    fn file(&self, asset: Asset) -> Result<Arc<Derivation>, ImageError> {
        let asset = self.pins.chosen(&asset).clone();
        let (name, key) = (asset.name.clone(), asset.key());
        let file = ReleasedFile {
            upstream: Arc::clone(&self.upstream),
            sha256: *self.pins.files.get(&key).ok_or_else(|| unpinned(key))?,
            asset,
        };
        Ok(Derivation::build(&name, file)?)
    }

    /// Returns the named programs of an archive.
    fn programs(
        &self,
        archive: Asset,
        version: &str,
        names: &[&'static str],
    ) -> Result<BTreeMap<String, Arc<Derivation>>, ImageError> {
        let unpacked = format!("unpacked-{}", self.pins.chosen(&archive).name);
        let programs = Derivation::build(&unpacked, Programs(self.file(archive)?))?;
        let program = |&name: &&'static str| {
            let programs = Arc::clone(&programs);
            let program = Program { programs, name };
            let program = Derivation::build(&format!("{name}-{version}"), program)?;
            Ok((name.to_owned(), program))
        };
        names.iter().map(program).collect()
    }

    fn provenance(&self, projects: &Projects) -> Result<Arc<Derivation>, ImageError> {
        let (assets, mut pins) = (projects.assets(), self.pins.clone());
        let is_used = |key: &String| assets.iter().any(|it| self.pins.chosen(it).key() == *key);
        pins.files.retain(|key, _| is_used(key));
        pins.images.retain(|name, _| projects.images.contains(name));
        let files = assets.into_iter().map(|asset| self.file(asset));
        let images = projects.images.iter().map(|name| self.image(name));
        let provenance = Provenance {
            text: format!("{:#}\n", serde_json::json!(pins)),
            downloads: files.chain(images).collect::<Result<_, _>>()?,
        };
        let name = format!("{PROVENANCE}{}.json", projects.kubernetes);
        Ok(Derivation::build(&name, provenance)?)
    }
}

fn unpinned(what: String) -> ImageError {
    ImageError::Unpinned { what }
}
