//! Reads values from a YAML tree and continues after errors, so that one pass reports all of them. An invalid value is
//! reported and keeps its default. A misspelt key is reported and read as the key that it resembles.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::diagnostic::{Mark, ValueError};
use super::rule::{Read, Reading, Rule};
use super::section::{Key, Section};
use super::suggest::{closest, is_near, list};
use super::types::{ROOT, sections};
use crate::config::yaml::{Node, RETYPE_SPACE, Value};

/// The entries of one section, by key. Empty if the file omits the section.
#[derive(Debug)]
pub(super) struct Entries<'t> {
    name: String,
    found: BTreeMap<&'static str, (&'t Node, &'t Node)>,
}

impl Entries<'_> {
    /// Returns the text of a key whose value is a scalar.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        match &self.found.get(key)?.1.value {
            Value::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }
}

/// The errors and positions collected so far.
#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The byte offset of the first key. Missing keys are reported there.
    start: usize,
    pub(super) marks: Vec<Mark>,
    pub(super) positions: Positions,
}

/// The position of each value, by path: `name`, `network.cidr`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Positions {
    given: BTreeMap<String, Range<usize>>,
    wrong: BTreeSet<String>,
}

impl Positions {
    /// Returns the value's position, or `None` if the file omits it.
    pub(super) fn of(&self, path: &str) -> Option<Range<usize>> {
        self.given.get(path).cloned()
    }

    /// Whether the value was reported as invalid, so that the spec holds a default instead. A `count` is also invalid
    /// if its list of machines is.
    pub(super) fn is_wrong(&self, path: &str) -> bool {
        let counted = path.strip_suffix(".count").is_some_and(|role| {
            let mut lists = ["machines", "adopted"].iter();
            lists.any(|list| self.wrong.contains(&format!("{role}.{list}")))
        });
        counted || self.wrong.contains(path)
    }
}

impl Reader {
    /// Opens the whole file as the top level.
    pub(super) fn root<'t>(&mut self, node: &'t Node) -> Option<Entries<'t>> {
        match &node.value {
            Value::Mapping(entries) => {
                self.start = node.span.start;
                Some(self.entries(String::new(), ROOT.keys(), entries))
            }
            _ => {
                let error = ValueError::new("the file is not a YAML mapping of `key: value` lines")
                    .hint("`regent init` writes an example file");
                self.marks.push(error.at(node.span.clone()));
                None
            }
        }
    }

    /// Reads a key into `target`, if it is present and valid.
    pub(super) fn read<T>(
        &mut self,
        section: &Entries<'_>,
        key: &'static str,
        rule: Rule<T>,
        target: &mut T,
    ) {
        let entry = section.found.get(key).copied();
        if let (None, Some(hint)) = (entry, rule.what.required) {
            let error = ValueError::new(format!("`{key}` is missing")).hint(hint);
            self.marks.push(error.at(self.start..self.start));
        }
        match (rule.read, entry) {
            (Read::Value(read), Some(entry)) => {
                if let Some(value) = self.value(&path(&section.name, key), entry, read) {
                    *target = value;
                }
            }
            (Read::Value(_), None) => {}
            (Read::Section(read), entry) => {
                let name = path(&section.name, key);
                let inner = self.open(name, rule.what.keys, entry);
                read(target, self, &inner);
            }
        }
    }

    /// Reads a list item that has nested keys. `item` holds the defaults.
    pub(super) fn item<S: Section>(&mut self, path: &str, node: &Node, mut item: S) -> S {
        let outer = std::mem::replace(&mut self.start, node.span.start);
        let entries = self.open(path.to_owned(), S::KEYS, Some((node, node)));
        item.read(self, &entries);
        self.start = outer;
        item
    }

    /// Returns a parsed item of the key at `path`, or reports its error at `node`.
    pub(super) fn or_mark<T>(
        &mut self,
        path: &str,
        node: &Node,
        read: Result<T, ValueError>,
    ) -> Option<T> {
        let mark = |error: ValueError| self.marks.push(error.about(path).at(node.span.clone()));
        read.map_err(mark).ok()
    }

    /// Opens a section. One that is absent or has no value is empty.
    fn open<'t>(
        &mut self,
        name: String,
        keys: &'static [Key],
        entry: Option<(&'t Node, &'t Node)>,
    ) -> Entries<'t> {
        if let Some((key, _)) = entry {
            self.positions.given.insert(name.clone(), key.span.clone());
        }
        match entry.map(|(_, node)| (&node.value, &node.span)) {
            Some((Value::Mapping(entries), _)) => return self.entries(name, keys, entries),
            Some((value, span)) if !is_null(value) => {
                let error = ValueError::new(format!("`{name}` must be a section with nested keys"));
                self.marks.push(error.hint(the_keys(keys)).at(span.clone()));
                let wrong = keys.iter().map(|key| path(&name, key.name));
                self.positions.wrong.extend(wrong);
            }
            _ => {}
        }
        let found = BTreeMap::new();
        Entries { name, found }
    }

    fn value<T>(&mut self, path: &str, (key, node): (&Node, &Node), read: Reading<T>) -> Option<T> {
        let before = self.marks.len();
        let (result, span) = match is_null(&node.value) {
            true => {
                let error = ValueError::new("has no value")
                    .hint("add a value, or remove the key if it has a default");
                (Err(vec![(error, key.span.clone())]), &key.span)
            }
            false => (read(self, path, node), &node.span),
        };
        self.positions.given.insert(path.to_owned(), span.clone());
        match result {
            Ok(value) if self.marks.len() == before => Some(value),
            result => {
                let marks = result
                    .err()
                    .unwrap_or_default()
                    .into_iter()
                    .map(|(error, span)| error.about(path).at(span));
                self.marks.extend(marks);
                self.positions.wrong.insert(path.to_owned());
                None
            }
        }
    }

    fn entries<'t>(
        &mut self,
        name: String,
        keys: &'static [Key],
        entries: &'t [(Node, Node)],
    ) -> Entries<'t> {
        let known: Vec<_> = keys.iter().map(|key| key.name).collect();
        let mut found = BTreeMap::<&'static str, (&Node, &Node)>::new();
        let mut unknown = Vec::new();
        for (key, value) in entries {
            let Value::Scalar { text, .. } = &key.value else {
                let error = ValueError::new("a key must be a string").hint(the_keys(keys));
                self.marks.push(error.at(key.span.clone()));
                continue;
            };
            match known.iter().find(|known| *known == text) {
                None => unknown.push((text, key, value)),
                Some(known) => {
                    if let Some((first, _)) = found.get(known) {
                        let error =
                            ValueError::new(format!("`{}` is given twice", path(&name, known)));
                        let mark = error.hint("keep one of the two").at(key.span.clone());
                        self.marks
                            .push(mark.label("again").related(first.span.clone(), "first"));
                    } else {
                        found.insert(known, (key, value));
                    }
                }
            }
        }
        let mut listed = false;
        for (text, key, value) in unknown {
            let place = if name.is_empty() {
                String::new()
            } else {
                format!(" in `{name}`")
            };
            let mut error = ValueError::new(format!("unknown key `{text}`{place}"));
            // A valid key of another section is more likely misplaced than misspelt by several letters.
            let elsewhere = belongs_elsewhere(text);
            let meant = closest(text, known.iter().copied())
                .filter(|meant| elsewhere.is_none() || is_near(text, meant));
            if text.contains('\u{a0}') {
                error = error.hint(RETYPE_SPACE);
            } else if name == "kubeadm" && COMPONENTS.contains(&text.as_str()) {
                error = error.hint(format!(
                    "its flags go in `kubeadm.extraArgs.{text}`; `regent init --from` converts a kubeadm configuration"
                ));
            } else if let Some(meant) = meant {
                error = error.hint(format!("did you mean `{meant}`?"));
            } else if let Some(place) = elsewhere {
                error = error.hint(place);
            } else if !listed {
                // List the keys only once.
                error = error.hint(the_keys(keys));
                listed = true;
            }
            self.marks.push(error.at(key.span.clone()));
            if let Some(meant) = known.iter().find(|known| Some(**known) == meant) {
                found.entry(meant).or_insert((key, value));
            }
        }
        Entries { name, found }
    }
}

/// Sections of kubeadm's ClusterConfiguration that users expect directly under `kubeadm`.
const COMPONENTS: [&str; 4] = ["apiServer", "controllerManager", "scheduler", "etcd"];

fn the_keys(keys: &[Key]) -> String {
    let names = list(keys.iter().map(|key| key.name), "and");
    format!("the keys here are {names}")
}

/// Returns a hint if the key is valid in another section, as happens with wrong indentation.
fn belongs_elsewhere(key: &str) -> Option<String> {
    let sections = sections();
    let places = sections
        .iter()
        .filter(|(_, section)| section.keys().iter().any(|own| own.name == key));
    let places: Vec<_> = places.map(|(path, _)| path.as_str()).collect();
    match places.as_slice() {
        [] => None,
        [""] => Some(format!(
            "`{key}` belongs at the top level, without indentation"
        )),
        places => Some(format!(
            "`{key}` belongs in {}, indented",
            list(places.iter().copied(), "or")
        )),
    }
}

/// The path of a key in a section: `network.cidr`.
pub(super) fn path(section: &str, key: &str) -> String {
    if section.is_empty() {
        key.to_owned()
    } else {
        format!("{section}.{key}")
    }
}

/// Whether the value is null (YAML 1.2, core schema).
pub(super) fn is_null(value: &Value) -> bool {
    let Value::Scalar { text, plain: true } = value else {
        return false;
    };
    matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL")
}
