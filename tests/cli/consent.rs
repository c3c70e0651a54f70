//! On servers, a command that deletes the cluster or injects a fault needs the cluster's name.

use regent_infra::fault::Fault;
use regent_testing::assert_contains;

use crate::stored_cluster::{ADOPTED, CONTAINER_NODES, HOST_NODES, LAB, StoredCluster};
use crate::{code, stderr, stdout};

#[track_caller]
fn needs_the_name(cluster: &StoredCluster, line: &str) {
    let output = cluster.run("a", line);
    assert_eq!(code(&output), 2, "{line}: {}", stderr(&output));
    let flag = format!("--i-know-this-is {}", cluster.name);
    assert_contains(stderr(&output), &flag);
    assert!(cluster.is_untouched(), "{line}");
}

#[test]
fn down_on_servers_needs_the_name() {
    for fixture in [HOST_NODES, CONTAINER_NODES] {
        let cluster = StoredCluster::new(fixture);
        let name = &cluster.name;
        needs_the_name(&cluster, "down");
        needs_the_name(&cluster, "--json down");
        needs_the_name(&cluster, "down --lost m1");
        needs_the_name(&cluster, &format!("down --name {name}"));
        assert_eq!(code(&cluster.run("a", "down --i-know-this-is other")), 2);
        assert!(cluster.is_untouched());
        cluster.run("a", &format!("down --i-know-this-is {name}"));
        assert!(cluster.was_contacted());
    }
}

#[test]
fn every_fault_on_servers_needs_the_name() {
    let cluster = StoredCluster::new(HOST_NODES);
    for fault in Fault::ALL {
        needs_the_name(&cluster, &format!("node {} m1", fault.name()));
    }
    needs_the_name(&cluster, "node link-down m1 --i-know-this-is other");
    needs_the_name(&cluster, "verify");
    needs_the_name(&StoredCluster::new(ADOPTED), "node link-down server1");
}

#[test]
fn the_name_can_be_typed_at_a_terminal() {
    let cluster = StoredCluster::new(HOST_NODES);
    for line in ["down", "node link-down m1", "verify"] {
        for keys in ["yes\n", "\n", "\x04"] {
            let output = cluster.run_at_terminal(line, keys);
            assert_eq!(code(&output), 2, "{line}: {}", stdout(&output));
            assert_contains(stdout(&output), "Type the cluster's name");
            assert!(cluster.is_untouched(), "{line}");
        }
    }
    cluster.run_at_terminal("down", &format!("{}\n", cluster.name));
    assert!(cluster.was_contacted());
}

#[test]
fn down_asks_nothing_for_a_lab_or_for_a_cluster_that_it_only_forgets() {
    for fixture in [LAB, ADOPTED] {
        let cluster = StoredCluster::new(fixture);
        let output = cluster.run("a", "down");
        assert_eq!(code(&output), 0, "{}", stderr(&output));
        assert!(!cluster.exists());
    }
}

#[test]
fn naming_a_cluster_does_not_override_its_files_refusal() {
    for (fixture, line) in [
        (HOST_NODES, "down --name NAME --i-know-this-is NAME"),
        (LAB, "down --name NAME"),
        (LAB, "stop NAME"),
        (LAB, "start NAME"),
    ] {
        let cluster = StoredCluster::new(fixture);
        let refusing = format!("{}changes: refused\n", cluster.text);
        cluster.put("a/cluster.yaml", &refusing);
        let output = cluster.run("a", &line.replace("NAME", &cluster.name));
        assert_contains(stderr(&output), "`changes: refused`");
        assert!(cluster.is_untouched(), "{line}");
    }
}
