//! The lock file in a bundle. The importing machine needs it to derive the same store paths.

use camino::{Utf8Path, Utf8PathBuf};
use serde_json::Value;

use super::embedded;
use super::lock::{Lock, LockError, NAME};
use super::lock_document::LockDocument;
use super::pins::{self, Pins};
use super::selection::Selector;

/// A lock file from a bundle.
#[derive(Debug)]
pub struct CarriedLock(LockDocument);

impl CarriedLock {
    /// Returns the text to carry: the pins, and the packages unless they are the built-in ones.
    pub fn text(store: &Utf8Path) -> Result<String, LockError> {
        let lock = Selector::new(store).select()?.lock;
        let document = LockDocument {
            packages: (lock != Lock::parse(embedded::LOCK, NAME.into())?).then_some(lock),
            pins: Pins::current()?,
        };
        document.to_text().map_err(invalid)
    }

    /// Parses the lock file of the bundle `file`.
    pub fn parse(text: &str, file: &Utf8Path) -> Result<Self, LockError> {
        LockDocument::parse(text, &file.join(NAME)).map(Self)
    }

    /// Adds what the lock file in `directory` lacks, and keeps what it has. Returns its path if it was written, and the
    /// keys at which the two differ.
    pub fn merge_into(
        self,
        directory: &Utf8Path,
    ) -> Result<(Option<Utf8PathBuf>, Vec<String>), LockError> {
        let Self(carried) = self;
        let (mut conflicts, mut merged) = (Vec::new(), Ok(()));
        let written = pins::edit(&directory.join(NAME), |own| {
            merged = merge_pins(&own.pins, &carried.pins, &mut conflicts).map(|pins| {
                own.pins = pins;
                match (&own.packages, carried.packages) {
                    (None, packages) => own.packages = packages,
                    (Some(own), Some(other)) if *own != other => conflicts.push("packages".into()),
                    _ => {}
                }
            });
        })?;
        merged.map_err(invalid)?;
        Ok((written, conflicts))
    }
}

fn merge_pins(own: &Pins, other: &Pins, conflicts: &mut Vec<String>) -> serde_json::Result<Pins> {
    let mut merged = serde_json::to_value(own)?;
    merge("pins", &mut merged, serde_json::to_value(other)?, conflicts);
    serde_json::from_value(merged)
}

fn merge(key: &str, own: &mut Value, other: Value, conflicts: &mut Vec<String>) {
    match (own, other) {
        (Value::Object(own), Value::Object(other)) => {
            for (name, value) in other {
                let key = format!("{key}.{name}");
                let own = own.entry(name).or_insert_with(|| value.clone());
                merge(&key, own, value, conflicts);
            }
        }
        (own, other) if *own != other => conflicts.push(key.to_owned()),
        _ => {}
    }
}

fn invalid(source: serde_json::Error) -> LockError {
    let path = NAME.into();
    LockError::Parse { path, source }
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;
    use crate::{Sha256, StorePath};

    #[test]
    fn merging_adds_missing_pins_and_keeps_its_own() {
        let directory = &*TempDir::new();
        let pin = |name: &str, content: &[u8]| {
            let path = StorePath::new(Sha256::of(b""), name).unwrap();
            (path, Sha256::of(content))
        };
        Pins::update_in(directory, |pins| pins.outputs = [pin("a", b"own")].into()).unwrap();
        let mut carried = LockDocument::default();
        carried.pins.outputs = [pin("a", b"other"), pin("b", b"other")].into();
        let carried = CarriedLock::parse(&carried.to_text().unwrap(), "bundle".into()).unwrap();
        let (written, conflicts) = carried.merge_into(directory).unwrap();
        assert_eq!(written, Some(directory.join(NAME)));
        assert_eq!(conflicts, [format!("pins.outputs.{}", pin("a", b"").0)]);
        let expected = [pin("a", b"own"), pin("b", b"other")].into();
        assert_eq!(Pins::of(directory).unwrap().outputs, expected);
    }
}
