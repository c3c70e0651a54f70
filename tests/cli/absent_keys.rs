//! What a file without `install`, `tuning` or `podFailover` means for a new cluster, and for an existing one.

use std::fs;

use regent_testing::{assert_contains, assert_lacks};

use crate::stored_cluster::{ADOPTED, CONTAINER_NODES, HOST_NODES, LAB, StoredCluster};
use crate::{code, stderr, stdout};

const NEW_LAB: &str = "apiVersion: regent/v1\nname: new\n";

const NEW_SERVERS: &str = "apiVersion: regent/v1\nname: new\ncontrolPlane: {machines: [198.18.0.21]}\nworkers: {count: 0}\n\
    network: {cidr: 198.18.0.0/24}\nloadBalancer: {on: controlPlane, address: 198.18.0.10}\n";

/// What a command prints for this file.
fn printed(cluster: &StoredCluster, text: &str, line: &str) -> String {
    cluster.put("a/cluster.yaml", text);
    let output = cluster.run("a", line);
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    stdout(&output).to_owned()
}

/// The tuning that a plan shows for this file.
fn tuning(cluster: &StoredCluster, text: &str, line: &str) -> String {
    let plan = printed(cluster, text, line);
    let row = plan.lines().find_map(|row| row.strip_prefix("tuning"));
    row.unwrap().trim().to_owned()
}

#[test]
fn a_new_cluster_has_the_fastest_tuning_only_in_a_lab() {
    let cluster = StoredCluster::new(LAB);
    assert_eq!(tuning(&cluster, NEW_LAB, "plan"), "fastest");
    assert_eq!(tuning(&cluster, NEW_SERVERS, "plan"), "fast");
    assert_eq!(tuning(&cluster, NEW_SERVERS, "--twin plan"), "fast");
}

#[test]
fn a_new_lab_of_slowed_machines_keeps_etcds_own_timers() {
    let slowed = format!("{NEW_LAB}hypervisor: {{driver: qemu, slowdown: 20}}\n");
    assert_eq!(tuning(&StoredCluster::new(LAB), &slowed, "plan"), "fast");
}

#[test]
fn an_existing_cluster_and_its_twin_keep_their_tuning_until_the_file_names_another() {
    let lab = StoredCluster::new(LAB);
    assert_eq!(tuning(&lab, &lab.text, "plan"), "fast");
    assert_eq!(tuning(&lab, &lab.text, "--twin plan"), "fast");
    let retuned = format!("{}loadBalancer: {{tuning: fastest}}\n", lab.text);
    assert_eq!(tuning(&lab, &retuned, "plan"), "fastest");
    let adopted = StoredCluster::new(ADOPTED);
    let shortened = adopted
        .text
        .replace("loadBalancer:\n  tuning: kubeadm-docs\n", "");
    assert_lacks(&shortened, "\n  tuning:");
    assert_eq!(tuning(&adopted, &shortened, "plan"), "kubeadm-docs");
}

#[test]
fn a_new_cluster_has_host_nodes_and_an_existing_one_keeps_its_containers() {
    let cluster = StoredCluster::new(CONTAINER_NODES);
    assert_contains(&printed(&cluster, NEW_SERVERS, "plan"), "host nodes");
    assert_lacks(&printed(&cluster, &cluster.text, "plan"), "host nodes");
    let grown = cluster.text.replace("count: 0", "machines: [198.18.0.23]");
    let plan = printed(&cluster, &grown, "plan");
    assert_contains(&plan, "host nodes and system containers");
}

#[test]
fn a_file_that_asks_for_a_new_container_node_is_refused_before_any_server_is_touched() {
    let cluster = StoredCluster::new(CONTAINER_NODES);
    printed(
        &cluster,
        &format!("{}install: container\n", cluster.text),
        "plan",
    );
    cluster.put(
        "b/cluster.yaml",
        &format!("{NEW_SERVERS}install: container\n"),
    );
    for line in ["plan", "up"] {
        let output = cluster.run("b", line);
        assert_eq!(code(&output), 2, "{}", stderr(&output));
        assert_contains(stderr(&output), "`install: container` for 198.18.0.21");
        assert_contains(stderr(&output), "remove `install: container`");
    }
    assert!(cluster.is_untouched());
}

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

#[test]
fn a_new_lab_has_two_load_balancers_and_an_existing_one_keeps_its_own() {
    let lab = StoredCluster::new(LAB);
    let has_second = |text: &str| printed(&lab, text, "plan").contains("lb2");
    assert!(has_second(NEW_LAB));
    assert!(!has_second(&format!(
        "{NEW_LAB}controlPlane: {{count: 1}}\n"
    )));
    let grown = lab
        .text
        .replacen("controlPlane: {count: 1", "controlPlane: {count: 3", 1);
    assert_contains(&printed(&lab, &grown, "plan"), "m3");
    assert!(!has_second(&grown));
    assert!(has_second(&format!("{grown}loadBalancer: {{count: 2}}\n")));
}
