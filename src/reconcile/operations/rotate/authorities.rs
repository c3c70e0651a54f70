//! Rotates the cluster's CAs without an outage.
//!
//! The old CA signs a certificate for the new CA's key (a cross certificate, RFC 5280, 3.2). A leaf of the new CA that
//! is presented with it verifies against either CA. So first all certificates are reissued in this form, and then the
//! nodes switch to the new CA one at a time. No file ever holds two CAs, with which the controller manager would not
//! start (`expected 1 certificate` in Kubernetes' `pkg/controller/certificates/signer`). Pods that read the CA at
//! startup keep working.

use camino::Utf8PathBuf;
use regent_infra::node::{NodeFile, ScriptFile, script_file};
use regent_infra::site::Site;
use regent_model::certificate;
use regent_model::fan_out::try_on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};
use serde::Serialize;

use super::trust::trust;
use super::{check_nodes, pass_failpoint};
use crate::ReconcileError;
use crate::actions::control_plane::{fetch_kubeconfig, key_or_certificate};
use crate::actions::endpoint::FOLLOW;
use crate::actions::renew::cross;
use crate::lookup::{read_pki_files, run_script, session};

/// The directory of the next CAs until every node trusts them. Each has a `.crt`, a `.key` and a `.cross` file.
pub(super) fn next_directory(site: &Site) -> String {
    site.plan.layout.pki("next")
}

/// The roles whose nodes have CA keys. An external etcd's key stays on its own nodes; API servers get only its
/// certificate.
const KEY_HOLDERS: [NodeRole; 2] = [NodeRole::Etcd, NodeRole::ControlPlane];

/// The nodes with CA keys, control-plane nodes last.
pub(super) fn key_holders(site: &Site) -> impl Iterator<Item = &NodePlan> {
    let with = |role| site.plan.nodes_with(role);
    KEY_HOLDERS.into_iter().flat_map(with)
}

/// The CAs whose keys a node has, by kubeadm's file names. The last one is [`marker_ca`].
fn authorities(node: &NodePlan) -> &'static [&'static str] {
    match node.role {
        NodeRole::Etcd => &["etcd/ca"],
        NodeRole::ControlPlane if node.external_etcd => &["front-proxy-ca", "ca"],
        NodeRole::ControlPlane => &["etcd/ca", "front-proxy-ca", "ca"],
        NodeRole::LoadBalancer | NodeRole::Worker => &[],
    }
}

/// The CA that a node gets last, and that therefore shows the node's progress.
pub(super) fn marker_ca(node: &NodePlan) -> &'static str {
    match node.role {
        NodeRole::Etcd => "etcd/ca",
        _ => "ca",
    }
}

const LOCK: ScriptFile = script_file!("../../scripts/lock-ca-rotation.sh");
const GENERATE: ScriptFile = script_file!("../../scripts/generate-next-cas.sh");
const REISSUE: ScriptFile = script_file!("../../scripts/reissue-with-next-cas.sh");
const REQUEST: ScriptFile = script_file!("../../scripts/request-same-certificate.sh");
const SIGN_CLIENT: ScriptFile = script_file!("../../scripts/sign-client-with-next-ca.sh");
const SIGN_SERVER: ScriptFile = script_file!("../../scripts/sign-kubelet-server-with-next-ca.sh");
const INSTALL_FOR_KUBELET: ScriptFile =
    script_file!("../../scripts/install-kubelet-certificate.sh");
const STAGE: ScriptFile = script_file!("../../scripts/print-ca-rotation-stage.sh");

/// Shell text that runs `script` under the node's rotation lock, with the function `follow` defined.
pub(super) fn locked(script: &str) -> String {
    // Logs and errors show the first line, which names the script.
    let title = script.lines().next().unwrap_or_default();
    format!("{title}\n{}{FOLLOW}{script}", LOCK.text)
}

/// The file with kubelet's client certificate and key.
const KUBELET: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";

/// The file with kubelet's serving certificate and key, if it has requested one with `serverTLSBootstrap`.
const KUBELET_SERVER: &str = "/var/lib/kubelet/pki/kubelet-server-current.pem";

/// Restarts kubelet. Its pods keep running.
pub(super) const RESTART_KUBELET: &str = "systemctl restart kubelet";

/// The result of a CA rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Authorities {
    /// The new CAs, by kubeadm's file names.
    pub new: Vec<&'static str>,
    /// Whether the old CAs are still trusted, so that users' kubeconfigs keep working.
    pub old_trusted: bool,
}

/// Reissues the nodes' certificates with new CAs. The old CAs stay trusted until the second call. An interrupted
/// rotation resumes, and clients are served throughout. An external etcd that regent did not create keeps its CA.
///
/// # Errors
/// When a node does not answer, an API server or an external etcd member does not restart, or that etcd would lose its
/// quorum.
pub async fn rotate_authorities(site: &Site) -> Result<Authorities, ReconcileError> {
    if site.plan.existing_etcd.is_some() {
        site.events.note(
            "etcd keeps its CA: regent does not change an external etcd that it did not create",
        );
    }
    let nodes: Vec<_> = key_holders(site).collect();
    let stages = try_on_nodes(nodes.iter().map(|node| stage(site, node))).await?;
    let furthest = |role| {
        let of_role = nodes.iter().zip(&stages).rev();
        let of_role = of_role.filter(|(node, _)| node.role == role);
        // Reversed, so that the first node wins a tie.
        let (node, _) = of_role.max_by_key(|(_, stage)| **stage)?;
        Some(*node)
    };
    let signers: Vec<_> = KEY_HOLDERS.into_iter().filter_map(furthest).collect();
    let result = |old_trusted| Authorities {
        new: signers
            .iter()
            .flat_map(|node| authorities(node))
            .copied()
            .collect(),
        old_trusted,
    };
    if !stages.contains(&Stage::Trusted) {
        check_nodes(site).await?;
        for signer in &signers {
            generate(site, signer).await?;
            pass_failpoint("draw authorities", signer);
        }
        // This also runs on the second call: nodes that joined in between have certificates from the old CAs.
        reissue_certificates(site, &signers).await?;
        if !stages.contains(&Stage::Reissued) {
            return Ok(result(true));
        }
    }
    match &*trust(site).await? {
        [] => Ok(result(false)),
        silent => {
            let silent: Vec<_> = silent.iter().map(NodeName::as_str).collect();
            Err(ReconcileError::refused(
                format!(
                    "these nodes do not trust the new CAs yet: {}",
                    silent.join(", ")
                ),
                "run `regent up` to resume once they are reachable or replaced",
            ))
        }
    }
}

/// The progress of a node that has CA keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// No rotation has begun.
    NotStarted,
    /// The node has the next CAs.
    Generated,
    /// All certificates are reissued. One control-plane node records this.
    Reissued,
    /// The node trusts the next CAs.
    Trusted,
}

async fn stage(site: &Site, node: &NodePlan) -> Result<Stage, ReconcileError> {
    let script = STAGE.with_arguments([&next_directory(site), marker_ca(node)]);
    let output = run_script(site, &node.name, script).await?;
    Ok(match output.trim() {
        "trusted" => Stage::Trusted,
        "shown" => Stage::Reissued,
        "drawn" => Stage::Generated,
        _ => Stage::NotStarted,
    })
}

async fn generate(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let (session, marker_ca) = (session(site, &node.name)?, marker_ca(node));
    let ca = site.plan.layout.pki(&format!("{marker_ca}.crt"));
    let current = session.read(&ca).await?;
    // Clients may still trust only the CA from before the previous rotation.
    cross::provide(site, node, &current).await?;
    let first = certificate::fingerprint(&current);
    let first = first.ok_or_else(|| {
        ReconcileError::Mismatch(format!("{}: {ca} is not a valid certificate", node.name))
    })?;
    let script = GENERATE.with_arguments([&[marker_ca, &first], authorities(node)].concat());
    session.script(locked(&script)).run().await?;
    Ok(())
}

/// Reissues all certificates with the next CAs, which the `signers` have.
async fn reissue_certificates(site: &Site, signers: &[&NodePlan]) -> Result<(), ReconcileError> {
    let next = next_directory(site);
    let reissue = locked(&REISSUE.with_arguments([&next]));
    let mut files: Vec<NodeFile> = Vec::new();
    for signer in signers {
        // An external etcd's key stays where it is.
        files.retain(|file| file.path.extension() == Some("crt"));
        let from = session(site, &signer.name)?;
        let paths = authorities(signer).iter().flat_map(|ca| {
            let kinds = ["cross", "key", "crt"];
            kinds.map(|kind| Utf8PathBuf::from(format!("{next}/{ca}.{kind}")))
        });
        files.extend(read_pki_files(from, paths.collect()).await?);
        for node in site.plan.nodes_with(signer.role) {
            let to = session(site, &node.name)?;
            to.push(&files).await?;
            to.script(&*reissue).run().await?;
            pass_failpoint("show authorities", node);
        }
    }
    if let [etcd, _] = signers {
        let files = site.plan.layout.etcd_client_files();
        let [_, path, key] = files.each_ref().map(String::as_str);
        let client = ("etcd/ca", "/CN=kube-apiserver-etcd-client");
        for node in site.plan.control_plane() {
            let certificate = sign_client(site, etcd, client, (node, path, key)).await?;
            let file = key_or_certificate(path.into(), certificate.into_bytes());
            session(site, &node.name)?.push(&[file]).await?;
        }
    }
    let Some(signer) = signers.last() else {
        return Ok(());
    };
    for node in site.plan.nodes.iter().filter(|node| node.joins()) {
        let client = format!("/O=system:nodes/CN=system:node:{}", node.name);
        let certificate = sign_client(site, signer, ("ca", &client), (node, KUBELET, KUBELET));
        let certificate = certificate.await?;
        let script = locked(&INSTALL_FOR_KUBELET.with_arguments([KUBELET, &certificate]));
        run_script(site, &node.name, script).await?;
        reissue_serving_certificate(site, signer, node).await?;
        pass_failpoint("certify kubelet", node);
    }
    fetch_kubeconfig(site, &signer.name).await?;
    // The marker that `stage` reads.
    let shown = format!("touch {next}/shown");
    run_script(site, &signer.name, shown).await?;
    Ok(())
}

/// Reissues a kubelet's serving certificate if the cluster's CA has issued it. Its kubelet would keep it until it expires.
async fn reissue_serving_certificate(
    site: &Site,
    signer: &NodePlan,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    // The key stays on the node.
    let print = format!(
        "[ ! -e {KUBELET_SERVER} ] || sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' {KUBELET_SERVER}"
    );
    let old = run_script(site, &node.name, print).await?;
    if old.is_empty() {
        return Ok(());
    }
    let (current, next) = (site.plan.layout.ca(), next_directory(site) + "/ca");
    let sign = SIGN_SERVER.with_arguments([&current, &next, node.name.as_str()]);
    let signing = session(site, &signer.name)?.command(["sh", "-eu", "-c", &sign, "sign"]);
    let new = signing.stdin(old).run().await?;
    if !new.is_empty() {
        let install = locked(&INSTALL_FOR_KUBELET.with_arguments([KUBELET_SERVER, &new]));
        run_script(site, &node.name, install).await?;
    }
    Ok(())
}

/// Signs a node's client certificate on the node that has the CA's key. Returns it with its cross certificates.
async fn sign_client(
    site: &Site,
    signer: &NodePlan,
    (authority, client): (&str, &str),
    (node, certificate, key): (&NodePlan, &str, &str),
) -> Result<String, ReconcileError> {
    let request = REQUEST.with_arguments([certificate, key]);
    let request = run_script(site, &node.name, request).await?;
    let sign =
        SIGN_CLIENT.with_arguments([&format!("{}/{authority}", next_directory(site)), client]);
    let signer = session(site, &signer.name)?;
    let signing = signer.command(["sh", "-eu", "-c", &sign, "sign"]);
    Ok(signing.stdin(request).run().await?)
}
