//! `regent snapshot`: saves a whole lab under a name, and restores it.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use camino::Utf8Path;
use futures::future::{Either, join_all, select};
use regent_clients::kubernetes::Kubernetes;
use regent_infra::fault::{self, Fault, FaultError};
use regent_infra::lab::{ActiveFault, Lab, LabError, LabPaths, Record, Snapshot};
use regent_infra::provider::{self, DomainState};
use regent_infra::site::Site;
use regent_model::event::{Events, chain};
use regent_model::name::SnapshotName;
use regent_model::plan::Plan;
use regent_reconcile::{self as reconcile, ReconcileError, UpOptions};
use regent_store::image::{self, NodeImage};

use super::{CommandError, LockMode, OpsError, Session};

/// Saves a snapshot of the session's lab. Returns it, and how long the nodes were paused.
pub fn create(
    session: &Session,
    name: &SnapshotName,
) -> Result<(Snapshot, Duration), CommandError> {
    // An interrupt must not drop this work while the nodes are paused.
    session.on_opened(session.open(LockMode::Change)?, async |site| {
        Ok(save(&site, &session.store, name).await?)
    })
}

/// Restores a snapshot and waits until the cluster is healthy. Returns when its API first answered.
///
/// The calling thread stays in the lab's network.
pub fn restore(session: &Session, name: &SnapshotName) -> Result<Instant, CommandError> {
    let left = "the snapshot is intact; run `regent snapshot restore` again, or `regent up` if the nodes have begun to start";
    session.require_root()?;
    let paths = session.own_paths(LockMode::Change)?;
    require_own_snapshot(session, &paths, name)?;
    let (lab, plan, image) = {
        let (paths, store) = (paths.clone(), session.store.clone());
        let (name, events) = (name.clone(), session.events.clone());
        session.blocking(left, move || restore_files(&paths, &store, &name, &events))??
    };
    session.note_applied_file(&paths)?;
    session.frontend.record_events(&paths.events());
    session.on_lab(Arc::new(lab), plan, image.parts.clone(), async |site| {
        Ok(session.or_interrupt(left, resume(&site, &image)).await??)
    })
}

/// The lab's snapshots, and an error for each one that is damaged.
pub fn list(session: &Session) -> Result<(Vec<Snapshot>, Vec<LabError>), CommandError> {
    session.require_root()?;
    Ok(Snapshot::all(&session.own_paths(LockMode::Look)?))
}

pub fn remove(session: &Session, name: &SnapshotName) -> Result<(), CommandError> {
    session.require_root()?;
    let paths = session.own_paths(LockMode::Look)?;
    require_own_snapshot(session, &paths, name)?;
    Ok(Snapshot::remove(&paths, name)?)
}

/// Snapshots outlast their lab, whose name another file may have taken since.
fn require_own_snapshot(
    session: &Session,
    paths: &LabPaths,
    name: &SnapshotName,
) -> Result<(), CommandError> {
    let saved = LabPaths::new(&Snapshot::path(paths, name), paths.cluster());
    session.require_described(&saved)
}

/// Saves a snapshot with all nodes paused, so that it shows one moment. Returns it, and the length of the pause.
///
/// If the process is killed meanwhile, `up` resumes the paused nodes.
///
/// # Errors
/// When the nodes are not in the lab's private libvirt, a node has an active fault, or the name is taken.
pub async fn save(
    site: &Site,
    store: &Utf8Path,
    name: &SnapshotName,
) -> Result<(Snapshot, Duration), OpsError> {
    let record = site.lab.record();
    if let Some(ActiveFault { node, revert, .. }) = record.faults.first().cloned() {
        return Err(OpsError::Faulty { node, revert });
    }
    if !site.lab.is_private() {
        return Err(OpsError::Elsewhere(site.lab.libvirt_uri()));
    }
    let paths = site.lab.paths();
    if record.plan.is_none() {
        return Err(OpsError::NotRunning(paths.cluster().clone()));
    }
    Snapshot::is_new(paths, name)?;
    let nodes = site.provider.nodes().await.map_err(FaultError::from)?;
    let run = nodes
        .into_iter()
        .filter(|(_, state)| *state == DomainState::Running);
    let run: Vec<_> = run.map(|(node, _)| node).collect();
    let began = Instant::now();
    let pause = Fault::Outside(provider::Fault::Pause);
    // Await every pause even if one fails: a pause that took effect after the resume would stay.
    let paused = join_all(run.iter().map(|node| fault::inject(site, node, pause))).await;
    let paused: Result<Vec<_>, _> = paused.into_iter().collect();
    let copied = match paused {
        Ok(_) => {
            let saved = run.iter().map(|node| site.provider.save_memory(node));
            let saved = join_all(saved).await;
            warn(
                site,
                "cannot save a node's memory, so it will be restored as after a power cut",
                saved,
            );
            // Blocking is fine here: nothing else runs while the nodes are paused.
            tokio::task::block_in_place(|| Snapshot::copy(paths)).map_err(OpsError::from)
        }
        Err(error) => Err(error.into()),
    };
    // Resume even if the copy failed.
    let resumed = join_all(run.iter().map(|node| site.provider.heal(node))).await;
    let still = began.elapsed();
    let mut failed = None;
    for (node, resumed) in run.iter().zip(resumed) {
        match resumed {
            // The node kept its memory, so this is no restart.
            Ok(()) => drop(fault::reverted(site, node, false)?),
            Err(error) => failed = Some(FaultError::from(error)),
        }
    }
    failed.map_or(Ok(()), Err)?;
    let nodes = run.iter().filter_map(|node| site.node(node));
    let set = join_all(nodes.map(|node| fault::set_clock(node, site.plan.driver))).await;
    warn(site, "cannot correct a node's clock after the pause", set);
    copied?;
    let path = Snapshot::path(paths, name);
    let retain = || image::retain(store, record.images(), &path);
    retain()?;
    let snapshot = Snapshot::keep(&site.lab, name)?;
    // A garbage collection that ran before the directory existed has dropped its root.
    retain()?;
    Ok((snapshot, still))
}

/// Warns of each error that does not prevent the snapshot.
fn warn<E: Error>(site: &Site, problem: &str, results: Vec<Result<(), E>>) {
    for error in results.into_iter().filter_map(Result::err) {
        site.events.warn(format!("{problem}: {}", chain(&error)));
    }
}

/// Takes the lab down, puts the snapshot's files in its place, and locks it. The nodes stay off.
///
/// Returns the lab with the plan and image to start it with.
///
/// # Errors
/// When there is no such snapshot, or another process holds the lab.
pub fn restore_files(
    paths: &LabPaths,
    store: &Utf8Path,
    name: &SnapshotName,
    events: &Events,
) -> Result<(Lab, Plan, NodeImage), OpsError> {
    Snapshot::restore_directory(paths, name, events)?;
    let record = Record::read(paths)?;
    let known = record
        .as_ref()
        .and_then(|record| Some((record.plan.clone()?, record.image.clone()?)));
    let (plan, image) = known.ok_or_else(|| OpsError::NotRunning(paths.cluster().clone()))?;
    let lab = Lab::enter(paths, &plan, events)?;
    image::retain(store, lab.record().images(), paths.root())?;
    Ok((lab, plan, image))
}

/// Starts a lab after [`restore_files`], and waits until it is healthy. Returns when its API first answered.
///
/// # Errors
/// As for [`reconcile::up`].
pub async fn resume(site: &Site, image: &NodeImage) -> Result<Instant, ReconcileError> {
    let accepted = UpOptions::default();
    let up = pin!(reconcile::up(site, image, &accepted));
    match select(up, pin!(api_answers(site))).await {
        Either::Left((up, _)) => up.map(|_| Instant::now()),
        Either::Right((answered, up)) => up.await.map(|_| answered),
    }
}

const API_TIMEOUT: Duration = Duration::from_secs(1);
const API_RETRY_INTERVAL: Duration = Duration::from_millis(300);

/// Waits until the API lists the cluster's nodes, and returns that moment.
async fn api_answers(site: &Site) -> Instant {
    loop {
        let request = async { Kubernetes::connect(&site.kubeconfig()).await?.nodes().await };
        if let Ok(Ok(_)) = node_time::timeout(API_TIMEOUT, request).await {
            return Instant::now();
        }
        node_time::sleep(API_RETRY_INTERVAL).await;
    }
}
