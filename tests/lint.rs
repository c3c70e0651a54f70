//! `.ci/lint` finds mistakes in new shell and Go files, and skips the exempt ones.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::process::Command;

const UNQUOTED: &str = "#!/bin/sh\nrm $1\n";
const GO_MOD: (&str, &str) = ("tool/go.mod", "module example.com/tool\n\ngo 1.19\n");

/// Lints a tree of these files, in which `old.sh` and `old.go` are exempt. Returns whether it passed, and its output.
fn lint(files: &[(&str, &str)]) -> (bool, String) {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in [(".ci/lint-exempt", "old.sh\nold.go\n")]
        .iter()
        .chain(files)
    {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let mut lint = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.ci/lint"));
    let output = lint.arg(root.path()).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), text)
}

#[test]
fn clean_and_exempt_files_pass() {
    let (passed, output) = lint(&[
        ("old.sh", UNQUOTED),
        ("old.go", "package   main"),
        ("target/generated.sh", UNQUOTED),
        ("script", "#!/usr/bin/python3\nprint($1)\n"),
        ("fragment.sh", "rm -- \"$1\"\n"),
    ]);
    assert!(passed && output.contains("checked 1 "), "{output}");
}

#[test]
fn new_shell_files_are_checked_whatever_their_name() {
    for file in [
        ("new.sh", "rm $1\n"),
        ("moved/old.sh", UNQUOTED),
        ("bin/no suffix", UNQUOTED),
        ("by-env", "#!/usr/bin/env bash\nrm $1\n"),
    ] {
        let (passed, output) = lint(&[file]);
        assert!(!passed && output.contains("SC2086"), "{file:?}: {output}");
    }
}

#[test]
fn new_go_files_must_be_formatted() {
    let (passed, output) = lint(&[GO_MOD, ("tool/main.go", "package main\nfunc main(){}\n")]);
    assert!(!passed && output.contains("not formatted"), "{output}");
}

#[test]
fn new_go_files_are_vetted_with_and_without_a_module() {
    let source = "package main\n\nfunc main() {\n\tx := 1\n\tx = x\n}\n";
    let main = ("tool/main.go", source);
    for files in [&[main, GO_MOD][..], &[main]] {
        let (passed, output) = lint(files);
        assert!(!passed && output.contains("self-assignment"), "{output}");
    }
}
