//! A file acts only on the cluster that it describes, although another cluster may have its name.

use std::fs;

use regent_testing::assert_contains;

use crate::stored_cluster::{HOST_NODES, LAB, StoredCluster};
use crate::{code, stderr};

/// Checks that no command uses the file in `b` for the cluster.
#[track_caller]
fn every_command_refuses(cluster: &StoredCluster) {
    for line in [
        "down --i-know-this-is NAME",
        "up --dry-run",
        "up",
        "plan",
        "status",
        "verify --i-know-this-is NAME",
        "node pause m1 --i-know-this-is NAME",
        "replace m1",
        "restore",
        "rollback",
        "rotate ca",
        "etcd defrag",
        "backup",
        "stop",
        "start",
        "snapshot save one",
        "kubeconfig",
        "kubectl get nodes",
        "exec -- true",
        "ssh m1",
        "logs m1",
    ] {
        let output = cluster.run("b", &line.replace("NAME", &cluster.name));
        assert_eq!(code(&output), 2, "{line}: {}", stderr(&output));
        assert_contains(stderr(&output), "does not describe");
        assert!(cluster.is_untouched(), "{line}");
    }
}

fn written_name(cluster: &StoredCluster, directory: &str) -> String {
    let text = fs::read_to_string(cluster.path(directory).join("cluster.yaml")).unwrap();
    let name = text.lines().find_map(|line| line.strip_prefix("name: "));
    name.unwrap().to_owned()
}

#[test]
fn init_picks_a_free_name() {
    let cluster = StoredCluster::new(LAB);
    cluster.put(
        "kind.yaml",
        "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\nname: released\n",
    );
    assert_eq!(code(&cluster.run("b", "init --from ../kind.yaml")), 0);
    assert_eq!(written_name(&cluster, "b"), "released-2");

    let mut names = Vec::new();
    for directory in ["c", "d", "e"] {
        assert_eq!(code(&cluster.run(directory, "init")), 0);
        let name = written_name(&cluster, directory);
        assert!(!names.contains(&name), "{name}");
        fs::create_dir(cluster.path("state/labs").join(&name)).unwrap();
        names.push(name);
    }
}

/// Both users ran `init` before either lab existed.
#[test]
fn a_file_from_another_init_does_not_act_on_the_lab() {
    let cluster = StoredCluster::new(LAB);
    cluster.run("b", "init");
    let text = fs::read_to_string(cluster.path("b/cluster.yaml")).unwrap();
    let name = format!("\nname: {}\n", written_name(&cluster, "b"));
    let text = text.replace(&name, "\nname: released\n");
    cluster.put("b/cluster.yaml", &text);
    every_command_refuses(&cluster);

    // The refusal names the line with which a file does describe the lab.
    let refusal = cluster.run("b", "down");
    let id = stderr(&refusal)
        .split('`')
        .find(|it| it.starts_with("id: "));
    cluster.put(
        "b/cluster.yaml",
        &format!("{}{}\n", cluster.text, id.unwrap()),
    );
    assert_eq!(code(&cluster.run("b", "down")), 0);
    assert!(!cluster.exists());
}

#[test]
fn a_file_with_other_servers_does_not_act_on_the_cluster() {
    let cluster = StoredCluster::new(HOST_NODES);
    let other_servers = cluster.text.replace("198.18.0.21", "198.18.0.31");
    let lab = format!("apiVersion: regent/v1\nname: {}\n", cluster.name);
    for text in [other_servers, lab] {
        cluster.put("b/cluster.yaml", &text);
        every_command_refuses(&cluster);
    }
}

#[test]
fn a_file_for_servers_does_not_act_on_a_lab() {
    let cluster = StoredCluster::new(LAB);
    let text = StoredCluster::new(HOST_NODES).text;
    cluster.put("b/cluster.yaml", &text.replace("released-host", "released"));
    every_command_refuses(&cluster);
}
