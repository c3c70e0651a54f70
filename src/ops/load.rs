//! `regent load`: puts container images on every node.
//!
//! Each image becomes an archive in the lab's directory, and an entry of the recorded plan's `images`. From there on it
//! is treated like an archive that `cluster.yaml` names, so new and recreated nodes get it too.

mod archive;
mod engine;
mod error;
mod source;

use std::collections::BTreeSet;
use std::fs;

use camino::{Utf8Path, Utf8PathBuf};

pub use error::LoadError;
use regent_adopt::limits::Operation;
use regent_infra::lab::{LabPaths, Record};
use regent_model::event::{abridged, chain};
use regent_model::name::NodeName;
use regent_model::plan::{ImageArchive, Plan};
use regent_reconcile as reconcile;
use regent_store::{at, remove};
pub use source::Origin;
use source::Source;

use super::referenced_files::qualified_image_name;
use super::{CommandError, LockMode, NOTHING_CHANGED, Opened, Session, limits};

const INTERRUPTED: &str = "some nodes may have the images; run the same command again";

/// The result of `regent load`.
#[derive(Debug, serde::Serialize)]
pub struct Loaded {
    /// The names under which pods find the images.
    pub images: BTreeSet<String>,
    pub nodes: Vec<NodeName>,
}

/// Loads images or archives onto the nodes that answer, and records them for the others.
pub fn run(
    session: &Session,
    arguments: &[String],
    from: Option<Origin>,
) -> Result<Loaded, CommandError> {
    let sources = Source::parse_all(arguments, from)?;
    let opened = open(session)?;
    let directory = directory(opened.lab.paths());
    fs::create_dir_all(&directory).map_err(CommandError::cannot_write(&directory))?;
    let lab = opened.lab.clone();
    let result = fetch_and_import(session, opened, sources, &directory);
    // This also removes what a failed or killed run has left.
    let swept = sweep(&directory, &lab.record());
    let loaded = result?;
    swept?;
    let latest = loaded.images.iter().filter(|it| it.ends_with(":latest"));
    let latest: Vec<_> = latest.cloned().collect();
    if !latest.is_empty() {
        session.advise(format!(
            "pods pull a `latest` tag from its registry by default; set `imagePullPolicy: IfNotPresent` to use the loaded {}",
            abridged(&latest, 3)
        ));
    }
    Ok(loaded)
}

fn fetch_and_import(
    session: &Session,
    opened: Opened,
    sources: Vec<Source>,
    directory: &Utf8Path,
) -> Result<Loaded, CommandError> {
    let (registries, events) = (opened.plan.registries.clone(), session.events.clone());
    let target = directory.to_owned();
    let archives: Vec<ImageArchive> = session.blocking(NOTHING_CHANGED, move || {
        let fetch = |source: &Source| source.fetch(&target, &registries, &events);
        sources.iter().map(fetch).collect::<Result<_, LoadError>>()
    })??;
    session.on_opened(opened, async |site| {
        limits::require(&site, Operation::LoadImages).await?;
        let imports = reconcile::import_everywhere(&site, &archives);
        let imports = session.or_interrupt(INTERRUPTED, imports).await??;
        // An archive that no node can import must not be recorded: every later `up` would fail on it.
        if !imports.done.is_empty() {
            let mut plan = site.plan.clone();
            plan.images.extend(archives.iter().cloned());
            drop_superseded(&mut plan.images, directory);
            site.lab.record_applied_plan(&plan)?;
        }
        if imports.done.is_empty() || !imports.failed.is_empty() {
            let failures = imports.failed.iter().map(|error| chain(error));
            return Err(LoadError::Import {
                failures: failures.collect(),
                recorded: !imports.done.is_empty(),
            }
            .into());
        }
        for node in &imports.silent {
            session.events.warn(format!(
                "{node} does not answer; the next `regent up` loads the images there"
            ));
        }
        Ok(Loaded {
            images: names(&archives),
            nodes: imports.done,
        })
    })
}

/// The names of the loaded images.
pub fn list(session: &Session) -> Result<BTreeSet<String>, CommandError> {
    let opened = session.open(LockMode::Look)?;
    Ok(names(&loaded(&opened.plan, opened.lab.paths())))
}

/// Stops giving loaded images to new nodes. Nodes keep the images that they have.
pub fn forget(session: &Session, images: &[String]) -> Result<Vec<String>, CommandError> {
    let Opened { lab, mut plan, .. } = open(session)?;
    let images: Vec<_> = images.iter().map(|it| qualified_image_name(it)).collect();
    let known = names(&loaded(&plan, lab.paths()));
    if let Some(unknown) = images.iter().find(|it| !known.contains(*it)) {
        return Err(LoadError::NotLoaded(unknown.clone()).into());
    }
    let directory = directory(lab.paths());
    plan.images.retain(|archive| {
        !is_in(archive, &directory) || !images.iter().any(|it| archive.names.contains(it))
    });
    lab.record_applied_plan(&plan)?;
    sweep(&directory, &lab.record())?;
    // An archive's other images go with it.
    let left = names(&loaded(&plan, lab.paths()));
    Ok(known.difference(&left).cloned().collect())
}

/// Adds the images that were loaded into the lab at `paths` to a plan from `cluster.yaml`. They come last, so they
/// replace the file's images of the same name.
pub(super) fn add_loaded_images(paths: &LabPaths, plan: &mut Plan) {
    let directory = directory(paths);
    plan.images.retain(|archive| !is_in(archive, &directory));
    // The caller reports an unreadable record when it opens the lab.
    let record = Record::read(paths).ok().flatten();
    if let Some(recorded) = record.and_then(|record| record.plan) {
        // The lab's directory may have moved.
        let archives = recorded.images.into_iter().filter_map(|archive| {
            let source = directory.join(archive.source.file_name()?);
            let is_loaded = archive.file == archive::label(&archive.sha256) && source.exists();
            is_loaded.then_some(ImageArchive { source, ..archive })
        });
        plan.images.extend(archives);
    }
}

/// Locks the lab. An unfinished operation has plans of its own, which would lose the images.
fn open(session: &Session) -> Result<Opened, CommandError> {
    let opened = session.open(LockMode::Change)?;
    match (opened.record.plan.clone(), &opened.record.operation) {
        (Some(plan), None) => Ok(Opened { plan, ..opened }),
        _ => Err(LoadError::Unfinished.into()),
    }
}

fn directory(paths: &LabPaths) -> Utf8PathBuf {
    paths.images().join("loaded")
}

fn is_in(archive: &ImageArchive, directory: &Utf8Path) -> bool {
    archive.source.parent() == Some(directory)
}

fn loaded(plan: &Plan, paths: &LabPaths) -> Vec<ImageArchive> {
    let directory = directory(paths);
    let own = plan.images.iter().filter(|it| is_in(it, &directory));
    own.cloned().collect()
}

fn names(archives: &[ImageArchive]) -> BTreeSet<String> {
    archives.iter().flat_map(|it| it.names.clone()).collect()
}

/// Drops each loaded archive whose images have all been replaced by later ones.
fn drop_superseded(archives: &mut Vec<ImageArchive>, directory: &Utf8Path) {
    let mut later = BTreeSet::new();
    archives.reverse();
    archives.retain(|archive| {
        let is_needed = !is_in(archive, directory) || !archive.names.is_subset(&later);
        later.extend(archive.names.iter().cloned());
        is_needed
    });
    archives.reverse();
}

/// Removes the files that the record does not name.
fn sweep(directory: &Utf8Path, record: &Record) -> Result<(), LoadError> {
    let recorded = record.plan.iter().flat_map(|plan| &plan.images);
    let kept: Vec<_> = recorded.filter_map(|it| it.source.file_name()).collect();
    for entry in directory.read_dir_utf8().map_err(at(directory))? {
        let entry = entry.map_err(at(directory))?;
        if !kept.contains(&entry.file_name()) {
            remove(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
