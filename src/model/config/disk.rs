//! The rule for `hypervisor.disk`.

use serde_json::json;

use super::diagnostic::ValueError;
use super::rule::{Rule, Spelling as _};
use super::units::Memory;

/// The size without the key.
pub(crate) const DEFAULT: Memory = Memory::gib(40);

/// The size of the image that every disk starts from.
const MIN: Memory = Memory::gib(6);

const MAX: Memory = Memory::gib(2048);

pub(super) fn size() -> Rule<Option<Memory>> {
    let mut schema = Memory::schema();
    schema["examples"] = json!(["100GiB"]);
    let mut rule = Rule::scalar(schema, |scalar| {
        let size = scalar
            .text
            .parse()
            .ok()
            .filter(|it| (MIN..=MAX).contains(it));
        size.map(Some).ok_or_else(|| {
            ValueError::new(format!(
                "`{}` is not a disk size from {MIN} to {MAX}",
                scalar.text
            ))
            .hint(format!("write a number and its unit, such as `{DEFAULT}`"))
        })
    });
    rule.what.limit = Some(format!("{MIN} to {MAX}"));
    rule
}
