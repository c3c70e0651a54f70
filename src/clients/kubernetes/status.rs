//! The parts of Nodes, Deployments and pods that regent reads.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::{ContainerStatus, Node, Pod, PodSpec, Taint};
use regent_model::plan::CONTROL_PLANE;

use super::Leaving;
use super::node_metadata::{is_cordoned_by_user, user_annotations};
use super::pod::is_ready;

/// A node as the API shows it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeStatus {
    /// Its name.
    pub name: String,
    /// Whether its condition `Ready` is `True`.
    pub ready: bool,
    /// The last transition of `Ready`, in RFC 3339.
    pub since: Option<String>,
    /// kubelet's reason, where it is not ready.
    pub reason: Option<String>,
    /// When its kubelet last posted that condition.
    pub posted: Option<jiff::Timestamp>,
    /// The message of its condition `Ready`.
    pub message: Option<String>,
    /// Whether it is not ready because it has no CNI plugin.
    pub without_network: bool,
    /// `InternalIP`.
    pub address: Option<String>,
    /// kubelet's version, `v1.35.4`.
    pub kubelet: String,
    /// Whether it has the label of a control-plane node.
    pub control_plane: bool,
    /// Whether it is cordoned.
    pub unschedulable: bool,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its taints, as `key=value:effect`.
    pub taints: Vec<String>,
    /// The range of its pods.
    pub pod_cidr: Option<String>,
    /// Its conditions other than `Ready` that are `True`, such as `MemoryPressure`.
    pub conditions: Vec<String>,
    /// The progress of regent's drain.
    pub leaving: Option<Leaving>,
    /// Its annotations, without the state that controllers keep there.
    pub annotations: BTreeMap<String, String>,
    /// Whether it is cordoned for another reason than regent's own drain.
    pub cordoned_by_user: bool,
}

/// Formats a taint as in [`NodeStatus::taints`].
pub(super) fn taint_in_words(key: &str, value: &str, effect: &str) -> String {
    format!("{key}={value}:{effect}")
}

impl NodeStatus {
    /// Indexes Nodes, for code that looks up many of them.
    pub fn by_name(nodes: &[Self]) -> HashMap<&str, &Self> {
        let nodes = nodes.iter().rev();
        nodes.map(|node| (node.name.as_str(), node)).collect()
    }

    pub(super) fn of(node: Node) -> Self {
        let leaving = Leaving::of(&node);
        let (annotations, cordoned_by_user) = (user_annotations(&node), is_cordoned_by_user(&node));
        let labels = node.metadata.labels.unwrap_or_default();
        let spec = node.spec.unwrap_or_default();
        let taint = |taint: &Taint| {
            let value = taint.value.as_deref().unwrap_or_default();
            taint_in_words(&taint.key, value, &taint.effect)
        };
        let taints = spec.taints.iter().flatten().map(taint).collect();
        let status = node.status.unwrap_or_default();
        let all = status.conditions.unwrap_or_default();
        let conditions = all
            .iter()
            .filter(|condition| condition.type_ != "Ready" && condition.status == "True")
            .map(|condition| condition.type_.clone())
            .collect();
        let ready = all.iter().find(|condition| condition.type_ == "Ready");
        let mut addresses = status.addresses.iter().flatten();
        let address = addresses.find(|address| address.type_ == "InternalIP");
        Self {
            name: node.metadata.name.unwrap_or_default(),
            ready: ready.is_some_and(|condition| condition.status == "True"),
            since: ready
                .and_then(|condition| condition.last_transition_time.as_ref())
                .map(|time| time.0.to_string()),
            reason: ready
                .filter(|condition| condition.status != "True")
                .and_then(|condition| condition.reason.clone()),
            posted: ready.and_then(|condition| Some(condition.last_heartbeat_time.as_ref()?.0)),
            message: ready.and_then(|condition| condition.message.clone()),
            without_network: ready
                .and_then(|condition| condition.message.as_ref())
                .is_some_and(|message| message.contains("NetworkPluginNotReady")),
            address: address.map(|address| address.address.clone()),
            kubelet: status.node_info.unwrap_or_default().kubelet_version,
            control_plane: labels.contains_key(CONTROL_PLANE),
            labels,
            unschedulable: spec.unschedulable.unwrap_or(false),
            taints,
            pod_cidr: spec.pod_cidr,
            conditions,
            leaving,
            annotations,
            cordoned_by_user,
        }
    }
}

/// The rollout of a deployment, or of a daemon set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rollout {
    /// How many replicas are wanted.
    pub wanted: i32,
    /// How many are updated and available.
    pub available: i32,
    /// Whether the controller has reported since the deployment was changed last.
    pub observed: bool,
    /// Whether a Deployment restricts its pods to certain nodes, other than by operating system.
    pub pinned: bool,
    /// Whether a Deployment has changes that it holds back, because it is paused.
    pub is_held: bool,
}

fn is_pinned(pod: PodSpec) -> bool {
    let mut selected = pod.node_selector.unwrap_or_default().into_keys();
    let affinity = pod.affinity.and_then(|affinity| affinity.node_affinity);
    let required = affinity.and_then(|to| to.required_during_scheduling_ignored_during_execution);
    pod.node_name.is_some()
        || required.is_some()
        || selected.any(|key| !key.ends_with("kubernetes.io/os"))
}

impl Rollout {
    pub(super) fn of(deployment: Deployment) -> Self {
        let status = deployment.status.unwrap_or_default();
        let spec = deployment.spec.unwrap_or_default();
        let updated = status.updated_replicas.unwrap_or(0);
        Self {
            wanted: spec.replicas.unwrap_or(1),
            available: status.available_replicas.unwrap_or(0).min(updated),
            observed: status.observed_generation >= deployment.metadata.generation,
            is_held: spec.paused == Some(true) && Some(updated) < status.replicas,
            pinned: spec.template.spec.is_some_and(is_pinned),
        }
    }

    pub(super) fn of_daemons(daemons: DaemonSet) -> Self {
        let status = daemons.status.unwrap_or_default();
        let updated = status.updated_number_scheduled.unwrap_or(0);
        Self {
            wanted: status.desired_number_scheduled,
            available: status.number_available.unwrap_or(0).min(updated),
            observed: status.observed_generation >= daemons.metadata.generation,
            pinned: false,
            is_held: false,
        }
    }

    /// Whether every wanted replica is there.
    pub fn complete(self) -> bool {
        self.is_complete_except(0)
    }

    /// Whether every wanted replica is there, except for `homeless` replicas that no node can run.
    pub fn is_complete_except(self, homeless: usize) -> bool {
        let available = usize::try_from(self.available).unwrap_or(0);
        let wanted = usize::try_from(self.wanted).unwrap_or(0);
        self.observed && available + homeless >= wanted
    }
}

/// A pod of a deployment or daemon.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PodStatus {
    /// Its name.
    pub name: String,
    /// Its identifier: another pod of the same name has another one.
    pub uid: String,
    /// The node it is bound to.
    pub node: Option<String>,
    /// Whether its condition `Ready` is `True`.
    pub ready: bool,
    /// Whether it is being deleted.
    pub terminating: bool,
    /// Its containers as its kubelet last reported them, by the runtime's identifiers; none while one does not run.
    pub containers: Vec<String>,
    /// Why it is not scheduled, or why a container does not start, as `Reason: message`.
    pub obstacle: Option<String>,
}

fn obstacle(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let mut conditions = status.conditions.iter().flatten();
    let unscheduled = conditions.find(|it| it.type_ == "PodScheduled" && it.status == "False");
    let containers = status.container_statuses.iter().flatten();
    let waiting = containers.filter_map(|it| it.state.as_ref()?.waiting.as_ref());
    // A container that is merely being created has no message.
    let mut all = (unscheduled.map(|it| (&it.reason, &it.message)).into_iter())
        .chain(waiting.map(|it| (&it.reason, &it.message)));
    all.find_map(|(reason, message)| Some(format!("{}: {}", reason.as_ref()?, message.as_ref()?)))
}

impl PodStatus {
    pub(super) fn of(pod: Pod) -> Self {
        let (ready, obstacle) = (is_ready(&pod), obstacle(&pod));
        let status = pod.status.unwrap_or_default();
        let containers = status.container_statuses.unwrap_or_default();
        let running = |container: &ContainerStatus| {
            container.state.as_ref()?.running.as_ref()?;
            // `containerd://` and the identifier.
            let (_, identifier) = container.container_id.as_deref()?.split_once("://")?;
            Some(identifier.to_owned())
        };
        let containers: Option<Vec<_>> = containers.iter().map(running).collect();
        Self {
            name: pod.metadata.name.unwrap_or_default(),
            uid: pod.metadata.uid.unwrap_or_default(),
            node: pod.spec.and_then(|spec| spec.node_name),
            ready,
            terminating: pod.metadata.deletion_timestamp.is_some(),
            containers: containers.unwrap_or_default(),
            obstacle,
        }
    }
}
