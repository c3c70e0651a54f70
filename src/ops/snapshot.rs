//! A lab's state kept under a name, and brought back.

use std::error::Error;
use std::pin::pin;
use std::time::{Duration, Instant};

use camino::Utf8Path;
use futures::future::{Either, join_all, select};
use tokio::time::{sleep, timeout};

use super::OpsError;
use crate::clients::kubernetes::Kubernetes;
use crate::event::{Events, chain};
use crate::infra::fault::{self, Fault, FaultError};
use crate::infra::lab::{ActiveFault, Lab, LabPaths, Record, Snapshot};
use crate::infra::provider::{self, DomainState};
use crate::infra::site::Site;
use crate::name::SnapshotName;
use crate::plan::Plan;
use crate::reconcile::{self, ReconcileError, UpOptions};
use crate::store::image::{self, NodeImage};

/// Makes a snapshot; its nodes stand still meanwhile, so that all of them are as they were at one moment. Returns it, and for how long they did.
/// Killed in the middle, it leaves nodes that `up` has go on.
///
/// # Errors
/// When the nodes are not here, one of them has a fault, or a snapshot has that name.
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
    // To its end, whatever fails: a pause that came after the healing would stay.
    let paused = join_all(run.iter().map(|node| fault::inject(site, node, pause))).await;
    let paused: Result<Vec<_>, _> = paused.into_iter().collect();
    let copied = match paused {
        Ok(_) => {
            let saved = run.iter().map(|node| site.provider.save_memory(node));
            let saved = join_all(saved).await;
            warn(site, "a node will come back as after a power cut", saved);
            // Nothing else is to be done meanwhile.
            tokio::task::block_in_place(|| Snapshot::copy(paths)).map_err(OpsError::from)
        }
        Err(error) => Err(error.into()),
    };
    // Also when nothing was copied.
    let resumed = join_all(run.iter().map(|node| site.provider.heal(node))).await;
    let still = began.elapsed();
    let mut failed = None;
    for (node, resumed) in run.iter().zip(resumed) {
        match resumed {
            // A machine goes on with the memory that it had.
            Ok(()) => drop(fault::reverted(site, node, false)?),
            Err(error) => failed = Some(FaultError::from(error)),
        }
    }
    failed.map_or(Ok(()), Err)?;
    let nodes = run.iter().filter_map(|node| site.node(node));
    let set = join_all(nodes.map(|node| fault::set_clock(node, site.plan.driver))).await;
    warn(site, "a node's clock is late", set);
    copied?;
    let path = Snapshot::path(paths, name);
    let retain = || image::retain(store, record.images(), &path);
    retain()?;
    let snapshot = Snapshot::keep(&site.lab, name)?;
    // A collection that came before the directory has forgotten it.
    retain()?;
    Ok((snapshot, still))
}

/// Tells what follows from whatever did not work, where a snapshot is made all the same.
fn warn<E: Error>(site: &Site, follows: &str, done: Vec<Result<(), E>>) {
    for error in done.into_iter().filter_map(Result::err) {
        site.events.warn(format!("{follows}: {}", chain(&error)));
    }
}

/// Has the lab be as it was when the snapshot was made, its nodes still off, and takes it. What runs of it now is taken down. Returns what to bring
/// it to.
///
/// # Errors
/// When there is no such snapshot, or the lab is held by somebody.
pub fn put_back(
    paths: &LabPaths,
    store: &Utf8Path,
    name: &SnapshotName,
    events: &Events,
) -> Result<(Lab, Plan, NodeImage), OpsError> {
    Snapshot::put_back(paths, name, events)?;
    let record = Record::read(paths)?;
    let known = record
        .as_ref()
        .and_then(|record| Some((record.plan.clone()?, record.image.clone()?)));
    let (plan, image) = known.ok_or_else(|| OpsError::NotRunning(paths.cluster().clone()))?;
    let lab = Lab::enter(paths, &plan, events)?;
    image::retain(store, lab.record().images(), paths.root())?;
    Ok((lab, plan, image))
}

/// Has a lab that was [put back](put_back) run again, until every check holds. Returns when its API first answered.
///
/// # Errors
/// As for [`reconcile::up`].
pub async fn resume(site: &Site, image: &NodeImage) -> Result<Instant, ReconcileError> {
    let accepted = UpOptions::default();
    let up = pin!(reconcile::up(site, image, &accepted));
    match select(up, pin!(answers(site))).await {
        Either::Left((up, _)) => up.map(|_| Instant::now()),
        Either::Right((answered, up)) => up.await.map(|_| answered),
    }
}

/// How long the API has for an answer, and how long after it is asked again.
const ANSWER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(300));

/// Waits until the API shows the cluster's nodes; returns when it did.
async fn answers(site: &Site) -> Instant {
    loop {
        let asked = async { Kubernetes::connect(&site.kubeconfig()).await?.nodes().await };
        if let Ok(Ok(_)) = timeout(ANSWER.0, asked).await {
            return Instant::now();
        }
        sleep(ANSWER.1).await;
    }
}
