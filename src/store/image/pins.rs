//! The `pins` section of `regent.lock`: hashes and versions that regent records on first use.
//!
//! A lock file may hold pins alone. The Debian packages and the Go toolchain then stay those built into regent.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, chown};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Architecture, KubernetesVersion};
use regent_model::file::Locked;
use serde::{Deserialize, Serialize};

use super::build_pins::PinnedModule;
use super::components::Components;
use super::lock::{LockError, LockedPackage, NAME};
use super::lock_document::LockDocument;
use crate::at;

/// The pins of a lock file. Every field is optional, and is left out while it is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Pins {
    /// The tree hash of each store path that was pushed or exported. A cache or bundle must supply exactly that.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub outputs: crate::binary_cache::Hashes,
    /// The container images that a sealed lab's pods get.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub images: crate::image_cache::ImageDigests,
    /// The patch release that each minor version of Kubernetes stands for, such as `1.36.8` for `1.36`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kubernetes: BTreeMap<String, KubernetesVersion>,
    /// The images of etcd, CoreDNS and pause for each Kubernetes release that is not built in.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) components: BTreeMap<KubernetesVersion, Components>,
    /// The Go modules that source builds of those releases need, such as `etcd-3.5.21`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) go_modules: BTreeMap<String, PinnedModule>,
    /// The hashes of upstream's files, and the digests of its images.
    #[serde(skip_serializing_if = "super::upstream::UpstreamPins::is_empty")]
    pub(crate) upstream: super::upstream::UpstreamPins,
    /// The Debian packages of the tools for arm64 servers, by architecture.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub packages: BTreeMap<Architecture, Vec<LockedPackage>>,
}

impl Pins {
    /// Reads the pins of `regent.lock` in the current directory. Without that file there are none.
    pub fn current() -> Result<Self, LockError> {
        Self::of(Utf8Path::new(""))
    }

    /// Reads the pins of the lock file in `directory`.
    pub fn of(directory: &Utf8Path) -> Result<Self, LockError> {
        Ok(LockDocument::read(&directory.join(NAME))?.pins)
    }

    /// Changes the pins of `regent.lock` in the current directory. Returns its path if it was written.
    pub fn update(change: impl FnOnce(&mut Self)) -> Result<Option<Utf8PathBuf>, LockError> {
        Self::update_in(Utf8Path::new(""), change)
    }

    /// Changes the pins of the lock file in `directory`, and creates the file if necessary. Writes nothing if `change`
    /// changes nothing. Concurrent updates do not lose each other's pins.
    pub fn update_in(
        directory: &Utf8Path,
        change: impl FnOnce(&mut Self),
    ) -> Result<Option<Utf8PathBuf>, LockError> {
        edit(&directory.join(NAME), |document| change(&mut document.pins))
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Reads, changes and writes a lock file under a lock on its directory. Returns its path if it changed.
pub(super) fn edit(
    path: &Utf8Path,
    change: impl FnOnce(&mut LockDocument),
) -> Result<Option<Utf8PathBuf>, LockError> {
    let target = regent_model::file::writable(path).map_err(at(path))?;
    let directory = regent_model::file::directory(&target);
    let handle = File::open(directory).map_err(at(directory))?;
    handle.lock().map_err(at(directory))?;
    let _locked = Locked(handle);

    let before = LockDocument::read(path)?;
    let mut after = before.clone();
    change(&mut after);
    if after == before {
        return Ok(None);
    }
    let owner = fs::metadata(&target).or_else(|_| fs::metadata(directory));
    let owner = owner.map_err(at(directory))?;
    after.write(&target)?;
    // Under sudo the file stays its owner's, or becomes the directory owner's. Other users cannot give a file away.
    let _ = chown(&target, Some(owner.uid()), Some(owner.gid()));
    Ok(Some(path.to_owned()))
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::super::Lock;
    use super::*;
    use crate::fixture::lock;

    fn pin(directory: &Utf8Path, minor: u32) -> Option<Utf8PathBuf> {
        let insert = |pins: &mut Pins| {
            pins.kubernetes.insert(
                format!("1.{minor}"),
                format!("1.{minor}.8").parse().unwrap(),
            );
        };
        Pins::update_in(directory, insert).unwrap()
    }

    #[test]
    fn a_first_pin_does_not_freeze_the_built_in_packages() {
        let directory = TempDir::new();
        assert_eq!(Pins::update_in(&directory, |_| {}).unwrap(), None);
        assert!(!directory.join(NAME).exists());

        let path = pin(&directory, 36).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("\"version\": 3") && !text.contains("packages"));
        assert_eq!(Lock::parse(&text, &path).unwrap(), lock());
        assert_eq!(
            Pins::of(&directory).unwrap().kubernetes["1.36"].to_string(),
            "1.36.8"
        );
        assert_eq!(pin(&directory, 36), None);
    }

    #[test]
    fn pins_and_packages_survive_each_others_updates() {
        let directory = TempDir::new();
        let path = directory.join(NAME);
        let mut lock = lock();
        lock.packages.truncate(3);
        lock.save_to(&path).unwrap();
        pin(&directory, 36);
        let read = || Lock::parse(&fs::read_to_string(&path).unwrap(), &path).unwrap();
        assert_eq!(read(), lock);

        lock.packages.truncate(2);
        lock.save_to(&path).unwrap();
        assert_eq!(read(), lock);
        assert_eq!(Pins::of(&directory).unwrap().kubernetes.len(), 1);
    }

    #[test]
    fn concurrent_updates_keep_every_pin() {
        let directory = TempDir::new();
        std::thread::scope(|scope| {
            for minor in 31..39 {
                let directory = &directory;
                scope.spawn(move || pin(directory, minor));
            }
        });
        assert_eq!(Pins::of(&directory).unwrap().kubernetes.len(), 8);
    }

    #[test]
    fn a_damaged_lock_file_is_not_overwritten() {
        let directory = TempDir::new();
        let conflict = "<<<<<<< HEAD\n{\"version\": 3}\n";
        fs::write(directory.join(NAME), conflict).unwrap();
        let refused = Pins::update_in(&directory, |pins| pins.kubernetes.clear());
        assert!(matches!(refused, Err(LockError::Parse { .. })));
        assert_eq!(fs::read_to_string(directory.join(NAME)).unwrap(), conflict);
    }

    #[test]
    fn a_new_lock_file_belongs_to_the_owner_of_its_directory() {
        if regent_testing::skipped::without_root() {
            return;
        }
        let directory = TempDir::new();
        chown(&*directory, Some(4242), Some(4243)).unwrap();
        let file = fs::metadata(pin(&directory, 36).unwrap()).unwrap();
        assert_eq!((file.uid(), file.gid()), (4242, 4243));
    }
}
