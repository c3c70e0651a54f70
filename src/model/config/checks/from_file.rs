//! Reads `checks` and `budgets` from a file that may have errors elsewhere. An error is fatal only if it could turn off
//! a check or a budget.

use std::ops::Range;

use super::{CheckSpec, KINDS};
use crate::config::diagnostic::{Diagnostics, Mark, ValueError};
use crate::config::section::Section;
use crate::config::suggest::closest;
use crate::config::yaml::{self, Node, Value};
use crate::config::{Budgets, Loaded, MAX_BYTES, Machine, Overrides, load};

const KEY: &str = "checks";

/// Other tools' words for checks.
const SYNONYMS: [&str; 4] = ["probes", "tests", "assertions", "monitors"];

/// Loads `cluster.yaml` for its `checks` and `budgets`. The other values of the result may be defaults in place of
/// invalid ones. None if the text is not YAML, and has nothing that looks like either.
///
/// # Errors
/// If an error of the file could hide a check or a budget.
pub fn load_checks(text: &str, file_name: &str) -> Result<Option<Loaded>, Diagnostics> {
    let (overrides, existing) = (Overrides::new(), Default::default());
    let (read, mut marks) = load::read(text, &Machine::default(), &overrides, &existing);
    let Some((spec, positions)) = read else {
        return match text.len() > MAX_BYTES || mentions_check(text) || mentions_budget(text) {
            true => Err(Diagnostics::new(file_name, text, marks)),
            false => Ok(None),
        };
    };
    let errors: Vec<usize> = marks.iter().filter_map(Mark::error_offset).collect();
    let root = yaml::parse(text).ok().flatten();
    if let Some(Value::Mapping(entries)) = root.map(|root| root.value)
        && !errors.is_empty()
    {
        let has_error = |span: &Range<usize>| errors.iter().any(|at| span.contains(at));
        let strays = strays(&entries, has_error);
        if positions.is_wrong(KEY) || !strays.is_empty() || hides_budget(text, &entries, has_error)
        {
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
    Ok(Some(Loaded::new(spec, warnings, positions)))
}

fn word(key: &Node) -> &str {
    match &key.value {
        Value::Scalar { text, .. } => text,
        _ => "",
    }
}

fn resembles(key: &str, meant: &str) -> bool {
    closest(key.trim(), std::iter::once(meant)).is_some()
}

fn means_checks(key: &Node) -> bool {
    let lower = word(key).to_lowercase();
    resembles(word(key), KEY) || lower.contains("check") || SYNONYMS.contains(&lower.as_str())
}

fn is_check_key(key: &Node) -> bool {
    CheckSpec::KEYS.iter().any(|own| own.name == word(key))
}

fn span((key, value): &(Node, Node)) -> Range<usize> {
    key.span.start..value.span.end.max(key.span.end)
}

/// Returns the places outside the first top-level `checks` that may be meant as checks.
fn strays(top: &[(Node, Node)], has_error: impl Fn(&Range<usize>) -> bool) -> Vec<Range<usize>> {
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
        // Without checks, a key such as `timeout` is some other mistake.
        let has_checks = real.is_some() || KINDS.contains(&word(key));
        if means_checks(key) || (has_checks && is_check_key(key) && !is_first_name) {
            found.push(span(entry));
        } else if has_error(&span(entry)) {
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
            let own = entries.iter().filter(|(key, _)| is_check_key(key));
            // One such key alone may be a label.
            if own.count() > 1 && (has(&KINDS) || has(&["budget"])) {
                return found.push(node.span.clone());
            }
            for entry in entries {
                // A label such as `check: "true"` is no list of checks.
                let is_text = matches!(&entry.1.value, Value::Scalar { text, .. } if !matches!(text.as_str(), "" | "~"));
                if resembles(word(&entry.0), KEY) && !is_text {
                    found.push(span(entry));
                } else {
                    nested_strays(&entry.1, found);
                }
            }
        }
    }
}

/// Whether a budget is invalid, misspelt or misplaced.
fn hides_budget(
    text: &str,
    top: &[(Node, Node)],
    has_error: impl Fn(&Range<usize>) -> bool,
) -> bool {
    let mut wrong = top.iter().filter(|entry| has_error(&span(entry)));
    wrong.any(|entry| {
        resembles(word(&entry.0), "budgets")
            || mentions_budget(text.get(span(entry)).unwrap_or(text))
    })
}

/// Whether text that need not be YAML has a key like `checks`, or one that every check needs.
fn mentions_check(text: &str) -> bool {
    keys(text).any(|key| resembles(key, KEY) || matches!(key, "budget" | "ledger"))
}

/// Whether text that need not be YAML has `budgets`, or one of its keys.
fn mentions_budget(text: &str) -> bool {
    let names = || Budgets::KEYS.iter().map(|key| key.name);
    // Short words, such as `services` and `container`, have other uses.
    let is_budget = |word: &str| match word.len() {
        10.. => closest(word, names()).is_some(),
        _ => word == "budgets" || (word != "services" && names().any(|name| name == word)),
    };
    let has_services =
        keys(text).any(|key| key == "services") && keys(text).any(|key| key.contains('/'));
    has_services || without_comments(text).flat_map(words).any(is_budget)
}

/// The lines of a text, without their comments.
fn without_comments(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.split(['\n', '\r']);
    let lines = lines.filter(|line| !line.trim_start().starts_with('#'));
    lines.map(|line| match line.split_once(" #") {
        Some((before, _)) if before.matches('"').count().is_multiple_of(2) => before,
        _ => line,
    })
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !matches!(c, '-' | '_' | '/'));
    words.filter(|word| !word.is_empty())
}

/// The word before each colon, and the last word of each line that has no colon.
fn keys(text: &str) -> impl Iterator<Item = &str> {
    let lines = without_comments(text);
    let lines = lines.map(|line| line.rsplit_once(':').map_or(line, |(keys, _)| keys));
    let parts = lines.flat_map(|line| line.split(':'));
    parts.filter_map(|part| words(part).last())
}
