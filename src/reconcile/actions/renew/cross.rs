//! Keeps a rotated CA's cross certificate appended to the API server's certificate. kubeadm always writes that file
//! without it.
//!
//! Clients that still trust only the previous CA need it to verify API servers. Each control-plane node keeps it in
//! [`CROSS`].

use futures::future::join_all;
use jiff::Timestamp;
use regent_infra::site::Site;
use regent_model::certificate;
use regent_model::plan::{NodePlan, NodeRole};

use super::{SCRIPT, install_script};
use crate::ReconcileError;
use crate::actions::control_plane::{ASK, key_or_certificate};
use crate::lookup::session;

/// The cross certificates of `ca.crt`, newest first, in the certificate directory.
pub(crate) const CROSS: &str = "ca.cross";

/// Rotations by earlier releases of regent left the cross certificate only behind the certificates that they signed.
const SOURCES: [&str; 3] = [CROSS, "apiserver.crt", "apiserver-kubelet-client.crt"];

/// Updates [`CROSS`] on a node for the CA certificate `ca`, from its own files or its peers'. Returns whether there is a cross certificate.
pub(crate) async fn provide(
    site: &Site,
    node: &NodePlan,
    ca: &[u8],
) -> Result<bool, ReconcileError> {
    if node.role != NodeRole::ControlPlane || !certificate::is_rotated(ca) {
        return Ok(false);
    }
    let chain = |found: &[u8]| certificate::cross_chain(ca, found, Timestamp::now());
    let mut cross = chain(&read(site, node).await?);
    if cross.is_empty() {
        let peers = site.plan.control_plane();
        let peers = peers.filter(|peer| peer.name != node.name);
        // A peer that is down must not block the repair of this node.
        let found = join_all(peers.map(|peer| read(site, peer))).await;
        cross = chain(&Vec::from_iter(found.into_iter().flatten().flatten()));
    }
    let session = session(site, &node.name)?;
    let path = site.plan.layout.pki(CROSS);
    if cross.is_empty() {
        session.command(["rm", "-f", &path]).run().await?;
        return Ok(false);
    }
    let file = key_or_certificate(path.into(), cross.into_bytes());
    session.push(&[file]).await?;
    Ok(true)
}

/// Prepares a node on which kubeadm is about to write the API server's certificate to `path`. Returns the command to run afterwards, if the CA
/// has a cross certificate.
pub(crate) async fn keep(
    site: &Site,
    node: &NodePlan,
    ca: &[u8],
    path: &str,
) -> Result<Option<String>, ReconcileError> {
    if !provide(site, node, ca).await? {
        return Ok(None);
    }
    let session = session(site, &node.name)?;
    session.script(install_script()).run().await?;
    Ok(Some(format!("sh {SCRIPT} attach {path}")))
}

async fn read(site: &Site, node: &NodePlan) -> Result<Vec<u8>, ReconcileError> {
    let sources = SOURCES.map(|file| site.plan.layout.pki(file));
    let script = format!("cat {} 2>/dev/null || true", sources.join(" "));
    let command = session(site, &node.name)?.script(script).deadline(ASK);
    Ok(command.run_bytes().await?)
}
