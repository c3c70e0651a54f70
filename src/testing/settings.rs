//! The settings of snapshot tests and property tests.

use proptest::test_runner::{Config, RngSeed};

/// Until the result is dropped, snapshots are the files `NAME.snap` in this directory of the repository.
#[must_use]
pub fn snapshots_in(directory: &str) -> impl Drop {
    let mut settings = insta::Settings::clone_current();
    settings.set_snapshot_path(format!("{}/{directory}", crate::CHECKOUT));
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind_to_scope()
}

/// Makes a property test try the same cases in every run.
pub fn seeded(seed: u64) -> Config {
    Config {
        rng_seed: RngSeed::Fixed(seed),
        ..Config::default()
    }
}
