//! The rules for backups.

use camino::Utf8Path;
use regent_model::config::Connect;

use super::node::NodeFacts;
use super::{Facts, Found};
use crate::operations::status::backups;

/// The time that a backup may take, in seconds.
const BACKUP_TIME: u64 = 600;

pub(super) fn stopped(it: &NodeFacts<'_>) -> Option<Found> {
    it.guest?
        .backups
        .is_stopped
        .then(|| Found::new("the timer for backups does not run", "run `regent up`"))
}

pub(super) fn unmounted(it: &NodeFacts<'_>) -> Option<Found> {
    let (to, evidence) = (&it.all.plan.backup.as_ref()?.to, it.evidence?);
    let actual = Utf8Path::new(evidence.backup_mount.as_ref()?);
    let is_absent = |point: &&str| to.starts_with(point) && !actual.starts_with(point);
    // These two are for mount points by convention.
    let mut points = evidence
        .fstab
        .iter()
        .map(String::as_str)
        .chain(["/mnt", "/media"]);
    let point = points.find(is_absent)?;
    let problem = format!(
        "backups go to {to}, but nothing is mounted at or below {point}, so they are on the disk of {actual}"
    );
    Some(Found::new(
        problem,
        format!("mount it, as with {}", it.ssh("mount -a")),
    ))
}

pub(super) fn old(facts: &Facts<'_>) -> Option<Found> {
    let backups = backups(facts.plan.backup.as_ref()?, facts.observed);
    let made = backups.made?;
    let age = u64::try_from(facts.evidence.at.duration_since(made).as_secs()).ok()?;
    let problem = format!(
        "the newest backup is of {}, so at least two are missing",
        made.strftime("%F %T UTC")
    );
    (age > 2 * backups.interval_seconds + BACKUP_TIME)
        .then(|| Found::new(problem, "run `regent backup`"))
}

pub(super) fn none(Facts { plan, .. }: &Facts<'_>) -> Option<Found> {
    // The owner of an adopted cluster or of an existing etcd may have their own.
    let is_own = plan.existing_etcd.is_none() && plan.adopted().next().is_none();
    let remedy = "set `backup.recipient` in cluster.yaml, and run `regent up`";
    (plan.connect == Connect::Machines && is_own && plan.backup.is_none())
        .then(|| Found::new("nothing backs up etcd", remedy))
}
