//! Access to the cluster for somebody, which ends by itself.

use std::time::Duration;

use crate::infra::node::{ScriptFile, script_file};
use crate::infra::site::Site;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane::{addressed, member};
use crate::reconcile::lookup::session;

/// Whose members may do everything: kubeadm binds it to the role `cluster-admin`.
pub const ADMINISTRATORS: &str = "kubeadm:cluster-admins";

const ISSUE: ScriptFile = script_file!("../scripts/issue-user-kubeconfig.sh");

/// Returns a kubeconfig by which `user`, of `group`, reaches the cluster for so long. Its key is made for it, on a control-plane node, and
/// kept nowhere. Kubernetes revokes no certificate: before its end only the group's or the user's rights can be taken away.
///
/// # Errors
/// When no control-plane node can sign it.
pub async fn kubeconfig(
    site: &Site,
    user: &str,
    group: &str,
    lives: Duration,
) -> Result<String, ReconcileError> {
    let node = member(site).await?;
    let seconds = lives.as_secs().to_string();
    let script = ISSUE.with([user, group, &seconds]);
    let signed = session(site, &node)?.script(script).run_bytes().await?;
    addressed(site, &node, &signed)
}
