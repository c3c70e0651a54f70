//! Label selectors, node affinity and taints, evaluated as the scheduler does.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Selector, SelectorExt as _};

/// The label in which kubelet records its node's host name.
pub const HOSTNAME: &str = "kubernetes.io/hostname";

pub(super) type Labels = BTreeMap<String, String>;

/// Whether a label selector matches. An empty selector matches everything.
pub(super) fn matches_labels(selector: &LabelSelector, labels: Option<&Labels>) -> bool {
    let none = Labels::new();
    Selector::try_from(selector.clone())
        .is_ok_and(|selector| selector.matches(labels.unwrap_or(&none)))
}

/// A label selector in the syntax of `kubectl --selector`.
pub(super) fn as_text(selector: &LabelSelector) -> Option<String> {
    Some(Selector::try_from(selector.clone()).ok()?.to_string())
}

/// Whether a node matches at least one term of a node selector.
pub(super) fn matches_node(selector: &NodeSelector, node: &Node) -> bool {
    let mut terms = selector.node_selector_terms.iter();
    terms.any(|term| matches_term(term, node))
}

/// The requirements of a term, on labels and on fields.
pub(super) fn requirements(
    term: &NodeSelectorTerm,
) -> impl Iterator<Item = &NodeSelectorRequirement> {
    let all = term.match_expressions.iter().chain(&term.match_fields);
    all.flatten()
}

fn matches_term(term: &NodeSelectorTerm, node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    let mut on_labels = term.match_expressions.iter().flatten();
    // `metadata.name` is the only field that the API accepts here.
    let mut on_name = term.match_fields.iter().flatten();
    let holds = |value, one: &NodeSelectorRequirement| {
        satisfies(value, &one.operator, one.values.as_deref())
    };
    requirements(term).next().is_some()
        && on_labels.all(|one| holds(labels.and_then(|labels| labels.get(&one.key)), one))
        && on_name.all(|one| holds(node.metadata.name.as_ref(), one))
}

/// Whether a pod's `nodeSelector` and required node affinity allow a node. `nodeName` is not considered.
pub(super) fn selects(pod: &PodSpec, node: &Node) -> bool {
    let affinity = pod.affinity.as_ref();
    let affinity = affinity.and_then(|all| all.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| {
        affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    has_all(node.metadata.labels.as_ref(), pod.node_selector.as_ref())
        && required.is_none_or(|selector| matches_node(selector, node))
}

/// Whether tolerations cover a node's lasting taints. Taints that only mirror a condition or a cordon are ignored.
pub(super) fn tolerates(tolerations: Option<&[Toleration]>, node: &Node) -> bool {
    let taints = node.spec.iter().flat_map(|spec| &spec.taints).flatten();
    let mut lasting = taints.filter(|taint| {
        taint.effect != "PreferNoSchedule" && !taint.key.starts_with("node.kubernetes.io/")
    });
    lasting.all(|taint| {
        let mut tolerations = tolerations.into_iter().flatten();
        tolerations.any(|toleration| covers(toleration, taint))
    })
}

fn covers(toleration: &Toleration, taint: &Taint) -> bool {
    let [key, effect, operator, value, taint_value] = [
        &toleration.key,
        &toleration.effect,
        &toleration.operator,
        &toleration.value,
        &taint.value,
    ]
    .map(|text| text.as_deref().unwrap_or_default());
    (key.is_empty() || key == taint.key)
        && (effect.is_empty() || effect == taint.effect)
        && (operator == "Exists" || value == taint_value)
}

pub(super) fn has_all(labels: Option<&Labels>, wanted: Option<&Labels>) -> bool {
    let mut wanted = wanted.into_iter().flatten();
    wanted.all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value))
}

fn satisfies(value: Option<&String>, operator: &str, values: Option<&[String]>) -> bool {
    let values = values.unwrap_or_default();
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = number(value).zip(number(values.first()));
    match operator {
        "In" => value.is_some_and(|value| values.contains(value)),
        "NotIn" => value.is_none_or(|value| !values.contains(value)),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers.is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers.is_some_and(|(value, bound)| value < bound),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn every_operator_means_what_it_means_to_the_scheduler() {
        let node = json!({ "metadata": { "name": "w1", "labels": { "rack": "7" } } });
        let node: Node = from_value(node).unwrap();
        for (key, operator, values, expected) in [
            ("rack", "In", json!(["6", "7"]), true),
            ("rack", "NotIn", json!(["7"]), false),
            ("row", "NotIn", json!(["7"]), true),
            ("rack", "Exists", json!(null), true),
            ("rack", "DoesNotExist", json!(null), false),
            ("rack", "Gt", json!(["6"]), true),
            ("rack", "Lt", json!(["7"]), false),
            ("row", "Lt", json!(["7"]), false),
        ] {
            let requirement = json!({ "key": key, "operator": operator, "values": values });
            let selector =
                json!({ "nodeSelectorTerms": [{}, { "matchExpressions": [requirement] }] });
            let matched = matches_node(&from_value(selector).unwrap(), &node);
            assert_eq!(matched, expected, "{requirement}");
        }
    }

    #[test]
    fn only_lasting_taints_need_a_toleration() {
        let taints = json!([
            { "key": "dedicated", "value": "db", "effect": "NoSchedule" },
            { "key": "node.kubernetes.io/unreachable", "effect": "NoExecute" },
        ]);
        let node: Node = from_value(json!({ "spec": { "taints": taints } })).unwrap();
        for (toleration, expected) in [
            (json!({ "key": "dedicated", "value": "db" }), true),
            (json!({ "operator": "Exists" }), true),
            (json!({ "key": "dedicated", "value": "web" }), false),
            (
                json!({ "operator": "Exists", "effect": "NoExecute" }),
                false,
            ),
        ] {
            let tolerations = [from_value(toleration.clone()).unwrap()];
            assert_eq!(
                tolerates(Some(&tolerations), &node),
                expected,
                "{toleration}"
            );
        }
    }
}
