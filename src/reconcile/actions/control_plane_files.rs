//! Copies files that a cluster's owner has put on its nodes to a node that joins.

use camino::Utf8Path;
use regent_clients::kubernetes::retry;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::config::ExtraArgs;
use regent_model::name::NodeName;
use regent_model::plan::Layout;

use crate::ReconcileError;
use crate::actions::control_plane;
use crate::lookup::{connect_api, run_script, session};
use crate::observe::state::kubeadm::{DERIVED, KEYS};

/// Copies the host files that the existing API servers read to a joining control-plane node. kubeadm configures the
/// flags and volumes, but does not copy the files. Files that the node has already are kept.
pub(crate) async fn copy_control_plane_files(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    // The flags still name these files after the last adopted node has left.
    let mut flags = site.plan.extra_args.api_server.values();
    if site.plan.adopted().next().is_none() && !flags.any(|value| value.starts_with('/')) {
        return Ok(());
    }
    let kubernetes = connect_api(site).await?;
    let mut paths = retry(|| kubernetes.read_by_servers()).await?;
    paths.extend(custom_pki_files(&site.plan.layout, &site.plan.extra_args));
    if paths.is_empty() {
        return Ok(());
    }
    let member = control_plane::working_control_plane_node(site).await?;
    // A link's target may be in a volume that no flag names.
    let linked = script_file!("../scripts/list-link-targets.sh").with_arguments(&paths);
    let linked = run_script(site, &member, linked).await?;
    paths.extend(extra_link_targets(&site.plan.layout, &linked, &paths));
    let relative = paths.iter().map(|path| path.trim_start_matches('/'));
    let pack = script_file!("../scripts/pack-host-paths.sh").with_arguments(relative);
    let packed = session(site, &member)?.script(pack).run_bytes().await?;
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

/// The custom files in kubeadm's PKI directory that flags name. The control plane sees that directory without an extra
/// volume. kubeadm's own files stay on their nodes.
pub(crate) fn custom_pki_files(layout: &Layout, flags: &ExtraArgs) -> Vec<String> {
    let flags = flags
        .api_server
        .values()
        .chain(flags.controller_manager.values());
    flags
        .filter(|value| is_custom_pki_file(layout, value))
        .cloned()
        .collect()
}

fn is_custom_pki_file(layout: &Layout, path: &str) -> bool {
    let file = layout.pki_name(path.as_ref()).filter(|file| file != "pki/");
    file.is_some_and(|file| !KEYS.contains(&&*file) && !DERIVED.contains(&&*file))
}

/// The link targets that are neither `copied` anyway nor specific to each node.
fn extra_link_targets(layout: &Layout, linked: &str, copied: &[String]) -> Vec<String> {
    let files = linked.lines().map(Utf8Path::new);
    files
        .filter(|file| !copied.iter().any(|path| file.starts_with(path)))
        .filter(|file| {
            !layout.is_kubeadm_credential(file) || is_custom_pki_file(layout, file.as_str())
        })
        .map(ToString::to_string)
        .collect()
}

/// Packs containerd's settings for mirrors and private registries, with their certificates, if there are any.
const PACK_REGISTRIES: &str =
    "[ ! -d /etc/containerd/certs.d ] || tar -C /etc/containerd -chf - certs.d";

/// Copies containerd's settings for mirrors and private registries from a joined node.
pub(crate) async fn copy_registry_settings(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    if !site.plan.may_be_adopted() {
        return Ok(());
    }
    let member = control_plane::working_control_plane_node(site).await?;
    let pack = session(site, &member)?.script(PACK_REGISTRIES);
    let packed = pack.run_bytes().await?;
    if packed.is_empty() {
        return Ok(());
    }
    // containerd reads them on every pull, so it needs no restart.
    let take = session(site, node)?.command(["tar", "-C", "/etc/containerd", "-xf", "-"]);
    take.stdin(packed).run().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without these files the API server of a joining node does not start.
    #[test]
    fn custom_pki_files_are_copied_and_those_of_kubeadm_are_not() {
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
        let copied = custom_pki_files(&Layout::default(), &flags);
        assert_eq!(copied, ["/etc/kubernetes/pki/oidc-ca.crt"]);
    }

    #[test]
    fn a_link_target_is_copied_unless_each_node_has_its_own() {
        let linked = "/srv/enc/v2.yaml\n/srv/enc.old/key\n/etc/kubernetes/pki/enc.yaml\n/etc/kubernetes/pki/apiserver.key\n/etc/kubernetes/kubelet.conf";
        let targets = extra_link_targets(&Layout::default(), linked, &["/srv/enc".to_owned()]);
        assert_eq!(
            targets,
            ["/srv/enc.old/key", "/etc/kubernetes/pki/enc.yaml"]
        );
    }
}
