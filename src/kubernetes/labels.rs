//! Labels and taints of Nodes, as the file has them. What somebody else gave a Node stays.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{self as api, Node};
use kube::api::Api;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::status::taint_in_words;
use super::{Kubernetes, KubernetesError, NodeStatus, failed};
use crate::name::NodeName;
use crate::plan::{CONTROL_PLANE, NodePlan, NodeRole};
use crate::spec::Taint;

fn written(taint: &Taint) -> String {
    taint_in_words(&taint.key, &taint.value, &taint.effect)
}

/// A label that kubeadm gives control-plane nodes, and the file may name too: by it a cloud's load balancers leave them out.
const UNBALANCED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// How the keys of Kubernetes' own taints begin, which say how a node is.
const CONDITIONS: &str = "node.kubernetes.io/";

/// A node as the file alone has it. What kubeadm gives control-plane nodes is not the file's to take away: without their taint they
/// would take all pods.
fn by_file(node: &NodePlan) -> NodePlan {
    let mut node = node.clone();
    if node.role == NodeRole::ControlPlane {
        node.labels.remove(UNBALANCED);
        node.taints
            .retain(|taint| taint.key != CONTROL_PLANE || taint.effect != "NoSchedule");
    }
    node
}

/// What a Node bears, whoever gave it that.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Borne {
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its taints, as `key=value:effect`.
    pub taints: Vec<String>,
}

impl From<NodeStatus> for Borne {
    fn from(NodeStatus { labels, taints, .. }: NodeStatus) -> Self {
        Self { labels, taints }
    }
}

impl Borne {
    /// What a control-plane node takes over that comes to Nodes which bear this: where somebody has let pods onto every one of the control plane, they
    /// may have no other, and would have nowhere to go when one is lost. None where it stays as kubeadm makes it.
    pub fn of_newcomer<'a>(others: impl IntoIterator<Item = &'a Self>) -> Option<Self> {
        let others = others.into_iter();
        let others = others.filter(|node| node.labels.contains_key(CONTROL_PLANE));
        let mut others = others.peekable();
        others.peek()?;
        let mut taints = others.flat_map(|node| &node.taints);
        let closed = taints.any(|taint| !taint.starts_with(CONDITIONS));
        (!closed).then(|| Self {
            labels: [(CONTROL_PLANE.to_owned(), String::new())].into(),
            taints: Vec::new(),
        })
    }
}

impl NodeStatus {
    /// Whether a Node has what is planned, and nothing that was planned `before` and is no more.
    pub fn bears(&self, node: &NodePlan, before: Option<&NodePlan>) -> bool {
        let before = before.map(by_file);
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

    /// Has it bear what is planned.
    pub(crate) fn bear(&mut self, node: &NodePlan) {
        self.labels.clone_from(&node.labels);
        self.taints = node.taints.iter().map(written).collect();
    }
}

impl Kubernetes {
    /// Has a Node bear what is planned, and nothing that was planned `before` and is no more.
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
        let known = known.map_err(failed("show a node"))?;
        let before = before.map(by_file);
        let before = before.as_ref();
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
        // Taints are written as a whole: only over those that were read.
        let version = known.metadata.resource_version;
        let patch = json!({
            "metadata": { "labels": labels, "resourceVersion": version },
            "spec": { "taints": taints },
        });
        self.patch_node(node.name.as_str(), patch).await
    }

    /// Gives a Node that was made anew the labels and taints that somebody had given the `old` one by hand: those that no node is `planned` to
    /// have. One of the control plane that took pods does so again. Returns whether there is such a Node.
    ///
    /// # Errors
    /// As for [`label`](Self::label).
    pub async fn give_back(
        &self,
        node: &NodeName,
        old: &Borne,
        planned: &[&NodePlan],
    ) -> Result<bool, KubernetesError> {
        let api: Api<Node> = Api::all(self.client());
        let known = api.get_opt(node.as_str()).await;
        let Some(known) = known.map_err(failed("show a node"))? else {
            return Ok(false);
        };
        if let Some(patch) = missing(old, &known, planned) {
            self.patch_node(node.as_str(), patch).await?;
        }
        Ok(true)
    }
}

/// What has to change of a Node for it to be like the old one, as far as people made that.
fn missing(old: &Borne, known: &Node, planned: &[&NodePlan]) -> Option<Value> {
    let has = known.metadata.labels.clone().unwrap_or_default();
    let is_planned = |key: &str| planned.iter().any(|node| node.labels.contains_key(key));
    let mut labels = old.labels.clone();
    labels.retain(|key, _| !has.contains_key(key) && !is_planned(key));

    let taints = known.spec.as_ref().and_then(|spec| spec.taints.clone());
    let mut taints = taints.unwrap_or_default();
    let count = taints.len();
    let is_planned = |key: &str| {
        let mut all = planned.iter().flat_map(|node| &node.taints);
        all.any(|taint| taint.key == key)
    };
    let had = |taint: &api::Taint| {
        let value = taint.value.as_deref().unwrap_or_default();
        old.taints
            .contains(&taint_in_words(&taint.key, value, &taint.effect))
    };
    if old.labels.contains_key(CONTROL_PLANE) && !is_planned(CONTROL_PLANE) {
        taints.retain(|taint| taint.key != CONTROL_PLANE || had(taint));
    }
    let mut changed = taints.len() != count;
    for words in &old.taints {
        let Some(taint) = taint_of(words) else {
            continue;
        };
        let own = taint.key.starts_with(CONDITIONS) || taint.key == CONTROL_PLANE;
        let there = taints
            .iter()
            .any(|one| one.key == taint.key && one.effect == taint.effect);
        if !own && !there && !is_planned(&taint.key) {
            taints.push(taint);
            changed = true;
        }
    }
    (changed || !labels.is_empty()).then(|| {
        // Taints are written as a whole: only over those that were read.
        json!({
            "metadata": { "labels": labels, "resourceVersion": known.metadata.resource_version },
            "spec": { "taints": taints },
        })
    })
}

/// Reads `key=value:effect`.
fn taint_of(words: &str) -> Option<api::Taint> {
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
mod tests {
    use super::*;
    use crate::derive::tests::planned;

    /// A tutorial's only node ran the application, the two that joined took none of it, and when the first was lost it ran nowhere.
    #[test]
    fn who_joins_a_control_plane_that_takes_pods_takes_them_too() {
        let node = |label: &str, taint: &str| Borne {
            labels: [(label.to_owned(), String::new())].into(),
            taints: vec![taint.to_owned()],
        };
        let own = format!("{CONTROL_PLANE}=:NoSchedule");
        let open = node(CONTROL_PLANE, "node.kubernetes.io/unreachable=:NoExecute");
        let worker = node("disk", "gpu=yes:NoSchedule");
        assert_eq!(Borne::of_newcomer([&worker]), None);
        // Else it would be the only one that takes any pod.
        for closed in [&own, "CriticalAddonsOnly=true:NoSchedule"] {
            assert_eq!(
                Borne::of_newcomer([&open, &node(CONTROL_PLANE, closed)]),
                None
            );
        }

        let taken = Borne::of_newcomer([&open, &worker]).unwrap();
        let joined = json!({
            "metadata": { "labels": { CONTROL_PLANE: "" } },
            "spec": { "taints": [taint_of(&own)] },
        });
        let patch = missing(&taken, &serde_json::from_value(joined).unwrap(), &[]).unwrap();
        assert_eq!(patch["spec"]["taints"], json!([]));
    }

    #[test]
    fn what_people_gave_a_node_its_successor_gets() {
        let node = |labels: Value, taints: &[&str]| -> Node {
            let taints: Vec<_> = taints.iter().filter_map(|words| taint_of(words)).collect();
            let spec = json!({ "taints": taints });
            serde_json::from_value(json!({ "metadata": { "labels": labels }, "spec": spec }))
                .unwrap()
        };
        let own = "node-role.kubernetes.io/control-plane=:NoSchedule";
        let new = node(
            json!({ "kubernetes.io/hostname": "m1", CONTROL_PLANE: "" }),
            &[own],
        );
        let pairs = [
            ("kubernetes.io/hostname", "m1"),
            (CONTROL_PLANE, ""),
            ("disk", "ssd"),
            ("planned", "no more"),
        ];
        let old = Borne {
            labels: pairs
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            taints: [
                "gpu=yes:NoSchedule",
                "node.kubernetes.io/unschedulable:NoSchedule",
            ]
            .map(str::to_owned)
            .into(),
        };
        let mut plan = planned(|_| {});
        plan.nodes[0]
            .labels
            .insert("planned".to_owned(), "yes".to_owned());
        let planned: Vec<_> = plan.nodes.iter().collect();
        let patch = missing(&old, &new, &planned).unwrap();
        assert_eq!(patch["metadata"]["labels"], json!({ "disk": "ssd" }));
        let taint = json!({ "key": "gpu", "value": "yes", "effect": "NoSchedule" });
        assert_eq!(patch["spec"]["taints"], json!([taint]));
        let old = Borne {
            labels: [(CONTROL_PLANE.to_owned(), String::new())].into(),
            taints: vec![own.to_owned()],
        };
        assert_eq!(missing(&old, &new, &planned), None);
    }

    #[test]
    fn what_is_planned_is_there_and_what_was_is_gone() {
        let node = |labels: &[(&str, &str)], taints: &[&str]| {
            let label = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
            let taint = |key: &&str| Taint {
                key: (*key).to_owned(),
                value: String::new(),
                effect: "NoSchedule".to_owned(),
            };
            let plan = planned(|spec| {
                spec.workers.labels = labels.iter().map(label).collect();
                spec.workers.taints = taints.iter().map(taint).collect();
            });
            plan.workers().next().unwrap().clone()
        };
        let (plain, disk) = (node(&[], &[]), node(&[("disk", "ssd")], &["batch"]));
        let mut known = NodeStatus::default();
        known.labels.insert("somebody".to_owned(), "s".to_owned());
        assert!(known.bears(&plain, None) && !known.bears(&disk, None));
        assert!(known.bears(&plain, Some(&disk)));
        known.bear(&disk);
        assert!(known.bears(&disk, Some(&plain)) && known.bears(&plain, None));
        assert!(!known.bears(&plain, Some(&disk)));
        assert!(!known.bears(&node(&[("disk", "hdd")], &[]), Some(&disk)));
        // Another one has it by hand.
        known.labels.insert("disk".to_owned(), "tape".to_owned());
        known.taints.clear();
        assert!(known.bears(&plain, Some(&disk)));
    }

    /// Their taint, copied into the file and taken out again, opened them to all pods.
    #[test]
    fn control_plane_nodes_keep_what_kubeadm_gives_them() {
        let taint = |effect: &str| Taint {
            key: CONTROL_PLANE.to_owned(),
            value: String::new(),
            effect: effect.to_owned(),
        };
        let node = |taints: &[Taint]| {
            let plan = planned(|spec| {
                let labels = taints
                    .iter()
                    .map(|_| (UNBALANCED.to_owned(), String::new()));
                spec.control_plane.labels = labels.collect();
                spec.control_plane.taints = taints.to_vec();
            });
            plan.control_plane().next().unwrap().clone()
        };
        let (plain, copied) = (node(&[]), node(&[taint("NoSchedule")]));
        let more = node(&[taint("NoSchedule"), taint("NoExecute")]);
        let mut known = NodeStatus::default();
        known.bear(&copied);
        assert!(known.bears(&plain, Some(&copied)));
        known.bear(&more);
        assert!(!known.bears(&copied, Some(&more)));
    }
}
