//! Rules for the values of keys. A rule parses a value and describes it in the JSON Schema.

use std::ops::{Range, RangeInclusive};
use std::str::FromStr;

use camino::{Utf8Component, Utf8Path, Utf8PathBuf};
use ipnet::Ipv4Net;
use serde::{Deserialize as _, Deserializer, de};
use serde_json::{Value, json};

use super::diagnostic::ValueError;
use super::lists;
use super::quantity::{quantity_pattern, split_quantity};
use super::reader::{Entries, Reader};
use super::section::{Key, Section};
use super::units::{Limit, Memory};
use crate::config::yaml::{self, Node};
use crate::name::{self, ClusterName, NameError};

/// Errors with their byte ranges.
pub(super) type ValueErrors = Vec<(ValueError, Range<usize>)>;

/// The values that a key accepts.
pub(super) struct Rule<T> {
    /// Describes the values.
    pub(super) what: Description,
    /// Parses a value.
    pub(super) read: Read<T>,
}

/// The description of a rule's values.
#[derive(Debug, Default)]
pub(super) struct Description {
    /// Their JSON Schema.
    pub(super) schema: Value,
    /// A limit that JSON Schema cannot express. It is appended to the key's description.
    pub(super) limit: Option<String>,
    /// The keys, if the value is a section.
    pub(super) keys: &'static [Key],
    /// For a required key, the hint to show if it is missing.
    pub(super) required: Option<&'static str>,
}

/// Parses the YAML node of the key at the given path.
pub(super) type Reading<T> = Box<dyn Fn(&mut Reader, &str, &Node) -> Result<T, ValueErrors>>;

/// The way in which a value is parsed.
pub(super) enum Read<T> {
    /// As a single value.
    Value(Reading<T>),
    /// Key by key.
    Section(fn(&mut T, &mut Reader, &Entries<'_>)),
}

impl<T> Rule<T> {
    /// Creates a rule that parses the key's YAML node with `read`.
    pub(super) fn new(
        schema: Value,
        read: impl Fn(&Node) -> Result<T, ValueErrors> + 'static,
    ) -> Self {
        Self::items(schema, move |_, _, node| read(node))
    }

    /// Creates a rule for a value whose items can have nested keys.
    pub(super) fn items(
        schema: Value,
        read: impl Fn(&mut Reader, &str, &Node) -> Result<T, ValueErrors> + 'static,
    ) -> Self {
        let what = Description {
            schema,
            ..Description::default()
        };
        Self {
            what,
            read: Read::Value(Box::new(read)),
        }
    }

    /// A single value.
    pub(super) fn scalar(
        schema: Value,
        parse: impl Fn(Scalar<'_>) -> Result<T, ValueError> + 'static,
    ) -> Self {
        Self::new(schema, move |node| {
            let read = match &node.value {
                yaml::Value::Scalar { text, plain } => parse(Scalar {
                    text,
                    plain: *plain,
                }),
                yaml::Value::Sequence(_) => {
                    Err(ValueError::new("must be a single value, not a list"))
                }
                yaml::Value::Mapping(_) => {
                    Err(ValueError::new("must be a single value, not a section"))
                }
            };
            read.map_err(|error| vec![(error, node.span.clone())])
        })
    }

    /// Makes the key required.
    pub(super) fn required(mut self, hint: &'static str) -> Self {
        self.what.required = Some(hint);
        self
    }
}

impl<S: Section + 'static> Rule<Vec<S>> {
    /// A list of maps with the keys of `item`. `check` runs on the whole list once every item is valid.
    pub(super) fn sections(
        item: &'static Key,
        example: &'static str,
        defaults: fn() -> S,
        check: fn(&[S]) -> Result<(), ValueError>,
    ) -> Self {
        let schema = json!({"type": "array", "items": item.schema(None), "examples": [example]});
        Self::items(schema, move |reader, path, node| {
            let at_list = |error| vec![(error, node.span.clone())];
            let items = lists::items(node, example)?;
            let errors = reader.marks.len();
            let items = items.iter().enumerate();
            let read = |(index, item)| reader.item(&format!("{path}[{index}]"), item, defaults());
            let items: Vec<_> = items.map(read).collect();
            if reader.marks.len() == errors {
                check(&items).map_err(at_list)?;
            }
            Ok(items)
        })
    }
}

/// A scalar as written in the file.
#[derive(Clone, Copy)]
pub(super) struct Scalar<'t> {
    /// Its text, escapes resolved.
    pub(super) text: &'t str,
    /// Whether it is unquoted.
    plain: bool,
}

/// A section with nested keys. An empty section keeps its defaults.
pub(super) fn nested<S: Section>() -> Rule<S> {
    let what = Description {
        schema: json!({"type": ["object", "null"], "additionalProperties": false}),
        keys: S::KEYS,
        ..Description::default()
    };
    Rule {
        what,
        read: Read::Section(S::read),
    }
}

/// A type that is written as one scalar.
pub(super) trait Spelling: FromStr<Err = ValueError> {
    /// Returns the JSON Schema of the accepted spellings.
    fn schema() -> Value;
}

/// Implements serde's traits with the spelling that `cluster.yaml` uses.
macro_rules! serde_as_text {
    ($type:ident, $what:literal) => {
        $crate::text::serde_with_parser!($type, |text: &str| {
            let parsed = text.parse::<$type>();
            parsed.map_err(|error| format!("expected {}: {}", $what, error.in_full()))
        });
    };
}
pub(super) use serde_as_text;

/// A scalar that parses as `T`.
pub(super) fn word<T: Spelling>() -> Rule<T> {
    Rule::scalar(T::schema(), |scalar| scalar.text.parse())
}

/// Like [`word`], for a key without a default.
pub(super) fn optional_word<T: Spelling + 'static>() -> Rule<Option<T>> {
    Rule::scalar(T::schema(), |scalar| scalar.text.parse().map(Some))
}

/// A string that `parse` reads, for a key without a default.
pub(super) fn optional<T: 'static>(
    example: &str,
    parse: fn(&str) -> Result<T, ValueError>,
) -> Rule<Option<T>> {
    let schema = json!({"type": "string", "examples": [example]});
    Rule::scalar(schema, move |scalar| parse(scalar.text).map(Some))
}

/// The digits that tell a cluster from another of its name.
pub(super) fn cluster_id() -> Rule<Option<name::LabId>> {
    optional("3f2a9c1b7d4e48a6b05c91e2d7f3a864", |text| {
        text.to_owned().try_into().map_err(|_| {
            ValueError::new(format!("`{text}` is not 32 hexadecimal digits"))
                .hint("`openssl rand -hex 16` prints new ones")
        })
    })
}

/// An amount of memory of at least `least`.
pub(super) fn at_least(least: Memory) -> Rule<Memory> {
    let mut rule = Rule::scalar(Memory::schema(), move |scalar| {
        let memory: Memory = scalar.text.parse()?;
        if memory < least {
            let amount = match memory.to_string() {
                same if same == scalar.text => same,
                amount => format!("{} ({amount})", scalar.text),
            };
            let error = ValueError::new(format!("{amount} is too little memory for this role"));
            return Err(error.hint(format!("write at least `{least}`")));
        }
        Ok(memory)
    });
    rule.what.limit = Some(format!("at least {least}"));
    rule
}

/// An optional timeout. Zero is refused: kubectl reads it as "no limit", and regent has no unbounded wait.
pub(super) fn timeout() -> Rule<Option<Limit>> {
    let mut schema = Limit::schema();
    schema["examples"] = json!(["10m", "1h"]);
    Rule::scalar(schema, |scalar| match scalar.text.parse()? {
        Limit(time) if time.is_zero() => Err(ValueError::new("a timeout cannot be zero")
            .hint("write up to `24h`, or remove the key for the default")),
        limit => Ok(Some(limit)),
    })
}

/// A whole number, quoted or not.
pub(super) fn whole_number(allowed: RangeInclusive<u8>) -> Rule<u8> {
    let schema = number_schema(&allowed, "^(0|[1-9][0-9]*)$");
    Rule::scalar(schema, move |Scalar { text, .. }| {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let number = digits.then(|| text.parse().unwrap_or(u64::MAX));
        in_range(text, number, "a whole number", &allowed)
    })
}

/// A number of CPUs as a Kubernetes quantity: `2`, `"2"` or `2000m`. Nodes have whole CPUs only.
pub(super) fn cpus(allowed: RangeInclusive<u8>) -> Rule<u8> {
    let schema = number_schema(&allowed, &quantity_pattern(""));
    Rule::scalar(schema, move |Scalar { text, .. }| {
        let amount = split_quantity(text).and_then(|(number, suffix)| number.with_suffix(suffix));
        let number = amount
            .filter(|cpus| cpus.is_whole())
            .map(|cpus| cpus.ceil());
        in_range(text, number, "a whole number of CPUs", &allowed)
    })
}

/// The schema of an integer that may also be a string of this pattern.
fn number_schema(allowed: &RangeInclusive<u8>, pattern: &str) -> Value {
    json!({"type": ["integer", "string"], "pattern": pattern, "minimum": allowed.start(), "maximum": allowed.end()})
}

/// Checks the `number` that was read from `text`; none means that the text is not `expected`.
fn in_range(
    text: &str,
    number: Option<u64>,
    expected: &str,
    allowed: &RangeInclusive<u8>,
) -> Result<u8, ValueError> {
    let (least, most) = (allowed.start(), allowed.end());
    let hint = format!("write a whole number from {least} to {most}");
    // YAML 1.1 reads `010` as 8, YAML 1.2 as 10.
    let is_octal = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]);
    let Some(number) = number.filter(|_| !is_octal) else {
        return Err(ValueError::new(format!("`{text}` is not {expected}")).hint(hint));
    };
    u8::try_from(number)
        .ok()
        .filter(|number| allowed.contains(number))
        .ok_or_else(|| ValueError::new(format!("{text} is out of range")).hint(hint))
}

/// Deserializes a boolean of a user's YAML file, quoted or not. Like kubectl, it accepts YAML 1.1's `yes` and `on`.
pub fn boolean<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse_boolean(&text).map_err(de::Error::custom)
}

/// A key that is `true` or `false`, in the spellings of [`boolean`].
pub(super) fn switch() -> Rule<bool> {
    switch_as(std::convert::identity)
}

/// Like [`switch`], for a key without a fixed default.
pub(super) fn optional_switch() -> Rule<Option<bool>> {
    switch_as(Some)
}

fn switch_as<T: 'static>(wrap: fn(bool) -> T) -> Rule<T> {
    let schema = json!({"type": ["boolean", "string"], "examples": ["true"]});
    Rule::scalar(schema, move |scalar| {
        let value = parse_boolean(scalar.text);
        value.map(wrap).map_err(ValueError::new)
    })
}

pub(super) fn parse_boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Ok(true),
        "false" | "no" | "off" => Ok(false),
        _ => Err(format!("`{text}` is not `true` or `false`")),
    }
}

/// A cluster's name.
pub(super) fn cluster_name() -> Rule<ClusterName> {
    let schema = json!({
        "type": "string",
        "pattern": name::PATTERN,
        "maxLength": ClusterName::MAX_LENGTH,
        "examples": ["demo"],
    });
    Rule::scalar(schema, |Scalar { text, plain }| {
        if plain && matches!(text, "true" | "false") {
            let error = ValueError::new(format!("`{text}` is a boolean, not a name"));
            return Err(error.hint("put it in quotes if that is the name"));
        }
        if text.ends_with(ClusterName::TWIN) {
            let error =
                ValueError::new(format!("`{text}` has a suffix that is reserved for twins"));
            return Err(error.hint(
                "choose another name; `regent --twin` selects a twin through its cluster's file",
            ));
        }
        text.parse().map_err(|error: NameError| {
            let similar = text
                .to_lowercase()
                .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
            let similar = similar.trim_matches('-');
            let hint = match similar.parse::<ClusterName>() {
                Ok(similar) if text.is_ascii() => {
                    format!("the name is used in host names; try `{similar}`")
                }
                _ => "the name is used in host names; try `demo` or `ha-1`".to_owned(),
            };
            ValueError::new(error.to_string()).hint(hint)
        })
    })
}

/// A range of IPv4 addresses.
pub(super) fn ipv4_range() -> Rule<Ipv4Net> {
    let schema = json!({
        "type": "string",
        "pattern": r"^([0-9]{1,3}\.){3}[0-9]{1,3}/[0-9]{1,2}$",
        "examples": ["10.0.0.0/16"],
    });
    Rule::scalar(schema, |scalar| parse_range(scalar.text))
}

pub(super) fn parse_range(text: &str) -> Result<Ipv4Net, ValueError> {
    let error = || ValueError::new(format!("`{text}` is not an IPv4 range"));
    let (address, prefix) = text.split_once('/').unwrap_or((text, ""));
    if address.parse::<std::net::Ipv6Addr>().is_ok() {
        return Err(error().hint("regent reaches nodes by IPv4 only"));
    }
    if address.parse::<std::net::Ipv4Addr>().is_err() {
        return Err(error().hint("write an address and a prefix length, such as `198.18.0.0/24`"));
    }
    if prefix.is_empty() {
        return Err(error().hint(format!("add the prefix length, such as `{address}/24`")));
    }
    let range: Ipv4Net = text
        .parse()
        .map_err(|_| error().hint("a prefix length is a number from 0 to 32"))?;
    if range != range.trunc() {
        let error = ValueError::new(format!(
            "`{text}` is an address within a range, not the range"
        ));
        return Err(error.hint(format!("the range is `{}`", range.trunc())));
    }
    Ok(range)
}

/// Returns a path without `.`, and without repeated and trailing slashes.
pub(super) fn normalized(text: &str) -> Utf8PathBuf {
    Utf8Path::new(text).components().collect()
}

/// Whether a path is absolute, and has no `..`.
pub(super) fn is_resolved(path: &Utf8Path) -> bool {
    path.is_absolute() && path.components().all(|it| it != Utf8Component::ParentDir)
}

/// Whether a path is resolved, and needs no quotes in a shell or a systemd unit.
pub(super) fn is_plain_directory(path: &Utf8Path) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
    is_resolved(path) && path.as_str().bytes().all(is_plain)
}

/// A directory next to `cluster.yaml`. `of` names its contents in messages.
pub(super) fn directory(of: &'static str) -> Rule<Option<Utf8PathBuf>> {
    let schema = json!({"type": "string", "minLength": 1, "examples": [of]});
    Rule::scalar(schema, move |scalar| {
        parse_directory(scalar.text, of).map(Some)
    })
}

fn parse_directory(text: &str, of: &str) -> Result<Utf8PathBuf, ValueError> {
    if text.is_empty() || text.contains(char::is_control) {
        return Err(ValueError::new("this is not a directory path")
            .hint("write a path relative to this file"));
    }
    if text.contains("://") || text.starts_with("git@") {
        return Err(ValueError::new(format!("a URL is not a directory of {of}"))
            .hint("download them into a directory next to this file, and write its path"));
    }
    let mut parts = Utf8Path::new(text).components();
    if parts.all(|part| part == Utf8Component::CurDir) {
        let error = ValueError::new("this is the directory that contains the cluster file");
        return Err(error.hint(format!(
            "put the {of} in a separate directory, such as `{of}`"
        )));
    }
    Ok(text.into())
}
