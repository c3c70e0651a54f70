//! The output of the scripts that describe a server.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use regent_model::config::yaml;
use serde_json::Value;

/// A server's facts and small files. It has no `Debug`, because the files may contain secrets.
#[derive(Clone, Default)]
pub(crate) struct Facts {
    values: Vec<(String, String)>,
    files: BTreeMap<String, String>,
}

impl Facts {
    /// Parses lines of `KEY VALUE` and `file BASE64 NAME`. Other lines are ignored.
    pub(crate) fn parse(output: &str) -> Self {
        let mut facts = Self::default();
        for (key, value) in output.lines().filter_map(|line| line.split_once(' ')) {
            if key != "file" {
                facts.values.push((key.to_owned(), value.trim().to_owned()));
            } else if let Some((encoded, name)) = value.split_once(' ')
                && let Ok(content) = STANDARD.decode(encoded)
            {
                let text = String::from_utf8_lossy(&content).into_owned();
                facts.files.insert(name.to_owned(), text);
            }
        }
        facts
    }

    /// The non-empty values of a key, in order.
    pub(crate) fn all(&self, key: &str) -> Vec<&str> {
        let values = self.values.iter();
        let values = values.filter(|(name, value)| name == key && !value.is_empty());
        values.map(|(_, value)| value.as_str()).collect()
    }

    /// The first value of a key.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.all(key).first().copied()
    }

    /// A file's text, which is empty if the server has no such file.
    pub(crate) fn file(&self, name: &str) -> &str {
        self.files.get(name).map_or("", String::as_str)
    }

    /// The path and text of each file whose path starts with `prefix`, sorted by path.
    pub(crate) fn files(&self, prefix: &str) -> Vec<(&str, &str)> {
        let files = self.files.iter();
        let files = files.filter(|(path, _)| path.starts_with(prefix));
        files.map(|(path, text)| (&**path, &**text)).collect()
    }

    /// Facts as a script would print them.
    #[cfg(test)]
    pub(crate) fn of(values: &[&str], files: &[(&str, &str)]) -> Self {
        let files = files.iter();
        let files = files.map(|(name, text)| format!("file {} {name}\n", STANDARD.encode(text)));
        Self::parse(&(files.collect::<String>() + &values.join("\n")))
    }

    /// Adds each pod's manifest, as `NAME.yaml` in a directory.
    #[cfg(test)]
    pub(super) fn with_pods(mut self, directory: &str, pods: &[Value]) -> Self {
        for pod in pods {
            let path = format!("{directory}{}.yaml", text(&pod["metadata"]["name"]));
            self.files.insert(path, pod.to_string());
        }
        self
    }
}

/// The first document of a YAML text, or null.
pub(crate) fn document(text: &str) -> Value {
    yaml::first_document(text).unwrap_or_default()
}

/// The items of a JSON array. Any other value has none.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A JSON string. Any other value is empty.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The fields of a JSON object. Any other value has none.
pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = object.as_object().into_iter().flatten();
    all.map(|(key, value)| (key.as_str(), value))
}
