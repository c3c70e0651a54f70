//! `regent store push`, `pull`, `export` and `import`: move what a cluster needs between stores.

use std::collections::BTreeSet;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{BinaryCache, Connect, Driver, DriverChoice, Machine};
use regent_model::event::{Events, abridged};
use regent_model::plan::Plan;
use regent_store::image::{self, CarriedLock, ImageError, Needs, NodeImage, Pins};
use regent_store::image_cache::ImageCache;
use regent_store::oci::{Client, Digest};
use regent_store::{
    Bundle, BundleError, Cache, Caches, Extras, OnMiss, Store, StoreError, StorePath, at,
};
use serde::Serialize;

use super::cluster_file::ClusterFile;
use super::store::on_store;
use super::{CommandError, Session};

/// Paths that are needed together. A cache keeps each group in one bundle.
type Group = BTreeSet<StorePath>;

/// The result of a transfer.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Transfer {
    /// Every store path that the command covers.
    pub paths: Group,
    /// How many of them the destination lacked.
    pub transferred: usize,
    /// The size of what was uploaded or written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The lock file, if it was changed.
    pub lock_file: Option<Utf8PathBuf>,
}

/// Uploads what the cluster needs to `cache`, or to the file's first one, and pins it.
pub fn push(session: &Session, cache: Option<BinaryCache>) -> Result<Transfer, CommandError> {
    let file = session.read_file(&Machine::default())?;
    let address = cache.or_else(|| file.plan.caches.first().cloned());
    let address = address.ok_or(StoreError::Bundle(BundleError::NoCache))?;
    let client = Client::new(&file.plan.registries);
    let (address, client) = on_store(session, move |store, events| {
        cache_of(&address, &client, store, events).check_write_access()?;
        Ok((address, client))
    })?;
    let groups = realise(session, &file)?;
    super::store::finish_building(session);
    on_store(session, move |store, events| {
        let (mut transferred, mut bytes) = (0, 0);
        for group in &groups {
            let uploaded = cache_of(&address, &client, store, events).push(group)?;
            transferred += if uploaded > 0 { group.len() } else { 0 };
            bytes += uploaded;
        }
        let paths = groups.into_iter().flatten().collect();
        Ok(Transfer {
            lock_file: pin(store, &paths, events)?,
            paths,
            transferred,
            bytes: Some(bytes),
        })
    })
}

/// Downloads what the cluster needs from `cache`, or from the file's caches. Builds nothing.
pub fn pull(session: &Session, cache: Option<BinaryCache>) -> Result<Transfer, CommandError> {
    let file = session.read_file(&Machine::default())?;
    let caches = cache.map_or_else(|| file.plan.caches.clone(), |cache| vec![cache]);
    if caches.is_empty() {
        return Err(StoreError::Bundle(BundleError::NoCache).into());
    }
    Caches::set(&session.store, &caches, &file.plan.registries, OnMiss::Fail);
    let before = super::store::list(session)?;
    let paths: Group = realise(session, &file)?.into_iter().flatten().collect();
    let is_new = |path: &&StorePath| before.iter().all(|old| old.path != **path);
    Ok(Transfer {
        transferred: paths.iter().filter(is_new).count(),
        paths,
        ..Transfer::default()
    })
}

/// Writes what the cluster needs into the file `out`, and pins it.
pub fn export(session: &Session, out: &Utf8Path) -> Result<Transfer, CommandError> {
    let file = session.read_file(&Machine::default())?;
    let target = regent_model::file::writable(out).map_err(CommandError::cannot_write(out))?;
    Bundle::check_replaceable(&target)?;
    let paths: Group = realise(session, &file)?.into_iter().flatten().collect();
    super::store::finish_building(session);
    let images = super::image_cache::pinned(&file.plan)?;
    let client = Client::new(&file.plan.registries);
    on_store(session, move |store, events| {
        let cache = ImageCache::of(store.root());
        cache.fill(&images, &client, events)?;
        let files = cache.pinned_files(&images)?.into_iter();
        let blobs = files.map(|(digest, file)| (digest.0, file)).collect();
        let lock_file = pin(store, &paths, events)?;
        let lock = Some(CarriedLock::text(store.root())?);
        let bytes = store.pack(&paths, Extras { lock, blobs }, &target, events)?;
        Ok(Transfer {
            transferred: paths.len(),
            paths,
            bytes: Some(bytes),
            lock_file,
        })
    })
}

/// Adds a bundle to the store, and its pins to the lock file. With `locked`, the lock file must pin every path already.
pub fn import(
    session: &Session,
    file: Utf8PathBuf,
    locked: bool,
) -> Result<Transfer, CommandError> {
    on_store(session, move |store, events| {
        let bundle = Bundle::open(&file, file.as_str())?;
        let paths = bundle.paths();
        let pinned = bundle.pinned(&Pins::current()?.outputs);
        let pinned = pinned.map_err(StoreError::from)?;
        let unpinned = Vec::from_iter(paths.difference(&pinned).map(|it| it.name().to_owned()));
        if locked && !unpinned.is_empty() {
            let reason = format!(
                "has {}, for which regent.lock has no hash; `--locked` allows no others",
                abridged(&unpinned, 3)
            );
            return Err(StoreError::from(BundleError::invalid(file.as_str(), reason)).into());
        }
        let lock = bundle.lock().filter(|_| !locked);
        let lock = lock.map(|it| CarriedLock::parse(it, &file)).transpose()?;
        if bundle.writer() != env!("CARGO_PKG_VERSION") {
            events.warn(format!(
                "{file} is from another version of regent, whose node images this one may not use"
            ));
        }
        let unpacked = bundle.unpack(store, &paths, events)?;
        for (sha256, blob) in &unpacked.blobs {
            let content = std::fs::File::open(blob).map_err(at(blob));
            ImageCache::of(store.root())
                .add(Digest(*sha256), content.map_err(StoreError::from)?)?;
        }
        let merged = lock.map(|lock| lock.merge_into(Utf8Path::new("")));
        let (lock_file, conflicts) = merged.transpose()?.unwrap_or_default();
        if !conflicts.is_empty() {
            events.warn(format!(
                "regent.lock and the bundle differ in {}; regent.lock applies, so `regent up` may need more than the bundle has",
                abridged(&conflicts, 3)
            ));
        }
        if !unpinned.is_empty() {
            events.note(format!(
                "trusted {file} for {} paths that regent.lock had no hash for",
                unpinned.len()
            ));
        }
        Ok(Transfer {
            paths,
            transferred: unpacked.added.len(),
            bytes: None,
            lock_file,
        })
    })
}

/// Whether the lock file pins a node image that the store has, or that one of the plan's caches may have.
pub(super) fn is_prebuilt(session: &Session, plan: Option<&Plan>) -> bool {
    let pins = Pins::current().unwrap_or_default().outputs;
    let version = plan.map(|plan| plan.kubernetes.to_string());
    let name = match plan.is_none_or(|plan| Needs::of(plan, None).root) {
        true => "node-root",
        false => "server-kubernetes-amd64",
    };
    let name = format!("{name}-{}", version.unwrap_or_default());
    let has_cache = plan.is_some_and(|plan| !plan.caches.is_empty());
    let mut roots = pins.keys().filter(|path| path.name().starts_with(&name));
    roots.any(|root| has_cache || session.store.join(root.as_str()).exists())
}

fn cache_of<'a>(
    address: &'a BinaryCache,
    client: &'a Client,
    store: &'a Store,
    events: &'a Events,
) -> Cache<'a> {
    Cache {
        address,
        client,
        store,
        events,
    }
}

/// Realises everything that `up` needs at run time, and returns it without its build inputs.
fn realise(session: &Session, file: &ClusterFile) -> Result<Vec<Group>, CommandError> {
    let plan = &file.plan;
    let image = |driver| {
        session.whole_image(&Plan {
            driver,
            ..plan.clone()
        })
    };
    let paths = |image: NodeImage| Vec::from_iter(image.parts.into_iter().map(|(_, path)| path));
    let containers = image(Driver::Lxc)?;
    let addons = session.addon_images(plan, &containers)?;
    let mut groups = vec![paths(containers)];
    // Another host may resolve `auto` the other way. To find out, it boots the kernel.
    let is_open = file.choice == DriverChoice::Auto && plan.connect == Connect::Private;
    if is_open {
        session.events.note(
            "including the parts for virtual machines; `hypervisor: {driver: lxc}` leaves them out",
        );
    }
    if is_open || plan.driver == Driver::Qemu {
        let boot = on_store(session, |store, events| {
            Ok(image::realise_kernel(store.root(), events)?)
        })?;
        groups.extend([vec![boot.0, boot.1], paths(image(Driver::Qemu)?)]);
    }
    groups.push(addons.into_values().collect());
    groups.push(super::client_go_probe::build(
        session,
        &session.store,
        plan,
    )?);
    let cached = plan.clone();
    groups.extend(on_store(session, move |store, events| {
        let program = super::image_cache::build(store.root(), &cached, events)?;
        Ok(program.map(|path| vec![store.output(&path)]))
    })?);
    let mut grouped = Group::new();
    let mut own = |outputs: Vec<Utf8PathBuf>| -> Result<Group, ImageError> {
        let names = outputs.iter().filter_map(|output| output.file_name());
        let mut paths: Group = names.map(str::parse).collect::<Result<_, _>>()?;
        paths.retain(|path| grouped.insert(path.clone()));
        Ok(paths)
    };
    groups.into_iter().map(|group| Ok(own(group)?)).collect()
}

/// Records the paths' tree hashes in the lock file. Returns its path if it changed.
fn pin(store: &Store, paths: &Group, events: &Events) -> Result<Option<Utf8PathBuf>, CommandError> {
    let hashes = store.tree_hashes(paths).map_err(StoreError::from)?;
    let mut replaced = Vec::new();
    let written = Pins::update(|pins| {
        for (path, hash) in hashes {
            let name = path.name().to_owned();
            let old = pins.outputs.insert(path, hash);
            replaced.extend(old.filter(|old| *old != hash).map(|_| name));
        }
    })?;
    if !replaced.is_empty() {
        events.warn(format!(
            "this store's {} differ from the hashes in regent.lock, which were replaced; `regent store build --check` tests the builds",
            abridged(&replaced, 3)
        ));
    }
    Ok(written)
}
