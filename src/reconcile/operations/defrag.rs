//! Compacts and defragments etcd's databases.

use std::time::Duration;

use regent_clients::etcd::{Client, client_address};
use regent_infra::site::Site;
use regent_model::event::{chain, mebibytes};
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_model::wait;
use serde::Serialize;

use crate::observe::state::Etcd;
use crate::observe::{ObserveTimeouts, client, observe_etcd};
use crate::{ReconcileError, Refusal};

/// A member rewrites its database at about 10 MB/s on a slow disk, and etcd advises against more than 8 GB.
const DEFRAGMENT_TIMEOUT: Duration = Duration::from_secs(900);

/// A member serves no requests while it defragments, and then catches up within seconds.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two status requests.
const PAUSE: Duration = Duration::from_millis(200);

/// How many Raft entries a member may lag, to allow for writes during the check.
const MAX_LAG: u64 = 100;

/// The result of defragmenting one member.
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

/// Compacts etcd, defragments the voting members one at a time with the leader last, and disarms the NOSPACE alarms.
/// Returns each member's result and the number of alarms.
///
/// # Errors
/// When etcd would lose its quorum without the next member, or a member does not catch up.
pub async fn defragment(site: &Site) -> Result<(Vec<Defragmented>, usize), ReconcileError> {
    if site.plan.existing_etcd.is_some() {
        return Err(ReconcileError::refused(
            "regent does not change an external etcd that it did not create",
            "run `etcdctl defrag` with that etcd's endpoints and certificates",
        ));
    }
    let etcd = observe_etcd(site, &[]).await;
    let client = client(site, ObserveTimeouts::of(&site.plan).etcd).await?;
    let leader = site.plan.etcd_nodes().find(|node| etcd.is_led_by(node));
    let Some(leader) = leader.filter(|_| etcd.quorum) else {
        return Err(refused(None, "etcd has no quorum"));
    };
    let newest = etcd
        .statuses
        .get(&leader.name)
        .map_or(0, |status| status.revision);
    // Compaction walks all revisions, a thousand at a time, so it needs the long timeout.
    client
        .with_timeout(DEFRAGMENT_TIMEOUT)
        .compact(client_address(leader.address), newest)
        .await?;
    // Nodes that are not voting members yet are skipped: they cannot join a full etcd until this has freed space.
    let counted = |node: &&NodePlan| etcd.member(node).is_some_and(|member| !member.learner);
    let followers = site
        .plan
        .etcd_nodes()
        .filter(|node| node.name != leader.name)
        .filter(counted);
    let mut done = Vec::new();
    for node in followers.chain([leader]) {
        done.push(defragment_member(site, &client, node).await?);
    }
    let alarms = client
        .disarm_no_space(client_address(leader.address))
        .await?;
    Ok((done, alarms))
}

/// Defragments one member, if the others have a quorum without it.
async fn defragment_member(
    site: &Site,
    client: &Client,
    node: &NodePlan,
) -> Result<Defragmented, ReconcileError> {
    let etcd = observe_etcd(site, &[]).await;
    let member = etcd.member(node);
    let member = member.ok_or_else(|| refused(Some(node), "the node is not an etcd member"))?;
    etcd.can_miss(member)
        .map_err(|why| refused(Some(node), &why))?;
    let before = etcd
        .statuses
        .get(&node.name)
        .map_or(0, |status| status.size);
    let at = client_address(node.address);
    client
        .with_timeout(DEFRAGMENT_TIMEOUT)
        .defragment(at)
        .await?;
    let after = caught_up(client, node, &etcd).await?;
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

/// Waits until a member has reached the Raft index that the cluster had `before`. Returns the size of its database.
pub(crate) async fn caught_up(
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
    caught_up
        .await
        .map_err(|late| ReconcileError::not_caught_up(&node.name, late))
}

fn refused(node: Option<&NodePlan>, why: &str) -> ReconcileError {
    let problem = format!("cannot defragment etcd: {why}");
    let fix = "run `regent up` first to repair the other members";
    ReconcileError::Refused(vec![Refusal::new(node.map(|it| &it.name), problem, fix)])
}
