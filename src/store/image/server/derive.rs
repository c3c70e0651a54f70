//! The derivation of each host part.

use std::collections::BTreeMap;
use std::sync::Arc;

use regent_model::config::{Architecture, KubernetesVersion};
use serde::Deserialize;

use super::HostPart;
use super::debian::{Extracted, ForeignPackages, JoinedCertificates};
use super::image::MARKER;
use super::portable::PortableTools;
use crate::image::debian::entries;
use crate::image::parts::{Layers, archive_name, binaries, binary_in, etcd_recipe, fetch, image};
use crate::image::recipe::{self, ImageRecipe, KubernetesRecipe, ModuleRecipe};
use crate::image::upstream::{PROVENANCE, Release};
use crate::image::{
    Components, EtcdVersion, ImageError, Lock, LockedPackage, PatchImage, Purpose, UpgradePath,
    build_pins, link_tree,
};
use crate::layout::create_directory;
use crate::{Build, BuildError, Builder, Derivation, Encoding};

type Derived = Result<Arc<Derivation>, ImageError>;

/// `images/server.json`: what servers get in addition to the binaries of `images/kubernetes.json`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServerRecipe {
    modules: BTreeMap<String, ModuleRecipe>,
    /// The programs of [`HostPart::Tools`].
    tools: Vec<String>,
    /// The programs of [`HostPart::Balancer`].
    balancer: Vec<String>,
    /// The Debian packages of those programs and their libraries.
    pub(super) packages: Vec<String>,
}

pub(super) fn recipe() -> Result<ServerRecipe, ImageError> {
    recipe::parse("server.json")
}

/// The version whose recipe gives a part. A part that suits any version comes from the default one if the cluster's own
/// is too old, or not pinned.
pub(in crate::image) fn version_for(
    part: HostPart,
    version: KubernetesVersion,
    is_upstream: bool,
) -> Result<KubernetesVersion, ImageError> {
    if !part.suits_any_version() {
        return Ok(version);
    }
    let is_known = match is_upstream {
        true => Components::of(version).is_ok(),
        false => build_pins::is_pinned(version)?,
    };
    Ok(match is_known && version.is_supported() {
        true => version,
        false => KubernetesVersion::default(),
    })
}

/// The etcd release through which an upgrade to `version` may pass.
pub(in crate::image) fn etcd_patch_of(version: KubernetesVersion) -> Option<PatchImage> {
    let path = UpgradePath::to(EtcdVersion::of(version)?)?;
    path.via.map(PatchImage)
}

/// Everything that decides the content of a cluster's host parts.
#[derive(Debug, Clone, Copy)]
pub(in crate::image) struct ServerSources<'a> {
    pub(in crate::image) lock: &'a Lock,
    pub(in crate::image) foreign: &'a ForeignPackages,
    /// Upstream's release, or `None` for a build.
    pub(in crate::image) release: Option<&'a Release>,
    pub(in crate::image) version: KubernetesVersion,
}

impl ServerSources<'_> {
    /// The empty directory that stands for the root file system in a cluster without containers.
    pub(in crate::image) fn marker(self) -> Derived {
        let source = self.release.map_or("", |_| PROVENANCE);
        let name = format!("{source}{MARKER}{}", self.version);
        Ok(Derivation::build(&name, Directory(Vec::new()))?)
    }

    /// Derives a part. Builds nothing.
    pub(in crate::image) fn part(self, part: HostPart, architecture: Architecture) -> Derived {
        let version = version_for(part, self.version, self.release.is_some())?;
        let (kubernetes, own) = (recipe::kubernetes(version)?, recipe()?);
        let target = Target {
            sources: Self { version, ..self },
            architecture,
        };
        let mut files = Vec::new();
        for name in part.programs() {
            files.push(((*name).to_owned(), target.program(&kubernetes, name)?));
        }
        for recipe in part.images(&kubernetes) {
            let archive = target.image(&kubernetes, recipe)?;
            files.push((archive_name(&recipe.reference), archive));
        }
        let name = part.name(architecture);
        match (part, self.release) {
            (HostPart::Tools, _) => return target.tools(&name, own.tools),
            (HostPart::Balancer, _) => return target.tools(&name, own.balancer),
            (HostPart::CniPlugins, Some(release)) => {
                let plugins = release.cni_plugins(version, &kubernetes, architecture)?;
                files.push((String::new(), plugins));
            }
            (HostPart::CniPlugins, None) => {
                for plugin in &kubernetes.cni_plugins {
                    files.push((plugin.clone(), target.program(&kubernetes, plugin)?));
                }
            }
            (HostPart::EtcdPatch, _) => {
                if let Some(patch) = etcd_patch_of(version) {
                    let (kubernetes, etcd) = etcd_recipe(&patch.0.to_string(), patch.reference())?;
                    let archive = target.assemble(&kubernetes, &etcd)?;
                    files.push((archive_name(&etcd.reference), archive));
                }
            }
            _ => {}
        }
        let name = match part {
            HostPart::Containerd | HostPart::CniPlugins => name,
            _ if part.suits_any_version() => name,
            _ => format!("{name}-{version}"),
        };
        Ok(Derivation::build(&name, Directory(files))?)
    }

    /// Every part that can be derived with the pins at hand.
    pub(in crate::image) fn all(self) -> Vec<Arc<Derivation>> {
        let architectures = [Architecture::Amd64, Architecture::Arm64].into_iter();
        let parts = architectures.flat_map(|one| HostPart::ALL.map(|part| self.part(part, one)));
        parts.chain([self.marker()]).flatten().collect()
    }
}

/// Derives files for one architecture.
struct Target<'a> {
    sources: ServerSources<'a>,
    architecture: Architecture,
}

impl Target<'_> {
    /// Upstream's binary if there is one, and else a build.
    fn program(&self, kubernetes: &KubernetesRecipe, name: &str) -> Derived {
        let ServerSources { lock, version, .. } = self.sources;
        if let Some(release) = self.sources.release
            && let Some(program) = release.program(version, kubernetes, name, self.architecture)?
        {
            return Ok(program);
        }
        let mut modules = kubernetes.modules.clone();
        modules.extend(recipe()?.modules);
        for module in modules.values_mut() {
            module.binaries.retain(|binary, _| binary == name);
        }
        modules.retain(|_, module| !module.binaries.is_empty());
        binary_in(&binaries(lock, &modules, self.architecture)?, name)
    }

    /// Upstream's image if there is one, and else regent's.
    fn image(&self, kubernetes: &KubernetesRecipe, recipe: &ImageRecipe) -> Derived {
        let release = self.sources.release;
        match release.and_then(|it| it.released_image(&recipe.reference, self.architecture)) {
            Some(released) => released,
            None => self.assemble(kubernetes, recipe),
        }
    }

    fn assemble(&self, kubernetes: &KubernetesRecipe, recipe: &ImageRecipe) -> Derived {
        let layers = Layers {
            architecture: self.architecture,
            base: recipe.base.then(|| self.nft_base()).transpose()?,
            ca_bundle: self.ca_bundle()?,
        };
        image(
            recipe,
            &|name: &str| self.program(kubernetes, name),
            &layers,
        )
    }

    fn tools(&self, name: &str, programs: Vec<String>) -> Derived {
        let names = recipe()?.packages;
        let packages = self.packages()?.iter();
        let packages = packages.filter(|package| names.contains(&package.name));
        let tree = format!("tool-packages-{}", self.architecture);
        let tools = PortableTools {
            tree: extracted(&tree, packages, vec!["usr/share".to_owned()])?,
            programs,
            architecture: self.architecture,
        };
        Ok(Derivation::build(name, tools)?)
    }

    /// The base layer of kube-proxy's image.
    fn nft_base(&self) -> Derived {
        let packages = self.packages()?.iter();
        let packages = packages.filter(|package| package.purposes.contains(&Purpose::KubeProxy));
        let mut strip = recipe::debian()?.strip;
        strip.push("usr/lib/aarch64-linux-gnu/gconv".to_owned());
        extracted(&format!("nft-base-{}", self.architecture), packages, strip)
    }

    fn ca_bundle(&self) -> Derived {
        let packages = self.sources.lock.packages.iter();
        let package = packages.filter(|package| package.name == "ca-certificates");
        let tree = extracted("ca-certificates", package, Vec::new())?;
        Ok(Derivation::build("ca-bundle", JoinedCertificates(tree))?)
    }

    fn packages(&self) -> Result<&[LockedPackage], ImageError> {
        let architecture = self.architecture;
        if architecture == Architecture::Amd64 {
            return Ok(&self.sources.lock.packages);
        }
        let pinned = self.sources.foreign.get(&architecture).map(Vec::as_slice);
        pinned.ok_or_else(|| ImageError::Unpinned {
            what: format!("Debian's packages for {architecture}"),
        })
    }
}

fn extracted<'a>(
    name: &str,
    packages: impl Iterator<Item = &'a LockedPackage>,
    strip: Vec<String>,
) -> Derived {
    let packages = packages.map(fetch).collect::<Result<_, _>>()?;
    Ok(Derivation::build(name, Extracted { packages, strip })?)
}

/// A directory of hard links to its inputs, by name. An input without a name is a directory whose files it takes.
#[derive(Debug)]
struct Directory(Vec<(String, Arc<Derivation>)>);

impl Builder for Directory {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("directory/1");
        encoding.texts(self.0.iter().map(|(name, _)| name));
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        self.0.iter().map(|(_, file)| Arc::clone(file)).collect()
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        create_directory(&build.out)?;
        for (name, input) in &self.0 {
            let input = build.input(input);
            if !name.is_empty() {
                link_tree(input, build.out.join(name))?;
                continue;
            }
            for file in entries(&input)? {
                link_tree(&file, build.out.join(file.file_name().unwrap_or_default()))?;
            }
        }
        Ok(())
    }
}
