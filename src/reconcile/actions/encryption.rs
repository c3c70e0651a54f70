//! The key that API servers encrypt Secrets with: one for all control-plane nodes, which kubeadm knows nothing of.

use crate::infra::site::Site;
use crate::plan::NodePlan;
use crate::plan::render::kubeadm::{SECRETS_KEY, SecretsKey, encryption};
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane::{drawn, key_or_certificate, member};
use crate::reconcile::lookup::{holds, session};

/// Draws the key on the first control-plane node, unless an earlier run did.
pub(in crate::reconcile) async fn begin(
    site: &Site,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    if node.secrets.is_none() || holds(site, &node.name, format!("test -s {SECRETS_KEY}")).await? {
        return Ok(());
    }
    keep(site, node, &[draw(1)?]).await
}

/// Draws a key with a number.
pub(in crate::reconcile) fn draw(number: u32) -> Result<SecretsKey, ReconcileError> {
    drawn(|random| SecretsKey::draw(number, random))
}

/// Brings a further one what the others have, through regent's memory only. The first of a cluster that has not encrypted Secrets so far
/// gets a key by which it can read, and writes none by it: nobody else could read them.
pub(in crate::reconcile) async fn copy(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    if node.secrets.is_none() {
        return Ok(());
    }
    let member = member(site).await?;
    let mut others: Vec<_> = site.plan.control_plane().collect();
    others.retain(|other| other.name != node.name && !other.secrets.is_none());
    // A member before somebody who may be of another cluster.
    others.sort_by_key(|other| other.name != member);
    match others.first() {
        Some(other) => {
            let key = session(site, &other.name)?.read(SECRETS_KEY).await?;
            push(site, node, key).await
        }
        None => keep(site, node, &[SecretsKey::plain(), draw(1)?]).await,
    }
}

/// Gives a node these keys; its API server encrypts with the first.
pub(in crate::reconcile) async fn keep(
    site: &Site,
    node: &NodePlan,
    keys: &[SecretsKey],
) -> Result<(), ReconcileError> {
    let text = encryption(node.secrets, keys)?;
    push(site, node, text.into_bytes()).await
}

/// Gives a node such a file.
pub(in crate::reconcile) async fn push(
    site: &Site,
    node: &NodePlan,
    content: Vec<u8>,
) -> Result<(), ReconcileError> {
    let file = key_or_certificate(SECRETS_KEY.into(), content);
    Ok(session(site, &node.name)?.push(&[file]).await?)
}
