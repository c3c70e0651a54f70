//! Generates the JSON Schema and the Markdown reference of `cluster.yaml`.

use std::fmt::Write;

use serde_json::Value;

use super::checks::{CHECK, LEDGER};
use super::existing_machines::MACHINE;
use super::mounts::MOUNT;
use super::node_files::NODE_FILE;
use super::registries::REGISTRY;
use super::section::Key;
use super::types::{ROOT, sections};
use super::volumes::VOLUME;
use super::{BackupSpec, Budgets, EtcdSpec, Tuning, load};

/// A commented `cluster.yaml` with every default. `regent init` writes it.
pub const TEMPLATE: &str = include_str!("../embedded/ha.yaml");

/// Returns the JSON Schema (2020-12) of `cluster.yaml`, for editors. It validates single values, not the rules between
/// them.
pub fn json_schema() -> Value {
    let mut schema = ROOT.schema(defaults().ok().as_ref());
    schema["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
    schema["title"] = "cluster.yaml".into();
    schema["$defs"]["machine"] = MACHINE.schema(None);
    schema["$defs"]["registry"] = REGISTRY.schema(None);
    // Unlike a section, the top level cannot be null.
    schema["type"] = "object".into();
    schema
}

/// Returns all defaults, including the sections that a serialized spec omits.
fn defaults() -> serde_json::Result<Value> {
    let mut defaults = serde_json::to_value(load::default_spec())?;
    defaults["etcd"] = serde_json::to_value(EtcdSpec::defaults())?;
    defaults["kubeconfig"] = serde_json::to_value(super::KubeconfigSpec::defaults())?;
    defaults["backup"] = serde_json::to_value(BackupSpec::defaults())?;
    Ok(defaults)
}

/// Returns the reference of `cluster.yaml` in Markdown: every key with its values, default and meaning.
pub fn reference_markdown() -> String {
    let schema = json_schema();
    let mut page = String::from(
        "# cluster.yaml\n\n\
         <!-- Generated from the types in src/model/config by `just schema`; a test compares. -->\n\n\
         Only `apiVersion` and `name` are required. Unknown and repeated keys are errors. For editors there is a\n\
         [JSON Schema](cluster.schema.json); `regent schema` prints it, and `regent init` writes a commented file.\n",
    );
    for (path, section) in sections() {
        let title = match path.as_str() {
            "" => "Top level".to_owned(),
            path => format!("`{path}`"),
        };
        let names = path.split('.').filter(|name| !name.is_empty());
        let node = names.fold(&schema, |node, name| &node["properties"][name]);
        table(&mut page, &title, section, node);
        let items: &[(&str, &Key)] = match path.as_str() {
            "" => &[
                ("A mount", &MOUNT),
                ("A check", &CHECK),
                ("A check's `ledger`", &LEDGER),
            ],
            "kubeadm.extraVolumes" => &[("A volume", &VOLUME), ("A file", &NODE_FILE)],
            "ssh" => &[("A machine", &MACHINE), ("A registry", &REGISTRY)],
            _ => &[],
        };
        for (title, item) in items {
            table(&mut page, title, item, &item.schema(None));
        }
    }
    let stock = Budgets::of(Tuning::KubeadmDocs).limits();
    let stock: Vec<_> = stock
        .map(|(key, limit)| format!("`{key}: {limit}`"))
        .collect();
    let _ = writeln!(
        page,
        "\n`podFailover` decides the defaults of `clusterDnsSilence`, `podServiceSilence`, `podsElsewhere`, `nodeReady` and \
         `nodeServing`. With `tuning: kubeadm-docs` and `podFailover: stock` the defaults are {}.",
        stock.join(", ")
    );
    page
}

/// Adds the keys of a section, whose schema is `node`.
fn table(page: &mut String, title: &str, section: &Key, node: &Value) {
    // Writing to a String cannot fail.
    let _ = write!(page, "\n## {title}\n\n{}\n\n", description(node));
    page.push_str("| key | value | default | meaning |\n|---|---|---|---|\n");
    for key in section.keys() {
        let name = key.name;
        let property = &node["properties"][name];
        let (values, meaning) = (values(property), description(property));
        let default = match key.keys() {
            [] => default(node, key),
            _ => "see below".to_owned(),
        };
        let _ = writeln!(page, "| `{name}` | {values} | {default} | {meaning} |");
    }
}

fn description(property: &Value) -> String {
    let text = property["description"].as_str().unwrap_or_default();
    text.replace('\n', " ").replace('|', "\\|")
}

fn values(property: &Value) -> String {
    let words = |list: &Value| {
        let words: Vec<_> = list
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect();
        format!("`{}`", words.join("`, `"))
    };
    match (property["minimum"].as_u64(), property["maximum"].as_u64()) {
        (Some(low), Some(high)) if low == high => low.to_string(),
        (Some(low), Some(high)) => format!("{low} to {high}"),
        _ if property["properties"].is_object() => "section".to_owned(),
        _ if property["enum"].is_array() => words(&property["enum"]),
        _ => format!("such as {}", words(&property["examples"])),
    }
}

/// What applies if the file lacks a key.
fn default(section: &Value, key: &Key) -> String {
    let required = section["required"].as_array();
    if required.is_some_and(|keys| keys.iter().any(|other| other == key.name)) {
        return "required".to_owned();
    }
    let written = section["properties"][key.name].get("default").cloned();
    (key.absent)().unwrap_or_else(|| match written.or_else(key.omitted) {
        Some(Value::String(text)) if !text.is_empty() => format!("`{text}`"),
        Some(value @ (Value::Bool(_) | Value::Number(_))) => format!("`{value}`"),
        Some(Value::Array(_) | Value::Object(_)) => "empty".to_owned(),
        _ => "not set".to_owned(),
    })
}
