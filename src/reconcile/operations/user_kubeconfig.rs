//! Issues expiring kubeconfigs for users.

use std::time::Duration;

use regent_infra::node::{ScriptFile, script_file};
use regent_infra::site::Site;

use crate::ReconcileError;
use crate::actions::control_plane::{kubeconfig_for_this_machine, working_control_plane_node};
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
    let node = working_control_plane_node(site).await?;
    let seconds = lives.as_secs().to_string();
    let script = ISSUE.with_arguments([user, group, &seconds]);
    let signed = session(site, &node)?.script(script).run_bytes().await?;
    kubeconfig_for_this_machine(site, &node, &signed)
}
