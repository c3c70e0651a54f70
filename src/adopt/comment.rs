//! The comment at the top of an adopted cluster's file: the settings that the file cannot express, the operations that
//! regent would refuse, and the next step.

use jiff::Timestamp;
use serde_json::Value;

use super::limits::{Limit, Operation};

/// The next step for a cluster with one control-plane node.
pub(super) const HIGHLY_AVAILABLE: &str = "\
# To make the cluster highly available, add servers for two more control-plane nodes and a free address in the network,
# remove `endpoint: none`, replace the `loadBalancer` section, and run `regent up`:
#
#   controlPlane:
#     machines: [root@ADDRESS, root@ADDRESS]
#   loadBalancer: {on: controlPlane, address: FREE-ADDRESS, tuning: fast}
#
# `tuning: fast` installs a small proxy on every node, so that all clients leave an unhealthy API server within seconds. With
# `podFailover: stock`, your pods keep their timers.
# To reach that address by a DNS name, add the name to the API servers' certificates: `extraSans: [NAME]` under `network`.
";

/// The next step for several control-plane nodes whose endpoint is one node's address.
pub(super) const BEHIND_ONE: &str = "\
# The control plane endpoint is one node's own address, so the API is unreachable while that node is down. To use an
# existing load balancer, remove `endpoint: none`, replace the `loadBalancer` section with this, and run `regent up`:
#
#   loadBalancer: {external: ADDRESS, tuning: kubeadm-docs}
#
# Or let regent run load balancers on two servers, with a free address in the network:
#
#   loadBalancer: {machines: [root@ADDRESS, root@ADDRESS], address: FREE-ADDRESS, tuning: fast}
#
# If you add control-plane nodes with `machines: [root@ADDRESS]` under `controlPlane`, they can run the load balancers:
# write `on: controlPlane` instead of `machines` under `loadBalancer`.
";

/// The next step for a cluster that has a load balancer.
pub(super) const FURTHER_NODES: &str = "\
# To add control-plane nodes, list their servers as `machines: [root@ADDRESS]` under `controlPlane`, add them to the load
# balancer, and run `regent up`. A node that you remove from `adopted` leaves the cluster.
";

/// The next step for a cluster whose endpoint kube-vip holds.
pub(super) const KUBE_VIP: &str = "\
# kube-vip keeps holding the endpoint, also on new nodes. To add control-plane nodes, list their servers as
# `machines: [root@ADDRESS]` under `controlPlane`, and run `regent up`. A node that you remove from `adopted` leaves the cluster.
";

/// The keys of kubeadm's configuration that the file expresses, or that are reported separately. A section includes all
/// its keys.
const DESCRIBED: [&str; 15] = [
    "apiServer.certSANs",
    "apiServer.extraArgs",
    "apiVersion",
    "certificatesDir",
    "clusterName",
    "controlPlaneEndpoint",
    "controllerManager.extraArgs",
    "etcd.external",
    "etcd.local.dataDir",
    "etcd.local.extraArgs",
    "imageRepository",
    "kind",
    "kubernetesVersion",
    "networking",
    "scheduler.extraArgs",
];

/// kubeadm's default values (`defaults.go` in `app/apis/kubeadm/v1beta3` and `v1beta4`).
const DEFAULTS: [(&str, &str); 4] = [
    ("apiServer.timeoutForControlPlane", "4m0s"),
    ("caCertificateValidityPeriod", "87600h0m0s"),
    ("certificateValidityPeriod", "8760h0m0s"),
    ("encryptionAlgorithm", "RSA-2048"),
];

/// The content of the comment.
pub(super) struct Comment<'a> {
    /// The inspected server.
    pub(super) through: &'a str,
    /// The CNI plugin's DaemonSet.
    pub(super) network: Option<String>,
    /// When the API server certificate expires.
    pub(super) ends: Option<Timestamp>,
    /// Further sentences about the cluster.
    pub(super) notes: &'a [String],
    /// The Nodes that the file does not list, each with the reason.
    pub(super) left_out: &'a [String],
    /// The static pod settings that no generated patch has.
    pub(super) patched: &'a [String],
    /// kubeadm's configuration.
    pub(super) configuration: &'a Value,
    /// The operations that regent would refuse.
    pub(super) limits: &'a [Limit],
    /// The next step.
    pub(super) then: &'static str,
}

impl Comment<'_> {
    /// The comment's text. Every line starts with `#`, whatever names the cluster contains.
    pub(super) fn text(&self) -> String {
        let mut text = line(&format!(
            "The cluster of {}, as `regent adopt` found it.",
            self.through
        ));
        if let Some(network) = &self.network {
            text += &line(&format!("Its CNI plugin is the DaemonSet {network}."));
        }
        if let Some(ends) = self.ends {
            let day = ends.strftime("%F");
            text += &line(&format!(
                "Its API server certificate expires on {day}. `regent up` renews it in the last month."
            ));
            text += &line(
                "To let the nodes renew their certificates without regent, add `renewCertificates: true` under `controlPlane`.",
            );
        }
        text.extend(self.notes.iter().map(|note| line(note)));
        text += "#\n";
        text += &list(
            "This file cannot list these Nodes, which regent leaves alone:",
            self.left_out,
        );
        text += &list(
            "New nodes copy these static pod settings from their peers. Twins, and nodes restored from a backup, lack them:",
            self.patched,
        );
        text += &list(
            "This file cannot express these keys of the ConfigMap kubeadm-config, which stay unchanged:",
            &undescribed("", self.configuration),
        );
        for limit in self.limits {
            text += &line(&format!("regent cannot {}:", limit.ruled_out()));
            text += &line(&format!("  cause: {}", limit.cause));
            text += &line(&format!("  way out: {}", limit.way_out));
            text += "#\n";
        }
        if !self.limits.is_empty() {
            text += &line(
                "regent checks this again before each operation. `backup`, `status`, `doctor` and `probe` always work.",
            );
        }
        let mut ruled_out = self.limits.iter().flat_map(|limit| &limit.operations);
        match ruled_out.any(|it| *it == Operation::JoinControlPlane) {
            true => text,
            false => text + self.then,
        }
    }
}

/// The non-default keys at and below `place` in kubeadm's configuration that the file cannot express. Their values may
/// be secret and are left out.
fn undescribed(place: &str, value: &Value) -> Vec<String> {
    let is_default = |(key, default): &(&str, &str)| *key == place && value == default;
    if DESCRIBED.contains(&place) || DEFAULTS.iter().any(is_default) {
        return Vec::new();
    }
    let Some(section) = value.as_object() else {
        return vec![place.to_owned()];
    };
    let below = section.iter().flat_map(|(key, value)| {
        undescribed(format!("{place}.{key}").trim_start_matches('.'), value)
    });
    below.collect()
}

/// A heading with a list, or nothing if there are no items.
fn list(heading: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items = items.iter().map(|item| line(&format!("  - {item}")));
    format!("{}{}#\n", line(heading), items.collect::<String>())
}

/// One comment line. Names come from the cluster, and a line break in one would inject keys into the file.
fn line(text: &str) -> String {
    let text = text.replace(|one: char| one != ' ' && !one.is_ascii_graphic(), "?");
    format!("# {text}\n")
}
