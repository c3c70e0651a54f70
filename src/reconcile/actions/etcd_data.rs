//! etcd's data on a node's disk: no other cluster takes its place when it is lost, and it goes only where the others have as much.

use std::time::Duration;

use crate::clients::etcd::peer_url;
use crate::event::chain;
use crate::infra::node::NodeError;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, Plan};
use crate::reconcile::ReconcileError;
use crate::reconcile::lookup::{kept, session};
use crate::reconcile::observe::state::Etcd;
use crate::reconcile::operations::adopted;

/// What etcd is told whose cluster exists.
pub(in crate::reconcile) const EXISTING: &str = "--initial-cluster-state=existing";

/// Makes the data of a new cluster whose only member is this node, by an etcd that runs for a moment and that nobody can reach. Its static pod
/// comes afterwards, and says [`EXISTING`] from the first. As kubeadm would write it, etcd founds a cluster wherever it finds no data, and with the
/// identifiers of the lost one, since these are made of its name and address: an empty one would take that one's place. With this flag etcd ends
/// where it finds none (`bootstrapCluster` in its `server/etcdserver/bootstrap.go`).
///
/// etcd's log is whole when it says that it is ready. One command, without single quotes, for [`kubeadm`](crate::reconcile::kubeadm).
pub(in crate::reconcile) fn found(plan: &Plan, node: &NodePlan) -> String {
    let (name, peer) = (&node.name, peer_url(node.address));
    // Nothing but the identifiers is made of it, so what a shell would mind is left out.
    let token = plan.extra_args.etcd.get("initial-cluster-token");
    let token = token.map_or("etcd-cluster".to_owned(), |token| {
        token.replace(|letter: char| !letter.is_alphanumeric(), "-")
    });
    format!(
        r#"(
cd /run/regent
log=/var/log/regent/etcd.log turns=1200
: >$log
install -d -m 700 /var/lib/etcd
etcd --name {name} --data-dir /var/lib/etcd --initial-cluster-token={token} --heartbeat-interval 10 --election-timeout 100 \
    --initial-cluster {name}={peer} --initial-advertise-peer-urls {peer} \
    --listen-peer-urls unix://peers:0 --listen-client-urls unix://clients:0 --advertise-client-urls unix://clients:0 >$log 2>&1 &
until grep -q "ready to serve client requests" $log; do
    kill -0 $! && [ $turns -gt 0 ] || {{ echo "etcd has not founded its cluster:"; tail -n 5 $log; exit 1; }}
    turns=$((turns - 1))
    sleep 0.1
done
kill $!
wait)"#
    )
}

/// Takes away a static pod that would have etcd found a cluster: kubeadm then writes another. In `/etc/kubernetes`, under
/// `sh -eu`.
pub(in crate::reconcile) fn unfounded() -> String {
    format!(
        r#"
if [ -e manifests/etcd.yaml ] && ! grep -q -e {EXISTING} manifests/etcd.yaml; then
    old=$(pgrep -x --ns $$ --nslist net etcd || true)
    rm -f manifests/etcd.yaml
    turns=100
    while kill -0 $old 2>/dev/null && [ $turns -gt 0 ]; do
        turns=$((turns - 1))
        sleep 0.1
    done
fi
"#
    )
}

/// Who removes a member and its data, as `kubeadm reset` does, may see etcd start once more before its static pod is gone: it leaves a
/// database without a log, and `kubeadm join` refuses a directory that is not empty. No etcd starts from that, but of a damaged one
/// it may be all that is left: it is kept.
pub(in crate::reconcile) const WITHOUT_LOG: &str = r#"
member=/var/lib/etcd/member
if [ -e $member ] && ! ls $member/wal/*.wal >/dev/null 2>&1; then
    mkdir -p /var/lib/regent
    mv $member "$(mktemp -d "/var/lib/regent/etcd-without-log-$(date -u -Idate)-XXXXXX")"
fi
"#;

/// Prints up to which revision the data goes; nothing where there is none, or what no etcd would start from. An etcd that runs has its
/// database locked.
const REVISION: &str = r#"
db=/var/lib/etcd/member/snap/db
[ -s $db ] || exit 0
# Below, its failure means that there is no data worth keeping.
command -v etcdutl >/dev/null || { echo "there is no etcdutl to read it with" >&2; exit 1; }
mkdir -p /var/lib/regent
copy=$(mktemp -d /var/lib/regent/data.XXXXXX)
trap 'rm -rf $copy' EXIT
cp $db $copy/db
etcdutl snapshot status $copy/db -w json 2>/dev/null | sed -n 's/.*"revision":\([0-9]*\).*/\1/p'
"#;

/// A copy of several gigabytes, on a slow disk.
const READ: Duration = Duration::from_secs(300);

/// Reads from the disk of a node up to which revision its data goes; none where there is nothing that etcd would start from.
pub(in crate::reconcile) async fn revision(
    site: &Site,
    node: &NodeName,
) -> Result<Option<u64>, ReconcileError> {
    let script = adopted::with_etcdutl(site, node, REVISION).await?;
    let read = session(site, node)?.script(script).deadline(READ).run();
    let text = read.await.map_err(|error| match error {
        NodeError::Unreachable { .. } | NodeError::ConnectDeadline { .. } => error.into(),
        _ => {
            let why = chain(&error);
            kept(node, format!("what etcd has there cannot be read: {why}"))
        }
    })?;
    Ok(text.trim().parse().ok())
}

/// Looks at the disk of a node whose data is to go, which nobody counts any more. It stays if it goes further than what the others
/// have: who does not count it may have begun anew.
pub(in crate::reconcile) async fn is_outdone(
    site: &Site,
    node: &NodeName,
    others: &Etcd,
) -> Result<(), ReconcileError> {
    let own = revision(site, node).await?;
    outdone(own, others).map_err(|why| kept(node, why))
}

/// Whether the others have as much as data up to a revision; why the data stays.
fn outdone(own: Option<u64>, others: &Etcd) -> Result<(), String> {
    let theirs = others.revision().unwrap_or_default();
    match own {
        Some(own) if own > theirs => Err(format!(
            "its etcd data goes up to revision {own}, and what the other members have only up to {theirs}; if it is of no use, \
             `kubeadm reset` on the node removes it"
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::outdone;
    use crate::plan::derive::tests::planned;
    use crate::reconcile::planner::after_up;

    #[test]
    fn data_that_goes_further_than_the_others_stays() {
        let plan = planned(|_| {});
        let mut etcd = after_up(&plan).etcd;
        for (revision, status) in (7..).zip(etcd.statuses.values_mut()) {
            status.revision = revision;
        }
        assert_eq!(outdone(None, &etcd), Ok(()));
        assert_eq!(outdone(Some(9), &etcd), Ok(()));
        let why = outdone(Some(10), &etcd).unwrap_err();
        assert!(
            why.contains("revision 10") && why.contains("up to 9"),
            "{why}"
        );
        // One of another cluster does not stand for them.
        etcd.statuses
            .values_mut()
            .for_each(|status| status.cluster = 666);
        outdone(Some(1), &etcd).unwrap_err();
    }
}
