//! etcd from what one member has left, after its quorum is lost for good.

use std::collections::BTreeSet;

use futures::future::join_all;
use jiff::Timestamp;
use serde::Serialize;

use crate::clients::etcd;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::reconcile::actions::dispatch::Reconciler;
use crate::reconcile::actions::{etcd_data, kubeadm, twin};
use crate::reconcile::control_loop::{Outcome, finish, recorded, until_it_answers};
use crate::reconcile::lookup::{kept, planned, session};
use crate::reconcile::observe::state::{Etcd, ReconcileProgress};
use crate::reconcile::observe::{ObserveTimeouts, look_at_etcd};
use crate::reconcile::operations::backup::OpenedBackup;
use crate::reconcile::operations::preview::{Preview, preview};
use crate::reconcile::operations::{adopted, replace};
use crate::reconcile::{ReconcileError, Refusal};
use crate::store::image::NodeImage;

/// Keeps a directory for good, under a name of its own.
pub(in crate::reconcile) const KEEP: &str = r#"
keep() {
    mkdir -p /var/lib/regent
    kept=$(mktemp -d "/var/lib/regent/before-restore-$(date -u -Idate)-XXXXXX")
    mv "$1" "$kept"
}
# Who died between the exchange and the end has left the old data here, and marked it.
if [ -e /var/lib/etcd/restored/member/before-restore ]; then keep /var/lib/etcd/restored/member; fi
rm -rf /var/lib/etcd/restored
"#;

/// What makes the data of a snapshot that goes up to this revision that of another cluster than before, whose revisions begin far beyond what any
/// client can have seen.
pub(in crate::reconcile) fn new_cluster(revision: u64) -> String {
    let further = further(Timestamp::now(), revision);
    format!("--initial-cluster-token regent-restored --bump-revision {further} --mark-compacted")
}

/// By how much revisions go on: to ten thousand for each second until now, which no cluster writes. Another backup may be restored after this one,
/// or this one again, and whoever saw what was made of the first is still there.
fn further(now: Timestamp, revision: u64) -> u64 {
    const FIRST: u64 = 1_000_000_000;
    let reached = FIRST + 10_000 * now.as_second().unsigned_abs();
    let further = reached.checked_sub(revision);
    // Else a clock was wrong: two are not restored within ten seconds.
    further
        .filter(|further| *further > 100_000)
        .unwrap_or(FIRST)
}

/// An etcd that is told to end writes what it has applied into its database first. That becomes the snapshot of a new cluster of
/// one member. Its revisions begin far beyond what any client can have seen from the lost members, and everything before counts
/// as compacted: a watch from then is told so and begins anew, and no controller sees time run backwards (etcd's
/// recommendation: etcd.io, "Restoring with revision bump").
///
/// The two directories change places at once, so that there is always one; the old one is kept for good. API servers must not
/// go on with what they have of the old cluster.
const REVIVE: &str = r#"
# GNU mv can since 9.5. Every Debian and Ubuntu has Perl: renameat2(2) on x86-64, with AT_FDCWD and RENAME_EXCHANGE.
exchange() { mv --exchange --no-target-directory "$@" 2>/dev/null || perl -e "exit(0 != syscall 316, -100, shift, -100, shift, 2)" "$@"; }
cd /var/lib/etcd
[ -s member/snap/db ]
flag() { sed -n "s/^ *- --$1=//p" /etc/kubernetes/manifests/etcd.yaml | head -n 1; }
name=$(flag name) peer=$(flag initial-advertise-peer-urls)
systemctl stop kubelet
turns=300
pkill -TERM -x $own etcd || true
while pgrep -x $own etcd >/dev/null; do
    turns=$((turns - 1))
    [ $turns -gt 0 ] || { echo "etcd does not end" >&2; exit 1; }
    sleep 0.1
done
pkill -KILL -x $own "kube-(apiserver|controller|scheduler)" || true
etcdutl snapshot restore member/snap/db --skip-hash-check --data-dir restored --name $name \
    --initial-cluster $name=$peer --initial-advertise-peer-urls $peer NEW_CLUSTER
touch member/before-restore
sync
exchange restored/member member || { echo "this file system exchanges no directories" >&2; exit 1; }
keep restored/member
rm -rf restored
systemctl start kubelet
"#;

/// Of control-plane nodes without a member. One that does not answer is made anew, or has to start.
const END_SERVERS: &str =
    r#"pkill -KILL -x --ns $$ --nslist net "kube-(apiserver|controller|scheduler)" || true"#;

/// What etcd went on with: a member, or a member's backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Survivor {
    /// Whose it was.
    pub node: NodeName,
    /// The last revision that it had: what was acknowledged since is lost.
    pub revision: u64,
    /// The term in which it had it; none of a backup, nor where its etcd did not say.
    pub term: Option<u64>,
}

/// What [`restore`] did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// As of [`crate::reconcile::up`].
    pub outcome: Outcome,
    /// What etcd went on with; none where it had its quorum again without that.
    pub survivor: Option<Survivor>,
}

/// Brings a cluster back whose etcd has lost its quorum for good: the members on the nodes of `lost` are given up, and with them
/// what no other has. Nodes that are merely off are started first; where they bring the quorum back, nothing is given up. One
/// whose member does not answer then is ended for certain, its disk is kept, and a new one takes its place. Where nobody has data
/// any more, it comes from the backup. Runs on the lab's runtime.
///
/// # Errors
/// When etcd has a quorum, or a node whose member is lost is not named.
pub async fn restore(
    site: &Site,
    image: &NodeImage,
    lost: &BTreeSet<NodeName>,
    backup: Option<OpenedBackup>,
) -> Result<Restored, ReconcileError> {
    if let Some(refusal) = refusal(site, backup.is_some()).await {
        return Err(ReconcileError::Refused(vec![refusal]));
    }
    // Of servers whoever survives needs none, whatever he was made of.
    replace::need(image, &site.plan, &[])?;
    if let Some(backup) = &backup {
        backup.claim(site)?;
    }
    let mut run = Reconciler::without(site, image, lost);
    let is_foreign = |backup: &OpenedBackup| backup.about.cluster != site.plan.cluster;
    run.backup = backup;
    let in_twin = site.plan.network.stands_in && run.backup.as_ref().is_some_and(is_foreign);
    if in_twin || (site.plan.may_be_somebodys() && run.backup.is_some()) {
        site.provider.ensure_network().await?;
        until_it_answers(&run, recorded(site)?.as_ref()).await?;
        match in_twin {
            true => twin::forget_servers(site).await?,
            false => adopted::come_back(site).await?,
        }
    }
    let outcome = finish(&run).await?;
    Ok(Restored {
        outcome,
        survivor: run.survivor.into_inner(),
    })
}

/// What [`restore`] would do, with a backup or without. A node of `lost` that is off counts as one whose disk is gone: should it come
/// back with its data, less is given up. Changes nothing.
///
/// # Errors
/// When libvirt does not answer.
pub async fn preview_restore(
    site: &Site,
    lost: BTreeSet<NodeName>,
    backup: bool,
) -> Result<Preview, ReconcileError> {
    if let Some(refusal) = refusal(site, backup).await {
        return Ok(Preview {
            rounds: Vec::new(),
            refusals: vec![refusal],
        });
    }
    let run = ReconcileProgress {
        lost,
        backup,
        ..ReconcileProgress::default()
    };
    preview(site, &site.plan, run).await
}

/// Why nothing is restored: etcd has a quorum, or a backup is of no use to it.
async fn refusal(site: &Site, backup: bool) -> Option<Refusal> {
    let external = site.plan.control_plane().any(|node| node.external_etcd);
    let (seen, mend) = if look_at_etcd(site, &[]).await.quorum {
        (
            "etcd has a quorum, and everything that was acknowledged",
            "`regent up` mends what is broken",
        )
    } else if backup && external {
        (
            "a backup is of a stacked etcd, and this cluster's is external",
            "restore etcd with its own snapshot: `etcdutl snapshot restore`",
        )
    } else {
        return None;
    };
    Some(Refusal {
        node: None,
        seen: seen.to_owned(),
        mend: mend.to_owned(),
    })
}

/// The statuses of curl(1) for a member that is not ready: nobody listens, it says so, it says nothing in time, or it ends meanwhile (the last three).
const NOT_READY: [u32; 6] = [7, 22, 28, 52, 55, 56];

/// Asks a member on its own node; why it has a quorum, or may have one. A question that could not be put is no answer. None of a node that is
/// silent: to give that up is what the user has asked for.
async fn sign_of_quorum(site: &Site, node: &NodeName) -> Option<String> {
    let asked = session(site, node)
        .ok()?
        .script(etcd::ask_on_node("/readyz"));
    let patience = ObserveTimeouts::to_act(site.plan.driver).node;
    let told = asked.deadline(patience).output().await.ok()?;
    let complaint = String::from_utf8_lossy(&told.stderr);
    match told.status {
        0 => Some(format!(
            "etcd on {node} has a quorum, and does not answer regent"
        )),
        status if NOT_READY.contains(&status) => None,
        _ => Some(format!(
            "etcd on {node} may have a quorum: to ask it takes `curl` there, and an `http://` address among its --listen-metrics-urls ({})",
            complaint.lines().next().unwrap_or_default()
        )),
    }
}

/// Looks at etcd before anything of it is given up. Where no member answers there may be a quorum all the same, to which regent has no
/// certificate.
async fn look(site: &Site, node: &NodeName) -> Result<Etcd, ReconcileError> {
    let seen = look_at_etcd(site, &[]).await;
    if seen.members.is_some() {
        return Ok(seen);
    }
    let members = site.plan.etcd_nodes();
    let asked = members.map(|other| sign_of_quorum(site, &other.name));
    match join_all(asked).await.into_iter().flatten().next() {
        Some(sign) => Err(kept(node, sign)),
        None => Ok(seen),
    }
}

/// Ends a node whose member is given up, so that it cannot come back with what it has; its disk is kept. Looks again before: not
/// while its member answers, and beside a quorum only where that can do without it. Where no member says what it has, somebody who is not
/// `lost` must have it on the disk, or there is a `backup`.
pub(in crate::reconcile) async fn set_aside(
    site: &Site,
    node: &NodeName,
    lost: &BTreeSet<NodeName>,
    backup: bool,
) -> Result<(), ReconcileError> {
    let seen = look(site, node).await?;
    if seen.progress(node).is_some() {
        return Err(kept(node, "its etcd member answers"));
    }
    if seen.members.is_none() && !backup {
        let others = site.plan.etcd_nodes().map(|other| &other.name);
        let mut others = others.filter(|other| *other != node && !lost.contains(*other));
        let left = match others.next() {
            Some(other) => etcd_data::revision(site, other).await?,
            None => None,
        };
        if left.is_none() {
            let why = "nobody else has data that etcd would start from";
            return Err(kept(node, why));
        }
    }
    let member = seen.member(planned(site, node)?);
    if let Some(Err(why)) = member
        .filter(|_| seen.quorum)
        .map(|member| seen.can_lose(member))
    {
        return Err(kept(node, why));
    }
    if let Some(disk) = site.provider.set_aside(node).await? {
        site.events.note(format!(
            "{node}: a new one takes its place; its disk is kept in {disk}"
        ));
    }
    site.lab.fault_reverted(node, None)?;
    Ok(())
}

/// Makes etcd's data on the node that of a cluster of one member. Looks again before: with a quorum, or with a member that has
/// more, nothing is done.
pub(in crate::reconcile) async fn revive(
    site: &Site,
    node: &NodeName,
) -> Result<Survivor, ReconcileError> {
    let seen = look(site, node).await?;
    if seen.quorum {
        return Err(kept(node, "etcd has a quorum again"));
    }
    let own = seen.progress(node);
    let mut others = seen.statuses.keys();
    if let Some(other) = others.find(|other| seen.progress(other) > own) {
        return Err(kept(node, format!("{other}'s member has more")));
    }
    let status = seen.statuses.get(node);
    // One that has started since the quorum was lost says nothing.
    let revision = match status {
        Some(status) => Some(status.revision),
        None => etcd_data::revision(site, node).await?,
    };
    let Some(revision) = revision else {
        return Err(kept(node, "there is no data that etcd would start from"));
    };
    let term = status.map_or(String::new(), |status| format!(" of term {}", status.term));
    site.events.note(format!(
        "etcd goes on with what {node} has, revision {revision}{term}: what was acknowledged since is lost. What it had stays \
         there, in /var/lib/regent/before-restore-…"
    ));
    // Where etcd is external they are elsewhere; what starts again has nothing of before, for nobody serves it without a quorum.
    let servers = site.plan.control_plane().filter(|node| node.external_etcd);
    let sessions = servers.filter_map(|node| site.nodes.get(&node.name));
    join_all(sessions.map(|session| session.script(END_SERVERS).run())).await;
    let new_cluster = new_cluster(revision);
    let script = format!("{KEEP}{}", REVIVE.replace("NEW_CLUSTER", &new_cluster));
    let script = adopted::with_etcdutl(site, node, &script).await?;
    kubeadm::outlive(site, node, "etcdutl snapshot restore", &script).await?;
    Ok(Survivor {
        node: node.clone(),
        revision,
        term: status.map(|status| status.term),
    })
}

#[cfg(test)]
mod tests {
    use jiff::ToSpan as _;

    use super::*;

    /// Workers heard nothing any more where the older of two backups was restored last.
    #[test]
    fn whatever_is_restored_later_goes_further() {
        let (first, later) = (Timestamp::UNIX_EPOCH, Timestamp::UNIX_EPOCH + 1.hour());
        let restored = |at: Timestamp, revision: u64| revision + further(at, revision);
        let written = 3600 * 1000;
        let seen = restored(first, 70_000_000) + written;
        assert!(restored(later, 70_000_000) > seen);
        assert!(restored(later, 7) > seen);
        // A backup of what was restored.
        assert!(restored(later, seen) > seen);
        // By a clock that was ahead.
        assert!(restored(first, seen) > seen);
    }
}
