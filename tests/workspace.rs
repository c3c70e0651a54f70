//! The workspace compiles each dependency once, and its tools' settings are current.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::process::Command;

/// The layers, from the bottom.
const LAYERS: [&str; 9] = [
    "regent-model",
    "regent-store",
    "regent-clients",
    "regent-infra",
    "regent-reconcile",
    "regent-adopt",
    "regent-verify",
    "regent-ops",
    "regent-cli",
];

/// Each package that Cargo compiles for this selection, with its features.
fn packages(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--prefix=none", "--format={p} {f}"])
        .args(selection)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let tree = String::from_utf8(output.stdout).unwrap();
    let lines = tree.lines().map(|line| line.trim_end_matches(" (*)"));
    lines.map(str::to_owned).collect()
}

/// Cargo compiles a dependency again, and all that uses it, if another selection gives it other features.
#[test]
fn the_binary_and_every_crate_s_tests_share_their_dependencies() {
    let workspace = packages(&["--workspace"]);
    let binary = ("the binary", packages(&["--edges=normal,build"]));
    let tests = LAYERS.map(|name| (name, packages(&["--package", name])));
    for (name, packages) in tests.into_iter().chain([binary]) {
        let other: Vec<_> = packages.difference(&workspace).collect();
        assert!(
            other.is_empty(),
            "{name} has other features than the workspace: {other:#?}\nSee \"Unused\" in Cargo.toml and in src/testing/Cargo.toml."
        );
    }
}

/// Cargo-mutants ignores a pattern that matches nothing.
#[test]
fn every_file_to_mutate_exists() {
    let quoted = include_str!("../.cargo/mutants.toml").split('"');
    for file in quoted.filter(|it| it.ends_with(".rs")) {
        assert!(std::path::Path::new(file).exists(), "{file}");
    }
}
