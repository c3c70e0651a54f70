//! `./setup`, with stand-ins for the programs that would change this machine.

use std::fs;
use std::process::Command;

use regent_testing::write_scripts;

#[test]
fn a_dead_apt_source_leaves_the_decision_to_the_installation() {
    let home = tempfile::tempdir().unwrap();
    // `setup` looks here first.
    let programs = home.path().join(".cargo/bin");
    fs::create_dir_all(&programs).unwrap();
    let stand_ins = [
        ("id", "echo 0"),
        ("grep", "true"),
        ("dpkg", "true"),
        ("dpkg-query", "false"),
        ("apt-get", "[ $2 = update ] && exit 100; exit 42"),
    ];
    write_scripts(
        &stand_ins.map(|(name, text)| (programs.join(name), format!("#!/bin/sh\n{text}\n"))),
    );
    let mut setup = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/setup"));
    let output = setup.env("HOME", home.path()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains("warning: apt could not update"), "{stdout}");
    assert_eq!(output.status.code(), Some(42));
}
