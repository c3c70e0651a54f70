//! The actions that move a cluster to another control plane endpoint.

use std::collections::BTreeSet;
use std::io::Read;
use std::time::Duration;

use camino::Utf8DirEntry;
use regent_clients::kubernetes::{API_RETRY_TIMEOUT, KubeadmSettings, Kubernetes, retry, server};
use regent_infra::node::{script_file, transfer_deadline};
use regent_infra::site::Site;
use regent_model::file;
use regent_model::name::NodeName;
use regent_model::plan::NodeRole;
use regent_model::plan::render::backup::{etcd_for, pack_for};
use regent_model::plan::render::kubeadm::ASIDE;
use regent_model::wait;

use crate::ReconcileError;
use crate::actions::{endpoint_reachability, renew, shell};
use crate::lookup::{planned, run_script, session};
use crate::observe::observe_etcd;
use crate::spooled::Spooled;

/// The pause between two requests to a load balancer.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The space that etcd may need during a snapshot: two WAL segments (`SegmentSizeBytes` in its `server/storage/wal`).
const WAL_RESERVE_MIB: u64 = 128;

/// The script that prints a snapshot of a database of `size` bytes. It needs [`etcd_for`], and stores the file in `directory`
/// meanwhile.
fn snapshot(directory: &str, size: u64) -> String {
    let needed = (size >> 20) + WAL_RESERVE_MIB;
    script_file!("../scripts/print-etcd-snapshot.sh")
        .with_arguments([directory, &needed.to_string()])
}

/// Saves a node's `/etc/kubernetes` as a tar file in the lab's directory, and for a control-plane node an etcd snapshot
/// too.
pub(crate) async fn save(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let keep = |name: String, content: &mut dyn Read| {
        let directory = site.lab.paths().saved();
        let path = directory.join(name);
        let written = std::fs::create_dir_all(&directory)
            .and_then(|()| file::copy_whole(&path, content, 0o600));
        written.map_err(|source| ReconcileError::File { path, source })
    };
    let (plan, layout) = (planned(site, node)?, &site.plan.layout);
    if plan.has_member() {
        let (etcdctl, directory) = match plan.kind().has_regent_image() {
            true => ("", "/var/lib/regent"),
            false => (
                script_file!("../scripts/etcdctl-in-container.sh").text,
                layout.etcd_data_dir.as_str(),
            ),
        };
        let etcd = observe_etcd(site, &[]).await;
        let size = etcd.statuses.get(node).map_or(0, |status| status.size);
        let snapshot = snapshot(directory, size);
        let snapshot = session(site, node)?
            .script(shell::with_prelude(
                &[etcdctl, &etcd_for(layout)],
                &snapshot,
            ))
            .deadline(transfer_deadline(size));
        let snapshot = Spooled::output_of(snapshot).await?;
        keep(format!("{node}.db"), &mut snapshot.reader())?;
    }
    // The tar file is written last, so its presence means that the node is completely saved.
    let files = session(site, node)?.script(pack_for(layout));
    let files = files.run_bytes().await?;
    keep(format!("{node}.tar"), &mut files.as_slice())
}

/// The nodes that [`save`] has completed.
pub(crate) fn saved(site: &Site) -> BTreeSet<NodeName> {
    let entries = site.lab.paths().saved().read_dir_utf8();
    let entries = entries.into_iter().flatten().flatten();
    let node = |entry: Utf8DirEntry| entry.file_name().strip_suffix(".tar")?.parse().ok();
    entries.filter_map(node).collect()
}

/// Reissues the API server's certificate with every planned name. The new files are moved over the old ones, so the
/// running API server always has a certificate. It loads the new one within half a second.
pub(crate) async fn certify(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let prepare = script_file!("../scripts/prepare-staging-pki.sh").with_arguments([ASIDE]);
    run_script(site, node, prepare).await?;
    renew::certify(site, node).await
}

/// Fails unless the cluster's API is ready through the external load balancer.
async fn check_external_balancer(site: &Site) -> Result<(), ReconcileError> {
    let plan = &site.plan;
    let through = Kubernetes::connect_through(&site.kubeconfig(), plan).await?;
    let ready = wait::until(API_RETRY_TIMEOUT, RETRY_INTERVAL, async || {
        through.ready().await.then_some(()).ok_or(())
    });
    ready.await.map_err(|_| {
        let servers = plan
            .control_plane()
            .map(|node| plan.api_server(node).to_string());
        ReconcileError::Unbalanced {
            endpoint: plan.endpoint(),
            servers: servers.collect::<Vec<_>>().join(", "),
        }
    })
}

/// Shell text that defines `follow KEY OLD NEW`, which updates a value in root's own kubeconfig.
pub(crate) const FOLLOW: &str = concat!("\n", include_str!("../scripts/follow-root-kubeconfig.sh"));

/// Points a node's kubeconfigs at the planned endpoint, except those that use a control-plane node's own API server.
/// kubelet restarts if its kubeconfig changes; its pods keep running.
pub(crate) async fn repoint(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    if site.plan.external_balancer() {
        check_external_balancer(site).await?;
    }
    let plan = planned(site, node)?;
    endpoint_reachability::check_reaches_endpoint(site, plan).await?;
    let own_server = match plan.role {
        NodeRole::Worker => String::new(),
        _ => format!("https://{}", site.plan.api_server(plan)),
    };
    let host = site.plan.called_host().unwrap_or_default();
    let repoint = script_file!("../scripts/repoint-kubeconfigs.sh").with_arguments([
        &server(&site.plan),
        host,
        &own_server,
    ]);
    let script = shell::with_prelude(&[FOLLOW], &repoint);
    run_script(site, node, script).await?;
    Ok(())
}

/// Writes the planned endpoint into the cluster's objects. `kubeadm-config` is updated last, so it shows that all are
/// done.
pub(crate) async fn announce(site: &Site, kubernetes: &Kubernetes) -> Result<(), ReconcileError> {
    let server = server(&site.plan);
    retry(|| kubernetes.point_to(&server)).await?;
    let place = KubeadmSettings::place(&site.plan)?;
    Ok(retry(|| kubernetes.write_kubeadm_settings(&place, &site.plan)).await?)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn no_snapshot_fills_the_disk_of_the_only_member() {
        let scratch = tempfile::tempdir().unwrap();
        for (size, saved) in [(1, "data\n"), (u64::MAX, "")] {
            let script = snapshot(scratch.path().to_str().unwrap(), size);
            let script = format!("etcd() {{ echo data >$3; }}\n{script}");
            let ran = Command::new("sh").args(["-euc", &script]).output().unwrap();
            assert_eq!(ran.stdout, saved.as_bytes(), "{ran:?}");
            assert_eq!(ran.status.success(), !saved.is_empty());
        }
    }
}
