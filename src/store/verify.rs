//! Verifies store paths against their hashes, and checks that builds are reproducible.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use regent_model::event::{Event, Events};

use super::error::{StoreError, at};
use super::{Derivation, Lane, Store, StorePath, Tree, normalise};

/// The result of verifying one path.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The path.
    pub path: StorePath,
    /// Whether its content matches its registration.
    pub sound: bool,
}

/// The result of rebuilding one path.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Checked {
    /// The path.
    pub path: StorePath,
    /// The first entry that differs, relative to the path. `None` if the outputs are identical.
    pub first_difference: Option<PathBuf>,
}

impl Store {
    /// Compares every registered path with its hash. Removes damaged paths, so that their next use rebuilds them.
    ///
    /// # Errors
    /// When the registry cannot be read, or a damaged path cannot be removed.
    pub fn verify(&self, events: &Events) -> Result<Vec<Finding>, StoreError> {
        let _exclusive = self.hold(true, events)?;
        let registrations = self.list()?;
        let total = registrations
            .iter()
            .map(|registration| registration.bytes)
            .sum();
        let mut done = 0;
        let mut findings = Vec::new();
        for registration in registrations {
            let sound = self.is_sound(&registration.path);
            if !sound {
                self.discard(&registration.path)?;
            }
            done += registration.bytes;
            events.emit(Event::Progress {
                what: "verify the store".into(),
                done,
                total,
            });
            findings.push(Finding {
                path: registration.path,
                sound,
            });
        }
        Ok(findings)
    }

    /// Whether a path's content matches its registration. Resets timestamps that differ, as in a copied store, because
    /// they would fail the quick check at every use.
    pub(super) fn is_sound(&self, path: &StorePath) -> bool {
        let Some(registration) = self.registration(path) else {
            return false;
        };
        let output = self.output(path);
        let tree = Tree::read(output.as_std_path());
        if !tree.is_ok_and(|tree| tree.hash() == registration.tree) {
            return false;
        }
        if !self.is_valid(path) && normalise(output.as_std_path()).is_err() {
            return false;
        }
        self.is_valid(path)
    }

    /// Rebuilds derivations with empty caches and compares the outputs. Downloads are already verified by hash.
    ///
    /// # Errors
    /// As for [`realise`](Self::realise).
    pub fn check(
        &self,
        derivations: &[Arc<Derivation>],
        events: &Events,
    ) -> Result<Vec<Checked>, StoreError> {
        let is_build = |derivation: &&Arc<Derivation>| Lane::of(derivation) != Lane::Download;
        let builds: Vec<Arc<Derivation>> = derivations.iter().filter(is_build).cloned().collect();
        let Some(last) = builds.last() else {
            return Ok(Vec::new());
        };
        let inputs: Vec<_> = builds
            .iter()
            .flat_map(|derivation| derivation.inputs())
            .collect();
        self.realise_all(&[builds.clone(), inputs].concat(), events)?;
        let _no_collection = self.hold(false, events)?;
        // The lock keeps others from sweeping the directory.
        let _lock = self.lock(last.path(), events)?;
        let temporary = self.temporary(last.path())?;
        let cache = temporary.path().join("cache");
        std::fs::create_dir(&cache).map_err(at(&cache))?;
        let check = |derivation| self.check_one(derivation, temporary.path(), &cache, events);
        builds.iter().map(|derivation| check(derivation)).collect()
    }

    fn check_one(
        &self,
        derivation: &Derivation,
        temporary: &Path,
        cache: &Path,
        events: &Events,
    ) -> Result<Checked, StoreError> {
        let begun = Instant::now();
        let name = format!("{} again", derivation.name());
        events.emit(Event::BuildStarted {
            derivation: name.clone(),
        });
        let temporary = tempfile::tempdir_in(temporary).map_err(at(temporary))?;
        let out = self.build_in(derivation, temporary.path(), cache, "check.log")?;
        let again = Tree::read(out.as_std_path()).map_err(at(&out))?;
        let output = self.output(derivation.path());
        let first = Tree::read(output.as_std_path()).map_err(at(&output))?;
        events.emit(Event::BuildFinished {
            derivation: name,
            elapsed: begun.elapsed(),
        });
        Ok(Checked {
            path: derivation.path().clone(),
            first_difference: first.first_difference(&again),
        })
    }
}
