//! `regent store`: builds, lists, verifies and cleans the store.

use regent_model::config::{Architecture, Driver};
use regent_model::event::{Events, chain};
use regent_store::image::{self, ClientGoProbe, Lock, NodeImage, PatchImage, Selector};
use regent_store::image_cache::{CachedImage, ImageCache};
use regent_store::oci::Digest;
use regent_store::{Checked, Collected, Derivation, Finding, Registration, Store};

use super::{CommandError, Session};

const INTERRUPTED: &str =
    "finished work is kept and the store is consistent; run the same command to resume";

/// Builds the node image, the add-ons and the client-go probe of the session's cluster.
pub fn build(session: &Session) -> Result<NodeImage, CommandError> {
    let plan = session.plan()?;
    let image = session.image(&plan)?;
    session.addon_images(&plan, &image)?;
    super::client_go_probe::build(session, &session.store, &plan)?;
    on_store(session, move |store, events| {
        Ok(super::image_cache::build(store.root(), &plan, events)?)
    })?;
    finish_building(session);
    Ok(image)
}

/// Removes Go's caches at the end of a successful command. A failure is only a warning.
pub(super) fn finish_building(session: &Session) {
    let finished =
        Store::open(&session.store).and_then(|store| store.finish_building(&session.events));
    if let Err(error) = finished {
        let cause = chain(&error);
        session
            .events
            .warn(format!("cannot remove Go's build caches: {cause}"));
    }
}

/// Rebuilds every part of the node image, and compares it with the stored copy.
pub fn check_reproducible(session: &Session) -> Result<Vec<Checked>, CommandError> {
    let plan = session.plan()?;
    let source = session.resolve_source(&plan)?;
    on_store(session, move |store, events| {
        let lock = Selector::new(store.root()).select()?.lock;
        let mut tops = source.derivations(&lock, &plan)?;
        tops.extend(ClientGoProbe::archives(&lock, &plan)?);
        Ok(store.check(&Derivation::closure(&tops), events)?)
    })
}

pub fn list(session: &Session) -> Result<Vec<Registration>, CommandError> {
    on_store(session, |store, _| Ok(store.list()?))
}

/// The tags in the image cache.
pub fn list_images(session: &Session) -> Result<Vec<CachedImage>, CommandError> {
    on_store(session, |store, _| Ok(ImageCache::of(store.root()).list()?))
}

/// Compares every file of the image cache with its digest. Removes the damaged ones, and returns their digests.
pub fn verify_images(session: &Session) -> Result<Vec<Digest>, CommandError> {
    on_store(session, |store, _| {
        Ok(ImageCache::of(store.root()).verify()?)
    })
}

/// Removes the cached images that no lab and no lock file needs, and returns their size.
pub fn collect_images(session: &Session) -> Result<u64, CommandError> {
    on_store(session, |store, events| {
        let pins = image::Pins::current()?.images;
        Ok(ImageCache::of(store.root()).collect(&pins, events)?)
    })
}

/// Compares every path with its hash, and removes the damaged ones.
pub fn verify(session: &Session) -> Result<Vec<Finding>, CommandError> {
    on_store(session, |store, events| Ok(store.verify(events)?))
}

/// Removes the paths that no lab and no lock file needs.
pub fn collect_garbage(session: &Session) -> Result<Collected, CommandError> {
    on_store(session, |store, events| {
        // Both locks count: `--locked` needs the pinned packages, which the mirrors may have dropped.
        let (pinned, _) = Lock::current()?;
        let resolved = Selector::new(store.root())
            .resolved()?
            .map(|resolved| resolved.lock);
        let (mut tops, mut keep) = (Vec::new(), Vec::new());
        for lock in resolved.iter().chain([&pinned]) {
            let addons = image::all_addon_images(lock)?;
            tops.extend(addons.into_iter().map(|addon| addon.archive));
            for architecture in [Architecture::Amd64, Architecture::Arm64] {
                tops.push(ClientGoProbe::derive(lock, architecture)?.archive);
            }
            keep.extend(image::pinned_paths(lock)?);
            for version in &image::build_pins::pinned_releases()? {
                for driver in [Driver::Lxc, Driver::Qemu] {
                    tops.extend(image::parts(lock, *version, driver)?.root_derivations());
                }
            }
        }
        for patch in PatchImage::all() {
            tops.push(patch.derivation(&pinned)?);
        }
        // A machine without a network could not get these again.
        keep.extend(image::Pins::current()?.outputs.into_keys());
        tops.push(image::cache_program(&pinned)?);
        let all = Derivation::closure(&tops);
        keep.extend(all.iter().map(|derivation| derivation.path().clone()));
        Ok(store.collect(&keep, events)?)
    })
}

/// Opens the store and runs `work` on a thread that an interrupt abandons.
pub(super) fn on_store<T: Send + 'static>(
    session: &Session,
    work: impl FnOnce(&Store, &Events) -> Result<T, CommandError> + Send + 'static,
) -> Result<T, CommandError> {
    let (root, events) = (session.store.clone(), session.events.clone());
    session.blocking(INTERRUPTED, move || work(&Store::open(&root)?, &events))?
}
