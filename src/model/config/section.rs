//! The [`section!`] macro, which declares a section of `cluster.yaml` once: the description, type, default and rule of
//! each key.

use serde_json::{Map, Value, json};

use super::reader::{Entries, Reader};
use super::rule::{Description, nested};

/// Declares a section: its public struct, its reader and its [`Key`]s.
///
/// A key is `field "key": Type = default, rule;`, where the key is the field's name in camel case. The doc comment is
/// also the description in the JSON Schema and in `docs/cluster-yaml.md`. The [`Rule`](super::rule::Rule) reads the
/// value. These options may follow the rule:
/// - `omit "function"`: the serialized spec and the schema omit a value for which the function returns true;
/// - `write "function"`: serializes the value in place of its own `Serialize`;
/// - `from |spec| value`: computes the default from the keys that are declared earlier;
/// - `absent text`: what the reference gives as the default, if the field does not hold the value that applies.
///
/// After the keys, `also { field: Type = "key", function; }` declares an optional field that the function takes from the
/// text of a key with a field of its own.
///
/// `Section::function(argument: Type)` before the keys names the constructor of the defaults. The defaults may use the
/// argument.
macro_rules! section {
    (
        $(#[doc = $about:literal])+
        $(#[derive($($derive:ident),+)])?
        $Section:ident::$new:ident($($given:ident: $Given:ty)?) {
            $(
                $(#[doc = $doc:literal])+
                $field:ident $key:literal: $Type:ty = $default:expr, $rule:expr
                $(, omit $empty:literal)?
                $(, write $writer:literal)?
                $(, from |$read:ident| $late:expr)?
                $(, absent $absent:expr)?;
            )+
        }
        $(also {$(
            $(#[doc = $part_doc:literal])+
            $part:ident: $Part:ty = $of:literal, $take:expr;
        )+})?
    ) => {
        $(#[doc = $about])+
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        $(#[derive($($derive),+)])?
        #[serde(rename_all = "camelCase")]
        pub struct $Section {
            $(
                $(#[doc = $doc])+
                $(#[serde(default, skip_serializing_if = $empty)])?
                $(#[serde(serialize_with = $writer)])?
                pub $field: $Type,
            )+
            $($(
                $(#[doc = $part_doc])+
                #[serde(skip)]
                pub $part: Option<$Part>,
            )+)?
        }

        impl $Section {
            /// Returns the section's defaults.
            pub fn $new($($given: $Given)?) -> Self {
                Self { $($field: $default,)+ $($($part: None,)+)? }
            }
        }

        impl $crate::config::section::Section for $Section {
            const ABOUT: &'static [&'static str] = &[$($about),+];

            const KEYS: &'static [$crate::config::section::Key] = &[$(
                $crate::config::section::Key {
                    name: $key,
                    doc: &[$($doc),+],
                    what: || {
                        let rule: $crate::config::rule::Rule<$Type> = $rule;
                        rule.what
                    },
                    omitted: || None$(.or_else(|| {
                        let _omit = $empty;
                        serde_json::to_value::<$Type>($default).ok()
                    }))?,
                    absent: || None$(.or_else(|| Some(String::from($absent))))?,
                }
            ),+];

            fn read(
                &mut self,
                reader: &mut $crate::config::reader::Reader,
                section: &$crate::config::reader::Entries<'_>,
            ) {
                $(
                    $(
                        let $read = &*self;
                        self.$field = $late;
                    )?
                    reader.read(section, $key, $rule, &mut self.$field);
                )+
                $($(self.$part = section.text($of).and_then($take);)+)?
            }
        }
    };
}
pub(super) use section;

/// A section of `cluster.yaml`, implemented by [`section!`].
pub(super) trait Section {
    /// Its doc comment, by lines.
    const ABOUT: &'static [&'static str];

    /// Its keys, in the order of the reference.
    const KEYS: &'static [Key];

    /// Replaces the defaults with the file's values.
    fn read(&mut self, reader: &mut Reader, section: &Entries<'_>);
}

/// The declaration of a key.
#[derive(Debug)]
pub(super) struct Key {
    /// Its name in the file.
    pub(super) name: &'static str,
    /// Its doc comment, by lines.
    pub(super) doc: &'static [&'static str],
    /// Describes the values that its rule accepts.
    pub(super) what: fn() -> Description,
    /// Its default, if a serialized spec omits that.
    pub(super) omitted: fn() -> Option<Value>,
    /// What applies without it, in Markdown, if its default does not say.
    pub(super) absent: fn() -> Option<String>,
}

impl Key {
    /// Describes a section that has no key of its own: the top level, or an item of a list.
    pub(super) const fn of<S: Section>() -> Self {
        Self {
            name: "",
            doc: S::ABOUT,
            what: || nested::<S>().what,
            omitted: || None,
            absent: || None,
        }
    }

    /// Returns the nested keys, or none if this key is not a section.
    pub(super) fn keys(&self) -> &'static [Self] {
        (self.what)().keys
    }

    /// Returns the key's JSON Schema. `default` is its value in a default spec, if that spec has one.
    pub(super) fn schema(&self, default: Option<&Value>) -> Value {
        let what = (self.what)();
        let mut schema = what.schema;
        let lines: Vec<_> = self.doc.iter().map(|line| line.trim()).collect();
        let mut description = lines.join("\n");
        if let Some(limit) = what.limit {
            description = format!("{}, {limit}.", description.trim_end_matches('.'));
        }
        schema["description"] = description.into();
        // A section's defaults appear on its keys.
        if let (Some(default), None, []) = (default, what.required, what.keys) {
            schema["default"] = default.clone();
        }
        if !what.keys.is_empty() {
            schema["properties"] = properties(what.keys, default);
            let required = what
                .keys
                .iter()
                .filter(|key| (key.what)().required.is_some());
            let required: Vec<_> = required.map(|key| key.name).collect();
            if !required.is_empty() {
                schema["required"] = json!(required);
            }
        }
        schema
    }
}

fn properties(keys: &[Key], defaults: Option<&Value>) -> Value {
    let schemas = keys.iter().map(|key| {
        let default = defaults.and_then(|defaults| defaults.get(key.name));
        (key.name.to_owned(), key.schema(default))
    });
    Value::Object(schemas.collect::<Map<_, _>>())
}
