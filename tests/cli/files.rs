//! Commands with a `cluster.yaml` that is new, invalid or missing.

use std::fs;

use assert_cmd::Command;

use crate::{code, regent, scratch, stderr, stdout};

#[test]
fn init_then_plan() {
    let scratch = scratch();
    let init = regent(scratch.path(), &["init"]);
    assert_eq!(code(&init), 0, "{}", stderr(&init));
    let plan = regent(scratch.path(), &["plan"]);
    assert_eq!(code(&plan), 0, "{}", stderr(&plan));
    for row in [
        "kubeadm init",
        "context       regent-demo",
        "default StorageClass",
    ] {
        assert!(stdout(&plan).contains(row), "{}", stdout(&plan));
    }
    assert_eq!(stderr(&plan), "");
}

#[test]
fn a_file_from_a_pipe_refuses_changes_too() {
    let scratch = scratch();
    for command in ["up", "down"] {
        let mut regent = Command::cargo_bin("regent").unwrap();
        regent
            .env("REGENT_SOURCE", "build")
            .env("REGENT_STATE", scratch.path())
            .args(["-f", "/dev/stdin", command]);
        let output = regent
            .write_stdin("apiVersion: regent/v1\nname: a\nchanges: refused\n")
            .output()
            .unwrap();
        assert_eq!(code(&output), 2, "{command}");
        assert!(stderr(&output).contains("`changes: refused`"), "{output:?}");
    }
}

#[test]
fn init_overwrites_only_with_force() {
    let scratch = scratch();
    let file = scratch.path().join("cluster.yaml");
    fs::write(&file, "mine").unwrap();
    let refused = regent(scratch.path(), &["init"]);
    assert_eq!(code(&refused), 2);
    assert!(stderr(&refused).contains("hint: `--force`"));
    assert_eq!(fs::read_to_string(&file).unwrap(), "mine");
    assert_eq!(code(&regent(scratch.path(), &["init", "--force"])), 0);
    assert_ne!(fs::read_to_string(&file).unwrap(), "mine");
}

#[test]
fn plan_writes_every_file() {
    let scratch = scratch();
    regent(scratch.path(), &["init"]);
    let plan = regent(scratch.path(), &["plan", "--out", "out", "--json"]);
    assert_eq!(code(&plan), 0, "{}", stderr(&plan));
    let text: serde_json::Value = serde_json::from_str(stdout(&plan)).unwrap();
    assert!(text["wrote"].as_u64().unwrap() > 10);
    assert!(scratch.path().join("out/steps.txt").exists());
    assert!(
        scratch
            .path()
            .join("out/nodes/m1/kubeadm-init.yaml")
            .exists()
    );
}

/// A diff of two plans must show that a node was removed.
#[test]
fn plan_removes_the_files_of_removed_nodes() {
    let scratch = scratch();
    let plan = |workers: u8, out: &str| {
        let file = format!("apiVersion: regent/v1\nname: demo\nworkers: {{count: {workers}}}\n");
        fs::write(scratch.path().join("cluster.yaml"), file).unwrap();
        let plan = regent(scratch.path(), &["plan", "--out", out]);
        assert_eq!(code(&plan), 0, "{}", stderr(&plan));
    };
    let there = |path: &str| scratch.path().join(path).exists();
    plan(2, "out");
    assert!(there("out/libvirt/w2.xml") && there("out/nodes/w2"));
    plan(1, "out");
    assert!(!there("out/libvirt/w2.xml") && !there("out/nodes/w2"));
    assert!(there("out/libvirt/w1.xml") && there("out/nodes/w1"));
    // The user's own files stay.
    fs::create_dir_all(scratch.path().join("own/nodes/mine")).unwrap();
    plan(1, "own");
    plan(1, "own");
    assert!(there("own/nodes/mine"));
}

#[test]
fn an_invalid_file_is_a_usage_error_with_every_diagnostic() {
    let scratch = scratch();
    let file = scratch.path().join("cluster.yaml");
    fs::write(&file, "apiVersion: regent/v1\nname: Demo\nmemry: 1\n").unwrap();
    for command in ["plan", "up", "down", "status", "verify", "kubeconfig"] {
        let output = regent(scratch.path(), &[command]);
        assert_eq!(code(&output), 2, "{command}");
        assert!(stderr(&output).contains("cluster.yaml:2:7"), "{command}");
        assert!(stderr(&output).contains("cluster.yaml:3:1"), "{command}");
    }
    assert!(
        !scratch.path().join("state").exists(),
        "nothing may be touched"
    );
}

#[test]
fn a_missing_file_suggests_init() {
    let scratch = scratch();
    let output = regent(scratch.path(), &["plan"]);
    assert_eq!(code(&output), 2);
    assert!(stderr(&output).contains("`regent init`"));
}

#[test]
fn a_missing_lab_suggests_up() {
    let scratch = scratch();
    let file = "apiVersion: regent/v1\nname: demo\n";
    fs::write(scratch.path().join("cluster.yaml"), file).unwrap();
    for args in [
        &["status"][..],
        &["exec", "--", "true"],
        &["kubectl", "get", "nodes"],
        &["ssh", "m1"],
        &["logs", "m1"],
        &["node", "power-cut", "m1"],
        &["verify"],
    ] {
        let output = regent(scratch.path(), args);
        assert_eq!(code(&output), 4, "{args:?}: {}", stderr(&output));
        assert!(
            stderr(&output).contains("no lab or cluster `demo` is running"),
            "{args:?}"
        );
        assert!(
            stderr(&output).contains("hint: run `regent up` to start it\n"),
            "{args:?}"
        );
    }
}

#[test]
fn completions_and_schema_need_no_file() {
    let scratch = scratch();
    for shell in ["bash", "zsh", "fish"] {
        let output = regent(scratch.path(), &["completions", shell]);
        assert_eq!(code(&output), 0);
        assert!(stdout(&output).contains("regent"));
    }
    let schema = regent(scratch.path(), &["schema"]);
    let schema: serde_json::Value = serde_json::from_str(stdout(&schema)).unwrap();
    assert!(schema["properties"]["controlPlane"].is_object());
}
