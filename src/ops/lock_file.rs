//! `regent lock`: checks and updates `regent.lock`.

use std::collections::BTreeMap;

use camino::Utf8PathBuf;

use super::{CommandError, NOTHING_CHANGED, Session};
use crate::config::KubernetesVersion;
use crate::store::image::{self, Problem, Selector};

/// The result of checking the lock file.
#[derive(Debug)]
pub(crate) struct LockCheck {
    /// The file's path; `None` for the built-in lock file.
    pub(crate) path: Option<Utf8PathBuf>,
    pub(crate) packages: usize,
    pub(crate) problems: Vec<Problem>,
}

/// Checks that the lock file matches the build recipes, and that the mirrors have its packages.
pub(crate) fn check(session: &Session) -> Result<LockCheck, CommandError> {
    let selected = Selector::new(&session.store).select()?;
    let (lock, path) = (selected.lock, selected.path);
    let packages = lock.packages.len();
    let problems = session.blocking(NOTHING_CHANGED, move || lock.check())??;
    Ok(LockCheck {
        path,
        packages,
        problems,
    })
}

/// Resolves every package against the mirrors, writes the lock file and returns its path.
pub(crate) fn update(session: &Session) -> Result<Utf8PathBuf, CommandError> {
    let lock = Selector::new(&session.store).select()?.lock;
    let events = session.events.clone();
    session.blocking("regent.lock was not changed", move || {
        Ok(image::resolve(&lock, &events)?.save()?)
    })?
}

/// Adds a Kubernetes version to a checkout of regent. Returns the versions of the components that come with it.
pub(crate) fn add_version(
    session: &Session,
    version: KubernetesVersion,
) -> Result<BTreeMap<String, String>, CommandError> {
    let events = session.events.clone();
    Ok(session.blocking("no version was added", move || {
        image::add_version(version, &events)
    })??)
}
