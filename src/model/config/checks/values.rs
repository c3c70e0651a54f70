//! The rules that read the values of a check's keys.

use std::collections::BTreeMap;
use std::str::FromStr;

use hyper::header::{HeaderName, HeaderValue};
use serde_json::json;

use super::{HostPort, MAX_CHECK_NAME};
use crate::config::diagnostic::ValueError;
use crate::config::lists::{pairs_schema, read_items, read_map, read_pairs, scalar_schema, text};
use crate::config::rule::Rule;
use crate::config::yaml::{Node, Value};
use crate::text::printable;

const MAX_FORWARDS: usize = 8;

pub(super) fn some_text<T: From<String> + 'static>(example: &str) -> Rule<Option<T>> {
    let mut schema = scalar_schema();
    schema["examples"] = json!([example]);
    Rule::scalar(schema, |scalar| match scalar.text {
        "" => Err(ValueError::new("is empty").hint("add a value, or remove the key")),
        text => Ok(Some(T::from(text.to_owned()))),
    })
}

pub(super) fn check_name() -> Rule<String> {
    let schema = json!({"type": "string", "maxLength": MAX_CHECK_NAME, "examples": ["shop"]});
    Rule::scalar(schema, |scalar| {
        let name = scalar.text;
        match !name.is_empty() && printable(name, MAX_CHECK_NAME) == name {
            true => Ok(name.to_owned()),
            false => Err(ValueError::new("is not a valid name").hint(format!(
                "write 1 to {MAX_CHECK_NAME} visible characters, such as `shop`"
            ))),
        }
    })
}

/// A program and its arguments. An argument may have several lines, such as the script of `sh -c`.
pub(super) fn command(example: &'static str) -> Rule<Vec<String>> {
    let schema =
        json!({"type": "array", "items": scalar_schema(), "minItems": 1, "examples": [example]});
    Rule::new(schema, move |node| {
        let wrong = |message: &str| {
            let hint = format!(
                "write the program and its arguments, such as `{example}`, or for a shell `[sh, -c, 'COMMAND']`"
            );
            vec![(ValueError::new(message).hint(hint), node.span.clone())]
        };
        if !matches!(node.value, Value::Sequence(_)) {
            return Err(wrong("must be a list"));
        }
        let words = read_items(node, example, |item| match &item.value {
            Value::Scalar { text, .. } if !text.contains('\0') => Ok(text.clone()),
            Value::Scalar { .. } => Err(ValueError::new("an argument cannot contain NUL")),
            _ => Err(ValueError::new("each argument must be a single value")
                .hint("put it in quotes if it contains `: `, `{` or `[`")),
        })?;
        match words.first().is_none_or(String::is_empty) {
            true => Err(wrong("names no program")),
            false => Ok(words),
        }
    })
}

pub(super) fn statuses() -> Rule<Vec<u16>> {
    const EXAMPLE: &str = "[200, 204]";
    let schema = json!({"type": ["integer", "string", "array"], "examples": ["204", EXAMPLE]});
    let status = |node: &Node| -> Result<u16, ValueError> {
        let written = text(node)?;
        let status = written.parse::<u16>().ok();
        status.filter(|it| (200..600).contains(it)).ok_or_else(|| {
            ValueError::new(format!("`{written}` is not an HTTP status")).hint(format!(
                "write a number from 200 to 599, or a list such as `{EXAMPLE}`"
            ))
        })
    };
    Rule::new(schema, move |node| match &node.value {
        Value::Sequence(items) if !items.is_empty() => read_items(node, EXAMPLE, status),
        _ => match status(node) {
            Ok(status) => Ok(vec![status]),
            Err(error) => Err(vec![(error, node.span.clone())]),
        },
    })
}

pub(super) fn headers() -> Rule<BTreeMap<String, String>> {
    let mut schema = pairs_schema();
    schema["examples"] = json!(["{Host: shop.example.com}"]);
    Rule::new(schema, |node| {
        read_pairs(node, |name, value| {
            match HeaderName::from_str(name).is_ok() && HeaderValue::from_str(value).is_ok() {
                true => Ok(()),
                false => Err(ValueError::new("is not a valid HTTP header")
                    .hint("write `NAME: VALUE`, such as `{Host: shop.example.com}`")),
            }
        })
    })
}

pub(super) fn forwards() -> Rule<BTreeMap<String, HostPort>> {
    const EXAMPLE: &str = r#"{DB: "db.default:5432"}"#;
    let mut schema = pairs_schema();
    schema["examples"] = json!([EXAMPLE]);
    Rule::new(schema, |node| {
        let pairs = read_map(node, |name, to| {
            let to = text(to)?;
            let is_variable = name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            if !is_variable || ["PATH", "KUBECONFIG"].contains(&name) || name.starts_with("REGENT")
            {
                let error = ValueError::new(format!("`{name}` cannot be a variable's name"));
                return Err(error.hint(format!("write a map such as `{EXAMPLE}`")));
            }
            HostPort::from_str(to)
        })?;
        if pairs.len() > MAX_FORWARDS {
            let error = ValueError::new(format!("has more than {MAX_FORWARDS} entries"));
            return Err(vec![(error.hint("split the check"), node.span.clone())]);
        }
        Ok(pairs)
    })
}
