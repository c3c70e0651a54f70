//! Runs `kubeadm init` on the first control-plane node, or the phases that an interrupted one has left.

use regent_infra::site::Site;
use regent_model::config::CertificateMode;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_model::plan::render::kubeadm::JoinSecrets;

use crate::ReconcileError;
use crate::actions::control_plane::{
    fetch_kubeconfig, init_config, is_initialized, join_secrets, random_secrets,
    refuse_second_cluster, require_kubeadm_files, restored_config,
};
use crate::actions::kubeadm::{self, CONFIG, Invocation};
use crate::actions::{encryption, etcd_data, external_etcd, host_kubeadm, shell};
use crate::lookup::{connect_api, planned, script_succeeds};

/// The phases that start the node's pods, and those that need the API.
pub(super) const NODE_PHASES: [&str; 4] = ["preflight", "etcd", "control-plane", "kubelet-start"];
pub(super) const CLUSTER_PHASES: [&str; 8] = [
    "wait-control-plane",
    "upload-config",
    "upload-certs",
    "mark-control-plane",
    "bootstrap-token",
    "kubelet-finalize",
    "addon",
    "show-join-command",
];

/// The configuration for the first member's static pod. The one that the cluster stores lacks regent's etcd flag.
pub(super) const ETCD_CONFIG: &str = "/run/regent/founded.yaml";

/// Initializes the cluster on the node, and returns the secrets with which other nodes join.
pub(crate) async fn init(site: &Site, name: &NodeName) -> Result<JoinSecrets, ReconcileError> {
    let (plan, node, secrets) = (&site.plan, planned(site, name)?, random_secrets()?);
    refuse_second_cluster(site, name).await?;
    external_etcd::copy_client_credentials(site, node).await?;
    let initialized = is_initialized(site, node).await?;
    if !initialized {
        external_etcd::check_prefix_is_empty(site, name).await?;
        encryption::create_key(site, node).await?;
    }
    // A node with all its files lacks only the cluster's objects. Rewriting its static pods and restarting kubelet
    // would start a second etcd next to the first, after which neither ran for three minutes.
    let has_all_files =
        initialized && script_succeeds(site, name, require_kubeadm_files(node)).await?;
    let (mut first, mut then) = (String::new(), None);
    // Every phase reuses what exists, except preflight, which requires an empty node.
    let skipped = match (initialized, has_all_files) {
        // Between the two halves of `kubeadm init`, while kubelet starts, etcd gets its data and then its static pod.
        (false, _) if node.has_member() => {
            first = kubeadm::write(
                ETCD_CONFIG,
                &restored_config(site, name, &random_secrets()?)?,
            );
            let rest =
                arguments_skipping(plan, &[&NODE_PHASES[..], &["certs", "kubeconfig"]].concat());
            then = Some(shell::all_of([
                etcd_data::bootstrap(plan, node, [node]),
                format!("kubeadm init phase etcd local --config {ETCD_CONFIG}"),
                format!("kubeadm {rest}"),
            ]));
            [&["etcd"], &CLUSTER_PHASES[..]].concat()
        }
        (false, _) => Vec::new(),
        (true, false) => vec!["preflight"],
        (true, true) => [&NODE_PHASES[..], &completed_phases(site).await].concat(),
    };
    if then.is_none() && !has_all_files {
        then = host_kubeadm::store_kubelet_config(plan, node);
    }
    let run = Invocation {
        what: "kubeadm init",
        arguments: &(arguments_skipping(plan, &skipped) + &host_kubeadm::preflight_flags(node)),
        then: then.as_deref(),
        config: match initialized {
            true => restored_config(site, name, &secrets)?,
            false => init_config(site, name, &secrets)?,
        },
        api: (!has_all_files).then_some(node.address),
    };
    kubeadm::run_after(site, name, &first, run).await?;
    fetch_kubeconfig(site, name).await?;
    join_secrets(site, secrets.token, Some(secrets.certificate_key)).await
}

/// kubeadm's arguments for all phases except these.
pub(super) fn arguments_skipping(plan: &Plan, phases: &[&str]) -> String {
    let skipped = match phases {
        [] => String::new(),
        _ => format!(" --skip-phases={}", phases.join(",")),
    };
    let uploaded = match plan.certificates {
        CertificateMode::Upload => " --upload-certs --skip-certificate-key-print",
        CertificateMode::Copy => "",
    };
    format!("init{skipped} --config {CONFIG}{uploaded} --skip-token-print")
}

/// See [`Founded::needless`](regent_clients::kubernetes::Founded::needless). Empty if the API does not answer.
async fn completed_phases(site: &Site) -> Vec<&'static str> {
    let founded = async { connect_api(site).await?.init_objects().await }.await;
    founded.map_or_else(|_| Vec::new(), |founded| founded.completed_phases())
}
