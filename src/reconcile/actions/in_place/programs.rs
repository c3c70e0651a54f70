//! Upgrades Kubernetes' binaries on a host node.
//!
//! They may come from packages. Those are then held, as kubeadm's guide asks, so that no system update brings an older
//! kubelet back, and installing a later package still works. A node that leaves the cluster gets its own binaries back.

use regent_infra::node::{ScriptFile, script_file};
use regent_infra::os;
use regent_infra::site::Site;
use regent_model::config::layout::TOOLS_DIR;
use regent_model::plan::render::kubeadm::upgrade_arguments;
use regent_model::plan::{NodeKind, NodePlan};
use regent_store::image::NodeImage;

use super::{copy_binary_to_node, refusal_of_setting};
use crate::actions::kubeadm;
use crate::error::refuse;
use crate::lookup::{run_script, session};
use crate::operations::adopted::LENT;
use crate::{ReconcileError, Refusal, startup_error};

/// A path that cannot exist, at which a trial run of kubelet stops.
const MISSING_KUBECONFIG: &str = "/dev/null/none";

/// Lists the hashes of the binaries that regent has put in place of an adopted node's own.
const REPLACED: &str = "/var/lib/regent/upgraded-binaries";

/// The kubelet flags that kubeadm has written.
pub(in crate::actions) const KUBEADM_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";

const TRY: ScriptFile = script_file!("../../scripts/try-new-kubelet.sh");

const STAGE: ScriptFile = script_file!("../../scripts/stage-new-binaries.sh");

/// Moves the staged binaries into place.
pub(super) const ACTIVATE: ScriptFile = script_file!("../../scripts/activate-new-binaries.sh");

/// The script that copies the new binaries next to the installed ones.
pub(super) fn stage(node: &NodePlan) -> String {
    // The record of an installation has the originals, if there were any.
    let originals = match node.kind() {
        NodeKind::Host => "recorded",
        _ => REPLACED,
    };
    os::SCRIPT.to_owned() + &STAGE.with_arguments([LENT, originals])
}

/// Copies the new binaries to the node, and refuses settings that the new version rejects. Running components are not
/// changed.
pub(super) async fn prepare(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let name = &node.name;
    // The settings may have changed since the upgrade began.
    try_new_kubelet(site, image, node).await?;
    for program in ["kubeadm", "kubectl"] {
        copy_binary_to_node(site, image, name, program, &format!("{LENT}/{program}")).await?;
    }
    let arguments = upgrade_arguments(&site.plan, node);
    let minor = site.plan.kubernetes.minor.to_string();
    let arguments = [LENT, &minor]
        .into_iter()
        .chain(arguments.split_whitespace());
    let prepare =
        script_file!("../../scripts/prepare-host-node-upgrade.sh").with_arguments(arguments);
    kubeadm::run_detached(site, name, "kubeadm upgrade node", &prepare).await?;
    // Scheduled backups use them. They also work with the etcd that is still running.
    if node.kind() == NodeKind::Host && node.has_member() {
        for tool in ["etcdctl", "etcdutl"] {
            copy_binary_to_node(site, image, name, tool, &format!("{TOOLS_DIR}/{tool}")).await?;
        }
    }
    Ok(())
}

/// Copies the new kubelet to the node, and refuses the upgrade if it rejects the node's settings or would not be the one
/// that starts.
pub(super) async fn try_new_kubelet(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let (name, kubelet) = (&node.name, format!("{LENT}/kubelet"));
    copy_binary_to_node(site, image, name, "kubelet", &kubelet).await?;
    let why = try_kubelet(site, node, &kubelet, &[]).await?;
    let rejected =
        why.map(|why| refusal_of_setting(site, node, "the node's kubelet settings", &why));
    let other = script_file!("../../scripts/print-other-kubelet.sh").plain();
    let other = run_script(site, name, other).await?;
    let refusals = other.lines().map(|started| {
        let problem = format!(
            "kubelet.service starts {started}, but regent replaces the kubelet in root's PATH"
        );
        let fix = "make both the same file, then run `regent up` to resume";
        Refusal::on(name, problem, fix)
    });
    refuse(rejected.into_iter().chain(refusals).collect())
}

/// Returns why a kubelet would not start with the flags of the node's service and some `more`.
pub(in crate::actions) async fn try_kubelet(
    site: &Site,
    node: &NodePlan,
    kubelet: &str,
    more: &[String],
) -> Result<Option<String>, ReconcileError> {
    let arguments = [kubelet, MISSING_KUBECONFIG, KUBEADM_FLAGS].into_iter();
    let arguments = arguments.chain(more.iter().map(String::as_str));
    let tried = TRY.with_arguments(arguments);
    let output = session(site, &node.name)?.script(tried).output().await?;
    Ok(kubelet_rejection(&String::from_utf8_lossy(&output.stderr)))
}

/// The error with which a trial kubelet exited before it reached its kubeconfig.
fn kubelet_rejection(stderr: &str) -> Option<String> {
    let why = startup_error(stderr).unwrap_or_else(|| "kubelet printed no error".to_owned());
    (!why.contains(MISSING_KUBECONFIG)).then_some(why)
}

#[cfg(test)]
mod tests;
