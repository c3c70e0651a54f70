//! Checks that a node which is created, now or later, will have the files that its flags name.
//!
//! A new node has its image's files, those that regent and kubeadm write, and those that regent copies from a
//! control-plane peer (`recipe::owners_files`). A component that lacks a file does not start.

use std::collections::BTreeSet;

use camino::Utf8Path;
use regent_clients::kubernetes::Kubernetes;
use regent_infra::site::{Site, SkippableCheck};
use regent_model::name::NodeName;
use regent_model::plan::{Layout, NodePlan, NodeRole, Plan, is_kubeadm_credential, is_output_flag};

use super::node_addresses::{Setting, extra_args, patches};
use super::scope::Scope;
use super::tools::failing;
use super::{Concern, Obstacle};
use crate::actions::control_plane;
use crate::actions::control_plane_files::custom_pki_files;
use crate::observe::state::kubeadm::{DERIVED, KEYS};

const CONCERN: Concern = Concern::Skippable(SkippableCheck::Flags);

/// How the names of flags end whose value is a file to read.
const FILE_FLAGS: [&str; 8] = [
    "file",
    "config",
    "conf",
    "cert",
    "key",
    "authority",
    "bundle",
    "crl",
];

/// Directories with the system's CA certificates, which kubeadm mounts into static pods.
const TRUST_STORES: [&str; 3] = [
    "/etc/ssl/certs",
    "/etc/ca-certificates",
    "/usr/share/ca-certificates",
];

/// Places that a node fills as it boots, and that kubelet can read.
const MADE_AT_BOOT: [&str; 4] = ["/dev", "/etc/resolv.conf", "/run", "/var/lib/kubelet"];

/// The flags of the `created` nodes that name a file which neither regent nor kubeadm writes.
fn foreign_files<'a>(plan: &'a Plan, created: &[&NodePlan]) -> Vec<Setting<'a>> {
    let mut settings = extra_args(plan);
    settings.retain(|setting| {
        let (flag, path) = (setting.flag, Utf8Path::new(setting.value));
        let reads = FILE_FLAGS.iter().any(|end| flag.ends_with(end))
            && !is_output_flag(flag)
            && flag != "log-file";
        let mounted = plan.custom.host_path(setting.component, path);
        let on_node = mounted.as_deref().unwrap_or(path);
        let lacks = |node: &&NodePlan| {
            // With an extra volume, the user vouches for a server's own files.
            let is_supplied = node.files.iter().any(|it| it.path == on_node)
                || node
                    .mounts
                    .iter()
                    .any(|it| on_node.starts_with(&it.node_path))
                || (node.kind().is_host()
                    && (mounted.is_some() || is_read_from_server(plan, setting)));
            setting.runs_on(node) && !is_supplied
        };
        let provided: &[&str] = match setting.component {
            "kubelet" => &MADE_AT_BOOT,
            _ => &TRUST_STORES,
        };
        reads
            && path.is_absolute()
            && created.iter().any(lacks)
            && !is_made_by_kubeadm(&plan.layout, path)
            && !provided.iter().any(|it| path.starts_with(it))
            && !is_patched_in(plan, setting)
    });
    settings
}

/// Whether a host node's component reads the server's own file at this path, without an extra volume.
fn is_read_from_server(plan: &Plan, setting: &Setting<'_>) -> bool {
    let mounted = [
        "/etc/pki",
        "/usr/local/share/ca-certificates",
        plan.layout.certificates_dir.as_str(),
    ];
    let path = Utf8Path::new(setting.value);
    setting.component == "kubelet" || mounted.iter().any(|it| path.starts_with(it))
}

fn is_made_by_kubeadm(layout: &Layout, path: &Utf8Path) -> bool {
    match layout.pki_name(path).as_deref() {
        Some(file) => KEYS.contains(&file) || DERIVED.contains(&file),
        None => is_kubeadm_credential(path),
    }
}

/// Whether a patch mentions the file or its directory. It may bring the file, as with an init container.
fn is_patched_in(plan: &Plan, setting: &Setting<'_>) -> bool {
    let path = Utf8Path::new(setting.value);
    let directory = path.parent().filter(|it| *it != "/").unwrap_or(path);
    patches(plan, setting.component).any(|(_, text)| text.contains(directory.as_str()))
}

/// A new cluster has no peer to copy from. Its image may not be built yet, so kubelet's files are checked later.
pub(super) fn check_new_cluster(plan: &Plan) -> Vec<Obstacle> {
    if plan.adopted().next().is_some() {
        return Vec::new();
    }
    let created: Vec<_> = plan.nodes.iter().collect();
    let files = foreign_files(plan, &created).into_iter();
    let of_static_pods = files.filter(|setting| setting.component != "kubelet");
    of_static_pods
        .map(|setting| not_on_new_nodes(&setting))
        .collect()
}

pub(super) async fn check(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    scope: &Scope<'_>,
) -> Vec<Obstacle> {
    let (plan, mut created) = (scope.wanted, scope.configured());
    // Any other node may be recreated with these flags. A host node's own files are checked when it is reconfigured.
    created.retain(|node| scope.joining.contains(&node.name) || node.kind().is_recreatable());
    let (of_kubelet, of_static_pods): (Vec<_>, Vec<_>) = foreign_files(plan, &created)
        .into_iter()
        .partition(|it| it.component == "kubelet");
    let mut obstacles = Vec::new();
    if let Some(image) = site.lab.record().image.filter(|it| it.is_in_store()) {
        let in_image = |path: &str| {
            image
                .root
                .join(path.trim_start_matches('/'))
                .symlink_metadata()
                .is_ok()
        };
        let missing = of_kubelet.iter().filter(|it| !in_image(it.value));
        obstacles.extend(missing.map(not_on_new_nodes));
    }
    let creates_control_plane = created.iter().any(|it| it.role == NodeRole::ControlPlane);
    let may_copy = !of_static_pods.is_empty() || plan.adopted().next().is_some();
    match (kubernetes, scope.recorded) {
        (Some(kubernetes), Some(now)) if creates_control_plane && may_copy => {
            let is_running = |node: &&NodePlan| {
                node.role == NodeRole::ControlPlane && now.node(&node.name).is_some()
            };
            let running = created.iter().copied().filter(is_running);
            let reconfigured = running.filter(|node| scope.reconfigured.contains(&node.name));
            let reconfigured = reconfigured.map(|node| node.name.clone()).collect();
            let plans = (now, plan);
            obstacles
                .extend(on_peers(site, kubernetes, plans, &of_static_pods, reconfigured).await);
        }
        // A cluster that began from a backup has the backup's files.
        (_, None) if site.provider.nodes().await.is_ok_and(|it| it.is_empty()) => {
            obstacles.extend(check_new_cluster(plan));
        }
        _ => {}
    }
    obstacles
}

/// Checks that new flags name files that are copied, and that everything that is copied is on the node that it is copied
/// from, and on the other `peers`.
async fn on_peers(
    site: &Site,
    kubernetes: &Kubernetes,
    (now, wanted): (&Plan, &Plan),
    settings: &[Setting<'_>],
    mut peers: BTreeSet<NodeName>,
) -> Vec<Obstacle> {
    let (Ok(mut copied), Ok(peer)) = futures::join!(
        kubernetes.read_by_servers(),
        control_plane::working_control_plane_node(site)
    ) else {
        return Vec::new();
    };
    copied.extend(custom_pki_files(&wanted.layout, &wanted.extra_args));
    let running = extra_args(now);
    let is_new = |it: &&Setting<'_>| {
        running
            .iter()
            .all(|old| (old.component, old.value) != (it.component, it.value))
    };
    let mut obstacles = Vec::new();
    let mut needed = copied.clone();
    for setting in settings.iter().filter(is_new) {
        match copied
            .iter()
            .any(|it| Utf8Path::new(setting.value).starts_with(it))
        {
            true => needed.push(setting.value.to_owned()),
            false => obstacles.push(not_on_new_nodes(setting)),
        }
    }
    needed.sort();
    needed.dedup();
    peers.insert(peer);
    for peer in &peers {
        let missing = failing(site, peer, "test -e", needed.iter().map(String::as_str)).await;
        obstacles.extend(missing.into_iter().map(|path| {
            Obstacle::new(
                CONCERN,
                Some(peer),
                format!("{path} is missing; a flag or volume of the control plane names it, and new nodes get it from a running one"),
                "put it on every control-plane node",
            )
        }));
    }
    obstacles
}

fn not_on_new_nodes(setting: &Setting<'_>) -> Obstacle {
    let fix = match setting.component {
        "apiServer" | "controllerManager" => {
            "remove the flag, or put the file in the certificate directory (by default /etc/kubernetes/pki) on the running control-plane nodes and name it there: new nodes get a copy"
        }
        _ => "remove the flag",
    };
    let Setting { origin, value, .. } = setting;
    let problem = format!("{origin} names {value}, which a new node would not have");
    Obstacle::new(CONCERN, None, problem, fix)
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn a_new_cluster_has_only_the_files_that_are_made_for_it() {
        for (flag, value, is_missing) in [
            ("audit-policy-file", "/etc/kubernetes/audit.yaml", true),
            ("oidc-ca-file", "/etc/kubernetes/pki/oidc.crt", true),
            ("oidc-ca-file", "/etc/ssl/certs/ca-certificates.crt", false),
            (
                "kubelet-certificate-authority",
                "/etc/kubernetes/pki/ca.crt",
                false,
            ),
            ("audit-log-path", "/var/log/audit.log", false),
            ("etcd-prefix", "/cluster", false),
        ] {
            let plan = planned(|spec| {
                spec.kubeadm.extra_args.api_server = [(flag.to_owned(), value.to_owned())].into();
            });
            assert_eq!(
                !check_new_cluster(&plan).is_empty(),
                is_missing,
                "{flag}={value}"
            );
        }
    }
}
