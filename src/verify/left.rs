//! The cluster as a command has left it: by what the lab's record says then, and by the boots of its nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use super::etcd::{Etcd, EtcdError};
use super::inject::BOOT_ID;
use crate::config::Connect;
use crate::infra::lab::LabError;
use crate::infra::site::{Site, SiteError};
use crate::name::NodeName;
use crate::reconcile::{self, ReconcileError};

/// A node answers within a second, and on a busy machine within some; one that a command has ended never does.
const ASKED: Duration = Duration::from_secs(10);

/// Why what was left cannot be looked at.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LeftError {
    /// There is no lab any more.
    #[error("after the command there is no such cluster")]
    Gone,
    /// A file of the lab is damaged.
    #[error("the lab cannot be opened after the command")]
    Lab(#[from] LabError),
    /// Its provider does not answer.
    #[error("the lab cannot be used after the command")]
    Site(#[from] SiteError),
    /// No control-plane node is whole.
    #[error("no member of the cluster can be asked after the command")]
    Recipe(#[from] ReconcileError),
    /// etcd cannot be asked.
    #[error("etcd cannot be asked after the command")]
    Etcd(#[from] EtcdError),
}

/// Opens a site again, held as it was: what counts is what the lab's record says now.
///
/// # Errors
/// When the cluster is gone, or cannot be looked at.
pub async fn reopen(before: &Site) -> Result<Site, LeftError> {
    let lab = before.lab.again()?.ok_or(LeftError::Gone)?;
    let record = lab.record();
    let plan = record.running().cloned().ok_or(LeftError::Gone)?;
    let parts = record.image.map(|image| image.parts).unwrap_or_default();
    let mut site = Site::open(plan, Arc::new(lab), parts, before.events.clone()).await?;
    site.interrupt = before.interrupt.clone();
    Ok(site)
}

/// The same, with a member of the cluster's to ask etcd through.
pub(super) async fn open(before: &Site) -> Result<(Site, Etcd), LeftError> {
    let site = reopen(before).await?;
    let member = reconcile::member(&site).await?;
    let node = site.node(&member).ok_or(LeftError::Gone)?;
    let etcd = Etcd::connect(&site.plan, node).await?;
    Ok((site, etcd))
}

/// What tells the boot of each planned node from its next one; none where the node did not say it.
pub(super) type Boots = BTreeMap<NodeName, Option<String>>;

/// Asks the nodes of servers for their boots: what a command does to them is told to its own process alone. Of domains libvirt tells everybody, and
/// nobody is asked.
pub(super) async fn boots(site: &Site) -> Boots {
    if site.plan.connect != Connect::Machines {
        return Boots::new();
    }
    let asked = site.plan.nodes.iter().map(|planned| async move {
        let boot = match site.node(&planned.name) {
            Some(node) => node.script(BOOT_ID).deadline(ASKED).run().await.ok(),
            None => None,
        };
        (planned.name.clone(), boot)
    });
    join_all(asked).await.into_iter().collect()
}

/// The nodes that came, went or were made anew between two looks, and whether each is planned still. Silence shows nothing.
pub(super) fn made_anew(before: &Boots, after: &Boots) -> BTreeMap<NodeName, bool> {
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
    fn a_command_s_nodes_are_those_that_have_another_boot() {
        let boots = |said: &[(&str, Option<&str>)]| -> Boots {
            let said = said.iter();
            said.map(|(node, boot)| (node.parse().unwrap(), boot.map(str::to_owned)))
                .collect()
        };
        let m2 = |boot| boots(&[("m2", boot)]);
        for (what, before, after, found) in [
            ("left alone", m2(Some("a")), m2(Some("a")), None),
            ("made anew", m2(Some("a")), m2(Some("b")), Some(true)),
            ("gone", m2(Some("a")), boots(&[]), Some(false)),
            ("new", boots(&[]), m2(Some("a")), Some(true)),
            ("silent before", m2(None), m2(Some("a")), None),
            ("silent afterwards", m2(Some("a")), m2(None), None),
        ] {
            let found = found.map(|planned| ("m2".parse().unwrap(), planned));
            let expected: BTreeMap<NodeName, bool> = found.into_iter().collect();
            assert_eq!(made_anew(&before, &after), expected, "{what}");
        }
    }
}
