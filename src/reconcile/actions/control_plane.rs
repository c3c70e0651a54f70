//! Control-plane nodes: finds a working one, creates and reads the cluster's CA, and joins further nodes.

use std::fs::File;
use std::io;
use std::time::Duration;

use camino::Utf8PathBuf;
use regent_clients::kubernetes;
use regent_infra::lab::access;
use regent_infra::node::{NodeFile, script_file};
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::certificate;
use regent_model::config::CertificateMode;
use regent_model::name::NodeName;
use regent_model::plan::render;
use regent_model::plan::render::kubeadm::{
    CertificateKey, DISCOVERY, InitSecrets, JoinSecrets, Token, discovery,
};
use regent_model::plan::{NodePlan, NodeRole};
use regent_model::wait;

use crate::ReconcileError;
use crate::actions::kubeadm::{self, CONFIG, Invocation};
use crate::actions::{
    control_plane_files, copy_peer, encryption, etcd_data, etcd_join_order, external_etcd, host,
    node_settings, renew, shell,
};
use crate::lookup::{
    api_server, left_unchanged_error, node_file, planned, read_pki_files, run_script,
    script_succeeds, session,
};
use crate::observe::state::kubeadm::{ETCD_CLIENT, files_of_joined_node};
use crate::operations::adopted;

/// The admin kubeconfig.
pub(crate) const ADMIN: &str = "/etc/kubernetes/admin.conf";

/// Exactly the files that control-plane nodes share; etcd's only if it is stacked. With one missing, `kubeadm join`
/// fails before it changes the cluster. With one more, it finds certificates for another node's name (`certificate
/// etcd/server is invalid`).
const SHARED_PKI_FILES: [&str; 8] = [
    "ca.crt",
    "ca.key",
    "sa.key",
    "sa.pub",
    "front-proxy-ca.crt",
    "front-proxy-ca.key",
    "etcd/ca.crt",
    "etcd/ca.key",
];

/// The timeout of a quick command. A running node answers in milliseconds.
pub(crate) const ASK: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_millis(500);

/// Whether a node's CA certificate differs from the one that regent's kubeconfig trusts. False without a kubeconfig.
pub(crate) fn is_foreign(trusted: Option<&str>, ca: &[u8]) -> bool {
    trusted.is_some_and(|trusted| certificate::fingerprint(ca).as_deref() != Some(trusted))
}

/// Returns the first control-plane node, in the plan's order, that has joined this cluster and is reachable.
pub async fn working_control_plane_node(site: &Site) -> Result<NodeName, ReconcileError> {
    member_of(site, site.plan.control_plane()).await
}

/// Returns a control-plane node whose own API server is ready, or any joined one after a timeout, so that kubeadm
/// reports the cause.
///
/// Phases of `kubeadm init` use the local API server. One that has just started denies the admin until it has loaded
/// the RBAC rules, and kubeadm then gives up (`EnsureAdminClusterRoleBindingImpl` in its `phases/kubeconfig`).
async fn serving(site: &Site) -> Result<NodeName, ReconcileError> {
    let any = working_control_plane_node(site).await?;
    let is_ready = async |name: &NodeName| {
        let api = api_server(site, planned(site, name)?).await?;
        Ok::<_, ReconcileError>(api.ready().await)
    };
    let timeout = Capabilities::of(&site.plan).timeouts.api_start;
    let serving = wait::until(timeout, PAUSE, async || {
        let mut nodes = site.plan.control_plane();
        while let Ok(name) = member_of(site, nodes.by_ref()).await {
            if is_ready(&name).await.unwrap_or(false) {
                return Ok(name);
            }
        }
        Err(())
    });
    Ok(serving.await.unwrap_or(any))
}

/// Like [`working_control_plane_node`], among the given nodes.
pub(crate) async fn member_of(
    site: &Site,
    nodes: impl Iterator<Item = &NodePlan>,
) -> Result<NodeName, ReconcileError> {
    Ok(member_with_ca(site, nodes).await?.0)
}

/// Like [`member_of`], and also returns that node's CA certificate (PEM).
async fn member_with_ca(
    site: &Site,
    nodes: impl Iterator<Item = &NodePlan>,
) -> Result<(NodeName, Vec<u8>), ReconcileError> {
    let mut last = None;
    let trusted = kubernetes::trusted_ca(&site.kubeconfig());
    for node in nodes {
        let data = match node.has_member() {
            true => kubeadm::HAS_DATA,
            false => "",
        };
        let print_ca =
            script_file!("../scripts/print-ca-if-idle.sh").with_arguments([site.plan.layout.ca()]);
        let script = format!("{}{data}\n{print_ca}", require_kubeadm_files(node));
        let command = session(site, &node.name)?
            .script(script)
            .deadline(ASK)
            .output();
        match command.await {
            Ok(output) if output.status == 0 && !is_foreign(trusted.as_deref(), &output.stdout) => {
                return Ok((node.name.clone(), output.stdout));
            }
            Ok(_) => {}
            Err(error) => last = Some(error),
        }
    }
    let none = "no control-plane node has fully joined the cluster";
    Err(last.map_or_else(|| ReconcileError::Mismatch(none.to_owned()), Into::into))
}

/// Returns the cluster's CA certificate (PEM), preferably from a fully joined node.
pub(crate) async fn read_ca(site: &Site) -> Result<Vec<u8>, ReconcileError> {
    if let Ok((_, ca)) = member_with_ca(site, site.plan.control_plane()).await {
        return Ok(ca);
    }
    let trusted = kubernetes::trusted_ca(&site.kubeconfig());
    let mut other = None;
    for node in site.plan.control_plane() {
        match session(site, &node.name)?.read_ca().await {
            Ok(ca) if is_foreign(trusted.as_deref(), &ca) => drop(other.get_or_insert(ca)),
            Ok(ca) => return Ok(ca),
            Err(_) => {}
        }
    }
    other.ok_or_else(|| {
        let ca = site.plan.layout.ca();
        ReconcileError::Mismatch(format!("no control-plane node has the CA certificate {ca}"))
    })
}

/// Creates the cluster's CA on the node where `kubeadm init` will run.
pub(crate) async fn create_ca(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let arguments = &format!("init phase certs ca --config {CONFIG}");
    let config = init_config(site, node, &random_secrets()?)?;
    let run = Invocation::new("kubeadm init phase certs ca", arguments, config);
    kubeadm::run(site, node, run).await
}

/// Whether a cluster was initialized on the node: it has etcd data or, with an external etcd, an API server manifest.
pub(crate) async fn is_initialized(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    if node.has_member() {
        return kubeadm::has_data(site, &node.name).await;
    }
    let script = "test -s /etc/kubernetes/manifests/kube-apiserver.yaml";
    script_succeeds(site, &node.name, script).await
}

/// The script that fails unless a control-plane node has every file that kubeadm creates there.
pub(crate) fn require_kubeadm_files(node: &NodePlan) -> String {
    let mut files = files_of_joined_node(node);
    if node.external_etcd && !node.kind().is_installed_by_regent() {
        // Its owner may keep these elsewhere.
        files.retain(|file| !ETCD_CLIENT.contains(file));
    }
    script_file!("../scripts/require-kubeadm-files.sh").with_arguments(files)
}

/// Refuses to initialize a cluster or an external etcd if another node of the same role has one. A node may resume its
/// own.
pub(crate) async fn refuse_second_cluster(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    if is_initialized(site, plan).await? {
        return Ok(());
    }
    let others = site.plan.nodes_with(plan.role);
    for other in others.filter(|other| other.name != *node) {
        if is_initialized(site, other).await? {
            let why = format!(
                "it has an existing cluster, so regent does not initialize a new one on {node}"
            );
            return Err(left_unchanged_error(&other.name, why));
        }
    }
    Ok(())
}

/// Fetches the admin kubeconfig from a node. An expired one is renewed first.
pub(crate) async fn fetch_kubeconfig(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let session = session(site, node)?;
    let read = || session.read(ADMIN);
    let mut text = read().await?;
    if kubernetes::client_certificate_has_expired(&text) {
        renew::admin_kubeconfig(site, node).await?;
        text = read().await?;
    }
    keep_kubeconfig(site, node, &text)
}

/// Stores a node's kubeconfig as regent's own.
pub(crate) fn keep_kubeconfig(
    site: &Site,
    node: &NodeName,
    text: &[u8],
) -> Result<(), ReconcileError> {
    let text = kubeconfig_for_this_machine(site, node, text)?;
    let path = site.kubeconfig();
    regent_model::file::write_whole(&path, text.as_bytes(), 0o600)
        .map_err(|source| ReconcileError::File { path, source })?;
    access::refresh_context(site.lab.paths(), &site.plan, &site.events);
    Ok(())
}

/// Rewrites a node's kubeconfig for use on this machine.
pub(crate) fn kubeconfig_for_this_machine(
    site: &Site,
    node: &NodeName,
    text: &[u8],
) -> Result<String, ReconcileError> {
    let text =
        kubernetes::kubeconfig_with_endpoint_address(&String::from_utf8_lossy(text), &site.plan);
    text.map_err(|why| ReconcileError::Mismatch(format!("{node} has no usable kubeconfig: {why}")))
}

/// Creates a bootstrap token and, if certificates are uploaded, a certificate key. Both expire soon, so they only serve
/// this run's joins.
pub(crate) async fn create_join_secrets(site: &Site) -> Result<JoinSecrets, ReconcileError> {
    let member = serving(site).await?;
    let create = format!("kubeadm token create --ttl {}m", site.plan.token_minutes());
    let created = run_script(site, &member, create).await?;
    let token = Token::try_from(created.trim().to_owned()).map_err(|why| {
        ReconcileError::Mismatch(format!("{member}: kubeadm token create: {why}"))
    })?;
    if site.plan.certificates == CertificateMode::Copy {
        return join_secrets(site, token, None).await;
    }
    let secrets = InitSecrets {
        token,
        ..random_secrets()?
    };
    let arguments = &format!(
        "init phase upload-certs --upload-certs --skip-certificate-key-print --config {CONFIG}"
    );
    let config = init_config(site, &member, &secrets)?;
    let run = Invocation::new("kubeadm init phase upload-certs", arguments, config);
    kubeadm::run(site, &member, run).await?;
    join_secrets(site, secrets.token, Some(secrets.certificate_key)).await
}

/// Runs `kubeadm join` on a control-plane node or a worker.
pub(crate) async fn join(
    site: &Site,
    node: &NodeName,
    secrets: &JoinSecrets,
) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    let peer = copy_peer::Source::read(site, plan).await?;
    let copies_control_plane = peer.as_ref().is_some_and(|it| it.has_control_plane());
    // A certificate with the peer's names is issued before kubeadm would download the CA.
    let copy = site.plan.certificates == CertificateMode::Copy || copies_control_plane;
    if plan.role == NodeRole::ControlPlane && copy {
        copy_certificates(site, node).await?;
    }
    if plan.role == NodeRole::ControlPlane && !copies_control_plane {
        control_plane_files::copy_control_plane_files(site, node).await?;
    }
    if peer.is_none() {
        control_plane_files::copy_registry_settings(site, node).await?;
        adopted::spare_proxy(site, node).await?;
    }
    external_etcd::copy_client_credentials(site, plan).await?;
    encryption::copy(site, plan).await?;
    write_withheld_files(site, plan).await?;
    let mut first = kubeadm::write(DISCOVERY, &discovery(&site.plan, &secrets.ca)?);
    if plan.has_member() {
        first.push_str(etcd_data::WITHOUT_LOG);
    }
    if plan.role == NodeRole::Worker && plan.kind().has_regent_image() {
        // Without this directory, kubelet logs an error every second.
        first.push_str("mkdir -p /etc/kubernetes/manifests\n");
    }
    let (registered, forget_taint) = node_settings::registration(site, plan);
    let mut config = render::kubeadm::join(&site.plan, &registered, secrets)?;
    if let Some(peer) = &peer {
        config = Box::pin(peer.apply(site, plan, &config)).await?;
    }
    let use_endpoint = plan.has_member() && etcd_join_order::kubelet_may_use_endpoint(site).await;
    let join_etcd = match plan.has_member() && etcd_join_order::is_possible(site.plan.kubernetes) {
        true => {
            let member = planned(site, &working_control_plane_node(site).await?)?;
            Some(etcd_join_order::add_and_promote_learner(
                &site.plan,
                plan,
                member.address,
                use_endpoint,
            ))
        }
        false => None,
    };
    let arguments = match join_etcd {
        Some(_) => etcd_join_order::arguments_before_etcd(),
        None => format!("join --config {CONFIG}"),
    };
    let certificate = site.plan.layout.pki(renew::CERTIFICATE);
    let attach = renew::cross::keep(site, plan, &secrets.ca, &certificate).await?;
    let clean_up = peer.map(|_| copy_peer::remove_patches());
    let then = shell::all_of(
        [attach, join_etcd, clean_up, forget_taint]
            .into_iter()
            .flatten(),
    );
    let run = Invocation {
        what: "kubeadm join",
        arguments: &(arguments + &super::host_kubeadm::preflight_flags(plan)),
        then: Some(&then),
        config,
        api: (plan.role == NodeRole::ControlPlane && !use_endpoint).then_some(plan.address),
    };
    kubeadm::run_after(site, node, &first, run).await
}

/// Writes the new `kubeadm.files` that a recorded node would get only with its new settings. It joins with those now.
async fn write_withheld_files(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let files = site.plan.custom.files_of(node);
    let withheld: Vec<_> = files
        .filter(|file| node.files.iter().all(|own| own.path != file.path))
        .map(|file| node_file(&file.path, file.mode, file.content.clone().into()))
        .collect();
    match withheld.is_empty() || !node.kind().is_installed_by_regent() {
        true => Ok(()),
        false => host::push(site, &node.name, &withheld).await,
    }
}

/// A PKI file with the mode that kubeadm gives it: only root can read a key.
pub(crate) fn key_or_certificate(path: Utf8PathBuf, content: Vec<u8>) -> NodeFile {
    let mode = match path.extension() {
        Some("key") => 0o600,
        _ => 0o644,
    };
    node_file(path, mode, content)
}

/// Copies the shared certificates and keys from a joined node. They pass only through regent's memory.
async fn copy_certificates(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let from = working_control_plane_node(site).await?;
    let source = session(site, &from)?;
    let stacked = planned(site, node)?.has_member();
    let shared = SHARED_PKI_FILES.iter();
    let shared = shared.filter(|name| stacked || !name.starts_with("etcd/"));
    let paths = shared.map(|name| site.plan.layout.certificates_dir.join(name));
    let files = read_pki_files(source, paths.collect()).await?;
    Ok(session(site, node)?.push(&files).await?)
}

pub(crate) fn random_secrets() -> Result<InitSecrets, ReconcileError> {
    with_randomness(InitSecrets::draw)
}

/// Runs a generator with this machine's source of random bytes.
pub(crate) fn with_randomness<T>(
    generate: impl FnOnce(&mut File) -> io::Result<T>,
) -> Result<T, ReconcileError> {
    let random = File::open("/dev/urandom");
    random
        .and_then(|mut random| generate(&mut random))
        .map_err(ReconcileError::Randomness)
}

pub(crate) fn init_config(
    site: &Site,
    node: &NodeName,
    secrets: &InitSecrets,
) -> Result<String, ReconcileError> {
    let plan = planned(site, node)?;
    Ok(match plan.role {
        NodeRole::Etcd => render::kubeadm::etcd_member(&site.plan, plan, secrets, None)?,
        _ => render::kubeadm::init(&site.plan, plan, secrets)?,
    })
}

/// The kubeadm configuration for a node that already has etcd data.
pub(crate) fn restored_config(
    site: &Site,
    node: &NodeName,
    secrets: &InitSecrets,
) -> Result<String, ReconcileError> {
    let plan = planned(site, node)?;
    Ok(render::kubeadm::restored(&site.plan, plan, secrets)?)
}

pub(crate) async fn join_secrets(
    site: &Site,
    token: Token,
    key: Option<CertificateKey>,
) -> Result<JoinSecrets, ReconcileError> {
    let ca = read_ca(site).await?;
    let certificate_key = key.filter(|_| site.plan.certificates == CertificateMode::Upload);
    Ok(JoinSecrets {
        token,
        ca,
        certificate_key,
    })
}
