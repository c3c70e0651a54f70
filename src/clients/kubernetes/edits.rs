//! Finds when people and their tools last wrote the objects on which the whole cluster depends.

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use serde::Deserialize;

use super::Kubernetes;

/// Where those objects are, and their resources there.
const RESOURCES: [(&str, &[&str]); 9] = [
    ("api/v1", &["nodes", "namespaces"]),
    (
        "api/v1/namespaces/kube-system",
        &[
            "configmaps",
            "services",
            "serviceaccounts",
            "resourcequotas",
            "limitranges",
        ],
    ),
    (
        "apis/apps/v1/namespaces/kube-system",
        &["daemonsets", "deployments"],
    ),
    (
        "apis/networking.k8s.io/v1/namespaces/kube-system",
        &["networkpolicies"],
    ),
    (
        "apis/rbac.authorization.k8s.io/v1/namespaces/kube-system",
        &["roles", "rolebindings"],
    ),
    (
        "apis/rbac.authorization.k8s.io/v1",
        &["clusterroles", "clusterrolebindings"],
    ),
    (
        "apis/admissionregistration.k8s.io/v1",
        &[
            "validatingwebhookconfigurations",
            "mutatingwebhookconfigurations",
            "validatingadmissionpolicies",
            "validatingadmissionpolicybindings",
        ],
    ),
    ("apis/apiregistration.k8s.io/v1", &["apiservices"]),
    (
        "apis/flowcontrol.apiserver.k8s.io/v1",
        &["flowschemas", "prioritylevelconfigurations"],
    ),
];

/// The field managers that create and run a cluster. regent's patches name none, which the API records as `unknown`.
const OWN_MANAGERS: [&str; 8] = [
    "regent",
    "unknown",
    "kubeadm",
    "kubelet",
    "kube-apiserver",
    "kube-controller-manager",
    "clusterrole-aggregation-controller",
    "api-priority-and-fairness-config-producer-v1",
];

#[derive(Deserialize)]
struct Object {
    metadata: ObjectMeta,
}

impl Kubernetes {
    /// Each edited object as `RESOURCE/NAME`, with its namespace and the program that wrote it, and the time of that. The API
    /// keeps no trace of a deleted object or field. A resource that cannot be listed is left out.
    pub async fn edits(&self) -> Vec<(Timestamp, String)> {
        let each = RESOURCES.iter().flat_map(|(place, resources)| {
            resources.iter().map(move |resource| async move {
                let path = format!("/{place}/{resource}");
                let objects = self.list_all::<Object>(&path, "list objects").await;
                let objects = objects.into_iter().flatten();
                Vec::from_iter(objects.filter_map(|it| last_edit(resource, it.metadata)))
            })
        });
        join_all(Vec::from_iter(each)).await.concat()
    }
}

fn last_edit(resource: &str, object: ObjectMeta) -> Option<(Timestamp, String)> {
    let of_user = |entry: ManagedFieldsEntry| {
        let manager = entry
            .manager
            .filter(|it| !OWN_MANAGERS.contains(&it.as_str()))?;
        (entry.subresource.as_deref() != Some("status")).then_some((entry.time?.0, manager))
    };
    let (at, manager) = object
        .managed_fields?
        .into_iter()
        .filter_map(of_user)
        .max()?;
    let place = object
        .namespace
        .map(|it| format!(" in {it}"))
        .unwrap_or_default();
    Some((
        at,
        format!("{resource}/{}{place}, by {manager}", object.name?),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn neither_a_status_nor_the_clusters_own_write_is_an_edit() {
        let entry = |manager, subresource, day| json!({"manager": manager, "subresource": subresource, "time": format!("2027-01-0{day}T00:00:00Z")});
        let edit = |entries| {
            let object =
                json!({"name": "coredns", "namespace": "kube-system", "managedFields": entries});
            last_edit("deployments", serde_json::from_value(object).unwrap())
        };
        let own = [entry("kubeadm", "", 4), entry("operator", "status", 5)];
        assert_eq!(edit(own.to_vec()), None);
        let users = [entry("helm", "", 1), entry("kubectl-edit", "", 2)];
        let (at, what) = edit([own, users].concat()).unwrap();
        assert_eq!(at.to_string(), "2027-01-02T00:00:00Z");
        assert_eq!(what, "deployments/coredns in kube-system, by kubectl-edit");
    }
}
