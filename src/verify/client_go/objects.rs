//! The Kubernetes objects of the client-go probe.

use regent_model::name::NodeName;
use regent_model::plan::Plan;
use serde_json::{Value, json};

/// The name of every object but the Leases, which start with it.
pub(crate) const NAME: &str = "regent-client-go";

const RBAC: &str = "rbac.authorization.k8s.io";

/// Returns the objects in the order of their creation.
pub(super) fn objects(plan: &Plan, namespace: &str, nodes: &[NodeName], image: &str) -> Vec<Value> {
    let servers = plan.control_plane().count();
    let leases = nodes.iter().flat_map(|node| {
        (0..servers).map(move |number| format!("{}{number}", lease_prefix(node.as_str())))
    });
    let leases: Vec<_> = leases.collect();
    let object = |version: &str, kind: &str, name: &str, mut body: Value| {
        body["apiVersion"] = version.into();
        body["kind"] = kind.into();
        body["metadata"] = json!({"name": name});
        body
    };
    let role = json!({"rules": [
        {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list", "watch"]},
        {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": leases, "verbs": ["get", "update"]},
    ]});
    let binding = json!({
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": NAME},
        "subjects": [{"kind": "ServiceAccount", "name": NAME, "namespace": namespace}],
    });
    let rbac = format!("{RBAC}/v1");
    let mut objects = vec![
        object("v1", "ServiceAccount", NAME, json!({})),
        object(&rbac, "Role", NAME, role),
        object(&rbac, "RoleBinding", NAME, binding),
    ];
    // regent creates the Leases, so that they get the user's labels and the pod needs no right to create anything.
    let lease = |name: &String| object("coordination.k8s.io/v1", "Lease", name, json!({}));
    objects.extend(leases.iter().map(lease));
    let pods = daemon_set(plan, namespace, nodes, image);
    objects.push(object("apps/v1", "DaemonSet", NAME, pods));
    objects
}

fn lease_prefix(node: &str) -> String {
    format!("{NAME}-{node}-")
}

/// A DaemonSet's pods stay during a drain.
fn daemon_set(plan: &Plan, namespace: &str, nodes: &[NodeName], image: &str) -> Value {
    let mut arguments = vec![
        format!("-namespace={namespace}"),
        format!("-leases={}", lease_prefix("$(NODE)")),
    ];
    let servers = plan.control_plane();
    arguments.extend(servers.map(|node| format!("{}={}", node.name, plan.api_server(node))));
    // A field selector takes only one value, and the terms are alternatives.
    let term = |node: &NodeName| json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]});
    let terms: Vec<_> = nodes.iter().map(term).collect();
    let labels = json!({"app": NAME});
    json!({"spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {
        "serviceAccountName": NAME,
        "terminationGracePeriodSeconds": 0,
        "tolerations": [{"operator": "Exists"}],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}},
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{
            "name": "probe",
            "image": image,
            "imagePullPolicy": "Never",
            "args": arguments,
            "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
            // Without a CPU request, a busy node would delay the informers.
            "resources": {"requests": {"cpu": "100m"}},
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "capabilities": {"drop": ["ALL"]},
            },
        }],
    }}}})
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn the_pods_may_update_only_their_own_leases() {
        let nodes = ["w1", "w2"].map(|name| name.parse().unwrap());
        let objects = objects(&planned(|_| {}), "test", &nodes, "image:1");
        let of = |kind: &'static str| objects.iter().filter(move |body| body["kind"] == kind);
        let leases: Vec<_> = of("Lease").map(|it| &it["metadata"]["name"]).collect();
        assert_eq!(leases.len(), 6);
        let rules = &of("Role").next().unwrap()["rules"];
        assert_eq!(rules[1]["resourceNames"], json!(leases));
        let text = objects
            .iter()
            .map(|body| format!("{}\n{body:#}\n", crate::api::collection("test", body)));
        insta::assert_snapshot!(text.collect::<String>());
    }
}
