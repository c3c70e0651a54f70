//! Tests the binary from outside: exit codes and output streams. Needs neither root nor a lab.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod absent_keys;
mod backups;
mod consent;
mod files;
mod flags;
mod report;
mod same_name;
mod stored_cluster;
mod streams;
mod verify;

use std::path::Path;
use std::process::Output;

use assert_cmd::Command;

/// Runs regent in an empty environment and an empty directory.
fn regent(directory: &Path, args: &[&str]) -> Output {
    Command::cargo_bin("regent")
        .unwrap()
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .env("REGENT_SOURCE", "build")
        .env("REGENT_STATE", directory.join("state"))
        .env("REGENT_STORE", directory.join("store"))
        .current_dir(directory)
        .args(args)
        .output()
        .unwrap()
}

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

fn code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

fn stdout(output: &Output) -> &str {
    str::from_utf8(&output.stdout).unwrap()
}

fn stderr(output: &Output) -> &str {
    str::from_utf8(&output.stderr).unwrap()
}
