//! A store on disk: its directories and locks.

use std::fs::{self, File, TryLockError};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::Events;
use regent_model::file::{Locked, ignore_missing};
use regent_model::wait::Wait;

use super::collect::mounted;
use super::error::{FileError, StoreError, at};
use super::{Registration, StorePath, tree};

/// The timeout for another process that builds the same path: three times a full build from scratch.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The interval between attempts to take a lock.
const RETRY: Duration = Duration::from_millis(100);

/// The store's own directories. The first is created first, and distinguishes a store from a directory that has one of
/// the others by chance.
const DIRECTORIES: [&str; 6] = [".registry", ".locks", ".tmp", ".logs", ".cache", ".roots"];

/// The directory for lock files that regent resolved itself. Created on first use.
pub const RESOLVED: &str = ".resolved";

/// A store on disk. Any number of processes may use it at once.
#[derive(Debug, Clone)]
pub struct Store {
    root: Utf8PathBuf,
}

/// A directory in `.tmp` that no sweep removes while this value exists.
pub(super) struct Scratch {
    path: Utf8PathBuf,
    _directory: tempfile::TempDir,
    _lock: Locked,
}

impl Scratch {
    pub(super) fn path(&self) -> &Utf8Path {
        &self.path
    }
}

impl Store {
    /// Opens the store at `root` (`REGENT_STORE`), and creates its directories if needed.
    ///
    /// # Errors
    /// When `root` is in use for something else, or a directory cannot be created.
    pub fn open(root: &Utf8Path) -> Result<Self, StoreError> {
        // Builders run in other directories, so they need absolute paths.
        let root = camino::absolute_utf8(root).map_err(at(root))?;
        let store = Self { root };
        store.refuse_foreign()?;
        for directory in DIRECTORIES {
            let path = store.root.join(directory);
            fs::create_dir_all(&path).map_err(at(&path))?;
        }
        store.restrict_to_owner()?;
        Ok(store)
    }

    /// Refuses a directory that is not a store but has entries that a store would delete, such as a home directory's
    /// `.cache`.
    fn refuse_foreign(&self) -> Result<(), StoreError> {
        let [registry, others @ ..] = DIRECTORIES.map(|name| self.directory(name));
        // The order matters, because another process may be creating the store.
        match others.into_iter().find(|directory| directory.exists()) {
            Some(found) if !registry.exists() => Err(StoreError::Foreign {
                root: self.root.clone(),
                found,
            }),
            _ => Ok(()),
        }
    }

    /// Restricts the store to its owner. Node trees contain setuid-root programs that get no security updates here. A
    /// directory that also holds other files keeps its mode.
    fn restrict_to_owner(&self) -> Result<(), FileError> {
        let metadata = fs::metadata(&self.root).map_err(at(&self.root))?;
        let own = metadata.uid() == rustix::process::geteuid().as_raw();
        if !own || metadata.mode() & 0o077 == 0 {
            return Ok(());
        }
        let known = |name: &String| {
            DIRECTORIES.contains(&name.as_str())
                || name == RESOLVED
                || name == super::image_cache::DIRECTORY
                || name.parse::<StorePath>().is_ok()
        };
        if names(&self.root)?.iter().all(known) {
            set_mode(&self.root, 0o700)?;
        }
        Ok(())
    }

    /// Returns the store's directory.
    pub fn root(&self) -> &Utf8Path {
        &self.root
    }

    /// Returns the location of a path, whether or not it exists.
    pub fn output(&self, path: &StorePath) -> Utf8PathBuf {
        self.root.join(path.as_str())
    }

    /// Every registered path, in the order of their names, then hashes.
    ///
    /// # Errors
    /// When the registry cannot be read.
    pub fn list(&self) -> Result<Vec<Registration>, StoreError> {
        let mut all = Vec::new();
        for name in names(&self.directory(".registry"))? {
            let path = name
                .strip_suffix(".json")
                .and_then(|path| path.parse().ok());
            all.extend(path.and_then(|path: StorePath| self.registration(&path)));
        }
        all.sort_by(|a, b| (a.path.name(), &a.path).cmp(&(b.path.name(), &b.path)));
        Ok(all)
    }

    pub(super) fn directory(&self, name: &str) -> Utf8PathBuf {
        self.root.join(name)
    }

    pub(super) fn registry_file(&self, path: &StorePath) -> Utf8PathBuf {
        self.root.join(".registry").join(format!("{path}.json"))
    }

    pub(super) fn registration(&self, path: &StorePath) -> Option<Registration> {
        Registration::load(&self.registry_file(path))
            .filter(|registration| registration.path == *path)
    }

    /// Whether a path exists and its metadata matches its registration. Reads no content.
    pub(super) fn is_valid(&self, path: &StorePath) -> bool {
        self.registration(path).is_some_and(|registration| {
            tree::fingerprint(self.output(path).as_std_path())
                .is_ok_and(|now| now == registration.fingerprint)
        })
    }

    /// Whether a path can be used as it is. Reads its content only if the quick check fails.
    pub(super) fn has(&self, path: &StorePath) -> bool {
        self.is_valid(path) || self.is_sound(path)
    }

    /// Takes the lock of a path if it is free.
    pub(super) fn try_lock(&self, path: &StorePath) -> Result<Option<Locked>, StoreError> {
        let file = self.lock_file(path.as_str());
        Ok(try_held(&open_lock(&file)?, File::try_lock).map_err(at(&file))?)
    }

    /// Takes the lock of a path, and emits a note if it has to wait.
    pub(super) fn lock(&self, path: &StorePath, events: &Events) -> Result<Locked, StoreError> {
        let file = self.lock_file(path.as_str());
        let waiting = || {
            events.note(format!(
                "another regent process is building {}; waiting for it",
                path.name()
            ));
        };
        wait_for(&open_lock(&file)?, &file, File::try_lock, waiting)?.ok_or_else(|| {
            StoreError::Held {
                path: path.clone(),
                lock: file,
                waited: LOCK_TIMEOUT,
            }
        })
    }

    /// Takes the store-wide lock: shared for builds, exclusive for garbage collection.
    pub(super) fn hold(&self, exclusive: bool, events: &Events) -> Result<Locked, StoreError> {
        let file = self.lock_file("store");
        let waiting = || events.note("another regent process is using the store; waiting for it");
        hold(&open_lock(&file)?, &file, exclusive, waiting)
    }

    /// Takes the exclusive lock, unless another process holds the store.
    pub(super) fn hold_if_idle(&self) -> Result<Option<Locked>, StoreError> {
        let path = self.lock_file("store");
        Ok(try_held(&open_lock(&path)?, File::try_lock).map_err(at(&path))?)
    }

    fn lock_file(&self, name: &str) -> Utf8PathBuf {
        self.root.join(".locks").join(name)
    }

    /// Moves whatever is at a path out of the way and removes it, with its registration.
    pub(super) fn discard(&self, path: &StorePath) -> Result<(), StoreError> {
        let registration = self.registry_file(path);
        remove(&registration)?;
        let output = self.output(path);
        if fs::symlink_metadata(&output).is_ok() {
            // Rename first, so that a half-removed path is never visible.
            let aside = self.temporary(path)?;
            let target = aside.path().join("discarded");
            fs::rename(&output, &target).map_err(at(&output))?;
            if is_mounted(path) {
                // Running nodes keep using it. A later sweep removes it after they stop.
                let _ = aside.keep();
            }
        }
        Ok(())
    }

    /// Creates a temporary directory for building or removing a path. It is deleted on drop, or by a later sweep.
    pub(super) fn temporary(&self, path: &StorePath) -> Result<tempfile::TempDir, StoreError> {
        let directory = self.directory(".tmp");
        Ok(tempfile::Builder::new()
            .prefix(&format!("{path}."))
            .tempdir_in(&directory)
            .map_err(at(&directory))?)
    }

    /// Creates a temporary directory for work that is not about one path. Work of the same name runs one at a time.
    pub(super) fn scratch(&self, name: &str, events: &Events) -> Result<Scratch, StoreError> {
        let owner = StorePath::new(super::Sha256::of(b"scratch"), name);
        let owner = owner.map_err(|error| at(name)(std::io::Error::other(error)))?;
        let lock = self.lock(&owner, events)?;
        let directory = self.temporary(&owner)?;
        let path = super::realise::utf8(directory.path().to_owned())?;
        // It may hold setuid programs that have not been checked yet.
        set_mode(&path, 0o700)?;
        Ok(Scratch {
            path,
            _directory: directory,
            _lock: lock,
        })
    }

    /// Removes the leftovers of killed builds.
    pub(super) fn sweep(&self) -> Result<(), StoreError> {
        for name in names(&self.directory(".tmp"))? {
            let path = name
                .rsplit_once('.')
                .and_then(|(path, _)| path.parse::<StorePath>().ok());
            if path.as_ref().is_some_and(is_mounted) {
                continue;
            }
            // The process that holds the lock is still using its directory.
            let lock = path.as_ref().map(|path| self.try_lock(path)).transpose()?;
            if !matches!(lock, Some(None)) {
                remove(&self.directory(".tmp").join(name))?;
            }
        }
        Ok(())
    }
}

/// Whether running nodes have the path mounted.
fn is_mounted(path: &StorePath) -> bool {
    mounted([path.clone()]).next().is_some()
}

/// Removes a file or a tree; it may be missing already.
pub fn remove(path: &Utf8Path) -> Result<(), FileError> {
    let is_directory = fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir());
    let removed = if is_directory {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    ignore_missing(removed).map_err(at(path))
}

pub(super) fn set_mode(path: &Utf8Path, mode: u32) -> Result<(), FileError> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(at(path))
}

/// Writes a file with a mode that does not depend on the umask.
pub(super) fn write_file(path: &Utf8Path, content: &[u8], mode: u32) -> Result<(), FileError> {
    fs::write(path, content).map_err(at(path))?;
    set_mode(path, mode)
}

/// Creates a directory with a mode that does not depend on the umask.
pub(super) fn create_directory(path: &Utf8Path) -> Result<(), FileError> {
    fs::create_dir(path).map_err(at(path))?;
    set_mode(path, 0o755)
}

/// Returns the sorted names in a directory. Skips names that are not UTF-8, which the store never creates.
pub(super) fn names(directory: &Utf8Path) -> Result<Vec<String>, FileError> {
    let read = || {
        let entries =
            fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().into_string().ok()));
        let mut names: Vec<String> = entries
            .filter_map(Result::transpose)
            .collect::<std::io::Result<_>>()?;
        names.sort();
        Ok(names)
    };
    read().map_err(at(directory))
}

type Attempt = fn(&File) -> Result<(), TryLockError>;

fn open_lock(file: &Utf8Path) -> Result<File, FileError> {
    File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(file)
        .map_err(at(file))
}

fn try_held(lock: &File, attempt: Attempt) -> std::io::Result<Option<Locked>> {
    match attempt(lock) {
        Ok(()) => lock.try_clone().map(|lock| Some(Locked(lock))),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Takes a shared or exclusive lock on `lock`, which is the open file or directory `path`.
pub(super) fn hold(
    lock: &File,
    path: &Utf8Path,
    exclusive: bool,
    waiting: impl FnOnce(),
) -> Result<Locked, StoreError> {
    let attempt = if exclusive {
        File::try_lock
    } else {
        File::try_lock_shared
    };
    wait_for(lock, path, attempt, waiting)?.ok_or_else(|| StoreError::Busy {
        lock: path.to_owned(),
        waited: LOCK_TIMEOUT,
    })
}

/// Waits for a lock until the timeout. Calls `waiting` once if the first attempt fails.
fn wait_for(
    lock: &File,
    file: &Utf8Path,
    attempt: Attempt,
    waiting: impl FnOnce(),
) -> Result<Option<Locked>, FileError> {
    let wait = Wait::new(LOCK_TIMEOUT, RETRY);
    let mut held = try_held(lock, attempt).map_err(at(file))?;
    if held.is_none() {
        waiting();
    }
    while held.is_none() && wait.pause_for_retry_blocking() {
        held = try_held(lock, attempt).map_err(at(file))?;
    }
    Ok(held)
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    /// Otherwise any user of the host could run a node's unpatched `su`.
    #[test]
    fn only_its_owner_enters_a_store() {
        let scratch = TempDir::new();
        let root = scratch.join("store");
        let mode_after = |left: Option<u32>| {
            if let Some(mode) = left {
                fs::set_permissions(&root, fs::Permissions::from_mode(mode)).unwrap();
            }
            Store::open(&root).unwrap();
            fs::metadata(&root).unwrap().mode() & 0o777
        };
        assert_eq!(mode_after(None), 0o700);
        fs::create_dir(root.join(format!("{}-node-root", "ab".repeat(16)))).unwrap();
        // The mode that earlier versions set.
        assert_eq!(mode_after(Some(0o755)), 0o700);
        fs::write(root.join("somebody's"), "").unwrap();
        assert_eq!(mode_after(Some(0o755)), 0o755);
    }

    /// `REGENT_STORE=/root regent store gc` must not empty root's `.cache`.
    #[test]
    fn foreign_directory_is_refused() {
        let home = &*TempDir::new();
        let files = [".cache", ".tmp"].map(|name| home.join(name).join("x"));
        for file in &files {
            fs::create_dir(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let refused = Store::open(home);
        assert!(matches!(refused, Err(StoreError::Foreign { root, .. }) if root == home));
        assert!(files.iter().all(|file| file.exists()));
        assert_eq!(fs::read_dir(home).unwrap().count(), 2, "nothing is made");
    }
}
