//! The first control-plane node: `kubeadm init`, or what is missing of it.

use crate::clients::kubernetes::Kubernetes;
use crate::config::CertificateMode;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::Plan;
use crate::plan::render::kubeadm::JoinSecrets;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane::{
    alone, draw, fetch_kubeconfig, has_begun, init_config, is_whole, join_secrets, restored_config,
};
use crate::reconcile::actions::kubeadm::{self, Invocation};
use crate::reconcile::actions::{encryption, etcd_data, external_etcd};
use crate::reconcile::lookup::{holds, planned};

/// Its phases that start the node's pods, and those that need an API.
const OF_NODE: [&str; 4] = ["preflight", "etcd", "control-plane", "kubelet-start"];
const OF_CLUSTER: [&str; 8] = [
    "wait-control-plane",
    "upload-config",
    "upload-certs",
    "mark-control-plane",
    "bootstrap-token",
    "kubelet-finalize",
    "addon",
    "show-join-command",
];

/// The configuration that the first member's static pod is made of. The cluster keeps another one, which has no flag of regent's for etcd.
const FOUNDED: &str = "/run/regent/founded.yaml";

/// Makes the node the first of the cluster; returns what others need to join.
pub(in crate::reconcile) async fn init(
    site: &Site,
    name: &NodeName,
) -> Result<JoinSecrets, ReconcileError> {
    let (plan, node, secrets) = (&site.plan, planned(site, name)?, draw()?);
    alone(site, name).await?;
    external_etcd::admit(site, node).await?;
    let begun = has_begun(site, node).await?;
    if !begun {
        external_etcd::is_vacant(site, name).await?;
        encryption::begin(site, node).await?;
    }
    // Of a node that has all only the cluster's objects are missing. Static pods that were written anew meanwhile, and a kubelet that starts
    // again, would have a new etcd begin beside the old one: seen, and then none ran for three minutes.
    let whole = begun && holds(site, name, is_whole(node)).await?;
    let (mut first, mut then) = (String::new(), None);
    // Every phase but the first does what is still to do, and takes what is there. The first wants an empty node.
    let skipped = match (begun, whole) {
        // etcd gets its data and then its static pod while kubelet starts, between two halves of kubeadm's work.
        (false, _) if node.has_member() => {
            first = kubeadm::write(FOUNDED, &restored_config(site, name, &draw()?)?);
            let found = etcd_data::found(plan, node);
            let rest = without(plan, &[&OF_NODE[..], &["certs", "kubeconfig"]].concat());
            then = Some(format!(
                "{found} && kubeadm init phase etcd local --config {FOUNDED} && kubeadm {rest}"
            ));
            [&["etcd"], &OF_CLUSTER[..]].concat()
        }
        (false, _) => Vec::new(),
        (true, false) => vec!["preflight"],
        (true, true) => [&OF_NODE[..], &needless(site).await].concat(),
    };
    let run = Invocation {
        what: "kubeadm init",
        arguments: &without(plan, &skipped),
        then: then.as_deref(),
        config: match begun {
            true => restored_config(site, name, &secrets)?,
            false => init_config(site, name, &secrets)?,
        },
        api: (!whole).then_some(node.address),
    };
    kubeadm::run_after(site, name, &first, run).await?;
    fetch_kubeconfig(site, name).await?;
    join_secrets(site, secrets.token, Some(secrets.certificate_key)).await
}

/// The arguments of kubeadm for all phases but these.
fn without(plan: &Plan, phases: &[&str]) -> String {
    let skipped = match phases {
        [] => String::new(),
        _ => format!(" --skip-phases={}", phases.join(",")),
    };
    let uploaded = match plan.certificates {
        CertificateMode::Upload => " --upload-certs --skip-certificate-key-print",
        CertificateMode::Copy => "",
    };
    format!("init{skipped} --config CONFIG{uploaded} --skip-token-print")
}

/// See [`Founded::needless`](crate::clients::kubernetes::Founded::needless); nothing is where the API does not say.
async fn needless(site: &Site) -> Vec<&'static str> {
    let Ok(kubernetes) = Kubernetes::connect(&site.kubeconfig()).await else {
        return Vec::new();
    };
    let founded = kubernetes.founded().await;
    founded.map_or_else(|_| Vec::new(), |founded| founded.needless())
}
