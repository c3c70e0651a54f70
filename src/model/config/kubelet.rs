//! `kubeadm.kubeletConfig`: fields of the kubelet's configuration file.
//!
//! The kubelet ignores an unknown field, and kubeadm finds a wrong type only on the node. Both are checked here.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json, json};

use super::diagnostic::ValueError;
use super::lists::{entries, text, twice};
use super::quantity::nanoseconds;
use super::reader::is_null;
use super::rule::{Rule, ValueErrors, parse_boolean};
use super::suggest::closest;
use super::yaml::{Node, Value};

/// One field and its type per line, after a comment.
const FIELDS: &str = include_str!("kubelet_fields.txt");

/// Fields that kubeadm or regent set and depend on.
const RESERVED: [&str; 10] = [
    "cgroupDriver",
    "clusterDomain",
    "containerRuntimeEndpoint",
    "enableServer",
    "healthzBindAddress",
    "healthzPort",
    "port",
    "registerNode",
    "registerWithTaints",
    "staticPodPath",
];

fn fields() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = FIELDS.lines().skip(1);
    lines.filter_map(|line| line.split_once(' '))
}

/// A map of the kubelet's fields.
pub(super) fn kubelet_config() -> Rule<BTreeMap<String, Json>> {
    let schema = json!({"type": "object", "examples": ["{maxPods: 200}"]});
    Rule::new(schema, read)
}

fn read(node: &Node) -> Result<BTreeMap<String, Json>, ValueErrors> {
    let (mut found, mut wrong) = (BTreeMap::new(), Vec::new());
    for (key, value) in entries(node)? {
        let added = text(key).and_then(|name| {
            // These come with a configuration that was pasted whole.
            if ["apiVersion", "kind"].contains(&name) {
                return Ok(());
            }
            let value = typed(type_of(name)?, value).map_err(|error| error.about(name))?;
            let earlier = found.insert(name.to_owned(), value);
            earlier.map_or(Ok(()), |_| Err(twice(name)))
        });
        wrong.extend(added.err().map(|error| (error, key.span.clone())));
    }
    match wrong.is_empty() {
        true => Ok(found),
        false => Err(wrong),
    }
}

fn type_of(name: &str) -> Result<&'static str, ValueError> {
    if RESERVED.contains(&name) {
        let message = format!("`{name}` cannot be set: kubeadm and regent depend on it");
        return Err(ValueError::new(message));
    }
    let known = fields().find(|(field, _)| *field == name);
    known.map(|(_, kind)| kind).ok_or_else(|| {
        let hint = match closest(name, fields().map(|(field, _)| field)) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => "for a field that regent does not know yet, use `kubeadm.patches`".to_owned(),
        };
        ValueError::new(format!("`{name}` is not a field of KubeletConfiguration")).hint(hint)
    })
}

/// Reads a value of a type of [`FIELDS`]. Quotes do not matter where the type is known.
fn typed(kind: &str, node: &Node) -> Result<Json, ValueError> {
    let not = |what: &str| ValueError::new(format!("must be {what}"));
    match (kind, &node.value) {
        ("text", _) => Ok(text(node)?.into()),
        ("boolean", _) => Ok(parse_boolean(text(node)?).map_err(ValueError::new)?.into()),
        ("integer", _) => {
            let number = text(node)?.parse::<i64>();
            number.map(Json::from).map_err(|_| not("a whole number"))
        }
        ("number", _) => {
            let number = text(node)?.parse().map(Json::Number);
            number.map_err(|_| not("a number"))
        }
        ("duration", _) => match text(node)? {
            duration if nanoseconds(duration, &[]).is_ok() => Ok(duration.into()),
            _ => Err(not("a duration, such as `30s`")),
        },
        ("texts", Value::Sequence(items)) => items.iter().map(|it| typed("text", it)).collect(),
        ("list", Value::Sequence(_)) | ("map", Value::Mapping(_)) => untyped(node),
        ("text-map", Value::Mapping(pairs)) => object(pairs, |it| typed("text", it)),
        ("boolean-map", Value::Mapping(pairs)) => object(pairs, |it| typed("boolean", it)),
        ("texts" | "list", _) => Err(not("a list")),
        _ => Err(not("a map")),
    }
}

/// Reads a nested value with YAML's own types.
fn untyped(node: &Node) -> Result<Json, ValueError> {
    match &node.value {
        value if is_null(value) => Ok(Json::Null),
        Value::Scalar { text, plain: true } => {
            let literal = serde_json::from_str::<Json>(text).ok();
            let literal = literal.filter(|it| it.is_number() || it.is_boolean());
            Ok(literal.unwrap_or_else(|| text.as_str().into()))
        }
        Value::Scalar { text, .. } => Ok(text.as_str().into()),
        Value::Sequence(items) => items.iter().map(untyped).collect(),
        Value::Mapping(pairs) => object(pairs, untyped),
    }
}

fn object(
    pairs: &[(Node, Node)],
    read: fn(&Node) -> Result<Json, ValueError>,
) -> Result<Json, ValueError> {
    let mut object = Map::new();
    for (key, value) in pairs {
        let key = text(key)?;
        if object.insert(key.to_owned(), read(value)?).is_some() {
            return Err(twice(key));
        }
    }
    Ok(object.into())
}
