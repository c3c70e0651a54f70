//! Gives a running cluster on servers the settings that a new one has: the kubelet's default image garbage collection
//! and eviction in place of a lab's, and NodePorts on every address once it has host nodes.
//!
//! A value that `cluster.yaml` sets stays, and so does everything in an adopted cluster.

use regent_clients::kubernetes::{Kubernetes, retry};
use regent_infra::node::script_file;
use regent_model::config::Connect;
use regent_model::plan::{NodeKind, NodePlan, Plan};
use serde_json::json;

use super::dispatch::Reconciler;
use crate::control_loop::ReconcileTarget as _;
use crate::lookup::{changed_if, connect_api, read_text, run_script};
use crate::observe::state::kubeadm::KUBELET;
use crate::{Action, Outcome, ReconcileError};

/// A lab's settings as kubeadm writes them, each with its key.
const LAB_SETTINGS: [(&str, &str); 2] = [
    ("evictionHard", "evictionHard:\n  memory.available: 100Mi\n"),
    (
        "imageGCHighThresholdPercent",
        "imageGCHighThresholdPercent: 100\n",
    ),
];

/// Applies the settings to a healthy cluster.
pub(crate) async fn ensure(run: &Reconciler<'_>) -> Result<Outcome, ReconcileError> {
    let site = run.site;
    if site.plan.connect != Connect::Machines || site.lab.record().is_adopted() {
        return Ok(Outcome::Unchanged);
    }
    let kubernetes = connect_api(site).await?;
    let protected = protect_disks(run, &kubernetes).await?;
    let has_hosts = site.plan.hosts().next().is_some();
    let opened = has_hosts && open_node_ports(&kubernetes).await?;
    Ok(changed_if(opened || protected))
}

/// The script that pins a container node's images. Host nodes get theirs pinned when they are imported.
pub(super) fn pin_images(plan: &Plan, node: &NodePlan) -> String {
    if node.kind() != NodeKind::ServerContainer || !node.joins() {
        return String::new();
    }
    let archives = plan.images.iter().chain(plan.addon_archives(node));
    script_file!("../scripts/pin-images.sh")
        .with_arguments(archives.flat_map(|archive| &archive.names))
}

/// Updates one kubelet at a time, and then the ConfigMap, which therefore tells whether any is left. Returns whether
/// anything changed.
async fn protect_disks(
    run: &Reconciler<'_>,
    kubernetes: &Kubernetes,
) -> Result<bool, ReconcileError> {
    const MAP: [&str; 2] = ["kubelet-config", "kubelet"];
    let (site, plan) = (run.site, &run.site.plan);
    let stored = read(kubernetes, MAP).await?;
    let Some(stored) = without_lab_settings(plan, &stored) else {
        return Ok(false);
    };
    let (mut changed, mut is_complete) = (false, true);
    for node in plan.nodes.iter().filter(|node| node.joins()) {
        let name = &node.name;
        let own = read_text(site, name, KUBELET).await?;
        let Some(own) = without_lab_settings(plan, &own) else {
            continue;
        };
        let protect = script_file!("../scripts/protect-disk.sh").with_arguments([own]);
        let full = run_script(site, name, pin_images(plan, node) + &protect).await?;
        if full.trim().is_empty() {
            site.events.note(format!(
                "{name}: the kubelet now deletes unused images and evicts pods before the disk is full"
            ));
            changed = true;
            run.act(&Action::Settle).await?;
        } else {
            site.events.warn(format!(
                "{name}: nothing protects the disk yet, because {} is over 83 % full and the kubelet would evict every pod; free some space and run `regent up`",
                full.trim()
            ));
            is_complete = false;
        }
    }
    if is_complete {
        write(kubernetes, MAP, &stored).await?;
    }
    Ok(changed || is_complete)
}

/// Returns a kubelet configuration without the lab's settings, or `None` if it has none that the plan leaves open.
fn without_lab_settings(plan: &Plan, text: &str) -> Option<String> {
    let mut text = format!("\n{text}");
    let before = text.len();
    for (key, setting) in LAB_SETTINGS {
        let mut patches = plan.patches.iter();
        let is_set = patches.any(|(name, it)| name.starts_with("kubelet") && it.contains(key));
        // An indented line after it is another threshold, which regent did not write.
        let found = text.split_once(&format!("\n{setting}"));
        if let Some((head, rest)) = found.filter(|(_, rest)| !is_set && !rest.starts_with(' ')) {
            text = format!("{head}\n{rest}");
        }
    }
    (text.len() < before).then(|| text.split_off(1))
}

/// Returns whether kube-proxy's configuration changed. kube-proxy notices that within a minute or two, and restarts.
async fn open_node_ports(kubernetes: &Kubernetes) -> Result<bool, ReconcileError> {
    const MAP: [&str; 2] = ["kube-proxy", "config.conf"];
    let Some(text) = on_every_address(&read(kubernetes, MAP).await?) else {
        return Ok(false);
    };
    write(kubernetes, MAP, &text).await?;
    Ok(true)
}

/// Returns a kube-proxy configuration with NodePorts on every address, or `None` if it has that or names addresses.
fn on_every_address(text: &str) -> Option<String> {
    let (head, rest) = text.split_once("\nnodePortAddresses: null\n")?;
    let is_limited = text.lines().any(|line| line == "mode: nftables");
    is_limited.then(|| format!("{head}\nnodePortAddresses:\n- 0.0.0.0/0\n{rest}"))
}

/// Reads one key of a ConfigMap in kube-system. A missing one is empty.
async fn read(kubernetes: &Kubernetes, [map, key]: [&str; 2]) -> Result<String, ReconcileError> {
    let read = || kubernetes.config_value("kube-system", map, key);
    Ok(retry(read).await?.unwrap_or_default())
}

async fn write(
    kubernetes: &Kubernetes,
    [map, key]: [&str; 2],
    text: &str,
) -> Result<(), ReconcileError> {
    let patch = || kubernetes.patch_config(map, json!({ "data": { key: text } }));
    Ok(retry(patch).await?)
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    /// Part of what kubeadm stores for a cluster of release 0.1.0.
    const RELEASED: &str = "cpuManagerReconcilePeriod: 0s
evictionHard:
  memory.available: 100Mi
evictionPressureTransitionPeriod: 30s
imageGCHighThresholdPercent: 100
imageMaximumGCAge: 0s
";

    #[test]
    fn an_existing_cluster_gets_image_garbage_collection() {
        let plan = planned(|_| {});
        let protected = without_lab_settings(&plan, RELEASED).unwrap();
        let others = "cpuManagerReconcilePeriod: 0s\nevictionPressureTransitionPeriod: 30s\nimageMaximumGCAge: 0s\n";
        assert_eq!(protected, others);
        assert_eq!(without_lab_settings(&plan, &protected), None);
        assert_eq!(without_lab_settings(&plan, ""), None);
    }

    #[test]
    fn the_user_s_thresholds_stay() {
        let mut plan = planned(|_| {});
        let edited = RELEASED
            .replace("100Mi\n", "100Mi\n  nodefs.available: 2%\n")
            .replace("Percent: 100", "Percent: 95");
        assert_eq!(without_lab_settings(&plan, &edited), None);
        let patch = "imageGCHighThresholdPercent: 100".to_owned();
        plan.patches = vec![("kubeletconfiguration.yaml".to_owned(), patch)];
        let kept = without_lab_settings(&plan, RELEASED).unwrap();
        assert!(kept.contains("Percent: 100") && !kept.contains("evictionHard"));
    }

    #[test]
    fn node_ports_are_opened_only_where_the_mode_limits_them() {
        let text = "kind: KubeProxyConfiguration\nmode: nftables\nnodePortAddresses: null\noomScoreAdj: null\n";
        let opened = on_every_address(text).unwrap();
        assert!(opened.ends_with("nodePortAddresses:\n- 0.0.0.0/0\noomScoreAdj: null\n"));
        assert_eq!(on_every_address(&opened), None);
        assert_eq!(
            on_every_address(&text.replace("nftables", "iptables")),
            None
        );
    }
}
