//! The checks that `up` runs before it builds an image or changes a node, in their order.

use regent_infra::lab::{Record, access};
use regent_infra::site::SkippableCheck;
use regent_model::config::DriverDecision;
use regent_model::plan::{Plan, difference};
use regent_reconcile::{self as reconcile, ReconcileError};

use super::{Up, host};
use crate::{CommandError, LockMode, on_own_thread, servers};

type Check = fn(&Up) -> Result<(), CommandError>;

/// The first check that fails ends the command.
const CHECKS: [Check; 11] = [
    new_servers_are_ready,
    converted_servers_are_ready,
    host::has_programs,
    host::keeps_mounts,
    host::supports_overlays,
    plan_is_reachable,
    access_is_possible,
    new_bucket_has_its_key,
    announce_driver,
    host::supports_services,
    preflight_passes,
];

pub(super) fn run(up: &Up) -> Result<(), CommandError> {
    CHECKS.iter().try_for_each(|check| check(up))
}

fn new_servers_are_ready(up: &Up) -> Result<(), CommandError> {
    servers::check_new(up.session, &up.paths, &up.plan)
}

fn converted_servers_are_ready(up: &Up) -> Result<(), CommandError> {
    up.conversions.check_servers(up.session)
}

fn plan_is_reachable(up: &Up) -> Result<(), CommandError> {
    Ok(crate::check(&up.paths, &up.session.store, &up.plan)?)
}

fn access_is_possible(up: &Up) -> Result<(), CommandError> {
    Ok(access::check(&up.paths, &up.plan, &up.session.events)?)
}

/// Later, the nodes give the key to each other.
fn new_bucket_has_its_key(up: &Up) -> Result<(), CommandError> {
    let has_bucket = |plan: &Plan| plan.backup.as_ref().is_some_and(|it| it.s3.is_some());
    let recorded = || up.session.readable_record(&up.plan.cluster)?.plan;
    if has_bucket(&up.plan) && !recorded().as_ref().is_some_and(has_bucket) {
        reconcile::offsite::key_file()?;
    }
    Ok(())
}

/// Never fails. The note explains why the next check concerns containers.
fn announce_driver(up: &Up) -> Result<(), CommandError> {
    if !up.on_servers() {
        let DriverDecision { driver, reason } = &up.driver;
        let note = format!("using the {driver} driver: {reason}");
        up.session.events.note(note);
    }
    Ok(())
}

fn preflight_passes(up: &Up) -> Result<(), CommandError> {
    match up.dry_run || up.backup.is_some() {
        true => Ok(()),
        false => preflight_before_build(up, &up.plan),
    }
}

/// Runs the preflight of a changed plan before its image is built, which can take minutes.
pub(super) fn preflight_before_build(up: &Up, wanted: &Plan) -> Result<(), CommandError> {
    let Up { session, paths, .. } = up;
    let Some(record) = Record::read(paths)? else {
        let refusals = reconcile::preflight::check_new_cluster(wanted);
        return match refusals.is_empty() || up.overrides.skip.contains(&SkippableCheck::Flags) {
            true => Ok(()),
            false => Err(ReconcileError::Refused(refusals).into()),
        };
    };
    let is_unchanged = |now| difference(&now, wanted).is_empty();
    if record.plan.is_none_or(is_unchanged) {
        return Ok(());
    }
    on_own_thread(|| {
        // `apply` starts a stopped lab, and reports a busy one.
        let Ok(opened) = crate::open(paths, LockMode::Change) else {
            return Ok(());
        };
        let screen = async |site| reconcile::check_before_build(&site, wanted, &up.accepted).await;
        match session.on_known_nodes(opened, wanted, &up.overrides, screen) {
            Ok(Err(error @ (ReconcileError::Refused(_) | ReconcileError::DataAtRisk(_)))) => {
                Err(error.into())
            }
            Err(error) if error.is_interrupted() => Err(error),
            // The lab's libvirt may be dead. `apply` restarts it, and then runs the preflight itself.
            _ => Ok(()),
        }
    })
}
