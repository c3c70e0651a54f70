//! Splits a multi-document YAML or JSON stream, such as Kubernetes manifests.

use serde_json::Value;
use serde_saphyr::{MessageFormatter as _, UserMessageFormatter};

/// The most nodes of one document. The largest custom resource definitions in use have some 100 000.
const MAX_NODES: usize = 1_000_000;

/// The most events (scalars, beginnings and ends) that aliases may stand for. A short file can make them millions.
const MAX_ALIASED: usize = 100_000;

/// The most documents of one stream. Large Helm charts render a few thousand.
const MAX_DOCUMENTS: usize = 20_000;

/// A non-empty document.
#[derive(Debug, Clone, PartialEq)]
pub struct Document<'t> {
    /// The line of the stream on which it begins, from 1.
    pub line: usize,
    /// The parsed content.
    pub value: Value,
    /// The original text.
    pub text: &'t str,
}

/// A syntax error in a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotYaml {
    /// The line, from 1.
    pub line: usize,
    /// The problem, in one line.
    pub message: String,
}

/// Returns the first document that is not empty, or `None` if there is none or the stream is not YAML.
pub fn first_document(text: &str) -> Option<Value> {
    Some(documents(text).ok()?.into_iter().next()?.value)
}

/// Reads every document that is not empty.
///
/// # Errors
/// At the first that is not YAML.
pub fn documents(text: &str) -> Result<Vec<Document<'_>>, NotYaml> {
    let (parts, mut found) = (parts(text), Vec::new());
    if let Some((before, _)) = parts.get(MAX_DOCUMENTS) {
        let message = format!("the file has more than {MAX_DOCUMENTS} documents; split it");
        return Err(NotYaml {
            line: before + 1,
            message,
        });
    }
    for (before, text) in parts {
        let options = serde_saphyr::options! {
            budget: serde_saphyr::budget! { max_nodes: MAX_NODES },
            alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: MAX_ALIASED },
        };
        let read = serde_saphyr::from_str_with_options::<Value>(text, options);
        let value = read.map_err(|error| {
            if let Some(mistake) = super::tree::paste_mistake(text) {
                return NotYaml {
                    line: before + text[..mistake.span.start].matches('\n').count() + 1,
                    message: format!("{mistake}: {}", mistake.hint),
                };
            }
            let line = error.location().map_or(1, |at| at.line());
            let message = UserMessageFormatter.format_message(error.without_snippet());
            NotYaml {
                line: before + usize::try_from(line).unwrap_or(1),
                message: message.lines().next().unwrap_or_default().to_owned(),
            }
        })?;
        if !value.is_null() {
            let empty = |line: &&str| {
                let line = line.trim();
                line.is_empty() || line.starts_with('#') || line.starts_with("---")
            };
            let line = before + text.lines().take_while(empty).count() + 1;
            found.push(Document { line, value, text });
        }
    }
    Ok(found)
}

/// The parts of a stream between its markers, each with the number of lines before it. A marker begins its part.
fn parts(text: &str) -> Vec<(usize, &str)> {
    let (mut parts, mut begin, mut before, mut at) = (Vec::new(), 0, 0, 0);
    for (number, line) in text.split_inclusive('\n').enumerate() {
        let marker = line.strip_prefix("---");
        if at > begin
            && marker.is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\n', '\r']))
        {
            parts.push((before, &text[begin..at]));
            (begin, before) = (at, number);
        }
        at += line.len();
    }
    parts.push((before, &text[begin..]));
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_documents_are_refused_before_any_is_parsed() {
        let error = documents(&"---\n[\n".repeat(MAX_DOCUMENTS + 1)).unwrap_err();
        assert_eq!(
            error.message,
            "the file has more than 20000 documents; split it"
        );
    }

    #[test]
    fn documents_know_their_lines() {
        let text = "# first\n---\na: 1\n--- # second\n\n---\r\nb:\n  - |\n    ---\n    x\n---\n";
        let found = documents(text).unwrap();
        let lines: Vec<_> = found.iter().map(|document| document.line).collect();
        assert_eq!(lines, [3, 7]);
        assert_eq!(found[1].value["b"][0], "---\nx\n");
        assert_eq!(documents("").unwrap(), []);
        assert_eq!(documents("# nothing\n").unwrap(), []);
        // As ingress-nginx has them.
        let numbers = documents("data: {9000: \"default/app:80\"}\n").unwrap();
        assert_eq!(numbers[0].value["data"]["9000"], "default/app:80");
        let json = documents(r#"{"kind": "List", "items": []}"#).unwrap();
        assert_eq!(json[0].value["kind"], "List");
    }

    #[test]
    fn syntax_errors_report_their_line() {
        let error = documents("a: 1\n---\nb: [\nc\n").unwrap_err();
        assert!(error.line >= 3, "{error:?}");
        documents("a: b: c\n").unwrap_err();
        let twice = documents("a: 1\nb: 2\na: 3\n").unwrap_err();
        assert_eq!(twice.line, 3);
        assert_eq!(
            twice.message,
            "duplicate mapping key `a` is not allowed here"
        );
    }

    #[test]
    fn a_few_aliases_never_mean_millions_of_values() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..10 {
            let below = vec![format!("*a{}", level - 1); 9].join(", ");
            text += &format!("a{level}: &a{level} [{below}]\n");
        }
        assert!(documents(&text).unwrap_err().line > 1);
    }
}
