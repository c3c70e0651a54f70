//! Rebuilds etcd from one surviving member's data after its quorum is permanently lost.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use regent_clients::etcd;
use regent_infra::node::script_file;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_store::image::NodeImage;
use serde::Serialize;

use crate::actions::dispatch::Reconciler;
use crate::actions::etcd_damage::check_database;
use crate::actions::{kubeadm, shell, twin};
use crate::control_loop::{Outcome, finish, reconcile_until_api_answers};
use crate::lookup::{left_unchanged_error, planned, session};
use crate::observe::state::etcd::Database;
use crate::observe::state::{Etcd, ReconcileProgress};
use crate::observe::{ObserveTimeouts, observe_etcd};
use crate::operations::backup::OpenedBackup;
use crate::operations::preview::{Preview, preview};
use crate::operations::{adopted, replace};
use crate::{ReconcileError, Refusal};

/// Shell text that defines `keep DIRECTORY`, which archives old etcd data, and that clears an interrupted restore.
pub(crate) const KEEP: &str = concat!("\n", include_str!("../scripts/keep-data-before-restore.sh"));

/// The flags of `etcdutl snapshot restore` that turn a snapshot at `revision` into a new cluster.
///
/// Its revisions start far beyond any that a client has seen, and all earlier ones count as compacted. Old watches are
/// told so and list again, and no controller sees revisions decrease (etcd.io, "Restoring with revision bump").
pub(crate) fn new_cluster_flags(revision: u64) -> [String; 5] {
    let bump = revision_bump(Timestamp::now(), revision).to_string();
    [
        "--initial-cluster-token",
        "regent-restored",
        "--bump-revision",
        &bump,
        "--mark-compacted",
    ]
    .map(str::to_owned)
}

/// The bump that brings `revision` to 10 000 per second since the epoch, a rate that no cluster writes. Each restore so
/// exceeds all earlier ones, of any backup, whose clients may still be running.
fn revision_bump(now: Timestamp, revision: u64) -> u64 {
    const MINIMUM: u64 = 1_000_000_000;
    let target = MINIMUM + 10_000 * now.as_second().unsigned_abs();
    let bump = target.checked_sub(revision);
    // Two restores are never within ten seconds, so a smaller bump means that a clock was wrong.
    bump.filter(|bump| *bump > 100_000).unwrap_or(MINIMUM)
}

/// Kills the control plane on a node without an etcd member. An unreachable node is recreated or rebooted anyway.
const KILL_CONTROL_PLANE: &str =
    r#"pkill -KILL -x --ns $$ --nslist net "kube-(apiserver|controller|scheduler)" || true"#;

/// The data from which etcd was restored: a surviving member's, or a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Survivor {
    /// The node that had the data, or that took the backup.
    pub node: NodeName,
    /// The data's last revision. Writes that were acknowledged after it are lost.
    pub revision: u64,
    /// The member's Raft term. None for a backup, or if the member did not answer.
    pub term: Option<u64>,
}

/// The result of [`restore`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// Whether anything changed, as for [`crate::up`].
    pub outcome: Outcome,
    /// The data from which etcd was restored. None if the quorum came back without a restore.
    pub survivor: Option<Survivor>,
}

/// Restores a cluster whose etcd has permanently lost its quorum. Must run on the lab's runtime.
///
/// The members on the `lost` nodes are given up, with any writes that only they have. Nodes that are merely off are
/// started first; if that brings the quorum back, nothing is given up. A lost node whose member still does not answer
/// is stopped and replaced, and its disk is kept. If no node has etcd data, the backup is restored.
///
/// # Errors
/// When etcd has a quorum, or a node whose member is lost is not in `lost`.
pub async fn restore(
    site: &Site,
    image: &NodeImage,
    lost: &BTreeSet<NodeName>,
    backup: Option<OpenedBackup>,
) -> Result<Restored, ReconcileError> {
    if let Some(refusal) = refusal(site, backup.is_some()).await {
        return Err(ReconcileError::Refused(vec![refusal]));
    }
    replace::need(image, &site.plan)?;
    if let Some(backup) = &backup {
        backup.claim(site)?;
    }
    let mut run = Reconciler::with_lost_nodes(site, image, lost);
    let is_foreign = |backup: &OpenedBackup| backup.about.cluster != site.plan.cluster;
    run.backup = backup;
    let in_twin = site.plan.network.stands_in && run.backup.as_ref().is_some_and(is_foreign);
    let on_servers = Capabilities::of(&site.plan).existing_servers;
    if in_twin || (on_servers && run.backup.is_some()) {
        reconcile_until_api_answers(&run).await?;
        match in_twin {
            true => twin::forget_servers(site).await?,
            false => adopted::finish_restore(site).await?,
        }
    }
    let outcome = finish(&run).await?;
    if run.backup.is_some() && !run.survivor.initialized() {
        site.events.warn(
            "the backup was not restored in this run: etcd started from the data on its nodes",
        );
    }
    Ok(Restored {
        outcome,
        survivor: run.survivor.into_inner(),
    })
}

/// Previews [`restore`], with or without a backup, and changes nothing. A `lost` node that is off is assumed to have
/// lost its disk. If it comes back with its data, the real restore gives up less.
///
/// # Errors
/// When libvirt does not answer.
pub async fn preview_restore(
    site: &Site,
    lost: BTreeSet<NodeName>,
    backup: bool,
) -> Result<Preview, ReconcileError> {
    // With a backup, the preview asks this itself.
    if !backup && let Some(refusal) = refusal(site, false).await {
        return Ok(Preview::new(Vec::new(), vec![refusal]));
    }
    let run = ReconcileProgress {
        lost,
        backup,
        ..ReconcileProgress::default()
    };
    preview(site, &site.plan, run).await
}

/// The reason not to restore, if any: etcd has a quorum, or a backup cannot be used with this etcd.
pub(crate) async fn refusal(site: &Site, backup: bool) -> Option<Refusal> {
    if observe_etcd(site, &[]).await.quorum {
        return Some(match backup {
            false => Refusal::of_cluster(
                "etcd has a quorum and every acknowledged write, so there is nothing to restore",
                "run `regent up` to repair the cluster",
            ),
            true => Refusal::of_cluster(
                "etcd has a quorum, and a restore would undo every write since the backup",
                "to bring back deleted objects, open the backup in a twin with `regent rehearse true --keep --from BACKUP \
                 --identity KEY`, and copy them as docs/runbooks/deleted-objects.md shows",
            ),
        });
    }
    OpenedBackup::refusal(&site.plan).filter(|_| backup)
}

/// curl's exit statuses for a member that is not ready: connection refused, an HTTP error, a timeout, or (the last
/// three) a connection that closes early.
const NOT_READY: [u32; 6] = [7, 22, 28, 52, 55, 56];

/// Queries a member's `/readyz` on its own node. Returns why it has, or may have, a quorum; a query that cannot be made
/// proves nothing. None for an unreachable node, which the user has asked to give up.
async fn sign_of_quorum(site: &Site, node: &NodeName) -> Option<String> {
    let command = session(site, node)
        .ok()?
        .script(etcd::ask_on_node("/readyz"));
    let timeout = ObserveTimeouts::of(&site.plan).node;
    let output = command.deadline(timeout).output().await.ok()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    match output.status {
        0 => Some(format!(
            "etcd on {node} has a quorum, but does not answer regent"
        )),
        status if NOT_READY.contains(&status) => None,
        _ => Some(format!(
            "etcd on {node} may have a quorum: checking that needs `curl` on the node and an `http://` address in etcd's --listen-metrics-urls ({})",
            stderr.lines().next().unwrap_or_default()
        )),
    }
}

/// Observes etcd before any data is given up. Even if no member answers regent, there may be a quorum for which regent
/// has no valid certificate.
async fn observe_before_giving_up(site: &Site, node: &NodeName) -> Result<Etcd, ReconcileError> {
    let etcd = observe_etcd(site, &[]).await;
    if etcd.members.is_some() {
        return Ok(etcd);
    }
    let members = site.plan.etcd_nodes();
    let signs = members.map(|other| sign_of_quorum(site, &other.name));
    match join_all(signs).await.into_iter().flatten().next() {
        Some(sign) => Err(left_unchanged_error(node, sign)),
        None => Ok(etcd),
    }
}

/// Stops a node whose member is given up, so that it cannot return with its old data. Its disk is kept.
///
/// Checks again first: the member must not answer, and a quorum must survive without it. Without a quorum, a node
/// that is not `lost` must have a sound database, or there must be a `backup`.
pub(crate) async fn set_aside(
    site: &Site,
    node: &NodeName,
    lost: &BTreeSet<NodeName>,
    backup: bool,
) -> Result<(), ReconcileError> {
    let etcd = observe_before_giving_up(site, node).await?;
    if etcd.progress(node).is_some() {
        return Err(left_unchanged_error(node, "its etcd member answers"));
    }
    if !etcd.quorum && !backup {
        require_survivor(site, node, lost).await?;
    }
    let member = etcd.member(planned(site, node)?);
    if let Some(Err(why)) = member
        .filter(|_| etcd.quorum)
        .map(|member| etcd.can_lose(member))
    {
        return Err(left_unchanged_error(node, why));
    }
    let kind = planned(site, node)?.kind();
    if kind.is_installed_by_regent() && !kind.is_recreatable() {
        set_member_aside(site, node).await?;
    } else if let Some(disk) = site.provider.set_aside(node).await? {
        site.events.note(format!(
            "{node}: a new node replaces it; its old disk is kept in {disk}"
        ));
    }
    site.lab.forget_fault(node, None)?;
    Ok(())
}

/// Fails unless a node other than `node` and the `lost` ones has a sound database.
async fn require_survivor(
    site: &Site,
    node: &NodeName,
    lost: &BTreeSet<NodeName>,
) -> Result<(), ReconcileError> {
    let mut why = "no other node has data that etcd could start from".to_owned();
    let others = site.plan.etcd_nodes().map(|other| &other.name);
    for other in others.filter(|other| *other != node && !lost.contains(*other)) {
        match check_database(site, other).await {
            Ok(Database::Sound(_)) => return Ok(()),
            Ok(database) => why += &format!("; {other}: {database}"),
            Err(error) => why += &format!("; {}", chain(&error)),
        }
    }
    Err(left_unchanged_error(node, why))
}

/// Stops the control plane of a node on a server, moves its etcd data aside and resets it, so that it can join again. Nothing
/// else on the server changes.
async fn set_member_aside(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let script = script_file!("../scripts/set-etcd-member-aside.sh").plain();
    let script = shell::with_prelude(&[KEEP], &script);
    let kept = session(site, node)?.script(script).deadline(MOVE_TIMEOUT);
    let kept = kept.run().await?;
    kubeadm::reset(site, node, kubeadm::Spare::Nothing).await?;
    site.events.note(format!(
        "{node}: the node joins again; its etcd data and /etc/kubernetes are kept in {}",
        kept.trim()
    ));
    Ok(())
}

/// Enough to move several gigabytes to another disk.
const MOVE_TIMEOUT: Duration = Duration::from_secs(300);

/// Turns the node's etcd data into a one-member cluster. Refuses if etcd has a quorum again, the node's database is
/// damaged, or another member has newer data.
pub(crate) async fn force_new_cluster(
    site: &Site,
    node: &NodeName,
) -> Result<Survivor, ReconcileError> {
    let etcd = observe_before_giving_up(site, node).await?;
    if etcd.quorum {
        return Err(left_unchanged_error(node, "etcd has a quorum again"));
    }
    // A running member may not have read its damaged pages yet.
    let on_disk = match check_database(site, node).await? {
        Database::Sound(revision) => revision,
        database => return Err(left_unchanged_error(node, database.to_string())),
    };
    // A member that started after the quorum was lost does not answer.
    let status = etcd.statuses.get(node);
    let revision = status.map_or(on_disk, |status| status.revision);
    let others = etcd.statuses.keys();
    for other in others.filter(|other| etcd.revision_of(other) > Some(revision)) {
        if !matches!(check_database(site, other).await, Ok(Database::Damaged(_))) {
            let why = format!("the etcd member on {other} has newer data");
            return Err(left_unchanged_error(node, why));
        }
    }
    let term = status.map_or(String::new(), |status| format!(" of term {}", status.term));
    site.events.note(format!(
        "restoring etcd from the data on {node}, revision {revision}{term}: writes acknowledged after that are lost. The old \
         data is kept there in /var/lib/regent/before-restore-…"
    ));
    // With an external etcd the API servers are on other nodes. They cannot refill their caches before the restore,
    // because etcd has no quorum.
    let servers = site.plan.control_plane().filter(|node| node.external_etcd);
    let sessions = servers.filter_map(|node| site.nodes.get(&node.name));
    join_all(sessions.map(|session| session.script(KILL_CONTROL_PLANE).run())).await;
    let restore = script_file!("../scripts/force-new-etcd-cluster.sh")
        .with_arguments(new_cluster_flags(revision));
    let script = shell::with_prelude(&[KEEP], &restore);
    let script = adopted::with_etcdutl(site, node, &script).await?;
    kubeadm::run_detached(site, node, "etcdutl snapshot restore", &script).await?;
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

    /// Otherwise workers miss all events after the older of two backups is restored last.
    #[test]
    fn a_later_restore_always_has_higher_revisions() {
        let (first, later) = (Timestamp::UNIX_EPOCH, Timestamp::UNIX_EPOCH + 1.hour());
        let restored = |at: Timestamp, revision: u64| revision + revision_bump(at, revision);
        let written = 3600 * 1000;
        let newest = restored(first, 70_000_000) + written;
        assert!(restored(later, 70_000_000) > newest);
        assert!(restored(later, 7) > newest);
        // A backup of the restored cluster.
        assert!(restored(later, newest) > newest);
        // The earlier restore used a clock that was ahead.
        assert!(restored(first, newest) > newest);
    }
}
