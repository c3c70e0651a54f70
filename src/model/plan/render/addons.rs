//! The Kubernetes objects of the add-ons. The YAML files in `addons/` have their fixed part.

use serde_json::{Value, json};

use super::fill;
use crate::config::yaml;
use crate::plan::{Addon, CONTROL_PLANE, Plan};

/// The label that marks an object as an add-on's. regent overwrites and deletes no object without it.
pub const LABEL: &str = "regent/addon";

/// MetalLB's kinds, with their plural and versions. Its programs watch all of them, also in layer 2 mode.
const METALLB_KINDS: [(&str, &str, &[&str]); 9] = [
    ("IPAddressPool", "ipaddresspools", &["v1beta1"]),
    ("L2Advertisement", "l2advertisements", &["v1beta1"]),
    ("BFDProfile", "bfdprofiles", &["v1beta1"]),
    ("BGPAdvertisement", "bgpadvertisements", &["v1beta1"]),
    ("BGPPeer", "bgppeers", &["v1beta2", "v1beta1"]),
    ("Community", "communities", &["v1beta1"]),
    ("ConfigurationState", "configurationstates", &["v1beta1"]),
    ("ServiceBGPStatus", "servicebgpstatuses", &["v1beta1"]),
    ("ServiceL2Status", "servicel2statuses", &["v1beta1"]),
];

/// Renders an add-on's objects, in the order in which they can be created. If the plan lacks the add-on, only their
/// kinds and names are meaningful.
pub fn objects(plan: &Plan, addon: Addon) -> Vec<Value> {
    let (template, mut objects) = match addon {
        Addon::Flannel => (include_str!("addons/flannel.yaml"), Vec::new()),
        Addon::Storage => (include_str!("addons/local-path.yaml"), Vec::new()),
        Addon::LoadBalancer => (
            include_str!("addons/metallb.yaml"),
            METALLB_KINDS.map(metallb_definition).to_vec(),
        ),
        Addon::MetricsServer => (include_str!("addons/metrics-server.yaml"), Vec::new()),
    };
    let text = fill_in(plan, template);
    let documents = yaml::documents(&text).unwrap_or_default();
    objects.extend(documents.into_iter().map(|document| document.value));
    for object in &mut objects {
        object["metadata"]["labels"][LABEL] = addon.name().into();
        if addon == Addon::MetricsServer && object["kind"] == "Deployment" {
            // While its API is down, no namespace can be deleted.
            object["spec"]["replicas"] = (1 + u8::from(plan.addons.on_several_nodes)).into();
        }
        if let Some(pod) = object.pointer_mut("/spec/template/spec") {
            use_endpoint(plan, pod);
            if addon != Addon::Flannel {
                place(plan, pod);
            }
        }
    }
    objects
}

/// Renders an add-on's objects as one `List`, for people to read.
pub(crate) fn manifest(plan: &Plan, addon: Addon) -> Result<String, yaml::Error> {
    let items = objects(plan, addon);
    yaml::to_string(&json!({"apiVersion": "v1", "kind": "List", "items": items}))
}

/// Replaces the `@NAME@` placeholders: addresses, and the images of the plan.
fn fill_in(plan: &Plan, template: &str) -> String {
    let pool = plan.addons.load_balancer.map(|range| range.to_string());
    let (pool, pods) = (pool.unwrap_or_default(), plan.network.pod_subnet);
    let mut text = fill(template, &[("pool", &pool), ("pods", &pods)]);
    for (name, archive) in &plan.addons.images {
        let reference = archive.names.first().map_or("", String::as_str);
        text = fill(&text, &[(name, &reference)]);
    }
    text
}

/// Points a pod's API clients at the control plane endpoint. The `kubernetes` Service would hang for 30 s in a pod that
/// starts before kube-proxy, and keeps sending connections to a dead API server.
fn use_endpoint(plan: &Plan, pod: &mut Value) {
    // The API servers' certificates may have only the endpoint's name, which pods cannot resolve.
    if plan.called_host().is_some() {
        return;
    }
    let endpoint = plan.endpoint();
    for container in pod["containers"].as_array_mut().into_iter().flatten() {
        let mut variables = container["env"].as_array().cloned().unwrap_or_default();
        variables.extend([
            json!({"name": "KUBERNETES_SERVICE_HOST", "value": endpoint.ip().to_string()}),
            json!({"name": "KUBERNETES_SERVICE_PORT", "value": endpoint.port().to_string()}),
        ]);
        container["env"] = variables.into();
    }
}

/// Restricts a pod to the nodes that have its image, and tolerates their taints.
fn place(plan: &Plan, pod: &mut Value) {
    let keys = plan.addons.tolerated.iter();
    pod["tolerations"] = keys
        .map(|key| json!({"key": key, "operator": "Exists"}))
        .collect();
    if !plan.addons.on_control_plane {
        let worker = json!({"key": CONTROL_PLANE, "operator": "DoesNotExist"});
        pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": [{"matchExpressions": [worker]}]});
    }
}

/// A CustomResourceDefinition without a schema. MetalLB validates its configuration when it reads it.
fn metallb_definition((kind, plural, versions): (&str, &str, &[&str])) -> Value {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let versions = versions.iter().enumerate().map(|(position, name)| {
        json!({
            "name": name,
            "served": true,
            "storage": position == 0,
            "schema": {"openAPIV3Schema": schema},
            "subresources": {"status": {}},
        })
    });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.metallb.io")},
        "spec": {
            "group": "metallb.io",
            "names": {"kind": kind, "plural": plural},
            "scope": "Namespaced",
            "versions": versions.collect::<Vec<_>>(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{PodNetwork, Taint};
    use crate::fixture::planned;

    #[test]
    fn manifests_match_their_snapshots() {
        let plan = planned(|spec| {
            let addons = &mut spec.addons;
            (addons.storage, addons.load_balancer, addons.metrics_server) = (true, true, true);
            spec.network.cni = PodNetwork::Flannel;
        });
        let _settings = regent_testing::snapshots_in("snapshots/addons");
        for addon in Addon::ALL {
            let text = manifest(&plan, addon).unwrap();
            assert!(
                text.contains("regent.internal/") && !text.contains('@'),
                "{text}"
            );
            insta::assert_snapshot!(addon.name(), text);
        }
    }

    #[test]
    fn pods_run_on_tainted_control_plane_nodes_without_workers() {
        let plan = planned(|spec| {
            (spec.addons.storage, spec.workers.count) = (true, 0);
            spec.control_plane.taints = vec![Taint {
                key: "dedicated".to_owned(),
                value: String::new(),
                effect: "NoSchedule".to_owned(),
            }];
        });
        let objects = objects(&plan, Addon::Storage);
        let mut pods = objects.iter().map(|it| &it["spec"]["template"]["spec"]);
        let pod = pods.find(|pod| pod.is_object()).unwrap();
        assert_eq!(pod.get("affinity"), None);
        let keys = [0, 1].map(|at| &pod["tolerations"][at]["key"]);
        assert_eq!(keys, ["dedicated", CONTROL_PLANE]);
    }
}
