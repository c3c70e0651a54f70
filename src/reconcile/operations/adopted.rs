//! Adopted nodes: adoption itself, the changes that they rule out, and the binaries that regent lends them.

use std::net::SocketAddrV4;

use regent_clients::kubernetes::{NodeStatus, client_certificate_has_expired, retry, trusted_ca};
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::plan::{ImageArchive, NodePlan, Plan};

use crate::actions::control_plane::is_foreign;
use crate::actions::endpoint_reachability::TRIES;
use crate::actions::{control_plane, in_place, node_settings};
use crate::lookup::{connect_api, planned_or_leaving, run_script, session};
use crate::{Preview, ReconcileError, ReconcileProgress, Refusal, preview};

/// The directory for binaries that regent lends a node during a backup, a restore or an upgrade. `/run` may be mounted
/// `noexec`.
pub(crate) const LENT: &str = "/var/lib/regent/lent";

/// Copies statically linked binaries from the lab's image into [`LENT`] on a node. The caller removes them.
pub(crate) async fn lend_binaries(
    site: &Site,
    node: &NodeName,
    programs: &[&str],
) -> Result<(), ReconcileError> {
    let none = || {
        ReconcileError::Mismatch(
            "no node image is recorded yet; run `regent up` to build it".to_owned(),
        )
    };
    let image = site.lab.record().image.ok_or_else(none)?;
    for name in programs {
        in_place::copy_binary_to_node(site, &image, node, name, &format!("{LENT}/{name}")).await?;
    }
    Ok(())
}

/// Makes `etcdutl` available to a script. A host node borrows it until the script exits.
pub(crate) async fn with_etcdutl(
    site: &Site,
    node: &NodeName,
    script: &str,
) -> Result<String, ReconcileError> {
    if planned_or_leaving(site, node)?.kind().has_regent_image() {
        return Ok(script.to_owned());
    }
    lend_binaries(site, node, &["etcdutl"]).await?;
    Ok(format!(
        "trap \"rm -rf {LENT}\" EXIT\nPATH={LENT}:$PATH\n(\n{script})\n"
    ))
}

/// The refusal to recreate an adopted node.
pub(crate) fn not_recreatable(node: &NodePlan) -> Refusal {
    let NodePlan { name, address, .. } = node;
    let problem = format!(
        "this is an adopted node on {address}, and regent recreates only nodes that it created"
    );
    let fix = format!(
        "replace it in two steps, with no other change to cluster.yaml: remove `{name}` from `adopted` and run \
         `regent up`, then add {address} to `machines` and run `regent up`"
    );
    Refusal::on(name, problem, fix)
}

/// Refuses a plan that would put another node on an adopted node's server.
pub(crate) fn refusal(now: &Plan, wanted: &Plan) -> Option<Refusal> {
    let taken = |node: &NodePlan| {
        let mut adopted = now.adopted();
        let other = adopted.find(|old| old.address == node.address && old.name != node.name);
        Some((node.name.clone(), other?))
    };
    let (name, adopted) = wanted.nodes.iter().find_map(taken)?;
    let (old, address) = (&adopted.name, adopted.address);
    let problem =
        format!("its server {address} is the adopted node {old}, which is in the cluster");
    let fix = format!(
        "first remove `{old}` from `adopted` and run `regent up`, with {address} nowhere else in cluster.yaml; \
         then add {address} for the new node"
    );
    Some(Refusal::on(&name, problem, fix))
}

/// Records an existing cluster and its admin kubeconfig in the lab, and returns what `up` would do. Changes no node.
///
/// # Errors
/// When no control-plane node answers, or the lab's directory cannot be written.
pub async fn adopt(site: &Site) -> Result<Preview, ReconcileError> {
    // Any node's admin.conf may be missing or expired. `up` renews an expired one.
    let (mut found, mut lacking) = (None, None);
    for node in site.plan.control_plane() {
        match session(site, &node.name)?.read(control_plane::ADMIN).await {
            Ok(text) if client_certificate_has_expired(&text) => found = Some((&node.name, text)),
            Ok(text)
                if control_plane::kubeconfig_for_this_machine(site, &node.name, &text).is_ok() =>
            {
                found = Some((&node.name, text));
                break;
            }
            other => lacking = other.err().or(lacking),
        }
    }
    let none = || ReconcileError::Mismatch("no control-plane node has a kubeconfig".to_owned());
    let (node, text) = found.ok_or_else(|| lacking.map_or_else(none, Into::into))?;
    control_plane::keep_kubeconfig(site, node, &text)?;
    site.lab.record_final_plan(&site.plan)?;
    preview(site, &site.plan, ReconcileProgress::default()).await
}

/// Fails if an etcd member without a Node listens at its `peer` URL within ten tries: it may be joining, or be meant to
/// have no Node. The check runs on another member's node, because a firewall may admit only members.
pub(crate) async fn check_gone(
    site: &Site,
    member: &NodeName,
    peer: &str,
) -> Result<(), ReconcileError> {
    let refused = |does: &str, fix: &str| {
        let problem = format!("the cluster has no such Node, but its etcd member {does} at {peer}");
        let fix = format!("nothing was removed; {fix}");
        ReconcileError::refused_on(member, problem, fix)
    };
    // A host name that does not resolve would look like a dead member.
    let place = peer
        .split_once("://")
        .and_then(|(_, place)| place.parse::<SocketAddrV4>().ok());
    let place = place.ok_or_else(|| {
        refused(
            "may still run",
            "if the member is permanently lost, remove it with `etcdctl member remove`",
        )
    })?;
    let script = format!("place={}/{}{TRIES}", place.ip(), place.port());
    let from = control_plane::working_control_plane_node(site).await?;
    match run_script(site, &from, script).await?.contains("closed") {
        true => Ok(()),
        false => Err(refused(
            "still listens",
            "run `kubeadm reset` on that server to remove the member, or start its kubelet to bring the Node back",
        )),
    }
}

/// True if a host node now has another cluster's CA. regent must not touch such a node.
pub(crate) async fn is_elsewhere(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    if !node.kind().is_host() {
        return Ok(false);
    }
    let path = site.plan.layout.ca();
    let read = session(site, &node.name)?.script(format!("[ ! -e {path} ] || cat {path}"));
    let ca = read.run_bytes().await?;
    Ok(!ca.is_empty() && is_foreign(trusted_ca(&site.kubeconfig()).as_deref(), &ca))
}

/// Finishes the restore of a backup on servers. A new node inherits the settings of the control-plane Nodes that are in
/// the backup but not in the plan. Every Node that [cannot return](cannot_return) is deleted, so that its pods can run elsewhere.
pub(crate) async fn finish_restore(site: &Site) -> Result<(), ReconcileError> {
    let first = control_plane::working_control_plane_node(site).await?;
    spare_proxy(site, &first).await?;
    let kubernetes = connect_api(site).await?;
    let mut gone = retry(|| kubernetes.nodes()).await?;
    gone.retain(|node| cannot_return(&site.plan, node));
    if gone.iter().any(|node| node.control_plane) {
        node_settings::inherit(site, &first).await?;
    }
    for NodeStatus { name, .. } in &gone {
        retry(|| kubernetes.delete_node(name)).await?;
        let note = format!("deleted the Node {name}: it is not in cluster.yaml");
        site.events.note(note);
    }
    Ok(())
}

/// Whether an unplanned Node of a backup has lost its etcd member, or its server to another node. A container node loses
/// its server to a host node.
fn cannot_return(plan: &Plan, node: &NodeStatus) -> bool {
    let has_its_name = |planned: &NodePlan| planned.name.as_str() == node.name;
    let has_its_server = |planned: &NodePlan| node.address == Some(planned.address.to_string());
    !plan.nodes.iter().any(has_its_name)
        && (node.control_plane || plan.nodes.iter().any(has_its_server))
}

/// True if the store's kube-proxy image works in this cluster. Upstream's always does. regent's build supports only
/// nftables: in iptables mode, kubeadm's default, it exits at once and Services do not work on the node.
pub(crate) async fn supports_preloaded_proxy(site: &Site) -> Result<bool, ReconcileError> {
    // During an upgrade, nodes may be created from any of these.
    let mut sources: Vec<_> = site.lab.record().images().map(|it| it.source()).collect();
    sources.dedup();
    if sources == [regent_model::config::Source::Upstream] {
        return Ok(true);
    }
    let kubernetes = connect_api(site).await?;
    Ok(retry(|| kubernetes.proxies_by_nftables()).await?)
}

/// Removes regent's kube-proxy image from a node if it cannot work in this cluster, so that the node pulls upstream's.
pub(crate) async fn spare_proxy(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    // A host node of an adopted cluster has none of regent's builds.
    if !site.plan.may_be_adopted() || !planned_or_leaving(site, node)?.kind().has_regent_image() {
        return Ok(());
    }
    let proxy = format!("registry.k8s.io/kube-proxy:{}", site.plan.kubernetes.tag());
    let own = preloaded_proxy_images(vec![proxy], &site.plan.images);
    if own.is_empty() || supports_preloaded_proxy(site).await? {
        return Ok(());
    }
    let script = script_file!("../scripts/remove-preloaded-images.sh").with_arguments(own);
    run_script(site, node, script).await?;
    Ok(())
}

/// regent's kube-proxy among a node's images. An image from `cluster.yaml` has replaced it and may be in no registry,
/// so it is not listed.
fn preloaded_proxy_images(mut references: Vec<String>, named: &[ImageArchive]) -> Vec<String> {
    let is_named = |image: &String| named.iter().any(|archive| archive.names.contains(image));
    references.retain(|image| image.contains("/kube-proxy:") && !is_named(image));
    references
}

#[cfg(test)]
mod tests {
    use regent_model::config::Versions;
    use regent_model::fixture::adopted_server;

    use super::*;
    use crate::operations::recreation;

    #[test]
    fn adopted_node_is_neither_recreated_nor_overwritten() {
        let now = adopted_server(|_| {});
        let message = |wanted: &Plan| refusal(&now, wanted).map(|refusal| refusal.to_string());
        assert_eq!(message(&now), None);
        let oldest = *Versions::known().built.keys().next().unwrap();
        let older = adopted_server(|spec| spec.kubernetes = oldest);
        // An upgrade and new flags are applied in place.
        assert_eq!(refusal(&older, &now), None);
        let flags = adopted_server(|spec| {
            spec.kubeadm.extra_args.scheduler = [("v".to_owned(), "4".to_owned())].into();
        });
        assert_eq!(message(&flags), None);
        assert!(flags.upgrades_in_place() && recreation::resized(Some(&now), &flags).is_empty());
        let own = |address: &str| {
            adopted_server(|spec| {
                spec.control_plane.adopted.clear();
                spec.control_plane.machines = vec![address.parse().unwrap()];
            })
        };
        assert!(
            message(&own("192.0.2.11"))
                .unwrap()
                .contains("which is in the cluster")
        );
        assert_eq!(message(&own("192.0.2.12")), None);
    }

    #[test]
    fn a_restore_deletes_the_nodes_whose_servers_have_other_nodes_now() {
        let plan = adopted_server(|_| {});
        let is_deleted = |name: &str, address: &str, control_plane| {
            let (name, address) = (name.to_owned(), Some(address.to_owned()));
            cannot_return(
                &plan,
                &NodeStatus {
                    name,
                    address,
                    control_plane,
                    ..NodeStatus::default()
                },
            )
        };
        assert!(is_deleted("w1", "192.0.2.11", false));
        assert!(is_deleted("m2", "192.0.2.12", true));
        assert!(!is_deleted("server1", "192.0.2.11", true));
        assert!(!is_deleted("joined-by-hand", "192.0.2.12", false));
    }

    /// Without a registry, `kubeadm join` depends on the image from `cluster.yaml`.
    #[test]
    fn a_kube_proxy_that_the_file_names_stays() {
        let image = |name: &str| format!("registry.k8s.io/{name}:v1.36.3");
        let own = |named: &[ImageArchive]| {
            preloaded_proxy_images(["kube-apiserver", "kube-proxy"].map(image).into(), named)
        };
        assert_eq!(own(&[]), [image("kube-proxy")]);
        let named = ImageArchive {
            file: "proxy.tar".into(),
            source: Default::default(),
            sha256: String::new(),
            names: [image("kube-proxy")].into(),
            versioned: false,
        };
        assert!(own(&[named]).is_empty());
    }
}
