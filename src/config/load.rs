//! From the text of `cluster.yaml` to a [`ClusterSpec`], or to everything that is wrong with it.

use std::collections::BTreeMap;

use super::diagnostic::{Diagnostics, Mark, ValueError};
use super::reader::{Positions, Reader};
use super::section::Section;
use super::{ClusterSpec, Machine, rules};
use crate::config::yaml;

/// The largest file that is read, in bytes. The default one, with comments, has 3 KiB.
pub const MAX_BYTES: usize = 1 << 20;

/// Values that take the place of a file's own, by the paths of their keys: `workers.count`.
pub type Overrides = BTreeMap<String, String>;

/// A valid file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded {
    /// What it says.
    pub spec: ClusterSpec,
    /// What the user should look at all the same.
    pub warnings: Diagnostics,
    positions: Positions,
}

impl Loaded {
    /// What turns out to be wrong with the value of a key, such as `manifests`, once somebody looks beyond the file.
    pub fn wrong(&self, key: &str, message: impl Into<String>, hint: &str) -> Diagnostics {
        let at = self.positions.of(key).unwrap_or_default();
        let error = ValueError::new(message).hint(hint).about(key);
        self.warnings.only(error.at(at))
    }
}

/// The text of `cluster.yaml`, or where it stops being one.
///
/// # Errors
/// When it is not UTF-8.
pub fn text(bytes: Vec<u8>, file_name: &str) -> Result<String, Diagnostics> {
    String::from_utf8(bytes).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        let readable = String::from_utf8_lossy(error.as_bytes());
        let error = ValueError::new("this is not UTF-8").hint(
            "save the file as UTF-8; `iconv -f LATIN1 -t UTF-8`, or `-f UTF-16`, converts it",
        );
        let mark = error.at(at..at + char::REPLACEMENT_CHARACTER.len_utf8());
        Diagnostics::new(file_name, &readable, vec![mark])
    })
}

/// Reads and checks `cluster.yaml`. `file_name` is for messages only; nothing outside `text` is read. Fails with every
/// error and warning that the file deserves; only text that is not YAML ends at its first mistake.
pub fn load(text: &str, file_name: &str, machine: &Machine) -> Result<Loaded, Diagnostics> {
    load_with(text, file_name, machine, &Overrides::new())
}

/// The same as if the file said these things otherwise. What is wrong with them is marked at its beginning.
pub fn load_with(
    text: &str,
    file_name: &str,
    machine: &Machine,
    overrides: &Overrides,
) -> Result<Loaded, Diagnostics> {
    let (read, marks) = read(text, machine, overrides);
    let diagnostics = Diagnostics::new(file_name, text, marks);
    match read {
        Some((spec, positions)) if diagnostics.errors() == 0 => Ok(Loaded {
            spec,
            warnings: diagnostics,
            positions,
        }),
        _ => Err(diagnostics),
    }
}

fn read(
    text: &str,
    machine: &Machine,
    overrides: &Overrides,
) -> (Option<(ClusterSpec, Positions)>, Vec<Mark>) {
    if text.len() > MAX_BYTES {
        let message = format!("the file has more than {MAX_BYTES} bytes");
        let error = ValueError::new(message).hint("is it the right file?");
        return (None, vec![error.at(0..0)]);
    }
    let mut node = match yaml::parse(text) {
        Ok(Some(node)) => node,
        Ok(None) => {
            let error = ValueError::new("the file says nothing")
                .hint("`regent init` writes a file to begin with");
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
    // What is wrong or absent has its default.
    let mut spec = nothing();
    spec.read(&mut reader, &section);
    let mut marks = reader.marks;
    marks.extend(rules::check(&spec, &reader.positions, machine));
    (Some((spec, reader.positions)), marks)
}

/// What a file has that says nothing.
pub(super) fn nothing() -> ClusterSpec {
    #[expect(clippy::expect_used, reason = "a literal that is a name")]
    ClusterSpec::new("unnamed".parse().expect("a name"))
}
