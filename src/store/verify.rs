//! Verifies store paths against their hashes, and checks that builds are reproducible.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use regent_model::event::Events;

use super::error::{StoreError, at};
use super::fetch::Progress;
use super::realise::reported;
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
        let total = registrations.iter().map(|it| it.bytes).sum();
        let progress = Progress::new("verify the store", total, events);
        let mut findings = Vec::new();
        for registration in registrations {
            let sound = self.is_sound(&registration.path);
            if !sound {
                self.discard(&registration.path)?;
            }
            progress.add(registration.bytes);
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
        let check = |derivation: &Arc<Derivation>| {
            reported(&format!("{} again", derivation.name()), events, || {
                self.check_one(derivation, temporary.path(), &cache)
            })
        };
        builds.iter().map(check).collect()
    }

    fn check_one(
        &self,
        derivation: &Derivation,
        temporary: &Path,
        cache: &Path,
    ) -> Result<Checked, StoreError> {
        let temporary = tempfile::tempdir_in(temporary).map_err(at(temporary))?;
        let out = self.build_in(derivation, temporary.path(), cache, "check.log")?;
        let again = Tree::read(out.as_std_path()).map_err(at(&out))?;
        let output = self.output(derivation.path());
        let first = Tree::read(output.as_std_path()).map_err(at(&output))?;
        Ok(Checked {
            path: derivation.path().clone(),
            first_difference: first.first_difference(&again),
        })
    }
}
