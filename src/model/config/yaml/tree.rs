//! A YAML tree with source positions, so that validation can report every error at its position.

use std::ops::Range;

use serde_saphyr::granit_parser::{self, ErrorKind, Event, Parser, ScalarStyle, Span};

use super::MAX_NODES;

/// How deep collections may nest. `cluster.yaml` needs two levels; the tree is built by recursion.
const MAX_DEPTH: usize = 32;

/// A value and the bytes of the text that it was read from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The byte range. A block collection may extend past its last line.
    pub span: Range<usize>,
    /// The content.
    pub value: Value,
}

impl Node {
    /// Sets the key at a path such as `workers.count` to an unquoted scalar. Nodes along the path become mappings, and
    /// new nodes get position 0.
    pub fn set(&mut self, path: &str, text: &str) {
        let new = |text: &str| Self {
            span: 0..0,
            value: Value::Scalar {
                text: text.to_owned(),
                plain: true,
            },
        };
        let (key, rest) = path.split_once('.').unwrap_or((path, ""));
        let mut entries = match std::mem::replace(&mut self.value, Value::Mapping(Vec::new())) {
            Value::Mapping(entries) => entries,
            _ => Vec::new(),
        };
        let is_key = |node: &Self| matches!(&node.value, Value::Scalar { text, .. } if text == key);
        let place = entries.iter().position(|(known, _)| is_key(known));
        let (key, mut value) = place.map_or((new(key), new("")), |place| entries.remove(place));
        match rest {
            "" => value = new(text),
            rest => value.set(rest, text),
        }
        entries.push((key, value));
        self.value = Value::Mapping(entries);
    }
}

/// The content of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// Text, number, boolean or nothing; as it is written, escapes resolved.
    Scalar {
        /// The text.
        text: String,
        /// Whether it is unquoted.
        plain: bool,
    },
    /// A list.
    Sequence(Vec<Node>),
    /// Keys and values in the order of the file. A key may occur twice.
    Mapping(Vec<(Node, Node)>),
}

/// A YAML syntax error, or a YAML feature that regent refuses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SyntaxError {
    /// The problem.
    pub message: String,
    /// The offending bytes; may be empty.
    pub span: Range<usize>,
    /// How to fix it.
    pub hint: &'static str,
}

/// Reads a text of at most one document; `None` if it has none. Anchors, aliases and tags are refused: they let a
/// short file mean something else, or something huge.
pub fn parse(text: &str) -> Result<Option<Node>, SyntaxError> {
    let options = granit_parser::options! {
        emit_comments: false,
        emit_anchor_events: true,
        flow_nesting_limit: MAX_DEPTH,
        block_nesting_limit: MAX_DEPTH,
    };
    let mut builder = Builder {
        events: Parser::new_from_str_with_options(text, options),
        text,
        nodes: 0,
    };
    let root = builder.stream();
    root.map_err(|error| paste_mistake(text).unwrap_or(error))
}

/// The hint for a no-break space, which YAML does not treat as a space.
pub(crate) const RETYPE_SPACE: &str = "replace the no-break space (U+00A0) with a normal space; it comes with text copied from web pages";

/// Finds what copying from a web page leaves behind: a Markdown code fence, or a no-break space where YAML needs a
/// space. The parser's own error names neither, and may point at another line.
pub(super) fn paste_mistake(text: &str) -> Option<SyntaxError> {
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        if line.starts_with("```") {
            let hint = "delete the lines that begin with ```";
            return Some(wrong(
                "a Markdown code fence is not YAML",
                Some(start..start + 3),
                hint,
            ));
        }
        let code = line.split('#').next().unwrap_or_default();
        let space = code.match_indices('\u{a0}').find(|(at, _)| {
            let before = code[..*at].trim_start();
            matches!(before, "" | "-") || before.ends_with(':')
        });
        if let Some((at, space)) = space {
            let span = start + at..start + at + space.len();
            return Some(wrong("YAML needs a space here", Some(span), RETYPE_SPACE));
        }
        start += line.len();
    }
    None
}

struct Builder<'t, P> {
    events: P,
    text: &'t str,
    nodes: usize,
}

impl<'t, P> Builder<'t, P>
where
    P: Iterator<Item = Result<(Event<'t>, Span), granit_parser::ScanError>>,
{
    fn stream(&mut self) -> Result<Option<Node>, SyntaxError> {
        let (mut root, mut document) = (None, None);
        while let Some((event, span)) = self.next()? {
            match event {
                Event::DocumentStart(..) => document = span.byte_range(),
                Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
                // An empty document, as after a last `---`. kubectl skips it too.
                Event::Scalar(text, ScalarStyle::Plain, ..) if matches!(&*text, "" | "~") => {}
                _ if root.is_some() => {
                    let hint = "the file must contain only one YAML document";
                    return Err(wrong("a second document begins here", document, hint));
                }
                event => root = Some(self.node(event, &span)?),
            }
        }
        Ok(root)
    }

    /// Builds the node that begins with `event`.
    fn node(&mut self, event: Event<'t>, at: &Span) -> Result<Node, SyntaxError> {
        let span = at.byte_range().unwrap_or_default();
        self.nodes += 1;
        if self.nodes > MAX_NODES {
            return Err(wrong(
                format!("the file has more than {MAX_NODES} values"),
                Some(span),
                "is it the right file?",
            ));
        }
        if let Some(tag) = at.tag_span() {
            return Err(wrong(
                "YAML tags (`!name`) are not supported",
                tag.byte_range(),
                "remove the tag",
            ));
        }
        match event {
            Event::Scalar(text, style, ..) => Ok(Node {
                span,
                value: Value::Scalar {
                    text: text.into_owned(),
                    plain: style == ScalarStyle::Plain,
                },
            }),
            Event::SequenceStart(..) => {
                let mut items = Vec::new();
                let end = loop {
                    match self.next_of(at)? {
                        (Event::SequenceEnd, end) => break end,
                        (event, item) => items.push(self.node(event, &item)?),
                    }
                };
                Ok(Node {
                    span: span.start..end.byte_range().unwrap_or_default().end.max(span.end),
                    value: Value::Sequence(items),
                })
            }
            Event::MappingStart(..) => {
                let mut entries = Vec::new();
                let end = loop {
                    match self.next_of(at)? {
                        (Event::MappingEnd, end) => break end,
                        (event, key) => {
                            let key = self.node(event, &key)?;
                            let (event, value) = self.next_of(at)?;
                            entries.push((key, self.node(event, &value)?));
                        }
                    }
                };
                Ok(Node {
                    span: span.start..end.byte_range().unwrap_or_default().end.max(span.end),
                    value: Value::Mapping(entries),
                })
            }
            Event::Anchor(..) => Err(wrong(
                "YAML anchors (`&name`) are not supported",
                Some(span),
                "remove the anchor",
            )),
            _ => Err(wrong(
                "YAML aliases (`*name`) are not supported",
                Some(span),
                "write the value itself",
            )),
        }
    }

    fn next(&mut self) -> Result<Option<(Event<'t>, Span)>, SyntaxError> {
        self.events.next().transpose().map_err(|error| {
            let at = error.marker().byte_offset().unwrap_or_default();
            let before = &self.text[..self.text.floor_char_boundary(at)];
            wrong(
                error.kind().to_string(),
                Some(at..at),
                hint(error.kind(), before),
            )
        })
    }

    /// Returns the next event within a collection. The parser closes every collection that it opens.
    fn next_of(&mut self, collection: &Span) -> Result<(Event<'t>, Span), SyntaxError> {
        self.next()?.ok_or_else(|| {
            wrong(
                "this collection is not closed",
                collection.byte_range(),
                "is the file truncated?",
            )
        })
    }
}

/// Returns a hint for the usual cause of a parser error.
fn hint(kind: &ErrorKind, before: &str) -> &'static str {
    let line = before.rsplit('\n').next().unwrap_or_default();
    if line.contains('\t') {
        return "YAML is indented with spaces, never with tabs";
    }
    match kind {
        ErrorKind::SimpleKeyExpected => "a key ends with a colon and a space, as in `name: demo`",
        ErrorKind::ExpectedBlockMappingKey | ErrorKind::InvalidIndentation => {
            "the keys of one section must start in the same column"
        }
        ErrorKind::ExpectedFlowMappingSeparator | ErrorKind::ExpectedFlowSequenceSeparator => {
            "a `{` or `[` before this is not closed, or a comma is missing"
        }
        ErrorKind::UnclosedQuotedScalar => "the text that begins here has no closing quote",
        ErrorKind::UnknownAnchor => "write the value itself; YAML aliases are not supported",
        _ => "fix this YAML syntax error first; other errors are reported after that",
    }
}

fn wrong(
    message: impl Into<String>,
    span: Option<Range<usize>>,
    hint: &'static str,
) -> SyntaxError {
    SyntaxError {
        message: message.into(),
        span: span.unwrap_or_default(),
        hint,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_knows_its_bytes() {
        let text = "# é\nname: \"demo\"\nworkers: {count: 2}\n";
        let Value::Mapping(entries) = parse(text).unwrap().unwrap().value else {
            panic!("not a mapping");
        };
        let (key, value) = &entries[0];
        assert_eq!(
            (&text[key.span.clone()], &text[value.span.clone()]),
            ("name", "\"demo\"")
        );
        let (key, value) = &entries[1];
        assert_eq!(
            (&text[key.span.clone()], &text[value.span.clone()]),
            ("workers", "{count: 2}")
        );
    }

    #[test]
    fn duplicate_keys_are_kept() {
        let Value::Mapping(entries) = parse("a: 1\na: 2\n").unwrap().unwrap().value else {
            panic!("not a mapping");
        };
        assert_eq!(entries.len(), 2);
    }

    #[test]
    fn anchors_aliases_tags_and_extra_documents_are_refused() {
        for text in [
            "a: &x 1\n",
            "a: &x 1\nb: *x\n",
            "a: !!str 1\n",
            "a: 1\n---\nb: 2\n",
            "a: [\n",
            "a:\n\tb: 1\n",
            "a: b: c\n",
        ] {
            parse(text).unwrap_err();
        }
        parse(&"[".repeat(MAX_DEPTH + 1)).unwrap_err();
        parse(&format!("[{}]", "a,".repeat(MAX_NODES))).unwrap_err();
    }

    #[test]
    fn empty_documents_are_skipped() {
        for text in ["a: 1\n---\n", "---\n---\na: 1\n", "a: 1\n---\n# end\n"] {
            let root = parse(text).unwrap().unwrap();
            assert!(matches!(root.value, Value::Mapping(_)), "{text}");
        }
    }

    #[test]
    fn mistakes_from_copying_a_web_page_are_named() {
        for (text, culprit, word) in [
            ("```yaml\na: 1\n```\n", "```", "delete the lines"),
            ("# a:\u{a0}\na:\u{a0}1\nb: 2\n", "\u{a0}", "no-break space"),
        ] {
            let error = parse(text).unwrap_err();
            assert_eq!(&text[error.span], culprit);
            assert!(error.hint.contains(word), "{}", error.hint);
        }
    }

    #[test]
    fn an_empty_text_is_no_document() {
        for text in ["", "\n", "# only a comment\n"] {
            assert_eq!(parse(text).unwrap(), None);
        }
    }
}
