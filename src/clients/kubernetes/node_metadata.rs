//! Separates the settings that users put on a Node from the state that controllers keep there.
//!
//! A stale CNI address or CSI node ID breaks a new node, so controller state is never copied. An annotation with an
//! unknown owner counts as a user's: any API client may have set it.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;

use super::Leaving;
use super::eviction::CORDONED;

/// Key prefixes of annotations that describe one machine or one Node object.
const CONTROLLER_ANNOTATIONS: [&str; 24] = [
    "regent/",
    "alpha.kubernetes.io/",
    "kubeadm.alpha.kubernetes.io/",
    "node.alpha.kubernetes.io/",
    "volumes.kubernetes.io/",
    "csi.volume.kubernetes.io/",
    "nfd.node.kubernetes.io/",
    "cluster.x-k8s.io/",
    "flannel.alpha.coreos.com/",
    "projectcalico.org/",
    "network.cilium.io/",
    "io.cilium.network.",
    "node.antrea.io/",
    "k8s.ovn.org/",
    "ovn.kubernetes.io/",
    "kilo.squat.ai/discovered-endpoints",
    "kilo.squat.ai/endpoint",
    "kilo.squat.ai/internal-ip",
    "kilo.squat.ai/key",
    "kilo.squat.ai/last-seen",
    "kilo.squat.ai/wireguard-ip",
    "kubevirt.io/heartbeat",
    "management.cattle.io/pod-",
    "weave.works/kured-",
];

/// Settings below those prefixes that users make, and that hold on any machine.
const USER_SETTINGS: [&str; 4] = [
    "projectcalico.org/ASNumber",
    "projectcalico.org/RouteReflectorClusterID",
    "projectcalico.org/labels",
    "k8s.ovn.org/egress-assignable",
];

/// Settings below those prefixes that users make, and that name an address of one machine.
const ADDRESS_SETTINGS: [&str; 4] = [
    "flannel.alpha.coreos.com/node-public-ip",
    "flannel.alpha.coreos.com/node-public-ipv6",
    "flannel.alpha.coreos.com/public-ip-overwrite",
    "flannel.alpha.coreos.com/public-ipv6-overwrite",
];

/// Field managers of Kubernetes' own components.
const COMPONENTS: [&str; 3] = ["kubeadm", "kubelet", "kube-controller-manager"];

/// The key of the taint with which a node registers until it has its cordon and taints.
pub const JOINING: &str = "regent/joining";

/// Key prefixes of taints that a controller adds and removes as a node's state changes.
const CONTROLLER_TAINTS: [&str; 8] = [
    JOINING,
    "node.kubernetes.io/",
    "node.cloudprovider.kubernetes.io/",
    "node.cluster.x-k8s.io/",
    "karpenter.sh/",
    "weave.works/kured-",
    "DeletionCandidateOfClusterAutoscaler",
    "ToBeDeletedByClusterAutoscaler",
];

/// Returns a Node's annotations without controller state.
pub(super) fn user_annotations(node: &Node) -> BTreeMap<String, String> {
    let managed = written_by_controllers(node);
    let mut annotations = node.metadata.annotations.clone().unwrap_or_default();
    annotations.retain(|key, _| {
        let key = key.as_str();
        let is_setting = USER_SETTINGS.contains(&key) || ADDRESS_SETTINGS.contains(&key);
        is_setting || !(starts_with_any(key, &CONTROLLER_ANNOTATIONS) || managed.contains(key))
    });
    annotations
}

/// Returns the annotation keys that a Kubernetes component wrote, or any client through the `status` subresource, as
/// node agents do.
fn written_by_controllers(node: &Node) -> BTreeSet<&str> {
    let entries = node.metadata.managed_fields.iter().flatten();
    let entries = entries.filter(|entry| {
        entry.subresource.as_deref() == Some("status")
            || COMPONENTS.contains(&entry.manager.as_deref().unwrap_or_default())
    });
    entries
        .filter_map(|entry| entry.fields_v1.as_ref()?.0["f:metadata"]["f:annotations"].as_object())
        .flat_map(|fields| fields.keys())
        .filter_map(|field| field.strip_prefix("f:"))
        .collect()
}

/// True if a Node is cordoned for another reason than regent's own drain.
pub(super) fn is_cordoned_by_user(node: &Node) -> bool {
    let cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    let mut annotations = node.metadata.annotations.iter();
    let before_drain = annotations.any(|all| all.contains_key(CORDONED));
    cordoned && (before_drain || Leaving::of(node).is_none())
}

/// True if an annotation is only valid on the machine that has `address`.
pub(super) fn is_bound_to(address: &str, key: &str, value: &str) -> bool {
    let mut addresses = value.split(|c: char| !c.is_ascii_digit() && c != '.');
    ADDRESS_SETTINGS.contains(&key) || addresses.any(|found| found == address)
}

/// True for the key of a taint that a controller manages.
pub(super) fn is_controller_taint(key: &str) -> bool {
    starts_with_any(key, &CONTROLLER_TAINTS) || key.ends_with("/agent-not-ready")
}

/// True for the key of a label that states a machine's hardware, location or clearance. It may be false on another
/// machine.
pub(super) fn describes_machine(key: &str) -> bool {
    let Some((domain, _)) = key.split_once('/') else {
        return false;
    };
    let is_below = |parent: &str| {
        let rest = domain.strip_suffix(parent);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    let vendors = ["kubernetes.io", "kubevirt.io", "nvidia.com", "amd.com"];
    domain.starts_with("topology.") || vendors.into_iter().any(is_below)
}

fn starts_with_any(key: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node(value: Value) -> Node {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn controller_state_is_not_a_user_annotation() {
        let kept = [
            "example.com/by-terraform",
            "flannel.alpha.coreos.com/public-ip-overwrite",
            "owner",
            "projectcalico.org/ASNumber",
        ];
        let dropped = [
            "csi.volume.kubernetes.io/nodeid",
            "example.com/by-agent",
            "example.com/by-kubelet",
            "flannel.alpha.coreos.com/public-ip",
            "projectcalico.org/IPv4Address",
            "regent/leaving",
        ];
        let all: BTreeMap<_, _> = kept.iter().chain(&dropped).map(|key| (key, "")).collect();
        let entry = |manager: &str, subresource: Option<&str>, key: &str| {
            let fields =
                json!({ "f:metadata": { "f:annotations": { ".": {}, format!("f:{key}"): {} } } });
            json!({ "manager": manager, "subresource": subresource, "fieldsV1": fields })
        };
        let managed = [
            entry("Terraform", None, "example.com/by-terraform"),
            entry("agent", Some("status"), "example.com/by-agent"),
            entry("kubelet", None, "example.com/by-kubelet"),
            entry("calicoctl", Some("status"), "projectcalico.org/ASNumber"),
        ];
        let node = node(json!({ "metadata": { "annotations": all, "managedFields": managed } }));
        assert_eq!(Vec::from_iter(user_annotations(&node).into_keys()), kept);
    }

    #[test]
    fn a_drain_by_regent_is_not_a_user_cordon() {
        let drained = json!({ "regent/leaving": "drained" });
        let both = json!({ "regent/leaving": "drained", "regent/cordoned": "by hand" });
        for (annotations, cordoned, expected) in [
            (json!({}), false, false),
            (json!({}), true, true),
            (drained, true, false),
            (both.clone(), true, true),
            (both, false, false),
        ] {
            let spec = json!({ "unschedulable": cordoned });
            let node = node(json!({ "metadata": { "annotations": annotations }, "spec": spec }));
            assert_eq!(is_cordoned_by_user(&node), expected, "{node:?}");
        }
    }
}
