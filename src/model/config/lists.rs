//! Rules for the lists and maps of `cluster.yaml`. Each invalid item is reported at its own position.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use camino::Utf8PathBuf;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::diagnostic::ValueError;
use super::labels::check_syntax;
use super::reader::is_null;
use super::rule::{Rule, ValueErrors, optional};
use super::suggest::list;
use crate::config::yaml::{Node, Value};
use crate::name::is_host_name;

/// A list of image archives.
pub(super) fn archives() -> Rule<Vec<Utf8PathBuf>> {
    words(archive, "[app.tar]")
}

/// A list of subject alternative names.
pub(super) fn sans() -> Rule<Vec<String>> {
    words(san, "[api.example.com]")
}

/// Taints of a Node.
pub(super) fn taints() -> Rule<Vec<Taint>> {
    let example = "[dedicated=batch:NoSchedule]";
    let mut schema = words_schema(example);
    schema["items"] = json!({
        "type": ["string", "object"],
        "properties": {"key": {"type": "string"}, "value": scalar_schema(), "effect": {"enum": EFFECTS}},
        "required": ["key", "effect"],
        "additionalProperties": false,
    });
    Rule::new(schema, move |node| {
        let taints = read_items(node, example, read_taint)?;
        let mut taken = BTreeSet::new();
        let is_new = |taint: &Taint| taken.insert((taint.key.clone(), taint.effect.clone()));
        if taints.iter().all(is_new) {
            return Ok(taints);
        }
        let error = ValueError::new("two taints have the same key and the same effect");
        Err(vec![(error.hint("keep one of the two"), node.span.clone())])
    })
}

/// The schema of a string map. YAML numbers and booleans count as strings.
pub(super) fn pairs_schema() -> serde_json::Value {
    json!({"type": "object", "additionalProperties": scalar_schema()})
}

/// The schema of a scalar, quoted or not.
pub(super) fn scalar_schema() -> serde_json::Value {
    json!({"type": ["string", "number", "boolean"]})
}

/// A list of scalars, each read by `parse`.
pub(super) fn words<T: 'static>(
    parse: fn(&str) -> Result<T, ValueError>,
    example: &'static str,
) -> Rule<Vec<T>> {
    Rule::new(words_schema(example), move |node| {
        read_items(node, example, |item| match &item.value {
            Value::Scalar { .. } => parse(text(item)?),
            _ => Err(ValueError::new("each item must be a single value").hint(such_as(example))),
        })
    })
}

fn words_schema(example: &str) -> serde_json::Value {
    json!({"type": "array", "items": {"type": "string"}, "examples": [example]})
}

fn such_as(example: &str) -> String {
    format!("such as `{example}`")
}

/// Reads a list, and reports each invalid item at its position.
pub(super) fn read_items<T>(
    node: &Node,
    example: &str,
    mut read: impl FnMut(&Node) -> Result<T, ValueError>,
) -> Result<Vec<T>, ValueErrors> {
    let (mut found, mut wrong) = (Vec::new(), Vec::new());
    for item in items(node, example)? {
        match read(item) {
            Ok(value) => found.push(value),
            Err(error) => wrong.push((error, item.span.clone())),
        }
    }
    wrong.is_empty().then_some(found).ok_or(wrong)
}

/// Reads a string map.
pub(super) fn read_pairs(
    node: &Node,
    check: impl Fn(&str, &str) -> Result<(), ValueError>,
) -> Result<BTreeMap<String, String>, ValueErrors> {
    read_map(node, |key, value| {
        let value = text(value)?;
        check(key, value)?;
        Ok(value.to_owned())
    })
}

/// Reads a map, and reports each invalid or repeated entry at its key.
pub(super) fn read_map<T>(
    node: &Node,
    read: impl Fn(&str, &Node) -> Result<T, ValueError>,
) -> Result<BTreeMap<String, T>, ValueErrors> {
    let (mut found, mut wrong) = (BTreeMap::new(), Vec::new());
    for (key, value) in entries(node)? {
        let added = text(key).and_then(|name| {
            let earlier = found.insert(name.to_owned(), read(name, value)?);
            earlier.map_or(Ok(()), |_| Err(twice(name)))
        });
        wrong.extend(added.err().map(|error| (error, key.span.clone())));
    }
    wrong.is_empty().then_some(found).ok_or(wrong)
}

/// Returns the values of these keys in a map that has no other key.
pub(super) fn fields<'t, const N: usize>(
    entries: &'t [(Node, Node)],
    names: [&str; N],
) -> Result<[Option<&'t str>; N], ValueError> {
    let mut found = [None; N];
    for (key, value) in entries {
        let key = text(key)?;
        let Some(place) = names.iter().position(|name| *name == key) else {
            let hint = format!("the keys here are {}", list(names.into_iter(), "and"));
            return Err(ValueError::new(format!("unknown key `{key}`")).hint(hint));
        };
        if found[place].replace(text(value)?).is_some() {
            return Err(twice(key));
        }
    }
    Ok(found)
}

/// Unwraps one of the [`fields`].
pub(super) fn required<'t>(field: Option<&'t str>, name: &str) -> Result<&'t str, ValueError> {
    field.ok_or_else(|| ValueError::new(format!("`{name}` is missing")))
}

/// The error for a duplicate key.
pub(super) fn twice(key: &str) -> ValueError {
    ValueError::new(format!("`{key}` is given twice")).hint("keep one of the two")
}

/// Returns the items of a list.
pub(super) fn items<'t>(node: &'t Node, example: &str) -> Result<&'t [Node], ValueErrors> {
    let Value::Sequence(items) = &node.value else {
        let error = ValueError::new("must be a list").hint(such_as(example));
        return Err(vec![(error, node.span.clone())]);
    };
    Ok(items)
}

/// Returns the entries of a map.
pub(super) fn entries(node: &Node) -> Result<&[(Node, Node)], ValueErrors> {
    match &node.value {
        Value::Mapping(entries) => Ok(entries),
        _ => {
            let error = ValueError::new("must be a map").hint("such as `{key: value}`");
            Err(vec![(error, node.span.clone())])
        }
    }
}

/// Returns the text of a scalar.
pub(super) fn text(node: &Node) -> Result<&str, ValueError> {
    match &node.value {
        value if is_null(value) => {
            Err(ValueError::new("has no value").hint("add a value; an empty string is `\"\"`"))
        }
        Value::Scalar { text, .. } if text.contains(char::is_control) => {
            Err(ValueError::new("has control characters"))
        }
        Value::Scalar { text, .. } => Ok(text),
        _ => Err(ValueError::new("must be a single value").hint("put the whole value in quotes")),
    }
}

/// An archive's path, relative to the file.
fn archive(text: &str) -> Result<Utf8PathBuf, ValueError> {
    if text.contains("://") {
        return Err(
            ValueError::new(format!("`{text}` is a URL, not a file")).hint(
                "save the image to an archive next to this file: `docker save IMAGE > app.tar`",
            ),
        );
    }
    match text.is_empty() {
        false => Ok(text.into()),
        true => Err(ValueError::new("the path is empty").hint("such as `app.tar`")),
    }
}

/// A host name or an address, for a certificate.
pub(super) fn san(text: &str) -> Result<String, ValueError> {
    let name = text.strip_prefix("*.").unwrap_or(text);
    match text.parse::<std::net::IpAddr>().is_ok() || is_host_name(name) {
        true => Ok(text.to_owned()),
        false => Err(
            ValueError::new(format!("`{text}` is neither a host name nor an IP address"))
                .hint("such as `api.example.com` or `203.0.113.7`, without scheme and port"),
        ),
    }
}

/// A DNS domain.
pub(super) fn domain() -> Rule<Option<String>> {
    optional("k8s.example.org", |text| match is_host_name(text) {
        true => Ok(text.to_owned()),
        false => Err(
            ValueError::new(format!("`{text}` is not a valid DNS domain"))
                .hint("such as `k8s.example.org`, in lower case and without a trailing dot"),
        ),
    })
}

/// A taint of a Node. Displays as it is written, `key=value:Effect`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Taint {
    /// Its key.
    pub key: String,
    /// Its value; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub value: String,
    /// `NoSchedule`, `PreferNoSchedule` or `NoExecute`.
    pub effect: String,
}

impl fmt::Display for Taint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, value, effect } = self;
        match value.is_empty() {
            true => write!(f, "{key}:{effect}"),
            false => write!(f, "{key}={value}:{effect}"),
        }
    }
}

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Reads a taint in kubectl's syntax, or as the map that Nodes and kubeadm's configuration use.
fn read_taint(item: &Node) -> Result<Taint, ValueError> {
    let Value::Mapping(entries) = &item.value else {
        return taint(text(item)?);
    };
    let [key, value, effect] = fields(entries, ["key", "value", "effect"])?;
    let (key, effect) = (required(key, "key")?, required(effect, "effect")?);
    taint(&format!("{key}={}:{effect}", value.unwrap_or_default()))
}

/// Reads `key=value:Effect` or `key:Effect`.
fn taint(text: &str) -> Result<Taint, ValueError> {
    let wrong = || {
        ValueError::new(format!("`{text}` is not a valid taint"))
            .hint("such as `dedicated=batch:NoSchedule`; effects are NoSchedule, PreferNoSchedule, NoExecute")
    };
    let (what, effect) = text.rsplit_once(':').ok_or_else(wrong)?;
    if effect.ends_with('-') {
        let error = ValueError::new(format!(
            "`{text}` removes a taint, and this list only adds them"
        ));
        return Err(error.hint(format!("delete the entry; for a taint that regent did not set, run `regent kubectl taint node NODE {text}`")));
    }
    if !EFFECTS.contains(&effect) {
        return Err(wrong());
    }
    let (key, value) = what.split_once('=').unwrap_or((what, ""));
    check_syntax(key, value).map_err(|_| wrong())?;
    Ok(Taint {
        key: key.to_owned(),
        value: value.to_owned(),
        effect: effect.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_taints_follow_kubernetes_syntax() {
        for good in [
            "api.example.com",
            "*.example.com",
            "203.0.113.7",
            "2001:db8::1",
            "x",
        ] {
            assert_eq!(san(good).unwrap(), good);
        }
        for bad in [
            "",
            "API.example.com",
            "https://x",
            "x:6443",
            "-x",
            "a..b",
            "x y",
        ] {
            san(bad).unwrap_err();
        }
        let batch = taint("dedicated=batch:NoSchedule").unwrap();
        assert_eq!(batch.to_string(), "dedicated=batch:NoSchedule");
        assert_eq!(
            taint("gone:NoExecute").unwrap().to_string(),
            "gone:NoExecute"
        );
        for bad in ["", "a", "a=b", "a:Never", ":NoExecute", "a b:NoExecute"] {
            taint(bad).unwrap_err();
        }
    }
}
