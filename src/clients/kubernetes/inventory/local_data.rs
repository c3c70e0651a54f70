//! Finds the places where user data can live on one node's disk, as far as the API shows them.

use std::collections::BTreeMap;

use camino::Utf8PathBuf;
use k8s_openapi::api::core::v1::{Node, NodeSelector, PersistentVolume, Pod};
use kube::api::ObjectMeta;

use super::host_paths::{data_paths, is_system, normalized};
use super::selectors::{matches_node, requirements, selects, tolerates};
use super::{Inventory, qualified};
use crate::kubernetes::VERIFICATION;
use crate::kubernetes::pod::{is_static, namespace, volumes};

/// The annotation of a PersistentVolume or a pod template whose data may be deleted.
const GIVEN_UP: &str = "regent/given-up";

/// A place on a node's disk that can hold user data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalData {
    pub kind: DataKind,
    /// Where the files would be. A CSI driver does not tell.
    pub path: Option<Utf8PathBuf>,
    pub confidence: Confidence,
}

/// The objects that refer to the data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataKind {
    /// A `hostPath` volume of these pods and workloads, such as `Pod shop/db-0`.
    HostPath(Vec<String>),
    /// A PersistentVolume, and the claim that it is or was bound to.
    Volume { name: String, claim: Option<String> },
    /// A static pod that kubeadm did not create, as `namespace/name`. Its manifest exists only on the node.
    StaticPod(String),
}

/// How sure the API alone is that the node holds the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Confidence {
    /// Only files at the path would show it.
    Possible,
    /// The node holds it, unless the path turns out to be empty.
    Likely,
    /// The node holds it.
    Certain,
}

impl Inventory {
    /// Every place on the node that an object of the cluster can keep data in.
    pub fn local_data(&self, node: &str) -> Vec<LocalData> {
        let (pods, node) = (self.pods_on(node), self.node(node));
        let volumes = self.volumes.iter();
        let volumes = volumes.filter_map(|volume| self.volume_on(volume, &node, pods));
        let static_pods = pods.iter().filter(|pod| is_own_static_pod(pod));
        let static_pods = static_pods.map(|pod| LocalData {
            kind: DataKind::StaticPod(qualified(&pod.metadata)),
            path: None,
            confidence: Confidence::Certain,
        });
        let host_paths = self.host_paths_on(&node, pods).into_iter();
        host_paths.chain(volumes).chain(static_pods).collect()
    }

    /// The pods that a drain may start on another node, although they keep data in a `hostPath` of this one, as
    /// `namespace/name`. The API does not show whether the nodes share that directory.
    pub fn pods_parted_from_data(&self, node: &str) -> Vec<String> {
        let (pods, here) = (self.pods_on(node), self.node(node));
        let is_loose = |volume: &&PersistentVolume| {
            let spec = volume.spec.as_ref();
            spec.is_some_and(|it| it.node_affinity.is_none())
        };
        let loose = self.volumes.iter().filter(is_loose);
        let claims = loose.filter_map(|volume| match self.volume_on(volume, &here, pods)?.kind {
            DataKind::Volume { claim, .. } => claim,
            _ => None,
        });
        let claims = Vec::from_iter(claims);
        let is_parted = |pod: &&Pod| {
            let mut claims = claims.iter().filter_map(|it| it.split_once('/'));
            let mut others = self.nodes.iter();
            pod.spec.as_ref().is_some_and(|spec| {
                holds_user_data(pod)
                    && (!data_paths(spec, false).is_empty() || claims.any(|it| mounts(pod, it)))
                    && others.any(|it| it.metadata.name != here.metadata.name && selects(spec, it))
            })
        };
        let parted = self.evicted_from(node).filter(is_parted);
        parted.map(|pod| qualified(&pod.metadata)).collect()
    }

    /// The `hostPath` volumes of the node's pods, and of workloads that may have run there before.
    fn host_paths_on(&self, node: &Node, pods: &[Pod]) -> Vec<LocalData> {
        let mut found = BTreeMap::<Utf8PathBuf, (Vec<String>, Confidence)>::new();
        let mut add = |path, user: &String, confidence: Confidence| {
            let (users, highest) = found.entry(path).or_insert((Vec::new(), confidence));
            users.push(user.clone());
            *highest = confidence.max(*highest);
        };
        for pod in pods.iter().filter(|pod| holds_user_data(pod)) {
            let mut owners = pod.metadata.owner_references.iter().flatten();
            let of_daemon_set = owners.any(|owner| owner.kind == "DaemonSet");
            let user = format!("Pod {}", qualified(&pod.metadata));
            for path in pod.spec.iter().flat_map(|it| data_paths(it, of_daemon_set)) {
                add(path, &user, Confidence::Likely);
            }
        }
        for template in self.templates.iter() {
            let given_up = template.pod.metadata.as_ref().is_some_and(is_given_up);
            let Some(spec) = template.pod.spec.as_ref().filter(|_| !given_up) else {
                continue;
            };
            let fits = match &spec.node_name {
                Some(_) => spec.node_name == node.metadata.name,
                None => selects(spec, node) && tolerates(spec.tolerations.as_deref(), node),
            };
            // A label or a taint may have changed since its pods ran on the node.
            let confidence = match fits {
                true => Confidence::Likely,
                false => Confidence::Possible,
            };
            for path in data_paths(spec, false) {
                add(path, &template.owner, confidence);
            }
        }
        let found = found.into_iter();
        let found = found.map(|(path, (users, confidence))| LocalData {
            kind: DataKind::HostPath(users),
            path: Some(path),
            confidence,
        });
        found.collect()
    }

    pub(super) fn volume_on(
        &self,
        volume: &PersistentVolume,
        node: &Node,
        pods: &[Pod],
    ) -> Option<LocalData> {
        let spec = volume.spec.as_ref()?;
        if is_given_up(&volume.metadata) || spec.nfs.is_some() {
            return None;
        }
        let local = spec.local.as_ref().map(|source| &source.path);
        let path = local.or(spec.host_path.as_ref().map(|source| &source.path));
        let path = path.map(|path| normalized(path));
        let claim = spec.claim_ref.as_ref();
        let claim = claim.and_then(|it| it.namespace.as_deref().zip(it.name.as_deref()));
        let phase = volume.status.as_ref().and_then(|it| it.phase.as_deref());
        let bound = claim.is_some() && phase.is_none_or(|phase| phase == "Bound");
        let affinity = spec.node_affinity.as_ref();
        let affinity = affinity.and_then(|affinity| affinity.required.as_ref());
        let pinned = affinity.is_some_and(|selector| self.is_pinned(selector, node));
        let reachable = pinned || affinity.is_none_or(|selector| matches_node(selector, node));
        let mounted = || claim.is_some_and(|claim| pods.iter().any(|pod| mounts(pod, claim)));
        let confidence = match &path {
            // A driver keeps a claimed volume on the only node that can attach it, also after the claim is deleted.
            None if pinned && claim.is_some() => Confidence::Certain,
            None => return None,
            Some(path) if !reachable || is_system(path) && !pinned => return None,
            Some(_) if bound && (pinned || mounted()) => Confidence::Certain,
            Some(_) if claim.is_some() && (pinned || tolerates(None, node)) => Confidence::Likely,
            Some(_) => Confidence::Possible,
        };
        Some(LocalData {
            kind: DataKind::Volume {
                name: volume.metadata.name.clone()?,
                claim: claim.map(|(namespace, name)| format!("{namespace}/{name}")),
            },
            path,
            confidence,
        })
    }

    /// Whether a volume's node affinity ties it to this node alone.
    fn is_pinned(&self, selector: &NodeSelector, node: &Node) -> bool {
        let terms = &selector.node_selector_terms;
        // A driver's own label is gone with the Node, but its value is the node's name.
        let names_node = |term| {
            let name = node.metadata.name.as_slice();
            requirements(term).any(|it| it.operator == "In" && it.values.as_deref() == Some(name))
        };
        // A cloud disk outlives the last node of its zone.
        let is_zonal = |key: &str| key.ends_with("zone") || key.ends_with("region");
        let mut keys = terms.iter().flat_map(requirements).map(|it| &it.key);
        let others = self.nodes.iter();
        let mut others = others.filter(|other| other.metadata.name != node.metadata.name);
        (!terms.is_empty() && terms.iter().all(names_node))
            || (matches_node(selector, node)
                && !others.any(|other| matches_node(selector, other))
                && !keys.all(|key| is_zonal(key)))
    }
}

/// Whether a pod mounts a claim, given as namespace and name.
fn mounts(pod: &Pod, (namespace, claim): (&str, &str)) -> bool {
    let mut claims = volumes(pod).filter_map(|volume| volume.persistent_volume_claim.as_ref());
    pod.metadata.namespace.as_deref() == Some(namespace)
        && claims.any(|one| one.claim_name == claim)
}

fn is_given_up(meta: &ObjectMeta) -> bool {
    let annotations = meta.annotations.as_ref();
    annotations.is_some_and(|all| all.contains_key(GIVEN_UP))
}

/// Whether a pod's data matters: it is neither kubeadm's nor the verifier's, and is not given up.
fn holds_user_data(pod: &Pod) -> bool {
    let meta = &pod.metadata;
    let tier = meta.labels.as_ref().and_then(|labels| labels.get("tier"));
    let of_kubeadm = is_static(pod) && tier.is_some_and(|tier| tier == "control-plane");
    !of_kubeadm && !namespace(pod).starts_with(VERIFICATION) && !is_given_up(meta)
}

fn is_own_static_pod(pod: &Pod) -> bool {
    is_static(pod) && holds_user_data(pod)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::Confidence::{Certain, Likely, Possible};
    use super::*;
    use crate::kubernetes::inventory::tests::{inventory, pod};

    fn on_w1(objects: &[Value]) -> Vec<Confidence> {
        let found = inventory(objects).local_data("w1").into_iter();
        found.map(|data| data.confidence).collect()
    }

    fn volume(source: &str, phase: &str, term: Option<Value>) -> Value {
        let affinity = term.map(|term| json!({ "required": { "nodeSelectorTerms": [term] } }));
        let claim = (phase != "Available").then(|| json!({ "namespace": "shop", "name": "data" }));
        let from = json!({ "path": "/srv", "driver": "lvm", "volumeHandle": "1", "server": "nas" });
        json!({
            "kind": "PersistentVolume", "metadata": { "name": "pv1" }, "status": { "phase": phase },
            "spec": { source: from, "claimRef": claim, "nodeAffinity": affinity },
        })
    }

    fn term(on: &str, key: &str, operator: &str, values: &[&str]) -> Option<Value> {
        Some(json!({ on: [{ "key": key, "operator": operator, "values": values }] }))
    }

    #[test]
    fn a_volume_is_found_however_it_is_tied_to_a_node() {
        let label = |key, values| term("matchExpressions", key, "In", values);
        let host = "kubernetes.io/hostname";
        let field = term("matchFields", "metadata.name", "In", &["w1"]);
        let not_w2 = term("matchExpressions", host, "NotIn", &["w2"]);
        let zone = label("topology.kubernetes.io/zone", &["a"]);
        let of_driver = label("topology.example.com/node", &["w1"]);
        for (source, phase, term, expected) in [
            ("local", "Bound", label(host, &["w1"]), Some(Certain)),
            ("hostPath", "Bound", field, Some(Certain)),
            ("local", "Bound", not_w2, Some(Certain)),
            ("csi", "Bound", label("disk", &["ssd-a"]), Some(Certain)),
            ("csi", "Bound", of_driver, Some(Certain)),
            ("csi", "Released", label(host, &["w1"]), Some(Certain)),
            ("local", "Released", label(host, &["w1"]), Some(Likely)),
            ("local", "Available", label(host, &["w1"]), Some(Possible)),
            ("local", "Bound", label(host, &["w1", "w2"]), Some(Likely)),
            ("local", "Bound", zone.clone(), Some(Likely)),
            ("hostPath", "Bound", None, Some(Likely)),
            ("local", "Bound", label(host, &["w2"]), None),
            ("csi", "Bound", label(host, &["w1", "w2"]), None),
            ("csi", "Bound", zone, None),
            ("csi", "Bound", None, None),
            ("nfs", "Bound", None, None),
        ] {
            let mut volume = volume(source, phase, term);
            let found = on_w1(std::slice::from_ref(&volume));
            assert_eq!(found, expected.as_slice(), "{volume}");
            volume["metadata"]["annotations"] = json!({ GIVEN_UP: "yes" });
            assert_eq!(on_w1(&[volume]), []);
        }
    }

    #[test]
    fn a_host_path_volume_is_on_the_node_of_its_pod() {
        for (source, namespace, claim, is_here) in [
            ("hostPath", "shop", "data", true),
            ("hostPath", "shop", "other", false),
            ("hostPath", "other", "data", false),
            ("nfs", "shop", "data", false),
        ] {
            let mut pod = pod("db-0", "w1", "StatefulSet");
            pod["metadata"]["namespace"] = json!(namespace);
            pod["spec"]["volumes"] = json!([{ "persistentVolumeClaim": { "claimName": claim } }]);
            let found = on_w1(&[pod, volume(source, "Bound", None)]);
            assert_eq!(found == [Certain], is_here, "{source} {namespace}/{claim}");
        }
    }

    #[test]
    fn a_drain_parts_a_pod_from_its_host_path_unless_it_is_tied_to_the_node() {
        let host = "kubernetes.io/hostname";
        let claim = json!({ "name": "db", "persistentVolumeClaim": { "claimName": "data" } });
        let path = |path| json!({ "name": "db", "hostPath": { "path": path } });
        let (pinned, tied) = (
            term("matchExpressions", host, "In", &["w1"]),
            json!({ host: "w1" }),
        );
        for (mounted, source, term, selector, is_parted) in [
            (&claim, "hostPath", None, json!(null), true),
            (&claim, "hostPath", pinned, json!(null), false),
            (&claim, "nfs", None, json!(null), false),
            (&path("/srv/db"), "nfs", None, json!(null), true),
            (&path("/srv/db"), "nfs", None, tied, false),
            (&path("/var/log"), "hostPath", None, json!(null), false),
        ] {
            let mut pod = pod("db-0", "w1", "StatefulSet");
            let mounts = json!([{ "name": "db", "mountPath": "/db" }]);
            pod["spec"]["containers"] = json!([{ "name": "db", "volumeMounts": mounts }]);
            pod["spec"]["volumes"] = json!([mounted]);
            pod["spec"]["nodeSelector"] = selector;
            let objects = [pod, volume(source, "Bound", term)];
            let parted = inventory(&objects).pods_parted_from_data("w1");
            assert_eq!(parted == ["shop/db-0"], is_parted, "{objects:?}");
        }
    }

    #[test]
    fn a_workload_without_a_pod_may_have_left_data() {
        let template = |node: Option<&str>, annotations: Value| {
            json!({ "metadata": { "annotations": annotations }, "spec": {
                "nodeName": node,
                "containers": [{ "name": "db", "volumeMounts": [{ "name": "db", "mountPath": "/db" }] }],
                "volumes": [{ "name": "db", "hostPath": { "path": "/srv/db" } }],
            } })
        };
        for (template, expected) in [
            (template(None, json!(null)), Some(Likely)),
            (template(Some("w2"), json!(null)), Some(Possible)),
            (template(None, json!({ GIVEN_UP: "yes" })), None),
        ] {
            let spec = json!({ "template": template });
            let deployment = json!({ "kind": "Deployment", "spec": spec });
            let cron_job =
                json!({ "kind": "CronJob", "spec": { "jobTemplate": { "spec": spec } } });
            for workload in [deployment, cron_job] {
                assert_eq!(on_w1(&[workload]), expected.as_slice(), "{template}");
            }
        }
    }

    #[test]
    fn only_a_static_pod_of_the_user_is_data() {
        let mut pod = pod("proxy-w1", "w1", "Node");
        pod["metadata"]["annotations"] = json!({ "kubernetes.io/config.mirror": "1" });
        assert_eq!(on_w1(std::slice::from_ref(&pod)), [Certain]);
        pod["metadata"]["labels"]["tier"] = json!("control-plane");
        assert_eq!(on_w1(&[pod]), []);
    }
}
