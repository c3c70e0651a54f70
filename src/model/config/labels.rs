//! Labels: their syntax, and which of them `cluster.yaml` and a kubelet may put on a Node.

use std::collections::BTreeMap;

use serde_json::json;

use super::diagnostic::ValueError;
use super::lists::{pairs_schema, read_pairs};
use super::rule::Rule;
use crate::name::is_host_name;

/// regent and kubeadm recognize control-plane nodes by this label.
pub(super) const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Labels that the kubelet derives from its host.
const HOST_FACTS: [&str; 5] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
];

/// Labels in Kubernetes' own domains that a kubelet may set by name (`kubeletLabels` in `well_known_labels.go`).
const TOPOLOGY: [&str; 2] = [
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];

/// Labels of a Node.
pub(super) fn node_labels() -> Rule<BTreeMap<String, String>> {
    labels("{disk: ssd}", check_node_label)
}

/// Labels of any other object.
pub(super) fn object_labels() -> Rule<BTreeMap<String, String>> {
    labels("{owner: platform}", check_syntax)
}

fn labels(
    example: &str,
    check: fn(&str, &str) -> Result<(), ValueError>,
) -> Rule<BTreeMap<String, String>> {
    let mut schema = pairs_schema();
    schema["examples"] = json!([example]);
    Rule::new(schema, move |node| read_pairs(node, check))
}

/// Reads `KEY=VALUE`, as `kubectl label` takes it.
pub fn parse_label(text: &str) -> Result<(String, String), ValueError> {
    let (key, value) = text.split_once('=').ok_or_else(|| {
        ValueError::new(format!("`{text}` has no value")).hint("write `KEY=VALUE`")
    })?;
    check_syntax(key, value)?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Whether a label can go into the kubelet's `--node-labels`. The kubelet exits on other labels, so they are set
/// through the API.
pub fn kubelet_may_set(key: &str) -> bool {
    let Some((prefix, _)) = key.split_once('/') else {
        return true;
    };
    let is_restricted = ["kubernetes.io", "k8s.io"]
        .iter()
        .any(|domain| prefix == *domain || prefix.ends_with(&format!(".{domain}")));
    !is_restricted
        || matches!(prefix, "node.kubernetes.io" | "kubelet.kubernetes.io")
        || TOPOLOGY.contains(&key)
}

pub(super) fn check_node_label(key: &str, value: &str) -> Result<(), ValueError> {
    check_syntax(key, value)?;
    let message = match key {
        CONTROL_PLANE => format!("kubeadm sets the label `{key}`, on control-plane nodes only"),
        _ if HOST_FACTS.contains(&key) => format!("the kubelet sets the label `{key}` itself"),
        _ => return Ok(()),
    };
    Err(ValueError::new(message).hint("delete the entry"))
}

/// Checks the key and the value of a label or a taint. A key is a name, optionally after a domain and a `/`.
pub fn check_syntax(key: &str, value: &str) -> Result<(), ValueError> {
    let (prefix, name) = key
        .split_once('/')
        .map_or((None, key), |(prefix, name)| (Some(prefix), name));
    qualified(name, key)?;
    if prefix.is_some_and(|prefix| !is_host_name(prefix)) {
        return Err(ValueError::new(format!("`{key}` is not a valid label"))
            .hint("the prefix before `/` must be a DNS domain, such as `example.com/disk`"));
    }
    match value {
        "" => Ok(()),
        value => qualified(value, value),
    }
}

/// The form of a label's name and of its value: 63 characters, letters and digits at both ends.
fn qualified(name: &str, shown: &str) -> Result<(), ValueError> {
    let ends = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.ends_with(|c: char| c.is_ascii_alphanumeric())
    };
    let inner = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    match name.len() <= 63 && ends(name) && name.bytes().all(inner) {
        true => Ok(()),
        false => Err(ValueError::new(format!("`{shown}` is not a valid label"))
            .hint("use at most 63 letters, digits, `-`, `_` and `.`, beginning and ending with a letter or digit")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_have_kubernetes_syntax() {
        for (key, value) in [("disk", "ssd"), ("example.com/zone", "a.1"), ("empty", "")] {
            check_node_label(key, value).unwrap();
        }
        check_node_label("topology.kubernetes.io/zone", "a").unwrap();
        for (key, value) in [
            (CONTROL_PLANE, ""),
            ("-a", "b"),
            ("a", "b c"),
            ("", "x"),
            ("/x", "y"),
            ("a/b/c", "y"),
            ("Bad Prefix!/x", "y"),
        ] {
            check_node_label(key, value).unwrap_err();
        }
        assert_eq!(parse_label("a="), Ok(("a".to_owned(), String::new())));
        for bad in ["owner", "=x", "a=b=c"] {
            parse_label(bad).unwrap_err();
        }
    }

    #[test]
    fn a_kubelet_may_set_few_labels_in_kubernetes_domains() {
        for (key, allowed) in [
            ("disk", true),
            ("kubernetes.io", true),
            ("x-k8s.io/pool", true),
            ("node.kubernetes.io/instance-type", true),
            ("topology.kubernetes.io/zone", true),
            ("topology.kubernetes.io/rack", false),
            ("kubernetes.io/role", false),
            ("node-role.kubernetes.io/worker", false),
            ("a.node-restriction.kubernetes.io/pci", false),
            ("storage.k8s.io/x", false),
        ] {
            assert_eq!(kubelet_may_set(key), allowed, "{key}");
        }
    }
}
