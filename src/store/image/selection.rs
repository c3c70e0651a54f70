//! Chooses the lock file for a store, and replaces the built-in one when its packages can no longer be downloaded.
//!
//! In order of precedence: the user's `regent.lock` in the current directory, the versions that an earlier run resolved
//! for this store, and the built-in lock file. Resolved versions are recorded under the hash of the built-in lock file,
//! so a regent with newer pins ignores them.

use std::fs;
use std::io::ErrorKind;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::{Events, chain};

use super::embedded;
use super::lock::{BUILT_IN, Lock, LockError, NAME};
use super::lock_document::LockDocument;
use super::new_version::VERSIONS;
use super::node_image::ImageError;
use super::resolve::{ResolveError, resolve};
use crate::{FetchError, RESOLVED, Sha256, StoreError, at};

/// The variable that stands for `--locked`.
pub const LOCKED_VARIABLE: &str = "REGENT_LOCKED";

/// Whether the value of a variable such as `REGENT_LOCKED` turns it on. Agrees with clap's `FalseyValueParser`.
pub fn is_on(value: &str) -> bool {
    let off = ["", "0", "f", "false", "n", "no", "off"];
    !off.iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// The inputs that decide which lock file applies.
#[derive(Debug, Clone, Copy)]
pub struct Selector<'a> {
    /// The directory that may hold the user's lock file.
    directory: &'a Utf8Path,
    store: &'a Utf8Path,
    built_in: &'a str,
    /// Whether only the pinned versions may be used.
    locked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    User,
    BuiltIn,
    Resolved,
}

/// The lock file that applies.
#[derive(Debug)]
pub struct Selected {
    pub lock: Lock,
    /// Its path, or `None` for the built-in lock file.
    pub path: Option<Utf8PathBuf>,
    /// The hash of its text.
    pub sha256: Sha256,
    origin: Origin,
}

impl<'a> Selector<'a> {
    /// The selector for a store, the current directory and this process's environment.
    pub fn new(store: &'a Utf8Path) -> Self {
        Self {
            directory: Utf8Path::new(""),
            store,
            built_in: embedded::LOCK,
            locked: std::env::var(LOCKED_VARIABLE).is_ok_and(|value| is_on(&value)),
        }
    }

    /// Whether only pinned versions may be used.
    pub(super) fn is_locked(self) -> bool {
        self.locked
    }

    /// Reads the lock file that applies.
    pub fn select(self) -> Result<Selected, LockError> {
        let pinned = self.pinned()?;
        match pinned.origin {
            Origin::BuiltIn if !self.locked => Ok(self.resolved()?.unwrap_or(pinned)),
            _ => Ok(pinned),
        }
    }

    /// Reads the user's lock file, or else the built-in one.
    fn pinned(self) -> Result<Selected, LockError> {
        let path = self.directory.join(NAME);
        let text = match regent_model::text::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Selected::parse(self.built_in, None, Origin::BuiltIn);
            }
            Err(error) => return Err(at(&path)(error).into()),
        };
        let built_in = Selected::parse(self.built_in, None, Origin::BuiltIn)?;
        let Some(lock) = LockDocument::parse(&text, &path)?.packages else {
            return Ok(built_in);
        };
        // `./setup` runs in a checkout of regent, where this file is the source of the built-in one.
        let origin = match lock == built_in.lock && self.directory.join(VERSIONS).exists() {
            true => Origin::BuiltIn,
            false => Origin::User,
        };
        Selected::parse(&text, Some(path), origin)
    }

    /// Reads the versions that were resolved for this store, if any.
    pub fn resolved(self) -> Result<Option<Selected>, LockError> {
        let path = self.record();
        match fs::read_to_string(&path) {
            Ok(text) => Selected::parse(&text, Some(path), Origin::Resolved).map(Some),
            // A process that cannot enter the store gets its error when it opens the store.
            Err(_) if !path.exists() => Ok(None),
            Err(error) => Err(at(&path)(error).into()),
        }
    }

    fn record(self) -> Utf8PathBuf {
        let hash = Sha256::of(self.built_in.as_bytes());
        self.store.join(RESOLVED).join(format!("{hash}.lock"))
    }

    /// Runs `build` with the lock file that applies. If a package of the built-in one is gone from the mirrors and the
    /// snapshot archive, records the mirrors' current versions and builds with those.
    pub(super) fn build<T>(
        self,
        events: &Events,
        build: impl Fn(&Lock) -> Result<T, ImageError>,
    ) -> Result<T, ImageError> {
        self.build_or_resolve(events, build, |lock| resolve(lock, events))
    }

    fn build_or_resolve<T>(
        self,
        events: &Events,
        build: impl Fn(&Lock) -> Result<T, ImageError>,
        resolve: impl FnOnce(&Lock) -> Result<Lock, ResolveError>,
    ) -> Result<T, ImageError> {
        let (selected, record) = (self.select()?, self.record());
        if selected.origin == Origin::Resolved {
            events.note(format!(
                "using the Debian package versions recorded in {record}; remove that file to return to regent's pinned versions"
            ));
        }
        let error = match build(&selected.lock) {
            Err(error) if selected.origin != Origin::User && !self.locked => error,
            result => return result,
        };
        let ImageError::Store(StoreError::Fetch(FetchError::Gone { file, snapshot, .. })) = &error
        else {
            return Err(error);
        };
        // The packages of another architecture are pinned in the user's lock file.
        if selected.lock.packages.iter().all(|it| it.file != *file) {
            return Err(error);
        }
        events.warn(format!(
            "{file} is no longer on any Debian mirror, and {snapshot}; resolving the mirrors' current versions"
        ));
        let current = match resolve(&selected.lock) {
            Ok(current) if current.packages.iter().all(|new| new.file != *file) => current,
            Ok(_) => {
                events.warn(format!(
                    "the mirror's index still lists {file}; the mirror may be syncing, so try again later"
                ));
                return Err(error);
            }
            Err(failure) => {
                events.warn(format!(
                    "cannot resolve current versions: {}",
                    chain(&failure)
                ));
                return Err(error);
            }
        };
        let directory = self.store.join(RESOLVED);
        let created = fs::create_dir_all(&directory).map_err(at(&directory));
        created.map_err(LockError::from)?;
        current.save_to(&record)?;
        let packages = current.packages.iter();
        let changed = packages.filter(|new| !selected.lock.packages.contains(new));
        events.warn(format!(
            "building with other Debian packages than regent was tested with ({} changed). The versions are recorded in {record}, and later \
             commands use them. `--locked` makes this an error",
            changed.count()
        ));
        build(&current)
    }
}

impl Selected {
    fn parse(text: &str, path: Option<Utf8PathBuf>, origin: Origin) -> Result<Self, LockError> {
        let name = path.as_deref();
        Ok(Self {
            lock: Lock::parse(text, name.unwrap_or(BUILT_IN.into()))?,
            path,
            sha256: Sha256::of(text.as_bytes()),
            origin,
        })
    }
}

#[cfg(test)]
mod tests;
