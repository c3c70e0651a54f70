//! Refuses an operation that an adopted cluster's setup rules out. The cluster is inspected when the operation starts.

mod up;

use std::collections::BTreeSet;

use futures::future::select_ok;

pub(super) use up::{Screened, refusals_of, screen_up};

use regent_adopt as adopt;
use regent_adopt::limits::{Limit, LimitKind, Operation, too_old};
use regent_clients::kubernetes;
use regent_infra::lab::LabPaths;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::file;
use regent_model::name::NodeName;
use regent_model::plan::{NodeRole, Plan};
use regent_reconcile::{ReconcileError, Refusal};

use super::{CommandError, LockMode, NOTHING_CHANGED, Session, on_own_thread};

/// Keeps the limits in the lab, for the time when the API does not answer.
pub(super) fn remember(paths: &LabPaths, limits: &[Limit]) -> Result<(), CommandError> {
    let path = paths.limits();
    file::write_json(&path, &limits).map_err(CommandError::cannot_write(&path))
}

/// A file that is missing or damaged only costs this fallback.
fn remembered(paths: &LabPaths) -> Vec<Limit> {
    let read = file::read_json(&paths.limits());
    read.ok().flatten().unwrap_or_default()
}

/// Inspects the cluster on the control-plane node that answers first. Falls back on the last inspection.
async fn current(site: &Site) -> Vec<Limit> {
    let (record, trusted) = (
        site.lab.record(),
        kubernetes::trusted_ca(&site.kubeconfig()),
    );
    let trusted = trusted.as_deref();
    let nodes = record.running().into_iter().flat_map(Plan::control_plane);
    let nodes = nodes.filter_map(|node| site.node(&node.name));
    let inspections = nodes.map(|node| {
        Box::pin(async move {
            let cluster = adopt::inspect(node).await.map_err(|error| chain(&error))?;
            match cluster.has_authority(trusted) {
                true => Ok(cluster.limits()),
                false => Err(format!("{} belongs to another cluster", node.name())),
            }
        })
    });
    let inspections: Vec<_> = inspections.collect();
    if !inspections.is_empty() {
        match select_ok(inspections).await {
            Ok((limits, _)) => return limits,
            Err(why) => tracing::debug!(why, "using the cluster's last known limits"),
        }
    }
    remembered(site.lab.paths())
}

fn refuse(limits: &[Limit], operation: Operation) -> Result<(), CommandError> {
    let wanted = BTreeSet::from([operation]);
    let refusals = limits.iter().filter_map(|limit| limit.refusal(&wanted));
    let refusals: Vec<Refusal> = refusals.collect();
    match refusals.is_empty() {
        true => Ok(()),
        false => Err(ReconcileError::Refused(refusals).into()),
    }
}

/// Fails if the cluster rules the operation out. The lab must be locked.
pub(super) async fn require(site: &Site, operation: Operation) -> Result<(), CommandError> {
    if !site.lab.record().is_adopted() {
        return Ok(());
    }
    let limits = current(site).await;
    remember(site.lab.paths(), &limits)?;
    refuse(&limits, operation)
}

/// Fails if the cluster would not let one of regent's nodes join again. What the user could accept, they have accepted
/// at its first join.
pub(super) async fn require_rejoin(site: &Site, name: &NodeName) -> Result<(), CommandError> {
    let node = site
        .plan
        .node(name)
        .filter(|node| node.kind().is_installed_by_regent());
    let operation = match node.filter(|_| site.lab.record().is_adopted()) {
        Some(node) if node.role == NodeRole::ControlPlane => Operation::JoinControlPlane,
        Some(node) if node.role == NodeRole::Worker => Operation::JoinWorker,
        _ => return Ok(()),
    };
    let mut limits = current(site).await;
    limits.retain(|limit| limit.kind != LimitKind::Skippable);
    refuse(&limits, operation)
}

/// Like [`require`], but inspects the cluster only if its last inspection ruled the operation out. For operations that
/// must not wait for the API, or that must not disturb a measurement.
pub(super) fn require_if_known(
    session: &Session,
    operation: Operation,
) -> Result<(), CommandError> {
    let paths = session.own_paths(LockMode::Look)?;
    if refuse(&remembered(&paths), operation).is_ok() {
        return Ok(());
    }
    on_own_thread(|| {
        session.on_opened(super::open(&paths, LockMode::Look)?, async |site| {
            let limits = session.or_interrupt(NOTHING_CHANGED, current(&site));
            refuse(&limits.await?, operation)
        })
    })
}

/// Fails for a version that regent cannot install, before anything is downloaded or built for it.
pub(super) fn require_supported(plan: &Plan) -> Result<(), CommandError> {
    if !plan.kubernetes.is_too_old() {
        return Ok(());
    }
    let limit = too_old(plan.kubernetes);
    let refusal = limit.refusal(&limit.operations);
    Err(ReconcileError::Refused(refusal.into_iter().collect()).into())
}
