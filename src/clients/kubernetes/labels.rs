//! Applies the labels and taints of `cluster.yaml` to Nodes, and keeps those from other sources.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::Not;

use k8s_openapi::api::core::v1::{self as api, Node};
use kube::api::Api;
use regent_model::config::Taint;
use regent_model::name::NodeName;
use regent_model::plan::{CONTROL_PLANE, NodePlan, NodeRole};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::node_metadata::{JOINING, is_bound_to, is_controller_taint};
use super::schedulable::{closed, schedulability_changes};
use super::status::taint_in_words;
use super::{Kubernetes, KubernetesError, NodeStatus, failed};

fn written(taint: &Taint) -> String {
    taint_in_words(&taint.key, &taint.value, &taint.effect)
}

/// kubeadm's label that excludes control-plane nodes from cloud load balancers. `cluster.yaml` may name it too.
pub(super) const UNBALANCED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// How often a patch is retried after a conflict. Several controllers write to a Node in its first seconds.
const CONFLICT_RETRIES: u32 = 10;

/// A node's plan without kubeadm's default label and taint. Removing them from `cluster.yaml` must not remove them from
/// a control-plane node, which would then accept all pods.
pub(super) fn by_file(node: &NodePlan) -> NodePlan {
    let mut node = node.clone();
    if node.role == NodeRole::ControlPlane {
        node.labels.remove(UNBALANCED);
        node.taints
            .retain(|taint| !is_control_plane_taint(&taint.key, &taint.effect));
    }
    node
}

/// The settings of a Node that a recreated or added node should get.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LabelsAndTaints {
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its taints, as `key=value:effect`.
    pub taints: Vec<String>,
    /// Its annotations, without the state that controllers keep there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// kubeadm's default labels that a user has removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_labels: Vec<String>,
    /// Whether a user has cordoned it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub cordoned: bool,
    /// The `InternalIP` of the Node that had these settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// True if the settings come from the node's peers, because it has no predecessor.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub added: bool,
    /// True once the new Node has the settings, and only the final checks remain.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub applied: bool,
}

impl From<NodeStatus> for LabelsAndTaints {
    fn from(node: NodeStatus) -> Self {
        let removed = node.control_plane && !node.labels.contains_key(UNBALANCED);
        Self {
            labels: node.labels,
            taints: node.taints,
            annotations: node.annotations,
            removed_labels: Vec::from_iter(removed.then(|| UNBALANCED.to_owned())),
            cordoned: node.cordoned_by_user,
            address: node.address,
            added: false,
            applied: false,
        }
    }
}

impl LabelsAndTaints {
    /// Returns the part that can be applied while the node still joins, or none if nothing is urgent. kubeadm's
    /// defaults stay until it has marked the node.
    pub fn before_marking(mut self) -> Option<Self> {
        self.labels.remove(CONTROL_PLANE);
        self.removed_labels.clear();
        (self.cordoned || !self.customisations().is_empty()).then_some(self)
    }

    /// Whether the node must reject pods that a new Node would accept.
    pub fn keeps_pods_away(&self) -> bool {
        self.cordoned || self.custom_taints().next().is_some()
    }

    fn custom_taints(&self) -> impl Iterator<Item = &String> {
        self.taints.iter().filter(|words| {
            taint_of(words).is_some_and(|taint| {
                !is_controller_taint(&taint.key)
                    && !is_control_plane_taint(&taint.key, &taint.effect)
            })
        })
    }

    /// Names the labels, annotations and taints that neither kubeadm nor Kubernetes sets by default.
    pub fn customisations(&self) -> Vec<String> {
        let is_default = |key: &&String| {
            let key = key.trim_start_matches("beta.");
            key == CONTROL_PLANE || key == UNBALANCED || key.starts_with("kubernetes.io/")
        };
        let labels = self.labels.keys().filter(|key| !is_default(key));
        let taints = self.custom_taints();
        let (removed, annotations) = (self.removed_labels.iter(), self.annotations.keys());
        labels
            .map(|key| format!("label {key}"))
            .chain(removed.map(|key| format!("no label {key}")))
            .chain(annotations.map(|key| format!("annotation {key}")))
            .chain(taints.map(|taint| format!("taint {taint}")))
            .collect()
    }

    /// Returns the keys of the annotations that are tied to the old machine, if the node now has another `address`.
    pub fn invalid_at(&self, address: Ipv4Addr) -> Vec<String> {
        let old = self.address.as_ref();
        let Some(old) = old.filter(|old| **old != address.to_string()) else {
            return Vec::new();
        };
        let annotations = self.annotations.iter();
        let bound = annotations.filter(|(key, value)| is_bound_to(old, key, value));
        bound.map(|(key, _)| key.clone()).collect()
    }
}

impl NodeStatus {
    /// True if a Node has the planned labels and taints, and none that were dropped since the plan `before`.
    pub fn has_labels_and_taints(&self, node: &NodePlan, before: Option<&NodePlan>) -> bool {
        let (node, before) = schedulability_changes(node, before);
        let label = |(key, value): (&String, _)| self.labels.get(key) == Some(value);
        let taint = |taint: &Taint| self.taints.contains(&written(taint));
        let left = before.as_ref().is_some_and(|before| {
            let mut labels = before.labels.iter();
            let mut taints = before.taints.iter();
            labels.any(|one| !node.labels.contains_key(one.0) && label(one))
                || taints.any(|one| !node.taints.contains(one) && taint(one))
        });
        node.labels.iter().all(label) && node.taints.iter().all(taint) && !left
    }

    /// Sets the planned labels and taints, and kubeadm's on a control-plane node that is not schedulable.
    pub fn set_labels_and_taints(&mut self, node: &NodePlan) {
        let node = match node.role == NodeRole::ControlPlane && !node.schedulable {
            true => &closed(node.clone()),
            false => node,
        };
        self.labels.clone_from(&node.labels);
        self.taints = node.taints.iter().map(written).collect();
    }
}

impl Kubernetes {
    /// Gives a Node the planned labels and taints, and removes those that were dropped since the plan `before`.
    ///
    /// # Errors
    /// When the API does not answer, or the Node was changed at the same moment.
    pub async fn label(
        &self,
        node: &NodePlan,
        before: Option<&NodePlan>,
    ) -> Result<(), KubernetesError> {
        let api: Api<Node> = Api::all(self.client());
        let known = api.get(node.name.as_str()).await;
        let known = known.map_err(failed("return a Node"))?;
        let (node, before) = schedulability_changes(node, before);
        let (node, before) = (&node, before.as_ref());
        let labels = before.into_iter().flat_map(|before| &before.labels);
        let mut labels: BTreeMap<_, _> = labels.map(|(key, _)| (key, None)).collect();
        labels.extend(node.labels.iter().map(|(key, value)| (key, Some(value))));
        let planned = || {
            before
                .into_iter()
                .chain([node])
                .flat_map(|node| &node.taints)
        };
        let taints = known.spec.and_then(|spec| spec.taints).unwrap_or_default();
        let others = taints.iter().filter(|taint| {
            !planned().any(|planned| planned.key == taint.key && planned.effect == taint.effect)
        });
        let taints = others.map(|taint| json!(taint));
        let taints: Vec<_> = taints
            .chain(node.taints.iter().map(|taint| json!(taint)))
            .collect();
        // Taints are replaced as a whole, so the patch applies only to the version that was read.
        let version = known.metadata.resource_version;
        let patch = json!({
            "metadata": { "labels": labels, "resourceVersion": version },
            "spec": { "taints": taints },
        });
        self.patch_node(node.name.as_str(), patch).await
    }

    /// Applies the `old` settings to a new Node, except for the labels and taints that `planned` decides. Returns
    /// whether the Node exists.
    ///
    /// # Errors
    /// When the API does not answer, or rejects the change.
    pub async fn restore_labels_and_taints(
        &self,
        node: &NodeName,
        old: &LabelsAndTaints,
        planned: &[&NodePlan],
    ) -> Result<bool, KubernetesError> {
        let mut retries = CONFLICT_RETRIES;
        loop {
            let Some(known) = self.node(node.as_str()).await? else {
                return Ok(false);
            };
            let Some(patch) = missing(old, &known, planned) else {
                return Ok(true);
            };
            match self.patch_node(node.as_str(), patch).await {
                Err(error) if retries > 0 && error.has_status(409) => retries -= 1,
                patched => return patched.map(|()| true),
            }
        }
    }
}

/// True for kubeadm's taint of control-plane nodes.
fn is_control_plane_taint(key: &str, effect: &str) -> bool {
    key == CONTROL_PLANE && effect == "NoSchedule"
}

/// Returns the patch that gives a Node the `old` settings, or none if it has them.
fn missing(old: &LabelsAndTaints, known: &Node, planned: &[&NodePlan]) -> Option<Value> {
    let labels = label_changes(old, known, planned);
    let mut annotations = old.annotations.clone();
    let present = known.metadata.annotations.as_ref();
    annotations.retain(|key, _| present.is_none_or(|present| !present.contains_key(key)));
    let spec = known.spec.clone().unwrap_or_default();
    let present = spec.taints.unwrap_or_default();
    let taints = merged_taints(old, present.clone(), planned);
    let cordon = old.cordoned && spec.unschedulable != Some(true);
    if labels.is_empty() && annotations.is_empty() && taints == present && !cordon {
        return None;
    }
    // Taints are replaced as a whole, so the patch applies only to the version that was read.
    let mut patch = json!({
        "metadata": { "labels": labels, "resourceVersion": known.metadata.resource_version },
        "spec": { "taints": taints },
    });
    if !annotations.is_empty() {
        patch["metadata"]["annotations"] = json!(annotations);
    }
    if cordon {
        patch["spec"]["unschedulable"] = json!(true);
    }
    Some(patch)
}

/// Returns the labels to set, and with no value those to remove. Of the new Node's own labels, only kubeadm's are
/// overwritten.
fn label_changes<'a>(
    old: &'a LabelsAndTaints,
    known: &Node,
    planned: &[&NodePlan],
) -> BTreeMap<&'a String, Option<&'a String>> {
    let present = |key: &str| known.metadata.labels.as_ref()?.get(key);
    let set = old.labels.iter().filter(|(key, value)| {
        let by_kubeadm = [CONTROL_PLANE, UNBALANCED].contains(&key.as_str());
        present(key).is_none_or(|present| by_kubeadm && present != *value)
    });
    let removed = old.removed_labels.iter();
    let removed = removed.filter(|key| present(key).is_some());
    set.map(|(key, value)| (key, Some(value)))
        .chain(removed.map(|key| (key, None)))
        .filter(|(key, _)| !planned.iter().any(|node| node.labels.contains_key(*key)))
        .collect()
}

/// Adds the `old` taints to a Node's, and removes [`JOINING`]. Also removes kubeadm's if a user had removed it.
fn merged_taints(
    old: &LabelsAndTaints,
    mut taints: Vec<api::Taint>,
    planned: &[&NodePlan],
) -> Vec<api::Taint> {
    let is_planned = |taint: &api::Taint| {
        let mut all = planned.iter().flat_map(|node| &node.taints);
        all.any(|one| one.key == taint.key && one.effect == taint.effect)
    };
    let had = |taint: &api::Taint| {
        let value = taint.value.as_deref().unwrap_or_default();
        old.taints
            .contains(&taint_in_words(&taint.key, value, &taint.effect))
    };
    taints.retain(|one| one.key != JOINING);
    if old.labels.contains_key(CONTROL_PLANE) {
        taints.retain(|one| {
            !is_control_plane_taint(&one.key, &one.effect) || had(one) || is_planned(one)
        });
    }
    for taint in old.taints.iter().filter_map(|words| taint_of(words)) {
        let mut present = taints.iter();
        let present = present.any(|one| one.key == taint.key && one.effect == taint.effect);
        if !present && !is_controller_taint(&taint.key) && !is_planned(&taint) {
            taints.push(taint);
        }
    }
    taints
}

/// Reads `key=value:effect`.
pub(super) fn taint_of(words: &str) -> Option<api::Taint> {
    let (what, effect) = words.rsplit_once(':')?;
    let (key, value) = what.split_once('=').unwrap_or((what, ""));
    Some(api::Taint {
        key: key.to_owned(),
        value: (!value.is_empty()).then(|| value.to_owned()),
        effect: effect.to_owned(),
        time_added: None,
    })
}

#[cfg(test)]
mod tests;
