//! Restores etcd from a backup when no node has its data.

use regent_clients::etcd::peer_url;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::name::NodeName;

use crate::ReconcileError;
use crate::actions::etcd_data::WITHOUT_LOG;
use crate::actions::force_new_cluster::{KEEP, Survivor, new_cluster_flags};
use crate::actions::{control_plane, kubeadm, shell};
use crate::lookup::{left_unchanged_error, planned, session};
use crate::observe::observe_etcd;
use crate::operations::adopted;
use crate::operations::backup::OpenedBackup;

/// Where the snapshot is stored on the node until it is restored.
const SNAPSHOT: &str = "/var/lib/regent/restore.db";

/// Copies the cluster's keys to a node and restores the backup there as a one-member etcd. `Action::Restore` then
/// recreates kubeadm's other files. Checks again first: every control-plane node must confirm that it has no etcd data.
pub(crate) async fn recover(
    site: &Site,
    node: &NodeName,
    backup: &OpenedBackup,
) -> Result<Survivor, ReconcileError> {
    if observe_etcd(site, &[]).await.members.is_some() {
        return Err(left_unchanged_error(
            node,
            "an etcd member answers, so the backup is not restored",
        ));
    }
    if kubeadm::has_data(site, node).await? {
        return Err(left_unchanged_error(
            node,
            "it has etcd data, so the backup is not restored",
        ));
    }
    control_plane::refuse_second_cluster(site, node).await?;
    let peer = peer_url(planned(site, node)?.address);
    let session = session(site, node)?;
    backup.snapshot.send(session, SNAPSHOT.into()).await?;
    session.push(&backup.keys).await?;
    let flags = new_cluster_flags(backup.about.revision);
    let arguments = [SNAPSHOT.to_owned(), node.to_string(), peer]
        .into_iter()
        .chain(flags);
    let restore = script_file!("../scripts/restore-etcd-snapshot.sh").with_arguments(arguments);
    let script = shell::with_prelude(&[KEEP, WITHOUT_LOG], &restore);
    let script = adopted::with_etcdutl(site, node, &script).await?;
    kubeadm::run_detached(site, node, "etcdutl snapshot restore", &script).await?;
    Ok(Survivor {
        node: backup.about.node.clone(),
        revision: backup.about.revision,
        term: None,
    })
}
