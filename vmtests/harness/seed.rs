//! The seed from which kill loops take their samples, and benchmarks their random times.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::process::Command;
use std::sync::LazyLock;

use regent_store::Sha256;

use crate::harness::process::succeeds;

/// Each commit has its own sample, and gets the same one every time.
static SEED: LazyLock<String> = LazyLock::new(|| {
    let mut git = Command::new("git");
    git.args([
        "-C",
        env!("CARGO_MANIFEST_DIR"),
        "rev-parse",
        "--short",
        "HEAD",
    ]);
    let seed = std::env::var("REGENT_SEED").or_else(|_| succeeds(git));
    seed.unwrap_or_default()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "")
});

/// `REGENT_SEED`, or else the commit.
pub fn get() -> &'static str {
    &SEED
}

/// Returns a number that depends on the seed, and on what it is for.
pub fn number(purpose: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    (get(), purpose).hash(&mut hasher);
    hasher.finish()
}

/// Returns `count` of the items, in their order.
pub fn sample<T>(items: impl IntoIterator<Item = T>, count: usize) -> Vec<T> {
    let mut items: Vec<_> = items.into_iter().enumerate().collect();
    items.sort_by_key(|(at, _)| Sha256::of(format!("{} {at}", get()).as_bytes()).to_string());
    items.truncate(count);
    items.sort_by_key(|(at, _)| *at);
    items.into_iter().map(|(_, item)| item).collect()
}
