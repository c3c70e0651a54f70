//! Edits the text of a kubeconfig.
//!
//! Each change is made twice: to the parsed value, and to the lines of the text, which keeps comments and layout. The
//! edited text is used only if it parses to the edited value. Otherwise, as for flow style, the value is written out.

use std::ops::Range;

use regent_model::config::yaml;
use serde_json::{Map, Value, json};

const CURRENT: &str = "current-context";

const LISTS: [&str; 3] = ["clusters", "contexts", "users"];

const HEADER: &str = "apiVersion: v1\nkind: Config\n";

/// A kubeconfig. It has no `Debug`, because it holds keys.
pub(super) struct Document {
    value: Map<String, Value>,
    lines: Vec<String>,
    is_changed: bool,
}

impl Document {
    /// Parses a kubeconfig, or says why the text is none. The reason quotes no value.
    pub(super) fn parse(mut text: String) -> Result<Self, String> {
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        let value = match parse(&text)? {
            Some(value) => value,
            None => {
                text.push_str(HEADER);
                parse(HEADER)?.unwrap_or_default()
            }
        };
        let lines = text.split_inclusive('\n').map(str::to_owned).collect();
        Ok(Self {
            value,
            lines,
            is_changed: false,
        })
    }

    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    pub(super) fn current_context(&self) -> Option<&str> {
        self.value
            .get(CURRENT)?
            .as_str()
            .filter(|name| !name.is_empty())
    }

    /// The settings of a named `cluster`, `context` or `user`.
    pub(super) fn get(&self, kind: &str, name: &str) -> Option<&Value> {
        let mut entries = self.value.get(&format!("{kind}s"))?.as_array()?.iter();
        Some(&entries.find(|entry| entry["name"] == name)?[kind])
    }

    pub(super) fn set_current_context(&mut self, name: &str) {
        self.is_changed = true;
        self.value.insert(CURRENT.to_owned(), json!(name));
        let at = self.key_line(CURRENT);
        self.lines[at] = self.ended(&format!("{CURRENT}: {}", json!(name)));
    }

    /// Adds, replaces or removes a named `cluster`, `context` or `user`.
    pub(super) fn set(&mut self, kind: &str, name: &str, settings: Option<Value>) {
        if self.get(kind, name) == settings.as_ref() {
            return;
        }
        self.is_changed = true;
        let key = format!("{kind}s");
        let entries = self.value.get(&key).and_then(Value::as_array);
        let mut entries = entries.cloned().unwrap_or_default();
        let index = entries.iter().position(|entry| entry["name"] == name);
        let entry = settings.map(|settings| json!({"name": name, kind: settings}));
        self.splice(&key, index, entry.as_ref());
        let replaced = index.map_or(entries.len()..entries.len(), |index| index..index + 1);
        entries.splice(replaced, entry);
        // A key without items is null, which kubectl also writes.
        let list = (!entries.is_empty()).then_some(entries);
        self.value.insert(key, json!(list));
    }

    /// The text to write.
    pub(super) fn text(&self) -> serde_json::Result<String> {
        let edited = self.lines.concat();
        let is_right = |text: &str| parse(text).is_ok_and(|it| it.as_ref() == Some(&self.value));
        if is_right(&edited) {
            return Ok(edited);
        }
        let as_yaml = yaml::to_string(&self.value).ok();
        match as_yaml.filter(|text| !edited.trim_start().starts_with('{') && is_right(text)) {
            Some(text) => Ok(text),
            None => serde_json::to_string_pretty(&self.value).map(|text| text + "\n"),
        }
    }

    /// Replaces the lines of the item at `index` of a top-level list, or appends an item.
    fn splice(&mut self, key: &str, index: Option<usize>, entry: Option<&Value>) {
        let at = self.key_line(key);
        let (indent, items) = self.items(at);
        if items.is_empty() {
            // The value was `[]` or `null`.
            self.lines[at] = self.ended(&format!("{key}:"));
        }
        let end = items.last().map_or(at + 1, |last| last.end);
        let replaced = index.and_then(|index| items.get(index).cloned());
        let text = entry.and_then(|entry| yaml::to_string(&[entry]).ok());
        let lines = text.iter().flat_map(|text| text.lines());
        let lines: Vec<_> = lines
            .map(|line| self.ended(&format!("{:indent$}{line}", "")))
            .collect();
        self.lines.splice(replaced.unwrap_or(end..end), lines);
    }

    /// The number of a top-level key's line. Appends the key if it is missing.
    fn key_line(&mut self, key: &str) -> usize {
        let start = format!("{key}:");
        let found = self.lines.iter().position(|line| line.starts_with(&start));
        found.unwrap_or_else(|| {
            self.lines.push(self.ended(&start));
            self.lines.len() - 1
        })
    }

    /// The indentation and the lines of each item of the block list below a line. Comments between items belong to
    /// neither.
    fn items(&self, key_line: usize) -> (usize, Vec<Range<usize>>) {
        let (mut indent, mut items) = (None, Vec::<Range<usize>>::new());
        for (number, line) in self.lines.iter().enumerate().skip(key_line + 1) {
            let content = line.trim_start();
            if content.is_empty() || content.starts_with('#') {
                continue;
            }
            let depth = line.len() - content.len();
            let indent = *indent.get_or_insert(depth);
            let is_item = content.split_whitespace().next() == Some("-");
            match items.last_mut() {
                Some(item) if depth > indent => item.end = number + 1,
                _ if depth == indent && is_item => items.push(number..number + 1),
                _ => break,
            }
        }
        (indent.filter(|_| !items.is_empty()).unwrap_or(0), items)
    }

    /// Adds the file's line ending.
    fn ended(&self, line: &str) -> String {
        match self
            .lines
            .first()
            .is_some_and(|first| first.ends_with("\r\n"))
        {
            true => format!("{line}\r\n"),
            false => format!("{line}\n"),
        }
    }
}

/// Parses a text and checks its shape. Returns `None` for a text without a document.
fn parse(text: &str) -> Result<Option<Map<String, Value>>, String> {
    // The parser's message may quote a value.
    let documents = yaml::documents(text);
    let mut documents =
        documents.map_err(|error| format!("line {} is not valid YAML", error.line))?;
    let value = match (documents.pop().map(|it| it.value), documents.len()) {
        (None, _) => return Ok(None),
        (Some(Value::Object(value)), 0) => value,
        (_, 0) => return Err("it is not a map of keys".to_owned()),
        _ => return Err("it has more than one YAML document".to_owned()),
    };
    let given = |key: &str| value.get(key).filter(|it| !it.is_null());
    if given("kind").is_some_and(|kind| kind != "Config") {
        return Err("its `kind` is not `Config`".to_owned());
    }
    let is_list = |list: &Value| {
        list.as_array()
            .is_some_and(|it| it.iter().all(Value::is_object))
    };
    if let Some(key) = LISTS
        .iter()
        .find(|key| given(key).is_some_and(|it| !is_list(it)))
    {
        return Err(format!("`{key}` is not a list of named entries"));
    }
    if given(CURRENT).is_some_and(|name| !name.is_string()) {
        return Err(format!("`{CURRENT}` is not a name"));
    }
    Ok(Some(value))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BY_HAND: &str = include_str!("fixtures/by-hand.yaml");

    fn edited(text: &str, settings: Option<Value>) -> String {
        let mut document = Document::parse(text.to_owned()).unwrap();
        for kind in ["cluster", "user"] {
            document.set(kind, "lab", settings.clone());
        }
        document.text().unwrap()
    }

    #[test]
    fn adding_changing_and_removing_an_entry_keeps_every_other_byte() {
        for text in [
            BY_HAND.to_owned(),
            BY_HAND.replace('\n', "\r\n"),
            format!("---\n{BY_HAND}"),
        ] {
            let added = edited(&text, Some(json!({"a": "1"})));
            let changed = edited(&added, Some(json!({"b": ["2"]})));
            let read = Document::parse(changed.clone()).unwrap();
            assert_eq!(read.get("user", "lab"), Some(&json!({"b": ["2"]})));
            assert_eq!(edited(&changed, None), text);
        }
    }

    #[test]
    fn other_layouts_keep_their_values() {
        let value = parse(BY_HAND).unwrap();
        let json = serde_json::to_string(&value).unwrap();
        let flow =
            "clusters: [{name: prod, cluster: &c {server: x}}]\nusers: [{name: me, user: *c}]";
        for text in [&json, flow] {
            let added = edited(text, Some(json!({"a": "1"})));
            assert_eq!(added.starts_with('{'), text.starts_with('{'));
            assert_ne!(parse(&added), parse(text));
            assert_eq!(parse(&edited(&added, None)), parse(text));
        }
    }

    #[test]
    fn an_empty_kubeconfig_gets_its_lists() {
        for text in ["", "# mine", "# mine\nclusters: []\nusers: null\n"] {
            let added = edited(text, Some(json!({"a": "1"})));
            assert!(
                added.starts_with(text.lines().next().unwrap_or("apiVersion")),
                "{added}"
            );
            assert_eq!(
                parse(&added).unwrap().unwrap()["users"][0]["user"]["a"],
                "1"
            );
        }
    }

    #[test]
    fn other_files_are_refused_without_quoting_them() {
        for text in [
            "a: [SECRET",
            "SECRET",
            "a: 1\n---\nb: SECRET",
            "kind: SECRET",
            "users: SECRET",
            "a: *SECRET",
        ] {
            let why = Document::parse(text.to_owned()).err().unwrap();
            assert!(!why.contains("SECRET"), "{why}");
        }
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(38))]

        #[test]
        fn a_damaged_file_is_refused_or_keeps_its_values(at in 0..BY_HAND.len(), junk in "[-:#\n \\[{\"|]{1,3}") {
            let mut text = BY_HAND.to_owned();
            text.insert_str(at, &junk);
            if let Ok(Some(mut before)) = parse(&text) {
                let mut after = parse(&edited(&edited(&text, Some(json!({}))), None)).unwrap().unwrap();
                for value in [&mut before, &mut after] {
                    value.retain(|_, value| !value.is_null());
                }
                prop_assert_eq!(after, before);
            }
        }
    }
}
