//! The rules for the cluster as a whole.

use regent_model::config::Connect;
use regent_model::event::mebibytes;

use super::{Facts, Found};
use crate::diagnosis::evidence::quote;
use crate::operations::etcd_quota::MAKE_ROOM;
use crate::operations::status::{backups, summary};

/// The time that a backup may take, in seconds.
const BACKUP_TIME: u64 = 600;

pub(super) fn full_etcd(facts: &Facts<'_>) -> Option<Found> {
    let remedy = match facts.plan.existing_etcd {
        Some(_) => "free space in that etcd, and run `etcdctl alarm disarm`",
        None => MAKE_ROOM,
    };
    let problem = "etcd has reached its quota, and refuses writes (alarm NOSPACE)";
    // `up` may be raising the quota.
    facts
        .observed
        .etcd
        .is_full()
        .then(|| Found::new(problem, remedy))
}

pub(super) fn dead_webhook(facts: &Facts<'_>) -> Option<Found> {
    let webhook = facts.evidence.webhook.as_ref()?;
    let (name, why) = (quote(&webhook.name)?, quote(&webhook.error)?);
    let blocked = match webhook.blocks_leases {
        true => "no controller or kubelet can renew its Lease",
        false => "no pod can be created in kube-system",
    };
    let patch = format!(
        r#"[{{"op":"replace","path":"/webhooks/{}/failurePolicy","value":"Ignore"}}]"#,
        webhook.index
    );
    let remedy = format!(
        "restore its backend, or let requests pass unchecked until then with `regent kubectl patch {} --type json --patch '{patch}'`",
        quote(&webhook.configuration)?
    );
    Some(Found {
        // Without a controller manager, its Service never gets an endpoint.
        lasts: webhook.blocks_leases && webhook.lacks_endpoint,
        ..Found::new(
            format!("the webhook {name} is down and fails closed, so {blocked} ({why})"),
            remedy,
        )
    })
}

pub(super) fn near_quota(facts: &Facts<'_>) -> Option<Found> {
    let etcd = summary(facts.plan, facts.observed);
    let (size, quota) = etcd.database_bytes.zip(etcd.quota_bytes)?;
    let percent = size.saturating_mul(100).checked_div(quota)?;
    let problem = format!(
        "etcd's database has {percent} % of its quota of {}, at which it refuses writes",
        mebibytes(quota)
    );
    (percent >= 80 && !facts.observed.etcd.is_full()).then(|| Found::new(problem, MAKE_ROOM))
}

pub(super) fn old_backups(facts: &Facts<'_>) -> Option<Found> {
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

pub(super) fn no_backups(Facts { plan, .. }: &Facts<'_>) -> Option<Found> {
    // The owner of an adopted cluster or of an existing etcd may have their own.
    let is_own = plan.existing_etcd.is_none() && plan.adopted().next().is_none();
    let remedy = "set `backup.recipient` in cluster.yaml, and run `regent up`";
    (plan.connect == Connect::Machines && is_own && plan.backup.is_none())
        .then(|| Found::new("nothing backs up etcd", remedy))
}
