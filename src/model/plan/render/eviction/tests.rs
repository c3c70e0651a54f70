//! The script's decisions, with stand-ins for ping and curl.

use std::process::Command;

use serde_json::json;

use super::SCRIPT;

const MANIFEST: &str = "    - --advertise-address=10.0.0.1
    - --etcd-prefix=/other/
    - --etcd-servers=https://10.0.1.1:2379,https://10.0.1.2:2379
    - --secure-port=6443
";

/// Runs one attempt to evict 10.0.0.2, and returns the changes that it makes. Only etcd's second member can answer.
fn evict(ping_status: u8, has_quorum: bool, endpoints: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("manifest"), MANIFEST).unwrap();
    let endpoints = endpoints
        .split(' ')
        .map(|address| json!({"addresses": [address]}));
    let slice =
        json!({"metadata": {"resourceVersion": "41"}, "endpoints": Vec::from_iter(endpoints)});
    let stand_ins = include_str!("fake-programs.sh");
    let script = format!("{stand_ins}{SCRIPT}\n: >changes\nevict 10.0.0.2 >/dev/null\ncat changes");
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &script, "sh", "manifest", "/dev/null"])
        .env("PING_STATUS", ping_status.to_string())
        .env("HAS_QUORUM", has_quorum.to_string())
        .env("ENDPOINT_SLICE", format!("{slice:#}"))
        .env("RUNTIME_DIRECTORY", ".");
    let output = shell.current_dir(&directory).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    String::from_utf8(output.stdout).unwrap()
}

const ALL: &str = "10.0.0.1 10.0.0.20 10.0.0.2";
const DELETE: &str = "delete /other/masterleases/10.0.0.2\n";

#[test]
fn a_silent_peer_loses_its_lease_and_its_endpoint() {
    assert_eq!(
        evict(1, true, ALL),
        format!("{DELETE}patch 41 /endpoints/2\n")
    );
    assert_eq!(evict(1, true, "10.0.0.1 10.0.0.20"), DELETE);
}

#[test]
fn a_peer_stays_if_it_answers_or_ping_does_not_work() {
    for ping_status in [0, 2, 127] {
        assert_eq!(evict(ping_status, true, ALL), "");
    }
}

#[test]
fn a_node_without_a_quorum_evicts_no_peer() {
    assert_eq!(evict(1, false, ALL), "");
}

#[test]
fn a_node_that_was_evicted_itself_leaves_the_endpoints_alone() {
    assert_eq!(evict(1, true, "10.0.0.10 10.0.0.2"), DELETE);
}
