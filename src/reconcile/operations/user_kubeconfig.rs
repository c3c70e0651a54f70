//! Issues expiring kubeconfigs for users.

use std::time::Duration;

use regent_infra::node::{ScriptFile, script_file};
use regent_infra::site::Site;

use crate::ReconcileError;
use crate::actions::control_plane::{addressed, member};
use crate::lookup::session;

/// The group that kubeadm binds to the role `cluster-admin`.
pub const ADMINISTRATORS: &str = "kubeadm:cluster-admins";

const ISSUE: ScriptFile = script_file!("../scripts/issue-user-kubeconfig.sh");

/// Returns a kubeconfig for `user` in `group` that is valid for `lives`. Its key is generated on a control-plane node
/// and not stored. Kubernetes cannot revoke a certificate: before it expires, only the user's or group's permissions
/// can be removed.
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
