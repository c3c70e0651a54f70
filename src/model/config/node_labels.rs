//! `nodeLabels`: labels for single nodes of a lab.

use std::collections::BTreeMap;

use serde_json::json;

use super::ClusterSpec;
use super::diagnostic::{Mark, ValueError};
use super::labels::check_node_label;
use super::lists::{entries, pairs_schema, read_pairs, text, twice};
use super::reader::Positions;
use super::rule::Rule;

/// Labels by node name.
pub type NodeLabels = BTreeMap<String, BTreeMap<String, String>>;

/// A map from a node's name to its labels.
pub(super) fn labels_by_node(example: &str) -> Rule<NodeLabels> {
    let schema =
        json!({"type": "object", "additionalProperties": pairs_schema(), "examples": [example]});
    Rule::new(schema, |node| {
        let mut found = NodeLabels::new();
        for (key, labels) in entries(node)? {
            let at_key = |error| vec![(error, key.span.clone())];
            let name = text(key).map_err(at_key)?;
            let labels = read_pairs(labels, check_node_label)?;
            if found.insert(name.to_owned(), labels).is_some() {
                return Err(at_key(twice(name)));
            }
        }
        Ok(found)
    })
}

/// Checks that each name is that of a lab node of its role.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let (control_plane, workers) = (&spec.control_plane, &spec.workers);
    let roles = [
        (
            "controlPlane",
            'm',
            control_plane.count,
            &control_plane.node_labels,
        ),
        ("workers", 'w', workers.count, &workers.node_labels),
    ];
    let marks = roles.into_iter().filter_map(|(role, prefix, count, labels)| {
        let key = format!("{role}.nodeLabels");
        let span = at.of(&key).filter(|_| !at.is_wrong(&format!("{role}.count")))?;
        let error = if spec.on_machines() {
            ValueError::new("this key applies only to labs")
                .hint("give the server's entry `labels`, such as `{address: 192.0.2.11, labels: {disk: ssd}}`")
        } else {
            let exists = |name: &str| (1..=count).any(|number| name == format!("{prefix}{number}"));
            let name = labels.keys().find(|name| !exists(name))?;
            ValueError::new(format!("`{role}` has no node `{name}`")).hint(match count {
                0 => "remove the key".to_owned(),
                1 => format!("its node is {prefix}1"),
                _ => format!("its nodes are {prefix}1 to {prefix}{count}"),
            })
        };
        Some(error.about(&key).at(span))
    });
    marks.collect()
}
