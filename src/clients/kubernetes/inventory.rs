//! A snapshot of the objects that decide whether a node can be drained or deleted.
//!
//! [`Kubernetes::inventory`] reads each kind once, in pages. The submodules analyse the snapshot without I/O.

mod disruption_budgets;
mod host_needs;
mod host_paths;
mod local_data;
mod risks;
mod selectors;

pub use disruption_budgets::{BlockedDrain, EvictionObstacle};
pub use host_needs::{HostNeed, Needed, Workloads, volume_needs};
pub use local_data::{Confidence, DataKind, LocalData};
pub use risks::{Risk, RiskKind};
pub use selectors::HOSTNAME;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, PodTemplateSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{ListParams, ObjectMeta};
use regent_model::name::NodeName;
use regent_model::plan::render::addons;
use serde::Deserialize;
use tokio::sync::Mutex;

use super::eviction::hosted;
use super::pod::{controller, volumes};
use super::{Fate, HostedPod, Kubernetes, KubernetesError};

/// The cluster's Nodes, pods, volumes, disruption budgets and pod templates.
#[derive(Debug, Default)]
pub struct Inventory {
    nodes: Vec<Node>,
    /// Scheduled pods by the name of their node; unscheduled ones under the empty name.
    pods: HashMap<String, Vec<Pod>>,
    volumes: Vec<PersistentVolume>,
    budgets: Vec<PodDisruptionBudget>,
    templates: Templates,
}

/// The pod template of a workload. The workload may have no pod at the moment.
#[derive(Debug)]
struct Template {
    /// The workload, such as `Deployment shop/db`.
    owner: String,
    pod: PodTemplateSpec,
    replicas: Option<usize>,
    /// The `matchLabels` of its selector.
    match_labels: Option<selectors::Labels>,
    /// Whether it belongs to one of regent's add-ons.
    is_addon: bool,
}

/// The part of a Deployment, StatefulSet, CronJob or job template that leads to its pod template.
#[derive(Deserialize)]
struct Workload {
    #[serde(default)]
    metadata: ObjectMeta,
    #[serde(default)]
    spec: WorkloadSpec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct WorkloadSpec {
    replicas: Option<usize>,
    selector: Option<LabelSelector>,
    template: Option<PodTemplateSpec>,
    job_template: Option<Box<Workload>>,
}

impl Workload {
    fn into_template(self, kind: &str) -> Option<Template> {
        let of_job = self.spec.job_template.and_then(|job| job.spec.template);
        let labels = self.metadata.labels.as_ref();
        Some(Template {
            replicas: self.spec.replicas,
            match_labels: self.spec.selector.and_then(|it| it.match_labels),
            is_addon: labels.is_some_and(|labels| labels.contains_key(addons::LABEL)),
            owner: format!("{kind} {}", qualified(&self.metadata)),
            pod: self.spec.template.or(of_job)?,
        })
    }
}

/// A pod that a drain would evict.
#[derive(Debug, Clone)]
pub struct Evictable {
    pub pod: HostedPod,
    pub labels: BTreeMap<String, String>,
    /// The UID of its controller.
    pub controller: Option<String>,
    /// Whether it has an `emptyDir` volume on disk.
    pub has_scratch_space: bool,
}

/// The pod templates of all workloads, which the nodes of one operation share. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct TemplateCache(Arc<Mutex<Option<(Instant, Templates)>>>);

type Templates = Arc<[Template]>;

/// How long cached templates are used. They only matter for workloads that have no pod on the node.
const TEMPLATES_LAST: Duration = Duration::from_secs(300);

impl Kubernetes {
    /// Reads the inventory.
    pub async fn inventory(&self) -> Result<Inventory, KubernetesError> {
        let budgets = "/apis/policy/v1/poddisruptionbudgets";
        let (nodes, pods, volumes, budgets, templates) = futures::try_join!(
            self.list_all("/api/v1/nodes", "list the nodes"),
            self.list_all("/api/v1/pods", "list pods"),
            self.list_all("/api/v1/persistentvolumes", "list the volumes"),
            self.list_all(budgets, "list disruption budgets"),
            self.templates(),
        )?;
        Ok(Inventory {
            nodes,
            pods: by_node(pods),
            volumes,
            budgets,
            templates,
        })
    }

    /// Returns [`Inventory::local_data`] of one node, without listing the pods of others.
    pub async fn local_data(
        &self,
        node: &NodeName,
        cache: &TemplateCache,
    ) -> Result<Vec<LocalData>, KubernetesError> {
        let templates = async {
            let mut cached = cache.0.lock().await;
            if let Some((read, templates)) = &*cached
                && read.elapsed() < TEMPLATES_LAST
            {
                return Ok(Arc::clone(templates));
            }
            let templates = self.templates().await?;
            *cached = Some((Instant::now(), Arc::clone(&templates)));
            Ok::<_, KubernetesError>(templates)
        };
        let on_node = ListParams::default().fields(&format!("spec.nodeName={node}"));
        let (nodes, pods, volumes, templates) = futures::try_join!(
            self.list_all("/api/v1/nodes", "list the nodes"),
            self.list_matching("/api/v1/pods", on_node, "list pods"),
            self.list_all("/api/v1/persistentvolumes", "list the volumes"),
            templates,
        )?;
        let inventory = Inventory {
            nodes,
            pods: by_node(pods),
            volumes,
            budgets: Vec::new(),
            templates,
        };
        Ok(inventory.local_data(node.as_str()))
    }

    async fn templates(&self) -> Result<Templates, KubernetesError> {
        let templates = async |path, kind| {
            let all = self.list_all::<Workload>(path, "list workloads");
            let all = all.await?.into_iter();
            Ok::<Vec<_>, KubernetesError>(all.filter_map(|one| one.into_template(kind)).collect())
        };
        let (deployments, stateful_sets, cron_jobs) = futures::try_join!(
            templates("/apis/apps/v1/deployments", "Deployment"),
            templates("/apis/apps/v1/statefulsets", "StatefulSet"),
            templates("/apis/batch/v1/cronjobs", "CronJob"),
        )?;
        let all: [Vec<Template>; 3] = [deployments, stateful_sets, cron_jobs];
        Ok(all.into_iter().flatten().collect())
    }
}

impl Inventory {
    /// The pods of a node that no controller would recreate, as `namespace/name`.
    pub fn unmanaged_pods(&self, node: &str) -> Vec<String> {
        let pods = self.pods_on(node).iter().map(hosted);
        let unmanaged = pods.filter(|pod| pod.fate == Fate::Lost);
        unmanaged.map(|pod| pod.to_string()).collect()
    }

    /// The pods that a drain of the node would evict.
    pub fn evictable_pods(&self, node: &str) -> Vec<Evictable> {
        let pods = self.evicted_from(node).map(|pod| {
            let mut scratch = volumes(pod).filter_map(|volume| volume.empty_dir.as_ref());
            Evictable {
                pod: hosted(pod),
                labels: pod.metadata.labels.clone().unwrap_or_default(),
                controller: controller(pod).map(|owner| owner.uid.clone()),
                has_scratch_space: scratch.any(|dir| dir.medium.as_deref() != Some("Memory")),
            }
        });
        pods.collect()
    }

    fn evicted_from(&self, node: &str) -> impl Iterator<Item = &Pod> {
        let pods = self.pods_on(node).iter();
        pods.filter(|pod| hosted(pod).fate == Fate::Replaced)
    }

    fn pods_on(&self, node: &str) -> &[Pod] {
        self.pods.get(node).map_or(&[], Vec::as_slice)
    }

    /// The Node of that name. If it was deleted, a stand-in with the label that kubelet would give it.
    fn node(&self, name: &str) -> Node {
        let order = |node: &Node| node.metadata.name.as_deref().cmp(&Some(name));
        // The API lists Nodes by name, but does not promise that.
        let known = match self.nodes.binary_search_by(order) {
            Ok(at) => self.nodes.get(at),
            Err(_) => self.nodes.iter().find(|node| order(node).is_eq()),
        };
        known
            .cloned()
            .unwrap_or_else(|| new_node(name, BTreeMap::new()))
    }
}

/// A Node with these labels, and the host name that kubelet would give it.
fn new_node(name: &str, mut labels: selectors::Labels) -> Node {
    labels.insert(HOSTNAME.to_owned(), name.to_owned());
    let mut node = Node::default();
    node.metadata.name = Some(name.to_owned());
    node.metadata.labels = Some(labels);
    node
}

fn by_node(pods: Vec<Pod>) -> HashMap<String, Vec<Pod>> {
    let mut by_node = HashMap::<_, Vec<_>>::new();
    for pod in pods {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        let pods = by_node.entry(node.unwrap_or_default()).or_default();
        pods.push(pod);
    }
    by_node
}

/// `namespace/name`
fn qualified(meta: &ObjectMeta) -> String {
    let [namespace, name] =
        [&meta.namespace, &meta.name].map(|part| part.as_deref().unwrap_or_default());
    format!("{namespace}/{name}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// Two Ready workers, w1 and w2, in zones a and b, with these objects.
    pub(super) fn inventory(objects: &[Value]) -> Inventory {
        let of = |kind: &'static str| objects.iter().filter(move |one| one["kind"] == kind);
        let node = |(name, zone)| {
            let labels = json!({ selectors::HOSTNAME: name, "topology.kubernetes.io/zone": zone, "disk": format!("ssd-{zone}") });
            let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
            from_value(json!({ "metadata": { "name": name, "labels": labels }, "status": status }))
        };
        fn typed<'a, T: serde::de::DeserializeOwned>(
            all: impl Iterator<Item = &'a Value>,
        ) -> Vec<T> {
            all.map(|one| from_value(one.clone()).unwrap()).collect()
        }
        let templates = ["Deployment", "CronJob"].into_iter().flat_map(|kind| {
            let workloads = typed::<Workload>(of(kind)).into_iter();
            workloads.filter_map(move |one| one.into_template(kind))
        });
        Inventory {
            nodes: [("w1", "a"), ("w2", "b")]
                .map(|one| node(one).unwrap())
                .into(),
            pods: by_node(typed(of("Pod"))),
            volumes: typed(of("PersistentVolume")),
            budgets: typed(of("PodDisruptionBudget")),
            templates: templates.collect(),
        }
    }

    /// A Ready pod `shop/NAME` with the label `app=db` and a controller of this kind.
    pub(super) fn pod(name: &str, node: &str, controller: &str) -> Value {
        let owner = json!({ "apiVersion": "apps/v1", "kind": controller, "name": "db", "uid": "1", "controller": true });
        json!({
            "kind": "Pod",
            "metadata": { "namespace": "shop", "name": name, "labels": { "app": "db" }, "ownerReferences": [owner] },
            "spec": { "nodeName": node, "containers": [] },
            "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] },
        })
    }
}
