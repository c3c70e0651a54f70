//! The derivations that a cluster needs, once its source is decided.

use std::collections::BTreeMap;
use std::sync::Arc;

use camino::Utf8PathBuf;
use regent_model::config::{Driver, KubernetesVersion, Source};
use regent_model::event::{Events, chain};
use regent_model::plan::Plan;

use super::Request;
use crate::image::addons::{
    AddonImage, addon_images, all_addon_images, build_addons, realise_addons,
};
use crate::image::parts::{Parts, etcd_image, parts, parts_from};
use crate::image::server::ServerSources;
use crate::image::upstream::{Release, Upstream};
use crate::image::{
    ImageError, Lock, NodeImage, PatchImage, Pins, Selector, build_pins, node_image, recipe,
};
use crate::{Derivation, Store, StorePath};

/// A request whose source is decided.
#[derive(Debug)]
pub struct Resolved {
    pub(super) request: Request,
    /// Upstream's release, or `None` for a build.
    pub(super) release: Option<Release>,
}

impl Resolved {
    /// Whether regent compiles Kubernetes itself.
    pub fn is_build(&self) -> bool {
        self.release.is_none()
    }

    /// Returns the derivations of the node image.
    pub(crate) fn parts(&self, lock: &Lock) -> Result<Parts, ImageError> {
        let Request {
            version, driver, ..
        } = self.request;
        node_parts(lock, version, driver, self.release.as_ref())
    }

    /// Downloads and builds what the store lacks of the node image.
    pub(crate) fn realise(&self) -> Result<NodeImage, ImageError> {
        let Request {
            store,
            events,
            needs,
            ..
        } = &self.request;
        if !needs.root {
            return self.realise_host_parts();
        }
        let image = node_image::realise_parts(store, events, |lock| self.parts(lock))?;
        match needs.parts.is_empty() {
            true => Ok(image),
            false => Ok(image.completed_by(&self.realise_host_parts()?)),
        }
    }

    /// Realises derivations in the request's store.
    pub(crate) fn realise_all(&self, tops: &[Arc<Derivation>]) -> Result<(), ImageError> {
        let Request { store, events, .. } = &self.request;
        Ok(Store::open(store)?.realise_all(tops, events)?)
    }

    /// Returns everything that a plan's cluster needs from the store: the node image and the add-ons' images.
    pub fn derivations(
        &self,
        lock: &Lock,
        plan: &Plan,
    ) -> Result<Vec<Arc<Derivation>>, ImageError> {
        let (needs, mut all) = (&self.request.needs, Vec::new());
        if needs.root {
            all = self.parts(lock)?.named();
        }
        if !needs.parts.is_empty() {
            all.extend(self.host_parts(lock)?.into_iter().map(|(_, part)| part));
        }
        all.extend(
            self.addon_images(lock, plan)?
                .into_iter()
                .map(|image| image.archive),
        );
        Ok(all)
    }

    /// Downloads or builds the images of a plan's add-ons. Returns the archive of each, by its name on a node.
    pub fn realise_addons(&self, plan: &Plan) -> Result<BTreeMap<String, Utf8PathBuf>, ImageError> {
        let Request { store, events, .. } = &self.request;
        let Some(mut release) = self.release.clone() else {
            return realise_addons(store, plan, events);
        };
        let (mut archives, opened) = (BTreeMap::new(), Store::open(store)?);
        let mut lacking = Vec::new();
        for image in addon_images(&Selector::new(store).select()?.lock, plan)? {
            match self.download_addon(&mut release, &opened, &image)? {
                Some(path) => drop(archives.insert(image.reference, path)),
                None => lacking.push(image.reference),
            }
        }
        self.request.record(&release)?;
        archives.extend(build_addons(store, &lacking, events)?);
        Ok(archives)
    }

    /// Downloads upstream's image of an add-on, and adds its pin to `release`. Returns `None` if `source: auto` takes
    /// regent's build instead. It never does for a pinned image.
    pub(super) fn download_addon(
        &self,
        release: &mut Release,
        store: &Store,
        image: &AddonImage,
    ) -> Result<Option<Utf8PathBuf>, ImageError> {
        let Request { wanted, events, .. } = &self.request;
        let may_build =
            *wanted == Source::Auto && !release.pins.images.contains_key(&image.upstream);
        if may_build && store.is_valid(image.archive.path()) {
            return Ok(None);
        }
        let mut pinned = release.clone();
        let mut download = || -> Result<Utf8PathBuf, ImageError> {
            let names = std::slice::from_ref(&image.upstream);
            pinned.pin_images(self.request.pin_source(), names)?;
            Ok(store.realise(&pinned.image_as(&image.upstream, &image.reference)?, events)?)
        };
        match download() {
            Ok(path) => {
                *release = pinned;
                Ok(Some(path))
            }
            Err(error) if may_build && error.is_unreachable() => {
                events.note(format!(
                    "{} is built from source: {}",
                    image.upstream,
                    chain(&error)
                ));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the images of a plan's add-ons. Upstream's are pinned, and have the names that the manifests use.
    pub(super) fn addon_images(
        &self,
        lock: &Lock,
        plan: &Plan,
    ) -> Result<Vec<AddonImage>, ImageError> {
        let mut images = addon_images(lock, plan)?;
        let names: Vec<_> = images.iter().map(|image| image.upstream.clone()).collect();
        if !names.is_empty()
            && let Some(release) = self.pinned(|release, from| release.pin_images(from, &names))?
        {
            for image in &mut images {
                image.archive = release.image_as(&image.upstream, &image.reference)?;
            }
        }
        Ok(images)
    }

    /// Returns the image of an intermediate etcd release.
    pub(crate) fn etcd_patch(
        &self,
        lock: &Lock,
        patch: PatchImage,
    ) -> Result<Arc<Derivation>, ImageError> {
        let version = patch.0.to_string();
        match self.pinned(|release, from| release.pin_etcd(from, &version))? {
            Some(release) => released_patch(lock, &release, patch),
            None => patch.derivation(lock),
        }
    }

    /// Returns upstream's release with the pins that `pin` adds, or `None` for a build.
    fn pinned(
        &self,
        pin: impl FnOnce(&mut Release, Option<&Upstream>) -> Result<(), ImageError>,
    ) -> Result<Option<Release>, ImageError> {
        let Some(mut release) = self.release.clone() else {
            return Ok(None);
        };
        pin(&mut release, self.request.pin_source())?;
        self.request.record(&release)?;
        Ok(Some(release))
    }
}

pub(super) fn node_parts(
    lock: &Lock,
    version: KubernetesVersion,
    driver: Driver,
    release: Option<&Release>,
) -> Result<Parts, ImageError> {
    let Some(release) = release else {
        return parts(lock, version, driver);
    };
    let mut recipe = recipe::kubernetes(version)?;
    let supplied = release.supply(version, &mut recipe)?;
    parts_from(lock, version, driver, &recipe, &supplied)
}

/// Wraps the binaries of etcd's release in an image, because registry.k8s.io has only the releases that kubeadm uses.
fn released_patch(
    lock: &Lock,
    release: &Release,
    patch: PatchImage,
) -> Result<Arc<Derivation>, ImageError> {
    let version = patch.0.to_string();
    etcd_image(lock, &version, patch.reference(), &release.etcd(&version)?)
}

/// Upstream's release at the lock file's pins. Its derivations name store paths, and must not be realised.
fn pinned_release() -> Result<Release, ImageError> {
    let (settings, registries) = Default::default();
    let upstream = Upstream::with_variables(&settings, &registries, &Events::none(), |_| None)?;
    Ok(Release::new(upstream, Pins::current()?.upstream))
}

/// Returns the store path name of an intermediate etcd image from upstream, if the lock file pins it.
pub(in crate::image) fn pinned_patch(
    lock: &Lock,
    patch: PatchImage,
) -> Result<Option<String>, ImageError> {
    match released_patch(lock, &pinned_release()?, patch) {
        Err(ImageError::Unpinned { .. }) => Ok(None),
        image => Ok(Some(image?.path().to_string())),
    }
}

/// Returns the store paths of every image from upstream and every host part that the lock file pins, with their inputs.
pub fn pinned_paths(lock: &Lock) -> Result<Vec<StorePath>, ImageError> {
    let (release, mut tops) = (pinned_release()?, Vec::new());
    let foreign = &Pins::current()?.packages;
    let released = release.pins.versions().map(|it| (it, Some(&release)));
    let built = build_pins::pinned_releases()?.into_iter();
    for (version, release) in released.chain(built.map(|it| (it, None))) {
        let sources = ServerSources {
            lock,
            foreign,
            release,
            version,
        };
        tops.extend(sources.all());
    }
    for version in release.pins.versions() {
        match node_parts(lock, version, Driver::Qemu, Some(&release)) {
            Err(ImageError::Version { .. } | ImageError::Unpinned { .. }) => {}
            parts => tops.extend(parts?.named()),
        }
    }
    // Those without a pin are left out.
    let addons = all_addon_images(lock)?.into_iter();
    tops.extend(addons.filter_map(|it| release.image_as(&it.upstream, &it.reference).ok()));
    tops.extend(PatchImage::all().filter_map(|patch| released_patch(lock, &release, patch).ok()));
    let closure = Derivation::closure(&tops).into_iter();
    Ok(closure.map(|part| part.path().clone()).collect())
}
