//! Compares a command's `--json` result with the released one. `vmtests` uses this too, for commands that need a cluster.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::mem::discriminant;
use std::path::Path;

use serde_json::Value;

/// Fails if the last line of `output` lacks a key of a released result `json/NAME.json`, or has it with another type.
pub(crate) fn check(name: &str, output: &str) -> Result<(), Box<dyn Error>> {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/released");
    let files = [".", "97d9e291", "221c9aa5"]
        .map(|release| format!("{directory}/{release}/json/{name}.json"));
    let files = files.iter().filter(|file| Path::new(file).exists());
    let released: Vec<_> = files.map(fs::read_to_string).collect::<Result<_, _>>()?;
    if released.is_empty() {
        return Err(format!("no release has the result {name}").into());
    }
    let current = output.lines().last().unwrap_or_default();
    let mut lost = BTreeSet::new();
    for released in released {
        lost.extend(self::lost(&released.parse()?, &current.parse()?));
    }
    match lost.is_empty() {
        true => Ok(()),
        false => Err(format!("{name}: {lost:?} missing or of another type in {current}").into()),
    }
}

/// The paths of the keys of `released` that `current` lacks, or has with another type.
pub(crate) fn lost(released: &Value, current: &Value) -> BTreeSet<String> {
    let mut lost = BTreeSet::new();
    compare(released, &[current], "", &mut lost);
    lost
}

/// `current` has every value at `path`: the items of a list may differ in their keys. Null and empty lists say nothing about keys.
fn compare(released: &Value, current: &[&Value], path: &str, lost: &mut BTreeSet<String>) {
    if released.is_null() || current.iter().all(|value| value.is_null()) {
        return;
    }
    if !current
        .iter()
        .any(|value| discriminant(*value) == discriminant(released))
    {
        lost.insert(path.to_owned());
        return;
    }
    for (key, value) in released.as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        let found: Vec<_> = current.iter().filter_map(|one| one.get(key)).collect();
        compare(value, &found, &path, lost);
        if found.is_empty() {
            lost.insert(path);
        }
    }
    let items: Vec<_> = current
        .iter()
        .filter_map(|one| one.as_array())
        .flatten()
        .collect();
    for item in released.as_array().into_iter().flatten() {
        compare(item, &items, &format!("{path}[]"), lost);
    }
}
