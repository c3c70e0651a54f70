//! etcd's databases, made as small as what is in them.

use std::time::Duration;

use serde::Serialize;

use crate::clients::etcd::{Client, client_address};
use crate::event::{chain, mebibytes};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::NodePlan;
use crate::reconcile::observe::state::Etcd;
use crate::reconcile::observe::{ObserveTimeouts, client, look_at_etcd};
use crate::reconcile::{ReconcileError, Refusal, wait};

/// A member writes its whole database anew, some ten megabytes a second on a slow disk; etcd advises against more than 8 GB.
const DEFRAGMENT_TIMEOUT: Duration = Duration::from_secs(900);

/// A member that has answered nobody for so long has much to catch up on, and does within seconds.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// Between two looks.
const PAUSE: Duration = Duration::from_millis(200);

/// How far behind the leader a member may be: what is written while it is looked at.
const MAX_LAG: u64 = 100;

/// What became of a member's database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Defragmented {
    /// The member's node.
    pub node: NodeName,
    /// Bytes before.
    pub before: u64,
    /// Bytes after.
    pub after: u64,
}

/// Has etcd forget its history, and one voting member after the other give back what it does not need, the leader last; then ends its
/// alarms. Returns what became of each, and how many alarms there were.
///
/// # Errors
/// When the others have no quorum without a member whose turn it is, or it does not come back.
pub async fn defragment(site: &Site) -> Result<(Vec<Defragmented>, usize), ReconcileError> {
    if site.plan.existing_etcd.is_some() {
        return Err(ReconcileError::Refused(vec![Refusal {
            node: None,
            seen: "regent does not change an external etcd that it did not create".to_owned(),
            mend: "run `etcdctl defrag` with that etcd's endpoints and certificates".to_owned(),
        }]));
    }
    let seen = look_at_etcd(site, &[]).await;
    let client = client(site, ObserveTimeouts::to_act(site.plan.driver).etcd).await?;
    let Some(leader) = leader(site, &seen).filter(|_| seen.quorum) else {
        return Err(refused(None, "etcd has no quorum"));
    };
    let newest = seen
        .statuses
        .get(&leader.name)
        .map_or(0, |status| status.revision);
    // All revisions are gone through, a thousand at a time.
    client
        .patient(DEFRAGMENT_TIMEOUT)
        .compact(client_address(leader.address), newest)
        .await?;
    // Who is to join a full etcd cannot, before this has made room.
    let counted = |node: &&NodePlan| seen.member(node).is_some_and(|member| !member.learner);
    let followers = site
        .plan
        .etcd_nodes()
        .filter(|node| node.name != leader.name)
        .filter(counted);
    let mut done = Vec::new();
    for node in followers.chain([leader]) {
        done.push(defragment_member(site, &client, node).await?);
    }
    let alarms = client.disarm(client_address(leader.address)).await?;
    Ok((done, alarms))
}

fn leader<'a>(site: &'a Site, seen: &Etcd) -> Option<&'a NodePlan> {
    let leads = |node: &&NodePlan| seen.member(node).is_some_and(|member| seen.leads(member));
    site.plan.etcd_nodes().find(leads)
}

/// One member, while the others have a quorum without it.
async fn defragment_member(
    site: &Site,
    client: &Client,
    node: &NodePlan,
) -> Result<Defragmented, ReconcileError> {
    let seen = look_at_etcd(site, &[]).await;
    let member = seen.member(node);
    let member = member.ok_or_else(|| refused(Some(node), "the node is not an etcd member"))?;
    seen.can_miss(member)
        .map_err(|why| refused(Some(node), &why))?;
    let before = seen
        .statuses
        .get(&node.name)
        .map_or(0, |status| status.size);
    let at = client_address(node.address);
    client.patient(DEFRAGMENT_TIMEOUT).defragment(at).await?;
    let after = caught_up(client, node, &seen).await?;
    site.events.note(format!(
        "{}: defragmented etcd's database from {} to {}",
        node.name,
        mebibytes(before),
        mebibytes(after)
    ));
    Ok(Defragmented {
        node: node.name.clone(),
        before,
        after,
    })
}

/// Waits until a member has what the cluster had before; the size of its database then.
pub(in crate::reconcile) async fn caught_up(
    client: &Client,
    node: &NodePlan,
    before: &Etcd,
) -> Result<u64, ReconcileError> {
    let indices = before.statuses.values().map(|status| status.raft_index);
    let wanted = indices.max().unwrap_or(0).saturating_sub(MAX_LAG);
    let caught_up = wait::until(CATCH_UP_TIMEOUT, PAUSE, async || {
        match client.status(client_address(node.address)).await {
            Ok(status) if status.leader != 0 && status.raft_index >= wanted => Ok(status.size),
            Ok(status) => Err(format!(
                "it is at Raft index {} of {wanted}",
                status.raft_index
            )),
            Err(error) => Err(chain(&error)),
        }
    });
    caught_up.await.map_err(|late| late.behind(&node.name))
}

fn refused(node: Option<&NodePlan>, why: &str) -> ReconcileError {
    ReconcileError::Refused(vec![Refusal {
        node: node.map(|node| node.name.clone()),
        seen: format!("cannot defragment etcd: {why}"),
        mend: "run `regent up` first to repair the other members".to_owned(),
    }])
}
