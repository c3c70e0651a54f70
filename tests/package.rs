//! `.packaging/package` gives the same packages for the same commit.

use std::process::Command;

/// Commits the packaging scripts at a known time, and runs them with a program that prints the time that it is given.
const SCRIPT: &str = r#"cp -r "$1" .
git init --quiet && git add .
GIT_COMMITTER_DATE='1700000000 +0000' git -c user.name=a -c user.email=a@example.org commit --quiet --message first
printf '#!/bin/sh\n[ "$1" = --version ] || { echo "time $SOURCE_DATE_EPOCH" >&2; exit 1; }\necho regent 1.0\n' >regent
chmod +x regent
GIT_TEST_ASSUME_DIFFERENT_OWNER=1 .packaging/package regent out"#;

#[test]
fn packages_have_the_commits_time_in_another_users_checkout() {
    let checkout = tempfile::tempdir().unwrap();
    let packaging = concat!(env!("CARGO_MANIFEST_DIR"), "/.packaging");
    let mut shell = Command::new("sh");
    shell.args(["-euc", SCRIPT, "sh", packaging]);
    shell.current_dir(&checkout).env_remove("SOURCE_DATE_EPOCH");
    let said = String::from_utf8(shell.output().unwrap().stderr).unwrap();
    assert!(said.contains("time 1700000000\n"), "{said}");
}
