//! Takes missing paths from binary caches, before anything is built or downloaded.
//!
//! Like the lock file, the caches apply to everything that a process realises. So they are set once per store, and
//! not passed along with each derivation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{BinaryCache, Registries};
use regent_model::event::{Events, abridged};

use super::binary_cache::{Cache, Hashes};
use super::oci::Client;
use super::{BundleError, Derivation, Lane, Store, StoreError};

/// The caches of each store.
static IN_USE: Mutex<BTreeMap<Utf8PathBuf, Arc<Caches>>> = Mutex::new(BTreeMap::new());

/// What happens to a path that no cache supplies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnMiss {
    /// It is built or downloaded. An unreachable cache is a warning.
    Build,
    /// Realising fails.
    Fail,
}

/// The binary caches of a store.
#[derive(Debug)]
pub struct Caches {
    /// Each cache, and whether it has been found unreachable.
    all: Vec<(BinaryCache, AtomicBool)>,
    client: Client,
    on_miss: OnMiss,
}

impl Caches {
    /// Makes this process use `caches` for the store at the absolute path `root`.
    pub fn set(root: &Utf8Path, caches: &[BinaryCache], registries: &Registries, on_miss: OnMiss) {
        let mut in_use = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        in_use.remove(root);
        if !caches.is_empty() {
            let all = caches.iter().map(|it| (it.clone(), AtomicBool::new(false)));
            let caches = Self {
                all: all.collect(),
                client: Client::new(registries),
                on_miss,
            };
            in_use.insert(root.to_owned(), Arc::new(caches));
        }
    }

    pub(super) fn of(store: &Store) -> Option<Arc<Self>> {
        let in_use = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        in_use.get(store.root()).cloned()
    }

    /// Adds those of `tops` that a cache has, without their inputs. Returns the derivations that are still missing.
    pub(super) fn supply(
        &self,
        store: &Store,
        tops: &[Arc<Derivation>],
        pins: &Hashes,
        events: &Events,
    ) -> Result<Vec<Arc<Derivation>>, StoreError> {
        let wanted = Vec::from_iter(tops.iter().map(|top| top.path().clone()));
        for (address, is_down) in &self.all {
            let cache = Cache {
                address,
                client: &self.client,
                store,
                events,
            };
            if is_down.load(Ordering::Relaxed) {
                continue;
            }
            match cache.pull(&wanted, pins) {
                Err(StoreError::Oci(error)) if error.is_unreachable() => {
                    is_down.store(true, Ordering::Relaxed);
                    events.warn(format!("skipping the cache {address}: {error}"));
                }
                pulled => pulled?,
            }
        }
        let missing = store.missing(tops);
        let absent = wanted.iter();
        let absent = absent.filter(|path| missing.iter().any(|it| it.path() == *path));
        let (pinned, unpinned): (Vec<_>, Vec<_>) = absent.partition(|it| pins.contains_key(*it));
        let (paths, reason) = match unpinned.is_empty() {
            true => (pinned, "no reachable cache has"),
            false => (unpinned, "regent.lock has no hash for"),
        };
        let names = Vec::from_iter(paths.iter().map(|path| path.name().to_owned()));
        let miss = BundleError::NotCached(format!("{reason} {}", abridged(&names, 3)));
        if self.on_miss == OnMiss::Fail && !missing.is_empty() {
            return Err(miss.into());
        }
        // What is quickly put together from present paths is never pushed.
        if missing.iter().any(|it| Lane::of(it) != Lane::Other) {
            events.note(miss.to_string());
        }
        Ok(missing)
    }
}

#[cfg(test)]
mod tests;
