//! Carrying out what changes the place at which the API servers are reached.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddrV4;
use std::time::Duration;

use camino::Utf8DirEntry;

use crate::clients::kubernetes::{KubeadmSettings, Kubernetes, patiently, server};
use crate::config::layout::API_PORT;
use crate::file;
use crate::infra::node::sending;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::NodeRole;
use crate::plan::render::backup::{ETCD, pack};
use crate::plan::render::kubeadm::ASIDE;
use crate::reconcile::actions::load_balancer::NOTICED;
use crate::reconcile::actions::{endpoint_reachability, renew};
use crate::reconcile::lookup::{planned, session};
use crate::reconcile::observe::look_at_etcd;
use crate::reconcile::{ReconcileError, wait};

/// Between two questions to a load balancer.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// For [`ETCD`] where somebody else has set the node up: etcd's own program, in its container, which sees of the node's files only etcd's.
const CONTAINED: &str = r#"
etcdctl() {
    for container in $(ctr --namespace k8s.io containers list | awk '$2 ~ "/etcd:" { print $1 }'); do
        ! ctr --namespace k8s.io tasks exec --exec-id "regent-$$" "$container" etcdctl "$@" || return 0
    done
    return 1
}
"#;

/// After [`ETCD`]; `DIRECTORY` stands for where the snapshot is for a moment, `MEGABYTES` for the room that it needs: an etcd whose disk is full ends.
const SNAPSHOT: &str = "
mkdir -p DIRECTORY
[ $(df --output=avail --block-size=1M DIRECTORY | tail -n 1) -ge MEGABYTES ] || { echo 'a snapshot of etcd needs MEGABYTES MiB free in DIRECTORY' >&2; exit 1; }
snapshot=$(mktemp -d DIRECTORY/snapshot.XXXXXX)
trap 'rm -rf $snapshot' EXIT
etcd snapshot save $snapshot/etcd.db >/dev/null 2>$snapshot/log || { cat $snapshot/log >&2; exit 1; }
cat $snapshot/etcd.db
";

/// What etcd may need meanwhile, in MiB: two files of its log (`SegmentSizeBytes` in its `server/storage/wal`).
const FOR_THE_LOG: u64 = 128;

/// That script, for a database of so many bytes.
fn snapshot(directory: &str, size: u64) -> String {
    let room = (size >> 20) + FOR_THE_LOG;
    SNAPSHOT
        .replace("DIRECTORY", directory)
        .replace("MEGABYTES", &room.to_string())
}

/// Keeps what kubeadm made on a node in the lab's directory: `/etc/kubernetes` as a tar file and, of a control-plane node,
/// a snapshot of etcd beside it.
pub(in crate::reconcile) async fn save(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let keep = |name: String, content: Vec<u8>| {
        let directory = site.lab.paths().saved();
        let path = directory.join(name);
        let written = std::fs::create_dir_all(&directory)
            .and_then(|()| file::write_whole(&path, &content, 0o600));
        written.map_err(|source| ReconcileError::File { path, source })
    };
    let plan = planned(site, node)?;
    if plan.role == NodeRole::ControlPlane {
        let (program, directory) = match plan.adopted {
            true => (CONTAINED, "/var/lib/etcd"),
            false => ("", "/var/lib/regent"),
        };
        let etcd = look_at_etcd(site, &[]).await;
        let size = etcd.statuses.get(node).map_or(0, |status| status.size);
        let snapshot = snapshot(directory, size);
        let snapshot = session(site, node)?
            .script(format!("{program}{ETCD}{snapshot}"))
            .deadline(sending(size))
            .at_most(usize::MAX);
        keep(format!("{node}.db"), snapshot.run_bytes().await?)?;
    }
    // Last: it stands for all of it.
    let files = session(site, node)?.script(pack());
    keep(format!("{node}.tar"), files.run_bytes().await?)
}

/// The nodes of which everything is kept.
pub(in crate::reconcile) fn saved(site: &Site) -> BTreeSet<NodeName> {
    let entries = site.lab.paths().saved().read_dir_utf8();
    let entries = entries.into_iter().flatten().flatten();
    let node = |entry: Utf8DirEntry| entry.file_name().strip_suffix(".tar")?.parse().ok();
    entries.filter_map(node).collect()
}

/// Forgets what was kept: the cluster is back where it was.
pub(in crate::reconcile) fn forget_saved(site: &Site) -> Result<(), ReconcileError> {
    let path = site.lab.paths().saved();
    match std::fs::remove_dir_all(&path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(ReconcileError::File { path, source })
        }
        _ => Ok(()),
    }
}

/// Has the API server's certificate carry every planned name. It is made aside and moved over the old one: the running API
/// server takes it within half a second, and is never without one.
pub(in crate::reconcile) async fn certify(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let prepare = format!(
        "rm -rf {ASIDE}\nmkdir -m 700 -p {ASIDE}\nln -s /etc/kubernetes/pki/ca.crt /etc/kubernetes/pki/ca.key {ASIDE}\n"
    );
    session(site, node)?.script(prepare).run().await?;
    renew::certify(site, node).await
}

/// Nobody is sent to a load balancer of somebody else's that does not lead to the cluster.
async fn leads(site: &Site) -> Result<(), ReconcileError> {
    let plan = &site.plan;
    let through = Kubernetes::connect_through(&site.kubeconfig(), plan).await?;
    let leads = wait::until(NOTICED, ASK_AGAIN, async || {
        let ready = through.ready().await;
        ready.then_some(()).ok_or_else(String::new)
    });
    leads.await.map_err(|_| {
        let servers = plan.control_plane().map(|node| node.address.to_string());
        ReconcileError::Unbalanced {
            endpoint: plan.endpoint(),
            servers: servers.collect::<Vec<_>>().join(", "),
        }
    })
}

/// `follow KEY OLD NEW`: root's own kubeconfig may be a copy of the administrator's, and may have other clusters beside this one. It is
/// changed before that is: then the old value is known.
pub(in crate::reconcile) const FOLLOW: &str = r#"
follow() {
    [ -z "$2" ] || [ ! -s /root/.kube/config ] || sed -i --follow-symlinks "s|^\( *$1: \)$2\$|\1$3|" /root/.kube/config
}
"#;

/// On a control-plane node, before the administrator's kubeconfig changes, which has the old place. kubeadm before 1.33 had the kubelet of who joined
/// know that too; later ones have it know its own API server, `OWN`, unless a feature gate is off.
const OWN_SERVER: &str = r#"
named() { [ ! -s $1 ] || sed -n 's/^ *server: //p' $1; }
old=$(named admin.conf)
if [ -n "$old" ] && [ "$old" != OWN ] && [ "$(named kubelet.conf)" = "$old" ]; then
    sed -i 's#^\( *server: \).*#\1OWN#' kubelet.conf
    systemctl restart kubelet
fi
"#;

/// Has a node's kubeconfigs name the planned place, but for those of a control-plane node that are for its own API server.
/// A kubelet whose kubeconfig changes starts again; its pods do not.
pub(in crate::reconcile) async fn repoint(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    if site.plan.external_balancer() {
        leads(site).await?;
    }
    let plan = planned(site, node)?;
    endpoint_reachability::by_the_endpoint(site, plan).await?;
    let (first, files, then) = match plan.role {
        NodeRole::Worker => (String::new(), "kubelet.conf", "systemctl restart kubelet\n"),
        _ => {
            let own = format!("https://{}", SocketAddrV4::new(plan.address, API_PORT));
            let first = OWN_SERVER.replace("OWN", &own);
            (first, "super-admin.conf admin.conf", "")
        }
    };
    let server = server(&site.plan);
    // Of somebody else's servers each has its own way to look names up.
    let known = site.plan.called_host().map_or_else(String::new, |host| {
        format!("getent ahostsv4 {host} >/dev/null || {{ echo 'it does not know {host}' >&2; exit 1; }}\n")
    });
    let script = format!(
        "{known}{FOLLOW}cd /etc/kubernetes\n{first}for file in {files}; do\n[ -s $file ] || continue\n\
         follow server \"$(sed -n 's/^ *server: //p' $file)\" {server}\n\
         sed -i 's#^\\( *server: \\).*#\\1{server}#' $file\ndone\n{then}"
    );
    session(site, node)?.script(script).run().await?;
    Ok(())
}

/// Has the cluster's objects name the planned place. kubeadm's configuration comes last: where it is so, all of it is.
pub(in crate::reconcile) async fn announce(
    site: &Site,
    kubernetes: &Kubernetes,
) -> Result<(), ReconcileError> {
    let server = server(&site.plan);
    patiently(NOTICED, || kubernetes.point_to(&server)).await?;
    let place = KubeadmSettings::place(&site.plan)?;
    Ok(patiently(NOTICED, || kubernetes.tell(&place, &site.plan)).await?)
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
