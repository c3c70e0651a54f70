//! Removal of Go's caches after a build. They are three times the size of what they build.

use regent_model::event::Events;

use super::Store;
use super::error::{StoreError, at};
use super::image::is_on;
use super::layout::{names, remove};

/// The variable that asks to keep the caches.
const KEEP_VARIABLE: &str = "REGENT_KEEP_CACHES";

/// The file in `.cache` that records that request. `store gc` removes it with the caches.
const KEEP_MARKER: &str = "keep";

impl Store {
    /// Removes Go's caches after a successful command, or keeps them if the environment asks for that.
    pub fn finish_building(&self, events: &Events) -> Result<(), StoreError> {
        match std::env::var(KEEP_VARIABLE).is_ok_and(|value| is_on(&value)) {
            true => self.keep_build_caches(),
            false => self.remove_build_caches(events),
        }
    }

    /// Whether Go has compiled something since its caches were last removed.
    pub(super) fn has_build_cache(&self) -> bool {
        self.directory(".cache").join("go-build").exists()
    }

    /// Keeps Go's caches until the next garbage collection.
    fn keep_build_caches(&self) -> Result<(), StoreError> {
        let marker = self.directory(".cache").join(KEEP_MARKER);
        Ok(std::fs::write(&marker, "").map_err(at(&marker))?)
    }

    /// Removes Go's build and module caches, unless they are kept or another process is using the store.
    fn remove_build_caches(&self, events: &Events) -> Result<(), StoreError> {
        let directory = self.directory(".cache");
        let mut caches = names(&directory)?;
        caches.retain(|name| name == "go-build" || name.starts_with("go-mod"));
        if caches.is_empty() || directory.join(KEEP_MARKER).exists() {
            return Ok(());
        }
        let Some(_exclusive) = self.hold_if_idle()? else {
            return Ok(());
        };
        events.note(format!(
            "removing Go's build caches; set {KEEP_VARIABLE}=1 to keep them for later builds"
        ));
        for name in caches {
            // Move it first: Go would trust a module cache that a kill left half removed.
            let aside = self.directory(".tmp").join(format!("removed-{name}"));
            remove(&aside)?;
            let cache = directory.join(name);
            std::fs::rename(&cache, &aside).map_err(at(&cache))?;
            remove(&aside)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn go_caches_are_removed_unless_kept_or_in_use() {
        let scratch = TempDir::new();
        let store = Store::open(&scratch).unwrap();
        let (events, caches) = (Events::none(), store.directory(".cache"));
        let left_after_removal = || {
            for name in ["go-build/aa", "go-mod-1/x", "sent/image"] {
                std::fs::create_dir_all(caches.join(name)).unwrap();
            }
            store.remove_build_caches(&events).unwrap();
            let mut left = names(&caches).unwrap();
            left.sort();
            left.join(" ")
        };
        assert_eq!(left_after_removal(), "sent");

        let building = store.hold(false, &events).unwrap();
        assert_eq!(left_after_removal(), "go-build go-mod-1 sent");
        drop(building);

        store.keep_build_caches().unwrap();
        assert_eq!(left_after_removal(), "go-build go-mod-1 keep sent");
        store.collect(&[], &events).unwrap();
        assert_eq!(left_after_removal(), "sent");
    }
}
