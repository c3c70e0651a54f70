//! A `cluster.yaml` in the making. It accepts only settings that keep it valid, and lists the others.

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{self, FailureShare, KubernetesVersion, Machine, Severity, yaml};
use serde::Serialize;
use serde_json::{Value, json};

use super::{ImportError, is_blank};

/// Each setting costs one validation of the whole file.
const MAX_SETTINGS: usize = 1000;

/// The order of the top-level keys. Others follow by name.
const ORDER: [&str; 8] = [
    "apiVersion",
    "name",
    "kubernetes",
    "ssh",
    "controlPlane",
    "workers",
    "loadBalancer",
    "network",
];

/// A setting that was not carried over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, derive_more::Display)]
#[display("{setting}: {reason}")]
pub struct Omission {
    /// Where the input has it.
    pub(crate) setting: String,
    /// The reason, and what to do instead.
    pub(crate) reason: String,
}

/// A valid `cluster.yaml`, and what it lacks of its inputs.
#[derive(Debug)]
pub struct Draft {
    document: Value,
    /// The absolute directory in which the file will be written.
    directory: Utf8PathBuf,
    omissions: Vec<Omission>,
    attempts: usize,
}

impl Draft {
    /// Starts a lab that, like a cluster of kind or kubeadm, has a kubeconfig context and reaches the outside.
    pub fn lab(version: KubernetesVersion, directory: &Utf8Path) -> Result<Self, ImportError> {
        let document = json!({
            "apiVersion": "regent/v1",
            "name": "demo",
            "kubernetes": version.to_string(),
            "hypervisor": {"driver": "lxc"},
            "kubeconfig": {"context": true},
            "network": {"egress": true},
        });
        Self::new(document, directory)
    }

    /// Starts from a document, which must be valid.
    pub fn new(document: Value, directory: &Utf8Path) -> Result<Self, ImportError> {
        config::load(
            &yaml::to_string(&document)?,
            "cluster.yaml",
            &Machine::default(),
        )
        .map_err(|errors| ImportError::Invalid(errors.into()))?;
        Ok(Self {
            document,
            directory: directory.to_owned(),
            omissions: Vec::new(),
            attempts: 0,
        })
    }

    /// Returns the value at a dotted path.
    pub(super) fn get(&self, path: &str) -> &Value {
        path.split('.').fold(&self.document, |at, key| &at[key])
    }

    pub(super) fn is_lab(&self) -> bool {
        self.get("controlPlane.machines").is_null()
    }

    /// Applies a change if the file stays valid. Otherwise returns the first error.
    pub(super) fn attempt(&mut self, change: impl FnOnce(&mut Value)) -> Result<(), String> {
        self.attempts += 1;
        if self.attempts > MAX_SETTINGS {
            return Err(format!("regent converts at most {MAX_SETTINGS} settings"));
        }
        let mut changed = self.document.clone();
        change(&mut changed);
        if let Err(errors) = config::load(&changed.to_string(), "", &Machine::default()) {
            let first = errors.iter().find(|it| it.severity == Severity::Error);
            return Err(first.map(|it| it.message.clone()).unwrap_or_default());
        }
        self.document = changed;
        Ok(())
    }

    /// Applies a change for the input's `setting`, or lists that setting. Returns whether it applied.
    pub(super) fn change(&mut self, setting: &str, change: impl FnOnce(&mut Value)) -> bool {
        let result = self.attempt(change);
        result.map_err(|why| self.omit(setting, &why)).is_ok()
    }

    /// Sets the key at a dotted path, unless the value is blank.
    pub(super) fn set(&mut self, setting: &str, path: &str, value: Value) {
        if !is_blank(&value) {
            self.change(setting, |document| *place(document, path) = value);
        }
    }

    /// Sets an entry of the map at a path. Its key may contain dots.
    pub(super) fn insert(&mut self, setting: &str, path: &str, key: &str, value: Value) {
        self.change(setting, |document| {
            *entry(place(document, path), key) = value;
        });
    }

    /// Adds an item to the list at a path, unless it is there. Returns whether the list has it.
    pub(super) fn push(&mut self, setting: &str, path: &str, item: Value) -> bool {
        let mut items = self.get(path).as_array().cloned().unwrap_or_default();
        items.contains(&item) || {
            items.push(item);
            self.change(setting, |document| *place(document, path) = items.into())
        }
    }

    /// Sets the version from a tag such as `v1.33.4`, or a label of kubeadm such as `stable-1.33`.
    pub(super) fn set_version(&mut self, setting: &str, version: &str) {
        let version = version
            .trim_start_matches("stable-")
            .trim_start_matches('v');
        if !["", "stable", "1"].contains(&version) {
            self.set(setting, "kubernetes", version.into());
        }
    }

    /// Sets the pod and Service ranges, each given with its setting. One of them may be valid only with the other.
    pub(super) fn set_ranges(&mut self, pods: (&str, Value), services: (&str, Value)) {
        let ranges = [
            ("network.podSubnet", pods),
            ("network.serviceSubnet", services),
        ];
        let together = self.attempt(|document| {
            for (path, (_, range)) in ranges.iter().filter(|(_, (_, it))| !is_blank(it)) {
                *place(document, path) = range.clone();
            }
        });
        if together.is_err() {
            for (path, (setting, range)) in ranges {
                self.set(setting, path, range);
            }
        }
    }

    /// Turns kube-proxy off, or sets its mode.
    pub(super) fn set_proxy_mode(&mut self, setting: &str, mode: Value) {
        if mode != "none" {
            return self.set(setting, "kubeadm.kubeProxy", mode);
        }
        self.change(setting, |document| {
            *place(document, "network.cni") = "none".into();
            *place(document, "kubeadm.kubeProxy") = mode;
        });
    }

    /// Copies a local file to `path` on a group of nodes. Returns whether the nodes get it.
    pub(super) fn add_file(
        &mut self,
        setting: &str,
        local: &Utf8Path,
        path: &str,
        nodes: &str,
    ) -> bool {
        if let Err(error) = config::read_node_file(local) {
            self.omit(setting, &format!("{local}: {}", error.message));
            return false;
        }
        let file = json!({"path": path, "from": self.relative(local), "nodes": nodes});
        self.push(setting, "kubeadm.files", file)
    }

    /// Whether the nodes get a file at or below this path, or a mount that contains it.
    pub(super) fn supplies(&self, path: &Utf8Path) -> bool {
        let paths = |list: &str, key: &'static str| {
            let items = self.get(list).as_array().into_iter().flatten();
            items.filter_map(move |it| it[key].as_str().map(Utf8Path::new))
        };
        paths("kubeadm.files", "path").any(|file| file.starts_with(path))
            || paths("mounts", "nodePath").any(|mount| path.starts_with(mount))
    }

    /// Returns a local path as the new file must name it.
    pub(super) fn relative(&self, local: &Utf8Path) -> Utf8PathBuf {
        let absolute = camino::absolute_utf8(local).unwrap_or_else(|_| local.to_owned());
        match absolute.strip_prefix(&self.directory) {
            Ok(below) if below == "" => ".".into(),
            Ok(below) => below.to_owned(),
            Err(_) => absolute,
        }
    }

    /// Lists a setting. Its text comes from the input, and ends up in a comment and on a terminal.
    pub(super) fn omit(&mut self, setting: &str, reason: &str) {
        let is_break = |it: char| it.is_control() || matches!(it, '\u{2028}' | '\u{2029}');
        let [setting, reason] = [setting, reason].map(|it| it.replace(is_break, " "));
        let omission = Omission { setting, reason };
        if self.omissions.len() < MAX_SETTINGS && !self.omissions.contains(&omission) {
            self.omissions.push(omission);
        }
    }

    /// Lists a setting, unless its value is blank.
    pub(super) fn omit_value(&mut self, setting: &str, value: &Value, reason: &str) {
        if !is_blank(value) {
            self.omit(setting, reason);
        }
    }

    /// Lists what a converter has left in its input, without the values, which may be secret.
    pub(super) fn omit_rest(&mut self, setting: &str, rest: &Value) {
        match rest.as_object() {
            Some(entries) => {
                for (key, value) in entries {
                    self.omit_rest(&format!("{setting}.{key}"), value);
                }
            }
            None => self.omit_value(setting, rest, "cluster.yaml has no such setting"),
        }
    }

    /// Returns the file's text, and the settings that it lacks. `inputs` names the converted files.
    pub fn finish(mut self, inputs: &str) -> Result<(String, Vec<Omission>), ImportError> {
        let version = self
            .get("kubernetes")
            .as_str()
            .map(str::parse::<KubernetesVersion>);
        if !self.is_lab() {
            let version = version.and_then(Result::ok);
            let budget = version.and_then(FailureShare::budgets_on_servers);
            *place(&mut self.document, "budgets") = budget.unwrap_or_default();
        }
        let entries = self.document.as_object().into_iter().flatten();
        let entries = entries.filter(|(_, value)| !value.is_null());
        let mut sections: Vec<_> = entries.map(|(key, it)| (key.as_str(), Some(it))).collect();
        sections
            .sort_by_key(|(key, _)| ORDER.iter().position(|it| it == key).unwrap_or(ORDER.len()));
        let mut text = format!(
            "# Converted from {}. docs/cluster-yaml.md describes every key.\n",
            inputs.escape_debug()
        );
        if !self.omissions.is_empty() {
            text += "#\n# Not carried over:\n";
            text.extend(self.omissions.iter().map(|it| format!("# - {it}\n")));
        }
        Ok((text + &yaml::sections(&sections)?, self.omissions))
    }
}

/// Returns the value at a dotted path, which is created as needed.
pub(super) fn place<'d>(document: &'d mut Value, path: &str) -> &'d mut Value {
    path.split('.').fold(document, entry)
}

fn entry<'d>(map: &'d mut Value, key: &str) -> &'d mut Value {
    if !map.is_object() {
        *map = json!({});
    }
    &mut map[key]
}
