//! Released `--json` keys and exit codes, as far as they need no cluster. The journey `released` checks the others.

use std::fs;
use std::process::Output;
use std::time::Duration;

use assert_cmd::Command;
use regent_model::event::Event;
use regent_reconcile::{Preview, ReconcileProgress};
use serde_json::{Value, json};

use crate::json_keys::{check, lost};
use crate::{RELEASES, Scratch, fixture, plan, text};

/// Runs regent in a directory, with an empty environment.
pub(crate) fn regent(scratch: &Scratch, args: &[&str]) -> Output {
    let mut regent = Command::cargo_bin("regent").unwrap();
    regent
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .env("REGENT_SOURCE", "build")
        .env("REGENT_STATE", scratch.path().join("state"))
        .env("REGENT_STORE", scratch.path().join("store"));
    regent
        .current_dir(scratch.path())
        .args(args)
        .output()
        .unwrap()
}

fn keeps_keys(scratch: &Scratch, name: &str, args: &[&str], code: i32) {
    let output = regent(scratch, &[&["--json"], args].concat());
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let stream = if code < 2 {
        output.stdout
    } else {
        output.stderr
    };
    check(name, &String::from_utf8(stream).unwrap()).unwrap();
}

#[test]
fn added_keys_pass_and_removed_or_retyped_keys_fail() {
    let released = json!({"a": 1, "list": [{"b": "x"}, {"c": null}]});
    let added = json!({"a": 2, "new": 1, "list": [{"b": "y", "c": 1, "d": 2}]});
    assert!(lost(&released, &added).is_empty());
    let broken = json!({"a": "1", "list": [{"b": "x"}]});
    assert_eq!(
        Vec::from_iter(lost(&released, &broken)),
        [".a", ".list[].c"]
    );
}

#[test]
fn commands_on_files_keep_their_keys() {
    let scratch = Scratch::new();
    keeps_keys(&scratch, "init", &["init"], 0);
    let file = scratch.path().join("cluster.yaml");
    fs::copy(fixture("init.yaml"), &file).unwrap();
    keeps_keys(&scratch, "plan", &["plan"], 0);
    keeps_keys(&scratch, "plan-out", &["plan", "--out", "plan"], 0);
    keeps_keys(&scratch, "store-gc", &["store", "gc"], 0);
    fs::write(&file, "name: [").unwrap();
    keeps_keys(&scratch, "error", &["plan"], 2);
}

#[test]
fn commands_on_released_evidence_keep_their_keys() {
    RELEASES
        .into_iter()
        .for_each(commands_on_evidence_keep_their_keys);
}

/// A result's keys depend on what the run recorded, so each release's evidence is compared with its own results.
fn commands_on_evidence_keep_their_keys(release: &str) {
    let scratch = Scratch::new();
    let run = scratch.evidence(release);
    let run = run.as_str();
    for (name, args) in [
        ("verify", &["--json", "verify", "--judge", run][..]),
        ("report-compare", &["--json", "report", "compare", run, run]),
    ] {
        let output = regent(&scratch, args);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let printed = String::from_utf8(output.stdout).unwrap();
        let current = printed.lines().last().unwrap().parse().unwrap();
        let released = text(&format!("{release}json/{name}.json")).parse().unwrap();
        let lost = lost(&released, &current);
        assert!(lost.is_empty(), "{release}{name}: {lost:?}");
    }
}

#[test]
fn a_released_snapshot_is_listed() {
    let scratch = Scratch::new();
    scratch.lab("state/snapshots/released/before", "lab");
    let file = fixture("lab/cluster.yaml");
    let listed = regent(
        &scratch,
        &["--json", "-f", file.as_str(), "snapshot", "list"],
    );
    let listed = String::from_utf8(listed.stdout).unwrap();
    check("snapshot-list", &listed).unwrap();
    let listed: Value = listed.parse().unwrap();
    assert_eq!(
        (&listed[0]["name"], &listed[0]["nodes"]),
        (&json!("before"), &json!(3))
    );
}

#[test]
fn a_dry_run_keeps_its_keys_and_step_names() {
    let preview = Preview::of_first(&plan("lab/cluster.yaml"), ReconcileProgress::default());
    let current = serde_json::to_value(preview).unwrap();
    check("up-dry-run", &current.to_string()).unwrap();
    check("adopt", &current.to_string()).unwrap();
    let steps = |preview: &Value| -> Vec<Value> {
        let rounds = preview["rounds"].as_array().unwrap().iter();
        let actions = rounds.flat_map(|round| round.as_array().unwrap());
        actions.map(|action| action["action"].clone()).collect()
    };
    for step in steps(&text("json/up-dry-run.json").parse().unwrap()) {
        assert!(
            step.is_string() && steps(&current).contains(&step),
            "{step}"
        );
    }
}

#[test]
fn events_keep_their_names_and_keys() {
    let word = || "x".to_owned();
    let node = || Some("m1".parse().unwrap());
    let elapsed = Duration::from_secs(1);
    #[rustfmt::skip]
    let events = [
        (Event::BuildStarted { derivation: word() }, json!({"event": "buildStarted", "derivation": "x"})),
        (Event::BuildFinished { derivation: word(), elapsed }, json!({"event": "buildFinished", "derivation": "x", "seconds": 1})),
        (Event::Progress { what: word(), done: 1, total: 2 }, json!({"event": "progress", "what": "x", "done": 1, "total": 2})),
        (Event::StepStarted { step: word(), node: node() }, json!({"event": "stepStarted", "step": "x", "node": "m1"})),
        (Event::StepFinished { step: word(), node: node(), elapsed }, json!({"event": "stepFinished", "step": "x", "node": "m1", "seconds": 1})),
        (Event::StepUnchanged { step: word(), node: node() }, json!({"event": "stepUnchanged", "step": "x", "node": "m1"})),
        (Event::Domain { node: node().unwrap(), change: word() }, json!({"event": "domain", "node": "m1", "change": "x"})),
        (Event::Observed { subject: word(), what: word() }, json!({"event": "observed", "subject": "x", "what": "x"})),
        (Event::Note { text: word() }, json!({"event": "note", "text": "x"})),
        (Event::Warning { text: word() }, json!({"event": "warning", "text": "x"})),
    ];
    for (event, released) in events {
        let current = serde_json::to_value(event).unwrap();
        assert_eq!(current["event"], released["event"]);
        assert!(lost(&released, &current).is_empty(), "{current}");
    }
}
