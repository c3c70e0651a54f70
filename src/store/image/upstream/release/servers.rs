//! Upstream's files and images for single host parts, in any architecture.

use std::collections::BTreeSet;
use std::sync::Arc;

use regent_model::config::layout::CONTROL_PLANE_PROGRAMS;
use regent_model::config::{Architecture, KubernetesVersion};

use super::{CONTAINERD, ETCD, KUBERNETES, Projects, REGISTRY, Release};
use crate::Derivation;
use crate::image::ImageError;
use crate::image::recipe::{self, KubernetesRecipe};
use crate::image::server::{HostPart, etcd_patch_of, version_for};
use crate::image::upstream::Upstream;
use crate::image::upstream::builders::{ImageProgram, Programs};
use crate::image::upstream::layout::Asset;

/// Where upstream publishes a binary.
enum Origin {
    File(Asset),
    /// An archive, the project's version, and the binary's name.
    Archive(Asset, String, &'static str),
    /// An image, and the binary's name.
    Image(String, &'static str),
}

impl Projects {
    /// Returns `None` for a binary that upstream does not publish with a checksum.
    fn origin(&self, name: &str, architecture: Architecture) -> Option<Origin> {
        let among = |names: &[&'static str]| names.iter().copied().find(|known| *known == name);
        let archive = |asset: fn(&str) -> Asset, version: &String, names: &[&'static str]| {
            let asset = asset(version).on(architecture);
            Some(Origin::Archive(asset, version.clone(), among(names)?))
        };
        let file = |asset: Asset| Origin::File(asset.on(architecture));
        let image = |name| Origin::Image(format!("{REGISTRY}{name}:v{}", self.kubernetes), name);
        let kubernetes = among(&KUBERNETES).map(|name| Asset::kubernetes(name, self.kubernetes));
        let runc = among(&["runc"]).map(|_| Asset::runc(&self.runc));
        (kubernetes.or(runc).map(file))
            .or_else(|| archive(Asset::containerd, &self.containerd, &CONTAINERD))
            .or_else(|| archive(Asset::crictl, &self.crictl, &["crictl"]))
            .or_else(|| archive(Asset::etcd, &self.etcd, &ETCD))
            .or_else(|| among(&CONTROL_PLANE_PROGRAMS).map(image))
    }
}

impl Release {
    /// Pins what these parts need, and nothing else.
    pub(in crate::image) fn pin_host_parts(
        &mut self,
        from: Option<&Upstream>,
        version: KubernetesVersion,
        parts: &BTreeSet<(HostPart, Architecture)>,
    ) -> Result<(), ImageError> {
        let (mut assets, mut images) = (Vec::new(), BTreeSet::new());
        for &(part, architecture) in parts {
            let version = version_for(part, version, true)?;
            let recipe = recipe::kubernetes(version)?;
            let projects = Projects::of(version, &recipe)?;
            let programs = part.programs().iter();
            for origin in programs.filter_map(|name| projects.origin(name, architecture)) {
                match origin {
                    Origin::File(asset) | Origin::Archive(asset, ..) => assets.push(asset),
                    Origin::Image(image, _) => _ = images.insert(image),
                }
            }
            let names = part.images(&recipe).map(|image| image.reference.clone());
            images.extend(names.filter(|name| name.starts_with(REGISTRY)));
            let archive = match part {
                HostPart::CniPlugins => Some(Asset::cni_plugins(&projects.cni_plugins)),
                HostPart::EtcdPatch => {
                    etcd_patch_of(version).map(|patch| Asset::etcd(&patch.0.to_string()))
                }
                _ => None,
            };
            assets.extend(archive.map(|asset| asset.on(architecture)));
        }
        assets.sort_by_key(Asset::key);
        assets.dedup();
        self.pin(from, &assets, &Vec::from_iter(images))
    }

    /// Returns a binary of the recipe, or `None` if upstream does not publish it.
    pub(in crate::image) fn program(
        &self,
        version: KubernetesVersion,
        recipe: &KubernetesRecipe,
        name: &str,
        architecture: Architecture,
    ) -> Result<Option<Arc<Derivation>>, ImageError> {
        let origin = Projects::of(version, recipe)?.origin(name, architecture);
        Ok(match origin {
            None => None,
            Some(Origin::File(asset)) => Some(self.file(asset)?),
            Some(Origin::Archive(asset, version, name)) => {
                self.programs(asset, &version, &[name])?.remove(name)
            }
            Some(Origin::Image(image, name)) => {
                let image = self.image_for(&image, &image, architecture)?;
                let program = ImageProgram { image, name };
                Some(Derivation::build(&format!("{name}-{version}"), program)?)
            }
        })
    }

    /// Returns the directory of the CNI plugins.
    pub(in crate::image) fn cni_plugins(
        &self,
        version: KubernetesVersion,
        recipe: &KubernetesRecipe,
        architecture: Architecture,
    ) -> Result<Arc<Derivation>, ImageError> {
        let version = Projects::of(version, recipe)?.cni_plugins;
        let archive = self.file(Asset::cni_plugins(&version).on(architecture))?;
        let name = format!("cni-plugins-{version}");
        Ok(Derivation::build(&name, Programs(archive))?)
    }

    /// Returns the archive of one of kubeadm's images, or `None` for an image of regent's own.
    pub(in crate::image) fn released_image(
        &self,
        name: &str,
        architecture: Architecture,
    ) -> Option<Result<Arc<Derivation>, ImageError>> {
        let is_released = name.starts_with(REGISTRY);
        is_released.then(|| self.image_for(name, name, architecture))
    }
}
