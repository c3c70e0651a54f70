//! `regent stop` and `regent start`: switch a whole lab off and on, and keep its data.

use std::sync::Arc;
use std::time::Instant;

use futures::future::join_all;
use regent_infra::lab::{Lab, LabPaths, Presence, Record, access};
use regent_infra::provider::{Capabilities, DomainState, Fault, ProviderError};
use regent_infra::site::Site;
use regent_model::event::{Event, chain};
use regent_model::name::{ClusterName, NodeName};
use regent_model::plan::Plan;
use regent_reconcile::{self as reconcile, Outcome, UpOptions};
use regent_store::image::{self, NodeImage};

use super::session::other_labs;
use super::{CommandError, LockMode, OpsError, Session, on_own_thread};

const STOP_INTERRUPTED: &str = "the data is kept; run `regent stop` again to finish";
const START_INTERRUPTED: &str = "the data is kept; run `regent start` again to finish";

#[derive(Debug, thiserror::Error)]
pub enum PowerError {
    #[error("there is no lab or cluster `{name}`")]
    NoLab {
        name: ClusterName,
        /// A sentence that names the labs that exist.
        others: Option<String>,
    },
    #[error(
        "`{0}` runs on servers, which regent does not switch off or on: they may run other things, and it could not reach them again"
    )]
    OnServers(ClusterName),
    /// Starting from the record would undo a part of that operation.
    #[error(
        "the last `up` of `{0}` did not finish, so its record does not say which nodes to start"
    )]
    Unfinished(ClusterName),
    #[error("the image that the nodes of `{0}` boot is not in the store")]
    NoImage(ClusterName),
}

/// The result of `stop` or `start`.
#[derive(Debug)]
pub struct Switched {
    pub name: ClusterName,
    /// False if the lab was in that state already.
    pub changed: bool,
}

/// Shuts the nodes down, and ends the lab's processes. The default `name` is the file's.
pub fn stop(session: &Session, name: Option<ClusterName>) -> Result<Switched, CommandError> {
    let (paths, _) = find(session, name)?;
    Ok(Switched {
        changed: switch_off(session, &paths)?,
        name: paths.cluster().clone(),
    })
}

/// Brings the lab to its recorded plan, and waits until it is healthy. Takes only the name from the file.
pub fn start(session: &Session, name: Option<ClusterName>) -> Result<Switched, CommandError> {
    let by_file = name.is_none();
    let (paths, record) = find(session, name)?;
    let (recorded, _) = startable(&record)?;
    if Presence::of(&paths, &record) == Presence::Stopping {
        // A node that is still shutting down would look as if it ran.
        switch_off(session, &paths)?;
    }
    access::check(&paths, recorded, &session.events)?;
    session.frontend.record_events(&paths.events());
    let (lab, plan) = {
        let (paths, events) = (paths.clone(), session.events.clone());
        session.blocking(START_INTERRUPTED, move || {
            Lab::enter_again(&paths, &events, |record| {
                let record = record.ok_or_else(|| no_lab(&paths))?;
                Ok::<_, CommandError>(startable(&record)?.0.clone())
            })
        })??
    };
    let record = lab.record();
    let (recorded, image) = startable(&record)?;
    image::retain(&session.store, record.images(), paths.root()).map_err(OpsError::from)?;
    let outcome = on_own_thread(|| {
        session.on_lab(Arc::new(lab), plan, image.parts.clone(), async |site| {
            let options = UpOptions::default();
            let up = reconcile::up(&site, image, &options);
            Ok::<_, CommandError>(session.or_interrupt(START_INTERRUPTED, up).await??)
        })
    })?;
    let (context_added, _) = access::finish(&paths, recorded)?;
    if by_file && session.file.is_file() {
        // This mentions it if the file differs from the cluster.
        session.open(LockMode::Look)?;
    }
    Ok(Switched {
        name: paths.cluster().clone(),
        changed: context_added || outcome == Outcome::Changed,
    })
}

/// Finds the lab, and refuses a cluster on servers.
fn find(session: &Session, name: Option<ClusterName>) -> Result<(LabPaths, Record), CommandError> {
    let paths = session.paths(&match name {
        Some(name) => session.named_cluster(name)?,
        None => session.cluster_name(LockMode::Change)?,
    });
    session.require_root()?;
    let record = Record::read(&paths)?.ok_or_else(|| no_lab(&paths))?;
    let on_servers = |plan| Capabilities::of(plan).existing_servers;
    if record.running().is_some_and(on_servers) {
        return Err(PowerError::OnServers(record.cluster).into());
    }
    Ok((paths, record))
}

fn no_lab(paths: &LabPaths) -> PowerError {
    PowerError::NoLab {
        name: paths.cluster().clone(),
        others: other_labs(paths),
    }
}

/// The plan and the image to start a lab with.
fn startable(record: &Record) -> Result<(&Plan, &NodeImage), PowerError> {
    let name = || record.cluster.clone();
    let plan = record
        .settled()
        .ok_or_else(|| PowerError::Unfinished(name()))?;
    let image = record.image.as_ref().filter(|image| image.is_in_store());
    Ok((plan, image.ok_or_else(|| PowerError::NoImage(name()))?))
}

/// Returns whether anything ran.
fn switch_off(session: &Session, paths: &LabPaths) -> Result<bool, CommandError> {
    session.frontend.record_events(&paths.events());
    Lab::stop(paths, &session.events, |lab| {
        let Some(plan) = lab.record().running().cloned() else {
            return Ok(false);
        };
        on_own_thread(|| {
            session.on_lab(lab, plan, Vec::new(), async |site| {
                let stopped = shut_down_all(&site);
                Ok(session.or_interrupt(STOP_INTERRUPTED, stopped).await??)
            })
        })
    })
}

/// Shuts down all nodes at once, so that no controller reacts to the loss of the others. Returns whether any ran.
async fn shut_down_all(site: &Site) -> Result<bool, ProviderError> {
    let mut nodes = site.provider.nodes().await?;
    nodes.retain(|(_, state)| matches!(state, DomainState::Running | DomainState::Paused));
    let each = nodes
        .iter()
        .map(|(node, state)| shut_down(site, node, *state));
    let results = join_all(each).await;
    results.into_iter().collect::<Result<(), _>>()?;
    Ok(!nodes.is_empty())
}

/// Shuts a node down, and cuts its power if that fails.
async fn shut_down(site: &Site, node: &NodeName, state: DomainState) -> Result<(), ProviderError> {
    let (step, began) = ("shut-down".to_owned(), Instant::now());
    site.events.emit(Event::StepStarted {
        step: step.clone(),
        node: Some(node.clone()),
    });
    let clean = async {
        if state == DomainState::Paused {
            site.provider.heal(node).await?;
        }
        site.provider.inject(node, Fault::Stop).await
    };
    // A node that an earlier `stop` has told to shut down may end at any moment.
    if let Err(error) = clean.await
        && site.provider.boot_identity(node).await?.is_some()
    {
        let error = chain(&error);
        site.events.warn(format!(
            "cutting the power of {node}, which did not shut down: {error}"
        ));
        site.provider.inject(node, Fault::PowerCut).await?;
    }
    site.events.emit(Event::StepFinished {
        step,
        node: Some(node.clone()),
        elapsed: began.elapsed(),
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use regent_infra::lab::fixture::recorded;
    use regent_model::fixture::planned;

    use super::*;

    /// An interrupted `start` has the recorded plan as its target. An interrupted `up` has another.
    #[test]
    fn only_a_finished_plan_is_started() {
        let (now, grown) = (planned(|_| {}), planned(|spec| spec.workers.count = 3));
        let is_unfinished = |plan, target| {
            matches!(
                startable(&recorded(plan, target)),
                Err(PowerError::Unfinished(_))
            )
        };
        assert!(!is_unfinished(Some(&now), None));
        assert!(!is_unfinished(Some(&now), Some(&now)));
        assert!(is_unfinished(Some(&now), Some(&grown)));
        assert!(is_unfinished(None, Some(&now)));
    }
}
