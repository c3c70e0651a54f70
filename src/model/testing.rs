//! Helpers for this crate's own tests. Those that other crates use too are in [`crate::fixture`].

use crate::config::{self, ClusterSpec, Diagnostics, Driver, Loaded, Machine};
use crate::plan::{Plan, derive};

/// Loads a whole `cluster.yaml`.
pub(crate) fn load_file(text: &str) -> Result<Loaded, Diagnostics> {
    config::load(text, "cluster.yaml", &Machine::default())
}

/// Loads a file that has these keys after the required ones.
pub(crate) fn load_keys(keys: &str) -> Result<Loaded, Diagnostics> {
    load_file(&format!("apiVersion: regent/v1\nname: demo\n{keys}\n"))
}

/// The spec of a valid file with these keys.
pub(crate) fn spec(keys: &str) -> ClusterSpec {
    let loaded = load_keys(keys).unwrap_or_else(|errors| panic!("{errors}"));
    loaded.spec
}

/// Checks that a file with these keys is refused for this reason.
#[track_caller]
pub(crate) fn assert_refused(keys: &str, reason: &str) {
    let errors = load_keys(keys).expect_err(keys).to_string();
    assert!(errors.contains(reason), "{keys}: {errors}");
}

/// The plan of a spec that references no files.
pub(crate) fn plan_of(spec: &ClusterSpec) -> Plan {
    derive::plan(spec, Driver::Lxc, Default::default())
}
