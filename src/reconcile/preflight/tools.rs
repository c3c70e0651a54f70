//! Checks that host nodes have the programs that regent's scripts call. Nodes made from regent's image always do.

use regent_infra::node::quoted;
use regent_infra::site::{Site, SkippableCheck};
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};

use super::scope::Scope;
use super::{Concern, Obstacle};
use crate::lookup::try_script;

/// A program, and the package that has it on Debian and on the RHEL family.
type Tool = (&'static str, &'static str);

const SYSTEMD_RUN: Tool = ("systemd-run", "systemd");
const KUBEADM: Tool = ("kubeadm", "kubeadm");
const TAR: Tool = ("tar", "tar");

/// Stopping a control plane's processes.
const TO_STOP: &[Tool] = &[
    ("pgrep", "procps or procps-ng"),
    ("pkill", "procps or procps-ng"),
];

/// Replacing a node's binaries and images in place.
const TO_UPGRADE: &[Tool] = &[
    SYSTEMD_RUN,
    TAR,
    ("ctr", "containerd"),
    ("kubelet", "kubelet"),
];

/// Writing the next static pods aside.
const TO_UPGRADE_CONTROL_PLANE: &[Tool] =
    &[("unshare", "util-linux"), ("mount", "mount or util-linux")];

/// Changing a node's settings in place.
const TO_RECONFIGURE: &[Tool] = &[SYSTEMD_RUN, ("find", "findutils")];

/// Unpacking and starting the API proxy.
const TO_INSTALL_PROXY: &[Tool] = &[TAR, ("gzip", "gzip"), ("ip", "iproute2 or iproute")];

/// Creating a bootstrap token for other nodes and handing them files.
const TO_ADMIT: &[Tool] = &[KUBEADM, SYSTEMD_RUN, TAR];

pub(super) async fn check(site: &Site, scope: &Scope<'_>) -> Vec<Obstacle> {
    let hosts = scope.recorded.into_iter().flat_map(|plan| plan.hosts());
    let obstacles = hosts.map(async |node| {
        let tools = needed(node, scope);
        let programs = tools.iter().map(|(program, _)| *program);
        let missing = failing(site, &node.name, "command -v", programs).await;
        let missing = tools
            .into_iter()
            .filter(|(tool, _)| missing.iter().any(|it| it == tool));
        let obstacles = missing.map(|(tool, package)| {
            Obstacle::new(
                Concern::Skippable(SkippableCheck::Tools),
                Some(&node.name),
                format!("this operation runs `{tool}`, which is not on root's PATH"),
                &format!("install the package {package}"),
            )
        });
        obstacles.collect::<Vec<_>>()
    });
    on_nodes(obstacles).await.into_iter().flatten().collect()
}

fn needed(node: &NodePlan, scope: &Scope<'_>) -> Vec<Tool> {
    let control_plane = node.role == NodeRole::ControlPlane;
    let upgraded = scope.upgraded.contains(&node.name);
    let reconfigured = scope.reconfigured.contains(&node.name);
    let leaves = scope.leaving.contains_key(&node.name);
    let joins = scope.created().iter().any(|node| node.joins());
    let had_proxy = scope
        .recorded
        .and_then(|plan| plan.node(&node.name))
        .is_some_and(NodePlan::has_proxy);
    let gets_proxy = !had_proxy
        && scope
            .wanted
            .node(&node.name)
            .is_some_and(NodePlan::has_proxy);
    let groups = [
        (gets_proxy, TO_INSTALL_PROXY),
        (
            control_plane && (upgraded || scope.drained.contains(&node.name)),
            TO_STOP,
        ),
        (reconfigured, TO_STOP),
        (reconfigured, TO_RECONFIGURE),
        (upgraded, TO_UPGRADE),
        (control_plane && upgraded, TO_UPGRADE_CONTROL_PLANE),
        (control_plane && joins && !leaves, TO_ADMIT),
        (leaves && !node.kind().is_installed_by_regent(), &[KUBEADM]),
    ];
    let groups = groups.into_iter().filter(|(applies, _)| *applies);
    let mut tools: Vec<_> = groups.flat_map(|(_, tools)| tools).copied().collect();
    tools.sort_unstable();
    tools.dedup();
    tools
}

/// The words for which a shell `test` fails on a node. Empty if the node does not answer: the operation reports that itself.
pub(super) async fn failing<'a>(
    site: &Site,
    node: &NodeName,
    test: &'static str,
    words: impl Iterator<Item = &'a str>,
) -> Vec<String> {
    let words = quoted(words);
    if words.is_empty() {
        return Vec::new();
    }
    let script = format!(
        r#"for word in {words}; do {test} "$word" >/dev/null || printf '%s\n' "$word"; done"#
    );
    let output = try_script(site, node, &script).await.unwrap_or_default();
    output.lines().map(str::to_owned).collect()
}
