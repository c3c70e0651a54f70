//! The derivations of a node image.

use std::collections::BTreeMap;
use std::sync::Arc;

use regent_model::config::{Architecture, Driver, KubernetesVersion, Versions};

use super::cgo::{self, CgoBinary};
use super::containerd::ContainerdImages;
use super::debian::{DebianRoot, Unpacked};
use super::golang::{GoBinary, GoModules, GoToolchain};
use super::lock::{Lock, LockedPackage, Purpose};
use super::machine::MachineParts;
use super::node_image::ImageError;
use super::node_root::{CNI_PLUGINS, NodeRoot};
use super::oci::{CaBundle, OciImage};
use super::recipe::{self, DebianRecipe, ImageRecipe, KubernetesRecipe, ModuleRecipe};
use super::upstream::Supplied;
use crate::{Derivation, Download, Encoding, StorePath};

/// The derivations of a node image. They are known before anything is downloaded or built.
#[derive(Debug, Clone)]
pub struct Parts {
    /// The root file system.
    pub node_root: Arc<Derivation>,
    /// The pre-imported `/var/lib/containerd`.
    pub containerd: Arc<Derivation>,
    /// The files that a virtual machine boots, or `None` for containers.
    pub machine: Option<MachineParts>,
    /// The inputs that the evidence names: Debian, binaries and images.
    pub built_from: Vec<Arc<Derivation>>,
}

impl Parts {
    /// Returns the names and paths of [`Self::named`].
    pub fn names(&self) -> Vec<(String, StorePath)> {
        let name = |part: Arc<Derivation>| (part.name().to_owned(), part.path().clone());
        self.named().into_iter().map(name).collect()
    }

    /// Returns the derivations that a node needs, and their main inputs.
    pub fn named(&self) -> Vec<Arc<Derivation>> {
        let mut all = self.root_derivations();
        all.extend(self.built_from.iter().cloned());
        all
    }

    /// Returns all derivations including downloads, inputs first.
    pub fn closure(&self) -> Vec<Arc<Derivation>> {
        Derivation::closure(&self.root_derivations())
    }

    /// The derivations that a node needs.
    pub fn root_derivations(&self) -> Vec<Arc<Derivation>> {
        let mut tops = vec![&self.node_root, &self.containerd];
        if let Some(machine) = &self.machine {
            tops.extend([&machine.kernel, &machine.initrd, &machine.disk]);
        }
        tops.into_iter().cloned().collect()
    }
}

/// Derives the parts of a node image from the recipes and the lock file. All drivers share the root file system and the
/// container images.
///
/// # Errors
/// When there is no recipe for the version, or the lock file does not match the recipes.
pub fn parts(lock: &Lock, version: KubernetesVersion, driver: Driver) -> Result<Parts, ImageError> {
    let kubernetes = recipe::kubernetes(version)?;
    parts_from(lock, version, driver, &kubernetes, &Supplied::default())
}

/// Like [`parts`], with binaries and images that are supplied instead of built.
pub(super) fn parts_from(
    lock: &Lock,
    version: KubernetesVersion,
    driver: Driver,
    kubernetes: &KubernetesRecipe,
    supplied: &Supplied,
) -> Result<Parts, ImageError> {
    let debian = recipe::debian()?;
    lock.require(&debian)?;
    let trees = Trees::derive(lock, &debian)?;
    let mut binaries = binaries(lock, &kubernetes.modules, Architecture::Amd64)?;
    binaries.extend(supplied.binaries.clone());
    let binary = |name: &str| binary_in(&binaries, name);
    let images: Vec<_> = kubernetes
        .images
        .iter()
        .map(|recipe| match supplied.images.get(&recipe.reference) {
            Some(archive) => Ok(Arc::clone(archive)),
            None => image(recipe, &binary, &trees.layers),
        })
        .collect::<Result<_, _>>()?;
    let on_node = kubernetes
        .node
        .iter()
        .map(|name| Ok((name.clone(), binary(name)?)));
    let plugins = kubernetes.cni_plugins.iter();
    let on_node =
        on_node.chain(plugins.map(|name| Ok((format!("{CNI_PLUGINS}/{name}"), binary(name)?))));
    let node_root = NodeRoot {
        debian: Arc::clone(&trees.root),
        binaries: on_node.collect::<Result<_, ImageError>>()?,
        recipe: recipe::node()?,
    };
    let node_root = Derivation::build(&format!("node-root-{version}"), node_root)?;
    let containerd = Derivation::build(
        &format!("containerd-images-{version}"),
        ContainerdImages {
            root: Arc::clone(&node_root),
            canonical: binary("bolt-canonical")?,
            images: images.clone(),
        },
    )?;
    let machine = match driver {
        Driver::Qemu => Some(MachineParts::derive(
            lock,
            &debian,
            version,
            &node_root,
            &containerd,
        )?),
        Driver::Lxc => None,
    };
    let built_from = [trees.root]
        .into_iter()
        .chain(binaries.into_values())
        .chain(images)
        .collect();
    Ok(Parts {
        node_root,
        containerd,
        machine,
        built_from,
    })
}

/// Derives the image of an etcd release that no Kubernetes version deploys. It is built like the others, under another
/// name, unless its binaries are supplied.
pub(super) fn etcd_image(
    lock: &Lock,
    release: &str,
    reference: String,
    supplied: &Supplied,
) -> Result<Arc<Derivation>, ImageError> {
    let (kubernetes, recipe) = etcd_recipe(release, reference)?;
    let mut binaries = binaries(lock, &kubernetes.modules, Architecture::Amd64)?;
    binaries.extend(supplied.binaries.clone());
    let binary = |name: &str| binary_in(&binaries, name);
    let trees = Trees::derive(lock, &recipe::debian()?)?;
    image(&recipe, &binary, &trees.layers)
}

/// Returns the default version's recipe with another etcd release, and that release's image under another name.
pub(super) fn etcd_recipe(
    release: &str,
    reference: String,
) -> Result<(KubernetesRecipe, ImageRecipe), ImageError> {
    let version = KubernetesVersion::default();
    let others = Versions::known().built.get(&version);
    let mut others = others.ok_or(ImageError::Version { version })?.clone();
    others.insert("etcd".to_owned(), release.to_owned());
    let kubernetes = recipe::with(version, &others)?;
    let mut images = kubernetes.images.iter();
    let etcd = images.find(|image| image.reference.contains("/etcd:"));
    let recipe = ImageRecipe {
        reference,
        ..etcd.cloned().ok_or_else(|| ImageError::unbuilt("etcd"))?
    };
    Ok((kubernetes, recipe))
}

/// Adds an architecture to a builder's encoding. amd64 adds nothing, so that released store paths keep their names.
pub(super) fn encode_architecture(encoding: &mut Encoding, architecture: Architecture) {
    if !architecture.is_amd64() {
        encoding.text(&architecture.to_string());
    }
}

/// The packages for a purpose, as downloads.
pub(super) fn packages(lock: &Lock, purpose: Purpose) -> Result<Vec<Arc<Derivation>>, ImageError> {
    lock.of(purpose).map(fetch).collect()
}

/// A package, as a download.
pub(super) fn fetch(package: &LockedPackage) -> Result<Arc<Derivation>, ImageError> {
    let name = package.file.rsplit('/').next().unwrap_or_default();
    let download = Download {
        file: package.file.clone(),
        size: package.size,
        sha256: package.sha256,
    };
    Ok(Derivation::fetch(name, download)?)
}

/// The layers that an image may have below its binaries.
pub(super) struct Layers {
    pub(super) architecture: Architecture,
    /// The tree with `nft`. It may be left out for an image that does not use it.
    pub(super) base: Option<Arc<Derivation>>,
    pub(super) ca_bundle: Arc<Derivation>,
}

/// The trees that are built from Debian packages.
struct Trees {
    root: Arc<Derivation>,
    layers: Layers,
}

impl Trees {
    fn derive(lock: &Lock, recipe: &DebianRecipe) -> Result<Self, ImageError> {
        let root = DebianRoot {
            names: lock
                .of(Purpose::Node)
                .map(|package| package.name.clone())
                .collect(),
            packages: packages(lock, Purpose::Node)?,
            strip: recipe.strip.clone(),
        };
        let base = Unpacked {
            packages: packages(lock, Purpose::KubeProxy)?,
            strip: recipe.strip.clone(),
        };
        let root = Derivation::build(&format!("debian-root-{}", lock.suite), root)?;
        let layers = Layers {
            architecture: Architecture::Amd64,
            base: Some(Derivation::build(
                &format!("nft-base-{}", lock.suite),
                base,
            )?),
            ca_bundle: Derivation::build("ca-bundle", CaBundle(Arc::clone(&root)))?,
        };
        Ok(Self { root, layers })
    }
}

/// Derives the lock file's Go toolchain.
pub(super) fn toolchain(lock: &Lock) -> Result<Arc<Derivation>, ImageError> {
    let name = format!("go-{}", lock.go.version);
    Ok(Derivation::build(&name, GoToolchain(lock.go.clone()))?)
}

type Binaries = BTreeMap<String, Arc<Derivation>>;

pub(super) fn binary_in(binaries: &Binaries, name: &str) -> Result<Arc<Derivation>, ImageError> {
    let binary = binaries.get(name).cloned();
    binary.ok_or_else(|| ImageError::unbuilt(name))
}

/// Derives the binaries of Go modules, by name.
pub(super) fn binaries(
    lock: &Lock,
    recipes: &BTreeMap<String, ModuleRecipe>,
    architecture: Architecture,
) -> Result<Binaries, ImageError> {
    let toolchain = toolchain(lock)?;
    let mut binaries = BTreeMap::new();
    for (directory, recipe) in recipes {
        let modules = GoModules::new(&toolchain, directory)?;
        let modules = Derivation::build(&format!("go-modules-{directory}"), modules)?;
        for (name, package) in &recipe.binaries {
            let more = recipe.more_tags.get(name).into_iter().flatten();
            let binary = GoBinary {
                toolchain: Arc::clone(&toolchain),
                modules: Arc::clone(&modules),
                package: package.clone(),
                tags: recipe.tags.iter().chain(more).cloned().collect(),
                variables: recipe.variables.clone(),
                architecture,
            };
            let output = format!("{name}-{}", recipe.version);
            let binary = match recipe.cgo {
                true if !architecture.is_amd64() => return Err(ImageError::no_runc(architecture)),
                true => {
                    let compiler = cgo::compiler(lock)?;
                    Derivation::build(&output, CgoBinary { binary, compiler })?
                }
                false => Derivation::build(&output, binary)?,
            };
            binaries.insert(name.clone(), binary);
        }
    }
    Ok(binaries)
}

pub(super) fn image(
    recipe: &ImageRecipe,
    binary: &impl Fn(&str) -> Result<Arc<Derivation>, ImageError>,
    layers: &Layers,
) -> Result<Arc<Derivation>, ImageError> {
    let files = recipe.binaries.iter().map(|name| {
        let path = if recipe.directory.is_empty() {
            name.clone()
        } else {
            format!("{}/{name}", recipe.directory)
        };
        Ok((path, binary(name)?))
    });
    let files = files.collect::<Result<_, ImageError>>()?;
    let plain = OciImage::new(&recipe.reference, files, layers.architecture);
    let settings = &recipe.settings;
    let image = OciImage {
        entrypoint: recipe.entrypoint.clone().unwrap_or(plain.entrypoint),
        base: layers.base.clone().filter(|_| recipe.base),
        ca_bundle: settings.ca_bundle.then(|| Arc::clone(&layers.ca_bundle)),
        user: settings.user.clone(),
        binds_low_ports: settings.binds_low_ports,
        ..plain
    };
    Ok(Derivation::build(&archive_name(&recipe.reference), image)?)
}

/// The name of an image's archive: that of `registry.k8s.io/coredns/coredns:v1.13.1` is `image-coredns-v1.13.1.tar`.
pub fn archive_name(reference: &str) -> String {
    let name = reference.rsplit('/').next().unwrap_or_default();
    format!("image-{}.tar", name.replace(':', "-"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{default_parts, lock};

    fn path(names: &[(String, StorePath)], prefix: &str) -> StorePath {
        let found = names.iter().find(|(name, _)| name.starts_with(prefix));
        found.unwrap().1.clone()
    }

    #[test]
    fn paths_are_a_function_of_recipes_and_lock() {
        let names = |lock: &Lock| default_parts(lock, Driver::Qemu).names();
        let first = names(&lock());
        assert_eq!(names(&lock()), first);

        // Changing a package affects only the paths of its purpose.
        let changing = |purpose: Purpose| {
            let mut other = lock();
            let mut packages = other.packages.iter_mut();
            let package = packages.find(|package| package.purposes == [purpose].into());
            package.unwrap().sha256 = crate::Sha256::of(b"another package");
            let second = names(&other);
            let all = ["node-root-", "kubelet-", "kernel-", "machine-disk-"];
            all.map(|name| path(&first, name) != path(&second, name))
        };
        assert_eq!(changing(Purpose::Node), [true, false, false, true]);
        assert_eq!(changing(Purpose::Boot), [false, false, true, true]);
        assert_eq!(changing(Purpose::Tools), [false, false, false, true]);
    }

    #[test]
    fn containers_need_no_boot_files() {
        let names = |driver| default_parts(&lock(), driver).names();
        let (containers, machines) = (names(Driver::Lxc), names(Driver::Qemu));
        assert_eq!(machines.len(), containers.len() + 3);
        assert!(containers.iter().all(|part| machines.contains(part)));
        let closure = default_parts(&lock(), Driver::Lxc).closure();
        let of_machines = |derivation: &&Arc<Derivation>| {
            ["linux-image", "busybox", "e2fsprogs", "machine-"]
                .iter()
                .any(|name| derivation.name().starts_with(name))
        };
        assert_eq!(closure.iter().find(of_machines).map(|d| d.name()), None);
    }

    #[test]
    fn a_lock_file_that_lacks_a_package_is_refused() {
        for package in ["haproxy", "busybox-static", "e2fsprogs"] {
            let mut lock = lock();
            lock.packages.retain(|locked| locked.name != package);
            let error = parts(&lock, KubernetesVersion::default(), Driver::Lxc).unwrap_err();
            assert!(error.to_string().contains(package), "{error}");
        }
    }
}
