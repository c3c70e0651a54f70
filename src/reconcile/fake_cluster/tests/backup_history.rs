//! The older backups outlive the nodes that made them.

use std::fs;

use regent_model::plan::Plan;

use super::on_threads;
use crate::Outcome;
use crate::fake_cluster::bench::Bench;
use crate::fake_cluster::power::wipe;
use crate::fixture::assert_fails;

const DIRECTORY: &str = "var/lib/regent/backups";

/// Three days' backups, the first from before a CA rotation.
const HISTORY: [&str; 3] = [
    "bench-00000000-20260101T000000Z.age",
    "bench-3f2a9c1b-20260102T000000Z.age",
    "bench-3f2a9c1b-20260103T000000Z.age",
];

/// The nodes' files stay without the timer, because these nodes cannot install age.
fn with_backups(bench: &Bench) -> Plan {
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    let with_timer = bench.planned(|spec| spec.backup.recipient = recipient.parse().ok());
    Plan {
        backup: with_timer.backup,
        ..bench.truth.plan.clone()
    }
}

/// Three control-plane nodes, of which only m1 has backups. Each contains its own name.
async fn with_history_on_m1() -> Bench {
    let bench = Bench::new(3, 0);
    bench.found(&with_backups(&bench)).await;
    for name in HISTORY {
        bench.write("m1", &format!("{DIRECTORY}/{name}"), name);
    }
    bench
}

#[track_caller]
fn assert_history_is_on(bench: &Bench, nodes: &[&str]) {
    for node in nodes {
        for name in HISTORY {
            let content = fs::read_to_string(bench.disk(node).join(DIRECTORY).join(name));
            assert_eq!(content.ok().as_deref(), Some(name), "on {node}");
        }
    }
}

#[test]
fn the_backups_outlive_the_replacement_of_their_node() {
    on_threads(async || {
        let bench = with_history_on_m1().await;
        bench.replace("m1").await.unwrap();
        assert_history_is_on(&bench, &["m1", "m2", "m3"]);
    });
}

#[test]
fn up_leaves_no_node_with_the_only_copy_of_the_backups() {
    on_threads(async || {
        let bench = with_history_on_m1().await;
        assert_eq!(
            bench.up_to(&with_backups(&bench)).await.unwrap(),
            Outcome::Unchanged
        );
        bench.cut("m1").await;
        wipe(&bench.disk("m1"));
        bench.up_to(&with_backups(&bench)).await.unwrap();
        assert_history_is_on(&bench, &["m1", "m2", "m3"]);
    });
}

#[test]
fn a_node_stays_if_no_other_can_take_its_backups() {
    on_threads(async || {
        let bench = with_history_on_m1().await;
        let members = bench.member_ids();
        for node in ["m2", "m3"] {
            bench.write(node, "var/lib/regent/full", "");
        }
        assert_fails(bench.replace("m1").await, &["its backups", "MiB free"]);
        assert_eq!(bench.member_ids(), members);
        assert_history_is_on(&bench, &["m1"]);
    });
}
