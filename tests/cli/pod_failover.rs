//! What a file without `podFailover` means for a new cluster, and for an existing one.

use std::fs;

use regent_testing::{assert_contains, assert_lacks};

use crate::stored_cluster::{CONTAINER_NODES, HOST_NODES, LAB, StoredCluster};
use crate::{code, stderr, stdout};

/// Whether the plan of this file has regent's short timers for pods.
fn evicts_quickly(cluster: &StoredCluster, text: &str) -> bool {
    cluster.put("a/cluster.yaml", text);
    let plan = cluster.run("a", "plan --out out");
    assert_eq!(code(&plan), 0, "{}", stderr(&plan));
    let nodes = fs::read_dir(cluster.path("a/out/nodes")).unwrap();
    let mut files = nodes.map(|node| node.unwrap().path().join("kubeadm-init.yaml"));
    let configuration = files.find_map(|path| fs::read_to_string(path).ok());
    configuration.unwrap().contains("toleration-seconds")
}

#[test]
fn a_new_cluster_evicts_quickly_only_in_a_lab_whatever_its_tuning() {
    let cluster = StoredCluster::new(LAB);
    for tuning in ["kubeadm-docs", "fast", "fastest"] {
        let begin = "apiVersion: regent/v1\nname: new";
        let lab = format!("{begin}\nloadBalancer: {{tuning: {tuning}}}\n");
        let servers = format!(
            "{begin}\ncontrolPlane: {{machines: [198.18.0.21]}}\nworkers: {{count: 0}}\nnetwork: {{cidr: 198.18.0.0/24}}\n\
             loadBalancer: {{tuning: {tuning}, on: controlPlane, address: 198.18.0.10}}\n"
        );
        assert!(!evicts_quickly(&cluster, &servers), "{tuning}");
        assert!(evicts_quickly(&cluster, &(servers + "podFailover: fast\n")));
        assert!(evicts_quickly(&cluster, &lab), "{tuning}");
        assert!(!evicts_quickly(&cluster, &(lab + "podFailover: stock\n")));
    }
}

#[test]
fn an_existing_cluster_keeps_its_timers_for_pods() {
    for fixture in [HOST_NODES, CONTAINER_NODES] {
        let cluster = StoredCluster::new(fixture);
        let text = &cluster.text;
        assert!(evicts_quickly(&cluster, text));
        // Neither the timers nor the budgets that follow from them differ from the record.
        let output = cluster.run("a", "node pause m1");
        assert_contains(stderr(&output), "--i-know-this-is");
        assert_lacks(stderr(&output), "podFailover");
        assert_lacks(stderr(&output), "budgets");
        let retuned = text.replace("loadBalancer:\n", "loadBalancer:\n  tuning: kubeadm-docs\n");
        assert!(evicts_quickly(&cluster, &retuned));
        assert!(!evicts_quickly(
            &cluster,
            &format!("{text}podFailover: stock\n")
        ));
    }
}

/// A record without `podFailover` has the timers of its tuning.
#[test]
fn an_existing_lab_with_kubeadms_tuning_keeps_the_stock_timers() {
    let cluster = StoredCluster::new(LAB);
    let path = "state/labs/released/lab.json";
    let record = fs::read_to_string(cluster.path(path)).unwrap();
    cluster.put(
        path,
        &record.replace(r#""tuning":"fast""#, r#""tuning":"kubeadm-docs""#),
    );
    assert!(!evicts_quickly(&cluster, &cluster.text));
    assert_contains(stdout(&cluster.run("a", "plan")), "stock");
}
