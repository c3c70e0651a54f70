//! Converts a kubeadm configuration, a kind configuration or an Ansible inventory to a `cluster.yaml`.
//!
//! A converter removes from its input what it carries over. Whatever remains is reported, so nothing is dropped
//! silently.

pub mod ansible;
mod draft;
pub mod kind;
pub mod kubeadm;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read as _};

use camino::{Utf8Path, Utf8PathBuf};
pub use draft::{Draft, Omission};
use regent_model::config::{self, Diagnostics, yaml};
use serde_json::Value;

/// The maximum size of an input, in bytes. A large inventory's `--list` output has a few MiB.
const MAX_BYTES: u64 = 16 << 20;

/// A file to start from.
#[derive(Debug)]
pub enum Input {
    /// The documents of a kubeadm configuration.
    Kubeadm(Vec<Value>),
    /// A kind configuration.
    Kind(Value),
    /// Anything else. Ansible decides whether it is an inventory.
    Inventory,
}

/// Why a file cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("cannot read {0}")]
    Read(Utf8PathBuf, #[source] io::Error),
    #[error("{0} is larger than 16 MiB")]
    TooLarge(Utf8PathBuf),
    #[error("{0} is empty")]
    Empty(Utf8PathBuf),
    #[error("{0}")]
    Invalid(Box<Diagnostics>),
    #[error("{file}:{line}: not YAML: {message}")]
    Syntax {
        file: Utf8PathBuf,
        line: usize,
        message: String,
    },
    #[error("{file} is not a kubeadm or kind configuration: it has {found}")]
    Unknown { file: Utf8PathBuf, found: String },
    #[error("the inventory has no group of control-plane nodes; its groups are: {}", .0.join(", "))]
    NoControlPlane(Vec<String>),
    #[error("the inventory names no address for the control plane endpoint")]
    NoEndpoint,
    #[error("{0}")]
    Conflict(&'static str),
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
}

impl Input {
    /// Reads a file, and tells its format by its content.
    pub fn read(path: &Utf8Path) -> Result<Self, ImportError> {
        if path.is_dir() {
            return Ok(Self::Inventory);
        }
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes))
            .map_err(|error| ImportError::Read(path.to_owned(), error))?;
        if bytes.len() as u64 > MAX_BYTES {
            return Err(ImportError::TooLarge(path.to_owned()));
        }
        let text = config::text(&bytes, path.as_str());
        Self::parse(path, &text.map_err(|it| ImportError::Invalid(it.into()))?)
    }

    fn parse(path: &Utf8Path, text: &str) -> Result<Self, ImportError> {
        let text = &text.replace("\r\n", "\n").replace('\r', "\n");
        let mut lines = text.lines().map(str::trim);
        if lines.all(|line| line.is_empty() || line.starts_with('#')) {
            return Err(ImportError::Empty(path.to_owned()));
        }
        let names_a_kind = ["kind:", "\"kind\":"].iter().any(|it| text.contains(it));
        let documents = match documents(text) {
            Ok(documents) => documents,
            Err(yaml::NotYaml { line, message }) if names_a_kind => {
                let file = path.to_owned();
                return Err(ImportError::Syntax {
                    file,
                    line,
                    message,
                });
            }
            Err(_) => return Ok(Self::Inventory),
        };
        let is_object = |it: &&Value| it["kind"].is_string() || it["apiVersion"].is_string();
        let Some(first) = documents.iter().find(is_object) else {
            return Ok(Self::Inventory);
        };
        let version = first["apiVersion"].as_str().unwrap_or_default();
        if first["kind"] == "Cluster" && version.starts_with("kind.") {
            return Ok(Self::Kind(first.clone()));
        }
        if documents.iter().any(kubeadm::is_known) {
            return Ok(Self::Kubeadm(documents));
        }
        let keys = ["apiVersion", "kind"].into_iter();
        let found = keys
            .filter_map(|key| Some(format!("`{key}: {}`", first[key].as_str()?.escape_debug())));
        let found = Vec::from_iter(found).join(" and ");
        let file = path.to_owned();
        Err(ImportError::Unknown { file, found })
    }
}

/// Parses a stream. A ConfigMap, as from `kubectl get configmap kubeadm-config -o yaml`, stands for the kubeadm
/// documents in it.
fn documents(text: &str) -> Result<Vec<Value>, yaml::NotYaml> {
    let mut found = Vec::new();
    for document in yaml::documents(text)? {
        let data = document.value["data"].as_object().into_iter().flatten();
        let inner = data.filter_map(|(_, text)| yaml::documents(text.as_str()?).ok());
        let inner = inner.flatten().map(|it| it.value);
        let inner: Vec<_> = inner.filter(kubeadm::is_known).collect();
        match inner.is_empty() {
            true => found.push(document.value),
            false => found.extend(inner),
        }
    }
    Ok(found)
}

/// Removes and returns the value at a dotted path. Null if there is none.
fn take(input: &mut Value, path: &str) -> Value {
    let found = path.split('.').try_fold(input, |at, key| at.get_mut(key));
    found.map(Value::take).unwrap_or_default()
}

/// Removes and returns the items of the list at a path. Anything but a list stays, and is reported.
fn take_list(input: &mut Value, path: &str) -> Vec<Value> {
    let found = path.split('.').try_fold(input, |at, key| at.get_mut(key));
    let list = found.and_then(Value::as_array_mut);
    list.map(std::mem::take).unwrap_or_default()
}

/// Removes and returns the entries of the map at a path. Anything but a map stays, and is reported.
fn take_map(input: &mut Value, path: &str) -> serde_json::Map<String, Value> {
    let found = path.split('.').try_fold(input, |at, key| at.get_mut(key));
    let map = found.and_then(Value::as_object_mut);
    map.map(std::mem::take).unwrap_or_default()
}

/// Removes the values that equal the given defaults of the other tool.
fn drop_defaults(input: &mut Value, defaults: &[(&str, &str)]) {
    for (path, default) in defaults {
        let value = path.split('.').fold(&*input, |at, key| &at[key]);
        if scalar(value).as_deref() == Some(*default) {
            take(input, path);
        }
    }
}

/// Returns the text of a string, number or boolean.
fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Whether a value says nothing: it is null or empty, or has only such values.
fn is_blank(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_blank),
        Value::Object(entries) => entries.values().all(is_blank),
        Value::Bool(_) | Value::Number(_) => false,
    }
}
