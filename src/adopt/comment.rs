//! What stands above a cluster's description: what the file has no words for, and the next step.

use jiff::Timestamp;
use serde_json::Value;

/// What the file says of a cluster of one control-plane node.
pub(super) const HIGHLY_AVAILABLE: &str = "\
# To make it highly available, name servers for two further control-plane nodes and a free address of the network, take `endpoint: none`
# out, and call `regent up`:
#
#   controlPlane:
#     machines: [root@ADDRESS, root@ADDRESS]
#   loadBalancer: {on: controlPlane, address: FREE-ADDRESS, tuning: kubeadm-docs}
#
# A name by which clients know the cluster can lead to that address when API servers have it: `extraSans: [NAME]` below `network`.
";

/// What the file says of a cluster of several, of which everybody knows one.
pub(super) const BEHIND_ONE: &str = "\
# Everybody knows one node's own address, and without that node nobody finds the other API servers. To give them a load balancer that is there already,
# take `endpoint: none` out, write this in the place of what stands below `loadBalancer`, and call `regent up`:
#
#   loadBalancer: {external: ADDRESS, tuning: kubeadm-docs}
#
# Or have two servers become load balancers, which take a free address of the network:
#
#   loadBalancer: {machines: [root@ADDRESS, root@ADDRESS], address: FREE-ADDRESS, tuning: kubeadm-docs}
#
# Where `machines: [root@ADDRESS]` below `controlPlane` names servers for further control-plane nodes, `on: controlPlane` in the place of `machines` has these
# be the load balancers.
";

/// What the file says of a cluster that has a load balancer.
pub(super) const FURTHER_NODES: &str = "\
# Further control-plane nodes join with `regent up` when the file names servers for them, `machines: [root@ADDRESS]` below `controlPlane`;
# the load balancer has to lead to them too. Who is taken out of `adopted` leaves.
";

/// What the file says before that where new nodes would not be as the others.
const REFUSED: &str = "\
# So no node joins: `joining: refused`. Take that line out if new nodes may do without. Or mend the cluster, and have it described anew:
# `regent down` only forgets it, then move this file away, and `regent adopt`.
#
";

/// What it says in the place of a next step where regent would go astray.
const ONLY_DESCRIBED: &str = "\
# So it only describes the cluster: `changes: refused`. Without that line regent would look in the wrong place, or mend wrongly. Once the cluster is
# otherwise, move this file away and call `regent adopt`. `regent doctor --cluster` and `regent probe` work as it is.
";

/// The keys of kubeadm's configuration that the file has words for, or whose other values are named by themselves; sections by all below.
const DESCRIBED: [&str; 14] = [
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
    "kind",
    "kubernetesVersion",
    "networking",
    "scheduler.extraArgs",
];

/// What kubeadm writes there when it is told nothing (`app/apis/kubeadm/v1beta4/defaults.go`).
const DEFAULTS: [(&str, &str); 4] = [
    ("caCertificateValidityPeriod", "87600h0m0s"),
    ("certificateValidityPeriod", "8760h0m0s"),
    ("encryptionAlgorithm", "RSA-2048"),
    ("imageRepository", "registry.k8s.io"),
];

/// What is said of a cluster beside its description.
pub(super) struct Comment<'a> {
    /// The machine that was looked at.
    pub(super) through: &'a str,
    /// The DaemonSet that gives pods their network.
    pub(super) network: Option<String>,
    /// When the certificate of its API server ends.
    pub(super) ends: Option<Timestamp>,
    /// What its static pods have by patches, or by hand, and no patch gives a new node.
    pub(super) patched: &'a [String],
    /// kubeadm's configuration.
    pub(super) configuration: &'a Value,
    /// What its nodes have, and those that join would not.
    pub(super) lacking: &'a [String],
    /// What would lead regent astray.
    pub(super) beyond: &'a [String],
    /// The next step.
    pub(super) then: &'static str,
}

impl Comment<'_> {
    /// Its lines, each of which begins with `#`, whatever a node has said.
    pub(super) fn text(&self) -> String {
        let mut text = line(&format!(
            "The cluster of {}, as `regent adopt` found it.",
            self.through
        ));
        if let Some(network) = &self.network {
            text += &line(&format!("Its pods have their network from {network}."));
        }
        if let Some(ends) = self.ends {
            let day = ends.strftime("%F");
            text += &line(&format!(
                "The last day of its API server's certificate is {day}; `regent up` renews from a month before."
            ));
        }
        text += "#\n";
        text += &list(
            "What only some static pods have, may be secret or needs their server stays there; nodes that join and twins are without it:",
            self.patched,
        );
        text += &list(
            "This file has no words for more in the ConfigMap kubeadm-config, which stays there as it is:",
            &undescribed("", self.configuration),
        );
        text += &list(
            "This file has no words for what nodes that join would lack:",
            self.lacking,
        );
        if !self.beyond.is_empty() {
            let heading =
                "This file has no words for what is otherwise than regent takes for granted:";
            return text + &list(heading, self.beyond) + ONLY_DESCRIBED;
        }
        if !self.lacking.is_empty() {
            text += REFUSED;
        }
        text + self.then
    }
}

/// The keys at and below a place of kubeadm's configuration that somebody has set, and the file has no words for. Their values may be secret.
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

/// A paragraph; nothing without items.
fn list(heading: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items = items.iter().map(|item| line(&format!("  - {item}")));
    format!("{}{}#\n", line(heading), items.collect::<String>())
}

/// One line of it. Names are the cluster's, and a line break in one would begin what the file says.
fn line(text: &str) -> String {
    let text = text.replace(|one: char| one != ' ' && !one.is_ascii_graphic(), "?");
    format!("# {text}\n")
}
