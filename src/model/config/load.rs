//! Parses and validates the text of `cluster.yaml` into a [`ClusterSpec`].

use std::collections::BTreeMap;

use super::diagnostic::{Diagnostics, Mark, ValueError};
use super::reader::{Positions, Reader};
use super::section::Section;
use super::{Budgets, ClusterSpec, Existing, Machine, absent_keys, rules};
use crate::config::yaml;
use crate::text::{NotText, decode};

/// The maximum file size, in bytes. The commented default file has about 6 KiB.
pub const MAX_BYTES: usize = 1 << 20;

/// Values that override the file's, by key path: `workers.count`.
pub type Overrides = BTreeMap<String, String>;

/// A valid file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded {
    /// The file's values, with defaults filled in.
    pub spec: ClusterSpec,
    /// Warnings about the file.
    pub warnings: Diagnostics,
    positions: Positions,
}

impl Loaded {
    pub(super) fn new(spec: ClusterSpec, warnings: Diagnostics, positions: Positions) -> Self {
        Self {
            spec,
            warnings,
            positions,
        }
    }

    /// The budgets that the file sets, and `defaults` for the others.
    pub fn budgets_over(&self, defaults: Budgets) -> Budgets {
        defaults.overridden(self.spec.budgets, &self.positions)
    }

    /// Creates an error at a key's position, for a problem found outside the file, such as unreadable `manifests`.
    pub fn wrong(&self, key: &str, message: impl Into<String>, hint: &str) -> Diagnostics {
        let at = self.positions.of(key).unwrap_or_default();
        let error = ValueError::new(message).hint(hint).about(key);
        self.warnings.only(error.at(at))
    }
}

/// Decodes `cluster.yaml`.
///
/// # Errors
/// Reports the position of the first invalid byte.
pub fn text(bytes: &[u8], file_name: &str) -> Result<String, Diagnostics> {
    decode(bytes).map_err(|NotText { readable, offset }| {
        let error = ValueError::new("this is not UTF-8")
            .hint("save the file as UTF-8; `iconv -f LATIN1 -t UTF-8` converts it");
        let mark = error.at(offset..offset + char::REPLACEMENT_CHARACTER.len_utf8());
        Diagnostics::new(file_name, &readable, vec![mark])
    })
}

/// Parses and validates `cluster.yaml`, without I/O. `file_name` appears only in messages. Fails with all errors and
/// warnings, except that a YAML syntax error stops at the first one.
pub fn load(text: &str, file_name: &str, machine: &Machine) -> Result<Loaded, Diagnostics> {
    load_with(
        text,
        file_name,
        machine,
        &Overrides::new(),
        &Existing::default(),
    )
}

/// Like [`load`], with overrides, for a cluster that may exist. Errors in an override are reported at the start of the file.
pub fn load_with(
    text: &str,
    file_name: &str,
    machine: &Machine,
    overrides: &Overrides,
    existing: &Existing,
) -> Result<Loaded, Diagnostics> {
    let (read, marks) = read(text, machine, overrides, existing);
    let diagnostics = Diagnostics::new(file_name, text, marks);
    match read {
        Some((spec, positions)) if diagnostics.errors() == 0 => {
            Ok(Loaded::new(spec, diagnostics, positions))
        }
        _ => Err(diagnostics),
    }
}

/// Reads as much as possible. Invalid values keep their defaults.
pub(super) fn read(
    text: &str,
    machine: &Machine,
    overrides: &Overrides,
    existing: &Existing,
) -> (Option<(ClusterSpec, Positions)>, Vec<Mark>) {
    if text.len() > MAX_BYTES {
        let message = format!("the file has more than {MAX_BYTES} bytes");
        let error = ValueError::new(message).hint("is it the right file?");
        return (None, vec![error.at(0..0)]);
    }
    let mut node = match yaml::parse(text) {
        Ok(Some(node)) => node,
        Ok(None) => {
            let error =
                ValueError::new("the file is empty").hint("`regent init` writes an example file");
            return (None, vec![error.at(0..0)]);
        }
        Err(error) => {
            let mark = ValueError::new(error.message)
                .hint(error.hint)
                .at(error.span);
            return (None, vec![mark]);
        }
    };
    for (path, value) in overrides {
        node.set(path, value);
    }
    let mut reader = Reader::default();
    let Some(section) = reader.root(&node) else {
        return (None, reader.marks);
    };
    // Invalid and absent keys keep their defaults.
    let mut spec = default_spec();
    spec.read(&mut reader, &section);
    absent_keys::fill_in(&mut spec, &reader.positions, existing);
    let mut marks = reader.marks;
    marks.extend(rules::check(&spec, &reader.positions, machine));
    (Some((spec, reader.positions)), marks)
}

/// Returns a spec with only defaults.
pub(super) fn default_spec() -> ClusterSpec {
    #[expect(clippy::expect_used, reason = "a literal that is a name")]
    ClusterSpec::new("unnamed".parse().expect("a name"))
}
