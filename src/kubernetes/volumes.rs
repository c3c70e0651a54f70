//! Volumes that are on one node's disk.

use k8s_openapi::api::core::v1::{NodeSelectorTerm, PersistentVolume, Pod};
use kube::api::{Api, ListParams};

use super::{Kubernetes, KubernetesError, failed};

/// The annotation of a volume whose data nobody needs.
const GIVEN_UP: &str = "regent/given-up";

impl Kubernetes {
    /// The volumes in use whose data is on this node alone, as `NAMESPACE/CLAIM (VOLUME)`: they go with its disk.
    ///
    /// # Errors
    /// When the API does not answer.
    pub async fn volumes_on(&self, node: &str) -> Result<Vec<String>, KubernetesError> {
        let api: Api<PersistentVolume> = Api::all(self.client());
        let all = api.list(&ListParams::default()).await;
        let all = all.map_err(failed("list the volumes"))?.items;
        if all.is_empty() {
            return Ok(Vec::new());
        }
        let pods = self.pods_on(node).await?;
        Ok(all
            .iter()
            .filter_map(|one| only_on(one, node, &pods))
            .collect())
    }
}

/// Whether a pod has the volume of this claim.
fn mounts(pod: &Pod, namespace: &str, claim: &str) -> bool {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    let mut claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
    pod.metadata.namespace.as_deref() == Some(namespace)
        && claims.any(|one| one.claim_name == claim)
}

/// What to call a volume, if it is bound and no other node can have it; or if it is a directory of whichever node its pod is on, as tutorials
/// have it, and that is one of this node's `pods`.
fn only_on(volume: &PersistentVolume, node: &str, pods: &[Pod]) -> Option<String> {
    let annotations = volume.metadata.annotations.as_ref();
    if annotations.is_some_and(|all| all.contains_key(GIVEN_UP)) {
        return None;
    }
    // One that was released, and is kept, still names its claim.
    let phase = volume
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    if phase.is_some_and(|phase| phase != "Bound") {
        return None;
    }
    let spec = volume.spec.as_ref()?;
    let required = spec
        .node_affinity
        .as_ref()
        .and_then(|it| it.required.as_ref());
    let terms = required.map_or(&[][..], |it| &it.node_selector_terms);
    // Whoever makes such volumes names the node by a label of his own: its value is the node's name.
    let is_its = |term: &NodeSelectorTerm| {
        let mut wanted = term.match_expressions.iter().flatten();
        wanted.any(|one| one.operator == "In" && one.values.as_deref() == Some(&[node.to_owned()]))
    };
    let claim = spec.claim_ref.as_ref()?;
    let (namespace, name) = (claim.namespace.as_deref()?, claim.name.as_deref()?);
    let volume = volume.metadata.name.as_deref()?;
    let is_used_here =
        spec.host_path.is_some() && pods.iter().any(|pod| mounts(pod, namespace, name));
    (is_used_here || (!terms.is_empty() && terms.iter().all(is_its)))
        .then(|| format!("{namespace}/{name} ({volume})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_volume_is_a_nodes_if_no_other_can_have_it() {
        let volume = |key: &str, nodes: &[&str], annotations: Value| -> PersistentVolume {
            let wanted = json!({ "key": key, "operator": "In", "values": nodes });
            let affinity =
                json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": [wanted] }] } });
            let claim = json!({ "namespace": "db", "name": "data-0" });
            let volume = json!({
                "metadata": { "name": "pv1", "annotations": annotations },
                "spec": { "claimRef": claim, "nodeAffinity": affinity },
            });
            serde_json::from_value(volume).unwrap()
        };
        let told = |volume: &PersistentVolume| only_on(volume, "w1", &[]);
        let host = "kubernetes.io/hostname";
        let own = Some("db/data-0 (pv1)".to_owned());
        assert_eq!(told(&volume(host, &["w1"], json!(null))), own);
        assert_eq!(
            told(&volume("topology.example.com/node", &["w1"], json!(null))),
            own
        );
        assert_eq!(told(&volume(host, &["w2"], json!(null))), None);
        assert_eq!(told(&volume(host, &["w1", "w2"], json!(null))), None);
        assert_eq!(
            told(&volume(host, &["w1"], json!({ GIVEN_UP: "yes" }))),
            None
        );
        // One on the network, or of nobody.
        assert_eq!(told(&PersistentVolume::default()), None);
    }

    /// Its pod began on another node, with an empty directory.
    #[test]
    fn a_host_s_directory_is_on_the_node_of_its_pod() {
        for (kind, namespace, claim, is_here) in [
            ("hostPath", "db", "data-0", true),
            ("hostPath", "db", "data-1", false),
            ("hostPath", "other", "data-0", false),
            ("nfs", "db", "data-0", false),
        ] {
            let spec = json!({ "claimRef": { "namespace": "db", "name": "data-0" }, kind: { "path": "/srv" } });
            let volume =
                serde_json::from_value(json!({ "metadata": { "name": "pv1" }, "spec": spec }));
            let spec = json!({ "volumes": [{ "persistentVolumeClaim": { "claimName": claim } }] });
            let pod = serde_json::from_value(
                json!({ "metadata": { "namespace": namespace }, "spec": spec }),
            );
            let told = only_on(&volume.unwrap(), "w1", &[pod.unwrap()]);
            assert_eq!(told.is_some(), is_here, "{kind} {namespace}/{claim}");
        }
    }
}
