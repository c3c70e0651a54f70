//! Files that a cluster's owner has put on its nodes, and that one which joins needs too.

use camino::Utf8Path;

use crate::clients::kubernetes::{Kubernetes, patiently};
use crate::config::ExtraArgs;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::is_kubeadms;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane;
use crate::reconcile::actions::load_balancer::NOTICED;
use crate::reconcile::lookup::session;
use crate::reconcile::observe::state::kubeadm::{DERIVED, KEYS};

/// Prints the files that links in the directories among its arguments name, a line each: they may be in a volume that no flag speaks of.
const LINKED: &str = r#"find -H "$@" -mindepth 1 -type l | while IFS= read -r link; do
    to=$(readlink "$link")
    case $to in /*) ;; *) to=${link%/*}/$to ;; esac
    to=$(realpath --canonicalize-missing --no-symlinks "$to")
    [ ! -f "$to" ] || printf '%s\n' "$to"
done"#;

/// Packs each of its arguments, an archive after the other, as a mount shows it: a link is followed, those in a directory are not.
const PACK: &str = r#"set -e; cd /
for path; do
    if [ -d "$path" ]; then tar -cf - -- "$path/."; else tar -chf - -- "$path"; fi
done"#;

/// Has a control-plane node that joins somebody's cluster have what the API servers there read of their nodes' disks: kubeadm tells them to,
/// and does not bring it. What the node has already stays.
pub(in crate::reconcile) async fn bring_what_servers_read(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    // What they read outlives the node that somebody has set up.
    let mut flags = site.plan.extra_args.api_server.values();
    if site.plan.adopted().next().is_none() && !flags.any(|value| value.starts_with('/')) {
        return Ok(());
    }
    let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
    let mut paths = patiently(NOTICED, || kubernetes.read_by_servers()).await?;
    paths.extend(beside_certificates(&site.plan.extra_args));
    if paths.is_empty() {
        return Ok(());
    }
    let member = control_plane::member(site).await?;
    let linked = ["sh", "-c", LINKED, "-"].into_iter();
    let linked = linked.chain(paths.iter().map(String::as_str));
    let linked = session(site, &member)?.command(linked).run().await?;
    paths.extend(further(&linked, &paths));
    let pack = ["sh", "-c", PACK, "-"].into_iter();
    let pack = pack.chain(paths.iter().map(|path| path.trim_start_matches('/')));
    let packed = session(site, &member)?.command(pack).run_bytes().await?;
    let unpack = [
        "tar",
        "-C",
        "/",
        "--skip-old-files",
        "--ignore-zeros",
        "-xf",
        "-",
    ];
    session(site, node)?
        .command(unpack)
        .stdin(packed)
        .run()
        .await?;
    Ok(())
}

/// Files that flags name beside kubeadm's certificates, a directory that servers see without a volume of its own. kubeadm's stay on their nodes.
pub(in crate::reconcile) fn beside_certificates(flags: &ExtraArgs) -> impl Iterator<Item = String> {
    let flags = flags
        .api_server
        .values()
        .chain(flags.controller_manager.values());
    flags.filter(|value| is_beside_certificates(value)).cloned()
}

fn is_beside_certificates(path: &str) -> bool {
    let file = path.strip_prefix("/etc/kubernetes/");
    let file = file.filter(|file| file.starts_with("pki/"));
    file.is_some_and(|file| !KEYS.contains(&file) && !DERIVED.contains(&file))
}

/// Those of the [`LINKED`] files that are not `brought` anyway, nor each node's own.
fn further(linked: &str, brought: &[String]) -> Vec<String> {
    let files = linked.lines().map(Utf8Path::new);
    files
        .filter(|file| !brought.iter().any(|path| file.starts_with(path)))
        .filter(|file| !is_kubeadms(file) || is_beside_certificates(file.as_str()))
        .map(ToString::to_string)
        .collect()
}

/// Packs what a node's containerd is told of mirrors and private registries, if it is, with the certificates beside it.
const PACK_REGISTRIES: &str =
    "[ ! -d /etc/containerd/certs.d ] || tar -C /etc/containerd -chf - certs.d";

/// Has a node's containerd know the mirrors and private registries that a member's does.
pub(in crate::reconcile) async fn bring_registries(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    if !site.plan.may_be_somebodys() {
        return Ok(());
    }
    let member = control_plane::member(site).await?;
    let pack = session(site, &member)?.script(PACK_REGISTRIES);
    let packed = pack.run_bytes().await?;
    if packed.is_empty() {
        return Ok(());
    }
    // It reads them each time that it pulls.
    let take = session(site, node)?.command(["tar", "-C", "/etc/containerd", "-xf", "-"]);
    take.stdin(packed).run().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Who joined had an API server that did not start for want of them.
    #[test]
    fn files_beside_certificates_are_brought_and_those_of_kubeadm_are_not() {
        let flag = |name: &str, file: &str| (name.to_owned(), file.to_owned());
        let flags = ExtraArgs {
            api_server: [
                flag("audit-log-path", "/var/log/audit.log"),
                flag(
                    "etcd-certfile",
                    "/etc/kubernetes/pki/apiserver-etcd-client.crt",
                ),
                flag(
                    "kubelet-certificate-authority",
                    "/etc/kubernetes/pki/ca.crt",
                ),
                flag("oidc-ca-file", "/etc/kubernetes/pki/oidc-ca.crt"),
                flag("v", "2"),
            ]
            .into(),
            ..ExtraArgs::default()
        };
        let brought: Vec<_> = beside_certificates(&flags).collect();
        assert_eq!(brought, ["/etc/kubernetes/pki/oidc-ca.crt"]);
    }

    #[test]
    fn a_link_brings_its_file_unless_each_node_has_its_own() {
        let linked = "/srv/enc/v2.yaml\n/srv/enc.old/key\n/etc/kubernetes/pki/enc.yaml\n/etc/kubernetes/pki/apiserver.key\n/etc/kubernetes/kubelet.conf";
        let further = further(linked, &["/srv/enc".to_owned()]);
        assert_eq!(
            further,
            ["/srv/enc.old/key", "/etc/kubernetes/pki/enc.yaml"]
        );
    }
}
