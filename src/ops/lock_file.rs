//! `regent lock`: checks and updates `regent.lock`.

use std::collections::BTreeMap;

use camino::Utf8PathBuf;
use regent_model::config::KubernetesVersion;
use regent_store::image::{self, Pins, Problem, Selector};
use serde::Serialize;

use super::{CommandError, NOTHING_CHANGED, Session, newest_patch};

/// The result of checking the lock file.
#[derive(Debug)]
pub struct LockCheck {
    /// The file's path; `None` for the built-in lock file.
    pub path: Option<Utf8PathBuf>,
    pub packages: usize,
    pub problems: Vec<Problem>,
}

/// Checks that the lock file matches the build recipes, and that the mirrors have its packages.
pub fn check(session: &Session) -> Result<LockCheck, CommandError> {
    let selected = Selector::new(&session.store).select()?;
    let (mut lock, path) = (selected.lock, selected.path);
    let foreign = Pins::current()?.packages.into_values();
    lock.packages.extend(foreign.flatten());
    let packages = lock.packages.len();
    let problems = session.blocking(NOTHING_CHANGED, move || lock.check())??;
    Ok(LockCheck {
        path,
        packages,
        problems,
    })
}

/// The result of updating the lock file.
#[derive(Debug, Serialize)]
pub struct Updated {
    pub wrote: Utf8PathBuf,
    /// The new patch release of each minor version whose pin has moved.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kubernetes: BTreeMap<String, KubernetesVersion>,
}

/// Resolves every package against the mirrors, moves minor versions of Kubernetes to their newest patch release, and
/// writes the lock file.
pub fn update(session: &Session) -> Result<Updated, CommandError> {
    let lock = Selector::new(&session.store).select()?.lock;
    let (events, patches) = (session.events.clone(), newest_patch::Update::new(session)?);
    session.blocking("regent.lock was not changed", move || {
        let kubernetes = patches.look_up();
        let lock = image::resolve(&lock, &events)?;
        let foreign = image::refresh_foreign(&lock, &events)?;
        let wrote = lock.save()?;
        Pins::update(|pins| {
            pins.kubernetes.extend(kubernetes.clone());
            pins.packages = foreign;
        })?;
        Ok(Updated { wrote, kubernetes })
    })?
}

/// Adds a Kubernetes version to a checkout of regent. Returns the versions of the components that come with it.
pub fn add_version(
    session: &Session,
    version: KubernetesVersion,
) -> Result<BTreeMap<String, String>, CommandError> {
    let events = session.events.clone();
    Ok(session.blocking("no version was added", move || {
        image::add_version(version, &events)
    })??)
}
