//! The container images of add-ons, from `images/addons.json`. They are not part of a node image, and are built only
//! for a plan that has the add-on.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::Architecture;
use regent_model::event::Events;
use regent_model::plan::Plan;
use serde::Deserialize;

use super::debian::Unpacked;
use super::link::link_tree;
use super::lock::{Lock, Purpose};
use super::node_image::ImageError;
use super::oci::OciImage;
use super::parts::{archive_name, binaries, binary_in, packages};
use super::recipe::{self, ModuleRecipe};
use super::selection::Selector;
use crate::layout::set_mode;
use crate::{Build, BuildError, Builder, Derivation, Encoding, Store, at};

const RECIPES: &str = "addons.json";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Recipes {
    /// The Go modules, by directory below `images/go`.
    modules: BTreeMap<String, ModuleRecipe>,
    /// The images, by their name on a node.
    images: BTreeMap<String, Recipe>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Recipe {
    /// The project's own image, which has the same files.
    upstream: String,
    base: Option<Base>,
    /// The binary at each path. The first is the entrypoint.
    files: BTreeMap<String, String>,
}

/// The lowest layer of an image.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Base {
    /// A shell and its utilities.
    Busybox,
    /// `nft`, `iptables` and their libraries. Flannel needs both, because it removes the other one's rules.
    Firewall,
}

/// One container image of an add-on.
#[derive(Debug, Clone)]
pub struct AddonImage {
    /// Its name on a node.
    pub(crate) reference: String,
    /// The project's own image of the same release.
    pub(crate) upstream: String,
    /// regent's build of it, as an OCI archive.
    pub archive: Arc<Derivation>,
}

/// Derives the images of a plan's add-ons. Builds nothing.
pub(crate) fn addon_images(lock: &Lock, plan: &Plan) -> Result<Vec<AddonImage>, ImageError> {
    let wanted = plan.addon_references();
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let mut images = all_addon_images(lock)?;
    images.retain(|image| wanted.contains(&image.reference.as_str()));
    Ok(images)
}

/// Derives the images of every add-on.
pub fn all_addon_images(lock: &Lock) -> Result<Vec<AddonImage>, ImageError> {
    let Recipes { modules, images } = recipe::parse(RECIPES)?;
    let binaries = binaries(lock, &modules, Architecture::Amd64)?;
    let (busybox, firewall) = (busybox(lock)?, firewall(lock)?);
    let image = |(reference, recipe): (String, Recipe)| {
        let files = recipe.files.into_iter();
        let files = files.map(|(path, binary)| Ok((path, binary_in(&binaries, &binary)?)));
        let files = files.collect::<Result<_, ImageError>>()?;
        let mut image = OciImage::new(&reference, files, Architecture::Amd64);
        image.base = recipe.base.map(|base| match base {
            Base::Busybox => Arc::clone(&busybox),
            Base::Firewall => Arc::clone(&firewall),
        });
        Ok(AddonImage {
            archive: Derivation::build(&archive_name(&reference), image)?,
            reference,
            upstream: recipe.upstream,
        })
    };
    images.into_iter().map(image).collect()
}

/// Builds the images of a plan's add-ons that the store lacks. Returns the archive of each, by its name on a node.
///
/// # Errors
/// When the lock file does not fit, or something cannot be fetched or built.
pub fn realise_addons(
    store: &Utf8Path,
    plan: &Plan,
    events: &Events,
) -> Result<BTreeMap<String, Utf8PathBuf>, ImageError> {
    build_addons(store, &plan.addon_references(), events)
}

/// Like [`realise_addons`], for the images with these names on a node.
pub(super) fn build_addons(
    store: &Utf8Path,
    wanted: &[impl AsRef<str>],
    events: &Events,
) -> Result<BTreeMap<String, Utf8PathBuf>, ImageError> {
    if wanted.is_empty() {
        return Ok(BTreeMap::new());
    }
    Selector::new(store).build(events, |lock| {
        let (mut images, store) = (all_addon_images(lock)?, Store::open(store)?);
        images.retain(|image| wanted.iter().any(|name| name.as_ref() == image.reference));
        let archives = images.iter().map(|image| Arc::clone(&image.archive));
        store.realise_all(&archives.collect::<Vec<_>>(), events)?;
        let built = images.into_iter().map(|image| {
            let (reference, upstream) = (image.reference, image.upstream);
            tracing::debug!("{reference} is regent's build of {upstream}");
            (reference, store.output(image.archive.path()))
        });
        Ok(built.collect())
    })
}

fn busybox(lock: &Lock) -> Result<Arc<Derivation>, ImageError> {
    let mut packages = packages(lock, Purpose::Boot)?;
    packages.retain(|package| package.name().starts_with("busybox-static_"));
    let strip = Vec::new();
    let package = Derivation::build("busybox-package", Unpacked { packages, strip })?;
    Ok(Derivation::build("busybox-base", Busybox { package })?)
}

/// A root file system with Debian's static BusyBox, and a link for each of its programs.
#[derive(Debug)]
struct Busybox {
    package: Arc<Derivation>,
}

impl Builder for Busybox {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("busybox-base/1");
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.package)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let (bin, tmp) = (build.out.join("bin"), build.out.join("tmp"));
        for (directory, mode) in [(&bin, 0o755), (&tmp, 0o1777)] {
            fs::create_dir_all(directory).map_err(at(directory))?;
            set_mode(directory, mode)?;
        }
        let busybox = build.input(&self.package).join("usr/bin/busybox");
        fs::copy(&busybox, bin.join("busybox")).map_err(at(&busybox))?;
        let programs = build.command(busybox).arg("--list").output()?;
        for program in programs.lines().filter(|program| *program != "busybox") {
            let link = bin.join(program);
            symlink("busybox", &link).map_err(at(&link))?;
        }
        Ok(())
    }
}

/// The packages that `iptables` needs besides those of `nft`. Every node has them, so the lock file pins them.
const IPTABLES: [&str; 5] = [
    "iptables_",
    "libip4tc2_",
    "libip6tc2_",
    "libnetfilter-conntrack3_",
    "libnfnetlink0_",
];

fn firewall(lock: &Lock) -> Result<Arc<Derivation>, ImageError> {
    let mut iptables = packages(lock, Purpose::Node)?;
    iptables.retain(|package| IPTABLES.iter().any(|it| package.name().starts_with(it)));
    let unpacked = Unpacked {
        packages: [packages(lock, Purpose::KubeProxy)?, iptables].concat(),
        strip: recipe::debian()?.strip,
    };
    let packages = Derivation::build("firewall-packages", unpacked)?;
    Ok(Derivation::build("firewall-base", Firewall { packages })?)
}

/// A root file system with the firewall tools, and the links that Debian's `update-alternatives` would add.
#[derive(Debug)]
struct Firewall {
    packages: Arc<Derivation>,
}

impl Builder for Firewall {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("firewall-base/1");
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.packages)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        link_tree(build.input(&self.packages), &build.out)?;
        for family in ["iptables", "ip6tables"] {
            for suffix in ["", "-restore", "-save"] {
                let link = build.out.join(format!("usr/sbin/{family}{suffix}"));
                symlink("xtables-nft-multi", &link).map_err(at(&link))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use regent_model::config::PodNetwork;
    use regent_model::fixture::planned;

    use super::super::embedded;
    use super::*;
    use crate::fixture::lock;

    #[test]
    fn plans_and_recipes_name_the_same_images() {
        let plan = planned(|spec| {
            let addons = &mut spec.addons;
            (addons.storage, addons.load_balancer, addons.metrics_server) = (true, true, true);
            spec.network.cni = PodNetwork::Flannel;
        });
        let mut wanted = plan.addon_references();
        wanted.sort_unstable();
        let images = all_addon_images(&lock()).unwrap();
        let built: Vec<_> = images.iter().map(|it| it.reference.as_str()).collect();
        assert_eq!(built, wanted);
        for image in &images {
            assert!(image.reference.starts_with("regent.internal/"), "{image:?}");
            assert!(!image.upstream.starts_with("regent."), "{image:?}");
        }
        let recipes: Recipes = recipe::parse(RECIPES).unwrap();
        for module in recipes.modules.keys() {
            let sums = embedded::file(&format!("go/{module}/go.sum"));
            assert!(sums.is_some(), "{module} is not pinned");
        }
    }

    #[test]
    fn only_the_planned_addons_are_built() {
        let builds = |plan: &Plan, name: &str| {
            let images = addon_images(&lock(), plan).unwrap().into_iter();
            let archives: Vec<_> = images.map(|image| image.archive).collect();
            let all = Derivation::closure(&archives);
            all.iter().any(|it| it.name().contains(name))
        };
        assert!(!builds(&planned(|_| {}), ""));
        let storage = planned(|spec| spec.addons.storage = true);
        assert!(builds(&storage, "local-path") && builds(&storage, "busybox-static"));
        for other in ["metallb", "flannel", "metrics", "linux-image", "kube"] {
            assert!(!builds(&storage, other), "{other}");
        }
    }
}
