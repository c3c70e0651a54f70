//! The cluster after a user's command, which may have added, removed or recreated nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use regent_infra::lab::LabError;
use regent_infra::provider::Capabilities;
use regent_infra::site::{Site, SiteError};
use regent_model::name::NodeName;
use regent_reconcile::{self as reconcile, ReconcileError};

use super::etcd::{Etcd, EtcdError};
use super::inject::BOOT_ID;

/// A node answers within a few seconds, even on a busy machine. A node that the command has removed never does.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the cluster cannot be observed after a command.
#[derive(Debug, thiserror::Error)]
pub enum LeftError {
    /// The lab is gone.
    #[error("the cluster no longer exists after the command")]
    Gone,
    /// A file of the lab is damaged.
    #[error("cannot open the lab after the command")]
    Lab(#[from] LabError),
    /// The provider does not answer.
    #[error("cannot connect to the lab after the command")]
    Site(#[from] SiteError),
    /// No control-plane node is fully joined.
    #[error("no control-plane node is usable after the command")]
    Recipe(#[from] ReconcileError),
    /// etcd is unreachable.
    #[error("cannot connect to etcd after the command")]
    Etcd(#[from] EtcdError),
}

/// Opens a site again from the lab's current record, under the same lock.
///
/// # Errors
/// If the cluster is gone or unreachable.
pub async fn reopen(before: &Site) -> Result<Site, LeftError> {
    let lab = before.lab.reload()?.ok_or(LeftError::Gone)?;
    let record = lab.record();
    let mut plan = record.running().cloned().ok_or(LeftError::Gone)?;
    // These come from cluster.yaml, and the record may lack them.
    plan.take_command_options(&before.plan);
    // An `up` that changed the timers has recorded the file's budgets, with their new defaults.
    if plan.timers() == before.plan.timers() {
        plan.budgets = before.plan.budgets;
    }
    let parts = record.image.map(|image| image.parts).unwrap_or_default();
    let mut site = Site::open(plan, Arc::new(lab), parts, before.events.clone()).await?;
    site.interrupt = before.interrupt.clone();
    Ok(site)
}

/// Like [`reopen`], and also connects to etcd through one of the cluster's members.
pub(super) async fn open(before: &Site) -> Result<(Site, Etcd), LeftError> {
    let site = reopen(before).await?;
    let member = reconcile::working_control_plane_node(&site).await?;
    let node = site.node(&member).ok_or(LeftError::Gone)?;
    let etcd = Etcd::connect(&site.plan, node).await?;
    Ok((site, etcd))
}

/// The boot ID of each planned node, or `None` if the node did not answer.
pub(super) type Boots = BTreeMap<NodeName, Option<String>>;

/// Reads the nodes' boot IDs. This is needed only where the provider's events reach just the command's own process.
pub(super) async fn boots(site: &Site) -> Boots {
    if Capabilities::of(&site.plan).broadcasts_events {
        return Boots::new();
    }
    let queries = site.plan.nodes.iter().map(|planned| async move {
        let boot = match site.node(&planned.name) {
            Some(node) => node
                .script(BOOT_ID)
                .deadline(QUERY_TIMEOUT)
                .run()
                .await
                .ok(),
            None => None,
        };
        (planned.name.clone(), boot)
    });
    join_all(queries).await.into_iter().collect()
}

/// The nodes that were added, removed or recreated, and whether each is still planned. A missing answer shows nothing.
pub(super) fn changed_nodes(before: &Boots, after: &Boots) -> BTreeMap<NodeName, bool> {
    let all = before.keys().chain(after.keys());
    let other = all.filter(|node| match (before.get(*node), after.get(*node)) {
        (Some(was), Some(is)) => was.is_some() && is.is_some() && was != is,
        _ => true,
    });
    other
        .map(|node| (node.clone(), after.contains_key(node)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_boot_id_marks_a_node_as_recreated() {
        let boots = |ids: &[(&str, Option<&str>)]| -> Boots {
            let ids = ids.iter();
            ids.map(|(node, boot)| (node.parse().unwrap(), boot.map(str::to_owned)))
                .collect()
        };
        let m2 = |boot| boots(&[("m2", boot)]);
        for (what, before, after, found) in [
            ("left alone", m2(Some("a")), m2(Some("a")), None),
            ("recreated", m2(Some("a")), m2(Some("b")), Some(true)),
            ("gone", m2(Some("a")), boots(&[]), Some(false)),
            ("new", boots(&[]), m2(Some("a")), Some(true)),
            ("silent before", m2(None), m2(Some("a")), None),
            ("silent afterwards", m2(Some("a")), m2(None), None),
        ] {
            let found = found.map(|planned| ("m2".parse().unwrap(), planned));
            let expected: BTreeMap<NodeName, bool> = found.into_iter().collect();
            assert_eq!(changed_nodes(&before, &after), expected, "{what}");
        }
    }
}
