//! Recreates kubeadm's files on a node: missing ones, expired certificates, and certificates that need more names.

pub(crate) mod cross;
mod settings;

use regent_clients::kubernetes::{self, Kubernetes};
use regent_infra::node::{ScriptFile, script_file};
use regent_infra::site::Site;
use regent_model::certificate;
use regent_model::config::layout::CONTROL_PLANE_PROGRAMS;
use regent_model::name::NodeName;
use regent_model::plan::render;
use regent_model::plan::render::kubeadm::ASIDE;
use regent_model::plan::{Layout, NodePlan, NodeRole};

use self::settings::Settings;
use crate::ReconcileError;
use crate::actions::control_plane::{
    ADMIN, fetch_kubeconfig, init_config, is_foreign, random_secrets, restored_config,
};
use crate::actions::external_etcd::Origin;
use crate::actions::kubeadm::{self, CONFIG, CUT_SHORT, Invocation};
use crate::actions::{copy_peer, etcd_data, external_etcd, membership, restart, shell};
use crate::lookup::{planned, run_script, script_succeeds, session};
use crate::observe::state::kubeadm::{DERIVED, KUBELET, STATIC_PODS, made_on};

/// The API server's serving certificate, in the certificate directory.
pub(crate) const CERTIFICATE: &str = "apiserver.crt";

/// Where [`install_script`] writes `certificates.sh` on a node.
const SCRIPT: &str = "/run/regent/certificates.sh";

fn install_script() -> String {
    kubeadm::write(SCRIPT, render::renewal::RENEWER)
}

const DERIVE_PUBLIC_KEYS: ScriptFile =
    script_file!("../scripts/derive-service-account-public-keys.sh");

/// The script that removes the damaged files at which kubeadm would stop. It prints `expired` for each expired
/// certificate, then the remaining static pod manifests and kubelet's configuration file.
fn remove_damaged_files(layout: &Layout, node: &NodePlan) -> String {
    let mut names = made_on(node, &DERIVED);
    names.retain(|file| file.ends_with(".crt"));
    let certificates = Vec::from_iter(names.iter().map(|name| layout.kubeadm_file(name)));
    let remove =
        script_file!("../scripts/remove-damaged-kubeadm-files.sh").with_arguments(&certificates);
    // A node that is restored from a backup has only its keys, and those may be elsewhere.
    let enter = "mkdir -p /etc/kubernetes; cd /etc/kubernetes";
    let mut script = shell::with_prelude(&[CUT_SHORT, enter], &remove);
    script += &DERIVE_PUBLIC_KEYS.plain();
    // A host node keeps the etcd manifest that kubeadm wrote, which may be a later kubeadm than the plan's.
    if node.kind().has_regent_image() {
        script += &etcd_data::remove_bootstrapping_pod();
    }
    let listed = [KUBELET.to_owned()].into_iter().chain(certificates);
    script + &script_file!("../scripts/list-remaining-kubeadm-files.sh").with_arguments(listed)
}

/// kubeadm's phase that writes a static pod's file: `etcd`, `control-plane/apiserver`.
fn phase(file: &str) -> String {
    let pod = file
        .trim_start_matches("manifests/")
        .trim_end_matches(".yaml");
    match pod.strip_prefix("kube-") {
        Some(part) => format!("control-plane/{part}"),
        None => pod.to_owned(),
    }
}

/// Recreates kubeadm's missing files on a node that has its data: certificates, kubeconfigs, static pods and kubelet's
/// configuration. The phases reuse existing files, and touch neither etcd's data nor the API.
///
/// An existing static pod is kept: a joined node's manifest names its etcd peers, and a new one would restart etcd. The
/// exception is a manifest that would bootstrap a new cluster if the data were lost.
pub(crate) async fn restore(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    let clear = remove_damaged_files(&site.plan.layout, plan);
    let left = run_script(site, node, clear).await?;
    if left.lines().any(|line| line == "expired") {
        // kubeadm's phases fail on an expired certificate.
        renew_all(site, node).await?;
    }
    if plan.role == NodeRole::Etcd {
        let pod = left.contains("etcd.yaml");
        return external_etcd::start_member(site, node, Origin::Kept { pod }).await;
    }
    external_etcd::copy_client_credentials(site, plan).await?;
    let own = plan.kind().is_host() && left.lines().any(|file| file == KUBELET);
    let mut pods = made_on(plan, &STATIC_PODS).into_iter();
    let lacks_pods = pods.any(|pod| left.lines().all(|file| file != pod));
    let left = left.lines().filter(|file| STATIC_PODS.contains(file));
    let mut written: String = left.map(|file| format!(",{}", phase(file))).collect();
    if own {
        // The owner may have customised kubelet's configuration.
        written += ",kubelet-start";
    }
    let arguments = format!(
        "init --config {CONFIG} --skip-phases=\
            preflight,upload-config,upload-certs,mark-control-plane,bootstrap-token,kubelet-finalize,addon,\
            show-join-command,wait-control-plane{written}"
    );
    let ca = session(site, node)?.read_ca().await?;
    let attach = cross::keep(site, plan, &ca, &site.plan.layout.pki(CERTIFICATE)).await?;
    let settings = Settings::read_or_default(site).await;
    let config = settings.apply(restored_config(site, node, &random_secrets()?)?)?;
    let copied = match lacks_pods {
        true => Box::pin(copy_peer::for_missing_pods(site, plan, &config)).await?,
        false => None,
    };
    let clean_up = copied.as_ref().map(|_| copy_peer::remove_patches());
    let then = shell::all_of(attach.into_iter().chain(clean_up));
    let run = Invocation {
        what: "kubeadm init phase",
        arguments: &arguments,
        then: Some(&then),
        config: copied.unwrap_or(config),
        api: None,
    };
    let clear_mounts = script_file!("../scripts/clear-kubeconfig-mounts.sh").plain();
    let restored = kubeadm::run_after(site, node, &clear_mounts, run).await;
    // A running kubelet has seen the static pods disappear and may miss their return: it can read a half-written file,
    // and does not start the same pod again. A stopped one must start again even if kubeadm's unit never ran.
    restored.and(membership::start_kubelet(site, node).await)
}

/// Renews all of kubeadm's certificates with the existing keys. This needs no API.
///
/// etcd reloads them on every handshake. The other static pods restart.
pub(crate) async fn renew(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    renew_all(site, node).await?;
    if planned(site, node)?.role != NodeRole::ControlPlane {
        return Ok(());
    }
    refresh_kubeconfig(site, node).await
}

/// Updates regent's copy of the admin kubeconfig, unless the node belongs to another cluster by now.
async fn refresh_kubeconfig(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let ca = session(site, node)?.read_ca().await?;
    match is_foreign(kubernetes::trusted_ca(&site.kubeconfig()).as_deref(), &ca) {
        true => Ok(()),
        false => fetch_kubeconfig(site, node).await,
    }
}

async fn renew_all(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    let remove_expired = script_file!("../scripts/remove-expired-kubelet-certificate.sh").plain();
    run_script(site, node, remove_expired).await?;
    external_etcd::copy_client_credentials(site, plan).await?;
    let restart = plan.role == NodeRole::ControlPlane;
    let settings = Settings::read_or_default(site).await;
    run_renewal(site, node, "all", &settings, restart).await
}

/// Renews a control-plane node's certificates during an in-place upgrade, as `kubeadm upgrade` does. The upgrade restarts the components.
pub(crate) async fn for_upgrade(
    site: &Site,
    api: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    run_renewal(site, node, "all", &Settings::read(api).await?, false).await?;
    if !script_succeeds(site, node, "test -s $REGENT_PKI/ca.key").await? {
        site.events.warn(format!(
            "{node}: the cluster's CA is external, so the certificates that it signed were not renewed"
        ));
    }
    // Its owner may have put a token or a credential plugin there, which regent cannot use.
    let has_certificate = format!("grep -q client-certificate-data: {ADMIN}");
    match script_succeeds(site, node, has_certificate).await? {
        true => refresh_kubeconfig(site, node).await,
        false => Ok(()),
    }
}

/// Renews the certificate in a node's `admin.conf`.
pub(crate) async fn admin_kubeconfig(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let settings = Settings::read_or_default(site).await;
    run_renewal(site, node, "admin.conf", &settings, false).await
}

/// Runs `kubeadm certs renew NAME`, and with `restart` restarts the control plane. The cross certificate is kept, and
/// root's copy of `admin.conf` is updated.
async fn run_renewal(
    site: &Site,
    node: &NodeName,
    name: &str,
    settings: &Settings,
    restart: bool,
) -> Result<(), ReconcileError> {
    let (plan, session) = (planned(site, node)?, session(site, node)?);
    if plan.role == NodeRole::ControlPlane {
        cross::provide(site, plan, &session.read_ca().await?).await?;
    }
    let config = settings.apply(init_config(site, node, &random_secrets()?)?)?;
    let files = install_script() + &kubeadm::write(CONFIG, &config);
    session.script(files).run().await?;
    let afterwards = if restart { "restart" } else { "norestart" };
    let script = script_file!("../scripts/renew-and-restart.sh")
        .with_arguments([SCRIPT, CONFIG, name, afterwards]);
    let script = restart::stopping(&CONTROL_PLANE_PROGRAMS, &script);
    kubeadm::run_detached(site, node, "kubeadm certs renew", &script).await
}

/// Issues an API server certificate with every planned name in [`ASIDE`], which must have the CA, and moves it over the
/// old one. A host node keeps its old names too: clients may use names that `cluster.yaml` does not list.
pub(crate) async fn certify(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let (mut plan, own) = (site.plan.clone(), planned(site, node)?);
    if own.kind().is_host() {
        let old = session(site, node)?
            .read(&plan.layout.pki(CERTIFICATE))
            .await?;
        plan.extra_sans.extend(certificate::names(&old));
    }
    let config = render::kubeadm::init_with_staged_certificates(&plan, own, &random_secrets()?)?;
    let ca = session(site, node)?.read_ca().await?;
    let attach = cross::keep(site, own, &ca, &format!("{ASIDE}/apiserver.crt")).await?;
    let install =
        script_file!("../scripts/install-apiserver-certificate.sh").with_arguments([ASIDE]);
    let then = shell::all_of(attach.into_iter().chain([install]));
    let run = Invocation {
        what: "kubeadm init phase certs apiserver",
        arguments: &format!("init phase certs apiserver --config {CONFIG}"),
        then: Some(&then),
        config: Settings::read_or_default(site).await.apply(config)?,
        api: None,
    };
    kubeadm::run(site, node, run).await
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use rcgen::KeyPair;

    use super::DERIVE_PUBLIC_KEYS;

    /// Otherwise `sa.pub` would be an empty file, at which kubeadm stops.
    #[test]
    fn a_key_without_a_final_newline_gets_its_public_key() {
        let scratch = tempfile::tempdir().unwrap();
        let (key, pki) = (KeyPair::generate().unwrap(), scratch.path().join("pki"));
        fs::create_dir(&pki).unwrap();
        fs::write(pki.join("sa.key"), key.serialize_pem().trim_end()).unwrap();
        let mut shell = Command::new("sh");
        let made = shell
            .args(["-euc", DERIVE_PUBLIC_KEYS.text])
            .env("REGENT_PKI", &pki);
        assert!(made.status().unwrap().success());
        let public = fs::read_to_string(pki.join("sa.pub")).unwrap();
        assert_eq!(public, key.public_key_pem().replace("\r\n", "\n"));
    }
}
