//! Protects etcd's data on a node's disk. No empty cluster may replace lost data, and data is deleted only if the other
//! members have at least as much.

use regent_clients::etcd::peer_url;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};

use crate::ReconcileError;
use crate::actions::etcd_damage::check_database;
use crate::lookup::left_unchanged_error;
use crate::observe::state::Etcd;

/// The etcd flag for a member of an existing cluster.
pub(crate) const EXISTING: &str = "--initial-cluster-state=existing";

/// The script that creates a node's data for a new cluster of these `members`, with a temporary etcd that no client can reach.
///
/// The static pod comes afterwards and has [`EXISTING`] from the start. With kubeadm's own manifest, etcd bootstraps a
/// cluster whenever it finds no data. That empty cluster would have the lost one's IDs, which derive from name and
/// address, and so would take its place. With the flag, etcd exits instead (`bootstrapCluster` in its
/// `server/etcdserver/bootstrap.go`).
pub(crate) fn bootstrap<'a>(
    plan: &Plan,
    node: &NodePlan,
    members: impl IntoIterator<Item = &'a NodePlan>,
) -> String {
    // The token only feeds the IDs, so it may differ from the configured one in its punctuation.
    let token = plan.extra_args.etcd.get("initial-cluster-token");
    let token = token.map_or("etcd-cluster".to_owned(), |token| {
        token.replace(|letter: char| !letter.is_alphanumeric(), "-")
    });
    let members = members
        .into_iter()
        .map(|it| format!("{}={}", it.name, peer_url(it.address)));
    let own = [node.name.to_string(), peer_url(node.address), token];
    script_file!("../scripts/bootstrap-etcd-data.sh").with_arguments(own.into_iter().chain(members))
}

/// The script that removes an etcd static pod without [`EXISTING`]. It must run in `/etc/kubernetes`.
pub(crate) fn remove_bootstrapping_pod() -> String {
    script_file!("../scripts/remove-bootstrapping-etcd-pod.sh").with_arguments([EXISTING])
}

/// Shell text that moves etcd data without a write-ahead log to `/var/lib/regent`.
pub(crate) const WITHOUT_LOG: &str = concat!(
    "\n",
    include_str!("../scripts/archive-etcd-data-without-wal.sh")
);

/// Refuses to delete a former member's data if it is newer than the other members'. They may have started over as a new
/// cluster.
pub(crate) async fn check_superseded(
    site: &Site,
    node: &NodeName,
    others: &Etcd,
) -> Result<(), ReconcileError> {
    let own = check_database(site, node).await?.revision();
    superseded(own, others).map_err(|why| left_unchanged_error(node, why))
}

/// Checks that the other members have at least revision `own`. The error says why the data must be kept.
fn superseded(own: Option<u64>, others: &Etcd) -> Result<(), String> {
    let theirs = others.revision().unwrap_or_default();
    match own {
        Some(own) if own > theirs => Err(format!(
            "its etcd data is at revision {own}, but the other members only have data up to {theirs}; if you do not need it, \
             run `kubeadm reset` on the node to delete it"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::superseded;
    use crate::fixture::assert_contains;
    use crate::planner::after_up;

    #[test]
    fn data_that_is_newer_than_the_other_members_is_kept() {
        let plan = planned(|_| {});
        let mut etcd = after_up(&plan).etcd;
        for (revision, status) in (7..).zip(etcd.statuses.values_mut()) {
            status.revision = revision;
        }
        assert_eq!(superseded(None, &etcd), Ok(()));
        assert_eq!(superseded(Some(9), &etcd), Ok(()));
        let why = superseded(Some(10), &etcd).unwrap_err();
        assert_contains(&why, "revision 10");
        assert_contains(&why, "up to 9");
        // Members of another cluster do not count.
        etcd.statuses
            .values_mut()
            .for_each(|status| status.cluster = 666);
        superseded(Some(1), &etcd).unwrap_err();
    }
}
