//! Reads `checks` from a file that may have errors elsewhere. Any error that could turn a check off is fatal.

use std::ops::Range;

use super::{CheckSpec, KINDS};
use crate::config::diagnostic::{Diagnostics, Mark, ValueError};
use crate::config::section::Section;
use crate::config::suggest::closest;
use crate::config::yaml::{self, Node, Value};
use crate::config::{Loaded, Machine, Overrides, load};

const KEY: &str = "checks";

/// Other tools' words for checks.
const SYNONYMS: [&str; 4] = ["probes", "tests", "assertions", "monitors"];

/// The keys of `budgets` that `verify` takes from the file only if the whole file is valid.
const WORKLOAD_BUDGETS: [&str; 4] = [
    "serviceOutage",
    "services",
    "leaseUnheld",
    "containerRestarts",
];

/// Loads `cluster.yaml` for its `checks`. The other values of the result may be defaults in place of invalid ones.
///
/// # Errors
/// If the text is not YAML, if `checks` or `budgets` has an error, or if an invalid file has something outside `checks`
/// that may be meant as a check.
pub(crate) fn load_checks(text: &str, file_name: &str) -> Result<Loaded, Diagnostics> {
    let (read, mut marks) = load::read(text, &Machine::default(), &Overrides::new());
    let Some((spec, positions)) = read else {
        return Err(Diagnostics::new(file_name, text, marks));
    };
    let errors: Vec<usize> = marks.iter().filter_map(Mark::error_offset).collect();
    let root = yaml::parse(text).ok().flatten();
    if let Some(Value::Mapping(entries)) = root.map(|root| root.value)
        && !errors.is_empty()
    {
        let has_error = |span: &Range<usize>| errors.iter().any(|at| span.contains(at));
        let strays = strays(&entries);
        if positions.is_wrong(KEY) || !strays.is_empty() || loses_budgets(&entries, has_error) {
            let unreported = strays.into_iter().filter(|span| !has_error(span));
            marks.extend(unreported.map(|span| {
                ValueError::new("this looks like a check, but it is not an item of `checks`")
                    .hint("write `checks:` once, without indentation, and list the checks under it")
                    .at(span)
            }));
            return Err(Diagnostics::new(file_name, text, marks));
        }
    }
    let warnings = Diagnostics::new(file_name, text, Vec::new());
    Ok(Loaded::new(spec, warnings, positions))
}

fn word(key: &Node) -> &str {
    match &key.value {
        Value::Scalar { text, .. } => text,
        _ => "",
    }
}

fn resembles(key: &Node, meant: &str) -> bool {
    closest(word(key).trim(), std::iter::once(meant)).is_some()
}

fn means_checks(key: &Node) -> bool {
    let lower = word(key).to_lowercase();
    resembles(key, KEY) || lower.contains("check") || SYNONYMS.contains(&lower.as_str())
}

fn span((key, value): &(Node, Node)) -> Range<usize> {
    key.span.start..value.span.end.max(key.span.end)
}

/// Returns the places outside the first top-level `checks` that may be meant as checks.
fn strays(top: &[(Node, Node)]) -> Vec<Range<usize>> {
    let real = top.iter().position(|(key, _)| word(key) == KEY);
    let mut found = Vec::new();
    for (index, entry) in top.iter().enumerate() {
        let (key, value) = entry;
        if Some(index) == real {
            continue;
        }
        // The cluster's own `name` is at the top level; a second one is a check's.
        let is_first_name =
            word(key) == "name" && !top[..index].iter().any(|(key, _)| word(key) == "name");
        let is_check_key = CheckSpec::KEYS.iter().any(|own| own.name == word(key));
        if means_checks(key) || (is_check_key && !is_first_name) {
            found.push(span(entry));
        } else {
            nested_strays(value, &mut found);
        }
    }
    found
}

fn nested_strays(node: &Node, found: &mut Vec<Range<usize>>) {
    match &node.value {
        Value::Scalar { .. } => {}
        Value::Sequence(items) => items.iter().for_each(|item| nested_strays(item, found)),
        Value::Mapping(entries) => {
            let has = |names: &[&str]| entries.iter().any(|(key, _)| names.contains(&word(key)));
            if has(&KINDS) || has(&["budget"]) {
                return found.push(node.span.clone());
            }
            for entry in entries {
                // A label such as `check: "true"` is no list of checks.
                let is_text = matches!(&entry.1.value, Value::Scalar { text, .. } if !matches!(text.as_str(), "" | "~"));
                if resembles(&entry.0, KEY) && !is_text {
                    found.push(span(entry));
                } else {
                    nested_strays(&entry.1, found);
                }
            }
        }
    }
}

/// Whether the errors of a file would keep some of its budgets from applying.
fn loses_budgets(top: &[(Node, Node)], has_error: impl Fn(&Range<usize>) -> bool) -> bool {
    let is_of_workloads = |(key, _): &(Node, Node)| WORKLOAD_BUDGETS.contains(&word(key));
    top.iter().any(|entry| {
        let inner = match &entry.1.value {
            Value::Mapping(entries) => entries.as_slice(),
            _ => &[],
        };
        let is_broken = resembles(&entry.0, "budgets") && has_error(&span(entry));
        is_broken || is_of_workloads(entry) || inner.iter().any(is_of_workloads)
    })
}
