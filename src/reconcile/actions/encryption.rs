//! The key with which API servers encrypt Secrets. All control-plane nodes share it, and kubeadm does not copy it.

use regent_infra::site::Site;
use regent_model::plan::NodePlan;
use regent_model::plan::render::kubeadm::{SecretsKey, encryption};

use crate::ReconcileError;
use crate::actions::control_plane::{
    key_or_certificate, with_randomness, working_control_plane_node,
};
use crate::lookup::{script_succeeds, session};

/// Generates the key on the first control-plane node, unless an earlier run did.
pub(crate) async fn create_key(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let path = site.plan.layout.secrets_key();
    if node.secrets.is_none()
        || script_succeeds(site, &node.name, format!("test -s {path}")).await?
    {
        return Ok(());
    }
    keep(site, node, &[generate_key(1)?]).await
}

/// Generates a key with the given serial number.
pub(crate) fn generate_key(number: u32) -> Result<SecretsKey, ReconcileError> {
    with_randomness(|random| SecretsKey::draw(number, random))
}

/// Copies the keys from another control-plane node, through regent's memory only. If no other node encrypts Secrets
/// yet, this one gets a key that only decrypts: the others could not read what it encrypted.
pub(crate) async fn copy(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    if node.secrets.is_none() {
        return Ok(());
    }
    let member = working_control_plane_node(site).await?;
    let mut others: Vec<_> = site.plan.control_plane().collect();
    others.retain(|other| other.name != node.name && !other.secrets.is_none());
    // Prefers a joined node: another one may belong to a different cluster.
    others.sort_by_key(|other| other.name != member);
    match others.first() {
        Some(other) => {
            let key = session(site, &other.name)?
                .read(&site.plan.layout.secrets_key())
                .await?;
            push(site, node, key).await
        }
        None => keep(site, node, &[SecretsKey::plain(), generate_key(1)?]).await,
    }
}

/// Writes these keys to a node. Its API server encrypts with the first.
pub(crate) async fn keep(
    site: &Site,
    node: &NodePlan,
    keys: &[SecretsKey],
) -> Result<(), ReconcileError> {
    let text = encryption(node.secrets, keys)?;
    push(site, node, text.into_bytes()).await
}

/// Writes an EncryptionConfiguration file to a node.
pub(crate) async fn push(
    site: &Site,
    node: &NodePlan,
    content: Vec<u8>,
) -> Result<(), ReconcileError> {
    let file = key_or_certificate(site.plan.layout.secrets_key().into(), content);
    Ok(session(site, &node.name)?.push(&[file]).await?)
}
