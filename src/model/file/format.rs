//! Versioned JSON formats: read the version, migrate to the current one, then deserialize.
//!
//! To change a stored format:
//!
//! * A new optional field with a serde default needs no new version.
//! * For any other change, append a [`Migration`] to the format's list. That raises its version by one.
//!
//! Reading never rewrites a file. `tests/compat` reads the files that the released version wrote.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Converts a document of one version into the next. It need not update the version field.
pub(crate) type Migration = fn(&mut Value) -> serde_json::Result<()>;

/// The migration for a version that only added optional fields.
pub fn unchanged(_: &mut Value) -> serde_json::Result<()> {
    Ok(())
}

/// How a document states its version.
#[derive(Debug, Clone, Copy)]
pub enum VersionField {
    /// A number in the top-level field `version`.
    Number,
    /// Like `Number`, but a document without the field has the oldest version.
    OptionalNumber,
    /// A string such as `regent/run/v5`.
    Schema {
        /// The JSON pointer to the string.
        pointer: &'static str,
        /// The text before the number.
        prefix: &'static str,
    },
}

/// A stored format and its history.
#[derive(Debug, Clone, Copy)]
pub struct Format {
    pub field: VersionField,
    /// The oldest version that can be read.
    pub oldest: u32,
    /// The first entry migrates from `oldest`, the last one to the current version.
    pub migrations: &'static [Migration],
}

/// Why a document cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("it has no version at `{0}`")]
    NoVersion(&'static str),
    #[error(
        "its format is `{found}`, and this regent reads up to version {known}: use the regent that wrote it, or a newer one"
    )]
    Newer {
        found: String,
        version: u64,
        known: u32,
    },
    #[error("its format is `{found}`, which this regent cannot read")]
    Unsupported { found: String },
    #[error("cannot migrate it from version {from}: {cause}")]
    Migration { from: u32, cause: serde_json::Error },
}

/// For public error types whose source is a JSON error.
impl From<FormatError> for serde_json::Error {
    fn from(error: FormatError) -> Self {
        match error {
            FormatError::Json(error) => error,
            other => serde::de::Error::custom(other),
        }
    }
}

impl Format {
    /// The version that this regent writes.
    pub const fn current(&self) -> u32 {
        self.oldest + self.migrations.len() as u32
    }

    /// Parses a document of any supported version.
    pub fn parse<T: DeserializeOwned>(&self, text: &[u8]) -> Result<T, FormatError> {
        let mut document: Value = serde_json::from_slice(text)?;
        let version = self.version(&document)?;
        if version == self.current() {
            // Parsing the text keeps line numbers in errors.
            return Ok(serde_json::from_slice(text)?);
        }
        let steps = (self.oldest..).zip(self.migrations);
        for (from, migrate) in steps.filter(|(from, _)| *from >= version) {
            migrate(&mut document).map_err(|cause| FormatError::Migration { from, cause })?;
        }
        if let Some(field) = document.pointer_mut(self.pointer()) {
            *field = match self.field {
                VersionField::Schema { prefix, .. } => format!("{prefix}{}", self.current()).into(),
                VersionField::Number | VersionField::OptionalNumber => self.current().into(),
            };
        }
        Ok(serde_json::from_value(document)?)
    }

    fn pointer(&self) -> &'static str {
        match self.field {
            VersionField::Schema { pointer, .. } => pointer,
            VersionField::Number | VersionField::OptionalNumber => "/version",
        }
    }

    /// The document's version, if this regent supports it.
    fn version(&self, document: &Value) -> Result<u32, FormatError> {
        let (found, version) = match (self.field, document.pointer(self.pointer())) {
            (VersionField::OptionalNumber, None) => return Ok(self.oldest),
            (VersionField::Schema { prefix, .. }, Some(Value::String(schema))) => {
                let number = schema.strip_prefix(prefix);
                (schema.clone(), number.and_then(|text| text.parse().ok()))
            }
            (VersionField::Number | VersionField::OptionalNumber, Some(Value::Number(number))) => {
                (format!("version {number}"), number.as_u64())
            }
            _ => return Err(FormatError::NoVersion(self.pointer())),
        };
        let known = self.current();
        match version {
            Some(version) if version > known.into() => Err(FormatError::Newer {
                found,
                version,
                known,
            }),
            _ => version
                .and_then(|version| u32::try_from(version).ok())
                .filter(|version| *version >= self.oldest)
                .ok_or(FormatError::Unsupported { found }),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::de::Error as _;
    use serde_json::json;

    use super::*;

    /// Version 3 renames `host` to `node`.
    fn rename(document: &mut Value) -> serde_json::Result<()> {
        let host = document.as_object_mut().and_then(|all| all.remove("host"));
        document["node"] = host.ok_or_else(|| serde_json::Error::missing_field("host"))?;
        Ok(())
    }

    /// Version 4 makes `node` a list.
    fn wrap(document: &mut Value) -> serde_json::Result<()> {
        if let Some(node) = document.get_mut("node") {
            *node = json!([node]);
        }
        Ok(())
    }

    const SCHEMA: VersionField = VersionField::Schema {
        pointer: "/schema",
        prefix: "test/v",
    };

    fn parse(field: VersionField, document: &Value) -> Result<Value, String> {
        let format = Format {
            field,
            oldest: 2,
            migrations: &[rename, wrap],
        };
        let parsed = format.parse(document.to_string().as_bytes());
        parsed.map_err(|error| error.to_string())
    }

    #[test]
    fn every_supported_version_is_migrated_to_the_current_one() {
        let current = json!({"version": 4, "node": ["m1"]});
        for old in [
            &json!({"version": 2, "host": "m1"}),
            &json!({"version": 3, "node": "m1"}),
            &current,
        ] {
            assert_eq!(parse(VersionField::Number, old).as_ref(), Ok(&current));
        }
        assert_eq!(
            parse(SCHEMA, &json!({"schema": "test/v2", "host": "m1"})),
            Ok(json!({"schema": "test/v4", "node": ["m1"]}))
        );
        assert_eq!(
            parse(VersionField::OptionalNumber, &json!({"host": "m1"})),
            Ok(json!({"node": ["m1"]}))
        );
    }

    #[test]
    fn an_unsupported_version_is_named() {
        let number = VersionField::Number;
        for (field, document, expected) in [
            (number, json!({"version": 5}), "reads up to version 4"),
            (number, json!({"version": 1_u64 << 40}), "or a newer one"),
            (number, json!({"version": 1}), "`version 1`, which"),
            (number, json!({"version": -3}), "`version -3`, which"),
            (number, json!({"version": "4"}), "no version"),
            (number, json!([]), "no version"),
            (number, json!({"version": 2}), "from version 2: missing"),
            (SCHEMA, json!({"schema": "test/v5"}), "`test/v5`, and"),
            (SCHEMA, json!({"schema": "other/v4"}), "`other/v4`, which"),
        ] {
            let error = parse(field, &document).unwrap_err();
            assert!(error.contains(expected), "{document}: {error}");
        }
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(1))]

        #[test]
        fn only_supported_versions_parse(version in prop_oneof![-1..8_i64, any::<i64>()]) {
            let number = json!({"version": version, "host": "m1"});
            let schema = json!({"schema": format!("test/v{version}"), "host": "m1"});
            let supported = (2..=4).contains(&version);
            prop_assert_eq!(parse(VersionField::Number, &number).is_ok(), supported);
            prop_assert_eq!(parse(SCHEMA, &schema).is_ok(), supported);
        }
    }
}
