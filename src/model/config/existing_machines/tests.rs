use super::*;
use crate::config::Diagnostics;
use crate::testing::{load_file, load_keys, plan_of};

#[test]
fn a_machine_is_an_address_and_perhaps_a_user_and_a_port() {
    for text in ["192.0.2.11", "root@192.0.2.11", "ad.min-1@192.0.2.11:2222"] {
        assert_eq!(text.parse::<MachineAddress>().unwrap().to_string(), text);
    }
    for text in [
        "",
        "server1",
        "@192.0.2.11",
        "root:x@192.0.2.11",
        "192.0.2.11:0",
        "-o@192.0.2.1",
    ] {
        text.parse::<MachineAddress>().unwrap_err();
    }
}

/// Checks the messages alone, without the quoted lines and the hints.
#[track_caller]
fn assert_reports(errors: &Diagnostics, message: &str) {
    let found = errors.iter().any(|it| it.to_string().contains(message));
    assert!(found, "{message} in {errors}");
}

const WHOLE: &str = "apiVersion: regent/v1\nname: demo\nnetwork: {cidr: 192.0.2.0/24}\n\
     controlPlane: {machines: [192.0.2.11, 192.0.2.12, 192.0.2.13]}\nworkers: {machines: [192.0.2.21]}\n\
     loadBalancer: {on: controlPlane, address: 192.0.2.10}\n";

#[test]
fn machine_settings_override_the_ssh_section() {
    let own = "labels: {disk: ssd, zone: a}, machines: [u@192.0.2.22:2, {address: 192.0.2.21, host: w, key: own, jump: none, labels: {zone: b}}]";
    let text = WHOLE.replace("machines: [192.0.2.21]", own)
        + "ssh: {user: admin, port: 2222, key: all, jump: gate}\n";
    let loaded = load_file(&text).unwrap();
    let plan = plan_of(&loaded.spec);
    let workers = plan.nodes[3..].iter();
    let workers: Vec<_> = workers.map(|node| (&node.machine, &node.labels)).collect();
    let wanted = json!([
        [{"address": "192.0.2.22", "user": "u", "port": 2, "key": "all", "jump": "gate"}, {"disk": "ssd", "zone": "a"}],
        [{"address": "192.0.2.21", "host": "w", "user": "admin", "port": 2222, "key": "own", "jump": "none"}, {"disk": "ssd", "zone": "b"}],
    ]);
    assert_eq!(json!(workers), wanted);
    // The form that `lab.json` stores.
    assert_eq!(serde_json::from_value(json!(plan)).ok(), Some(plan));
}

#[test]
fn adopted_nodes_mix_with_regent_nodes() {
    let text = WHOLE.replace(
        "controlPlane: {machines: [192.0.2.11, ",
        "controlPlane: {adopted: {server1: root@192.0.2.11}, machines: [",
    );
    let loaded = load_file(&text).unwrap();
    let plan = plan_of(&loaded.spec);
    let nodes = plan.control_plane().map(|node| {
        let own = (node.adopted, node.balances(), node.has_proxy());
        (node.name.as_str(), node.address.octets()[3], own)
    });
    let wanted = [
        ("server1", 11, (true, false, true)),
        ("m1", 12, (false, true, true)),
        ("m2", 13, (false, true, true)),
    ];
    assert_eq!(nodes.collect::<Vec<_>>(), wanted);
}

#[test]
fn joining_refused_rejects_new_nodes() {
    let found = "apiVersion: regent/v1\nname: demo\njoining: refused\nnetwork: {cidr: 192.0.2.0/24}\n\
         controlPlane: {adopted: {server1: 192.0.2.11}}\nworkers: {count: 0}\nloadBalancer: {external: 192.0.2.9}\n";
    let read = |text: &str| load_file(text).map(drop);
    read(found).unwrap();
    for (from, to) in [
        ("{count: 0}", "{machines: [192.0.2.21]}"),
        ("{adopted", "{machines: [192.0.2.12, 192.0.2.13], adopted"),
    ] {
        let more = found.replace(from, to);
        let refused = read(&more).unwrap_err().to_string();
        assert!(refused.contains("joining is refused"), "{refused}");
        read(&more.replace("joining: refused\n", "")).unwrap();
    }
}

#[test]
fn there_are_as_many_nodes_as_machines() {
    let loaded = load_file(WHOLE).unwrap();
    assert_eq!(loaded.spec.control_plane.count, 3);
    assert_eq!(loaded.spec.workers.count, 1);
    assert_eq!(loaded.spec.connect(), Connect::Machines);
    assert_eq!(loaded.warnings.iter().count(), 0);
}

#[test]
fn external_load_balancer_is_the_endpoint_in_any_network() {
    let text = WHOLE.replace(
        "{on: controlPlane, address: 192.0.2.10}",
        "{external: 198.51.100.7}",
    );
    let spec = load_file(&text).unwrap().spec;
    let plan = plan_of(&spec);
    assert!(plan.external_balancer());
    assert_eq!(plan.control_plane_endpoint().unwrap(), "198.51.100.7:6443");
    assert_eq!(plan.nodes.len(), 4);
}

/// `regent adopt` writes this for a cluster whose endpoint is one node's address.
#[test]
fn several_adopted_nodes_may_use_one_node_as_endpoint() {
    const NODES: &str = "adopted: {server1: 192.0.2.11, server2: 192.0.2.12}";
    let read = |control_plane: &str, balancer: &str| {
        let text = format!(
            "apiVersion: regent/v1\nname: demo\nnetwork: {{cidr: 192.0.2.0/24, cni: none}}\nworkers: {{count: 0}}\n\
             controlPlane: {{{NODES}{control_plane}}}\nloadBalancer: {{tuning: kubeadm-docs{balancer}}}\n"
        );
        load_file(&text)
    };
    for own in ["192.0.2.11", "192.0.2.12"] {
        let spec = read(", endpoint: none", &format!(", address: {own}"))
            .unwrap()
            .spec;
        let plan = plan_of(&spec);
        assert_eq!(plan.endpoint().to_string(), format!("{own}:6443"));
        assert!(!plan.external_balancer());
    }
    for (control_plane, balancer, message) in [
        (
            ", endpoint: none",
            "",
            "must be the address of the control-plane node",
        ),
        (
            ", endpoint: none",
            ", address: 192.0.2.9",
            "must be the address of the control-plane node",
        ),
        (
            ", machines: [192.0.2.13], endpoint: none",
            ", address: 192.0.2.11",
            "need a load balancer as their endpoint",
        ),
        (
            "",
            ", external: 192.0.2.9, name: server1",
            "server1 points to one node",
        ),
        (
            "",
            ", external: 192.0.2.11",
            "192.0.2.11 is the address of a node",
        ),
    ] {
        assert_reports(&read(control_plane, balancer).unwrap_err(), message);
    }
}

#[test]
fn server_errors_are_reported_at_their_position() {
    for (from, to, message) in [
        ("192.0.2.21", "192.0.2.11", "192.0.2.11 is listed twice"),
        (
            "192.0.2.21",
            "192.0.3.21",
            "192.0.3.21 is not in network.cidr",
        ),
        (
            "192.0.2.10",
            "192.0.2.12",
            "192.0.2.12 is the address of a node",
        ),
        (
            "192.0.2.10",
            "192.0.4.10",
            "192.0.4.10 is not in network.cidr",
        ),
        (
            ", address: 192.0.2.10",
            "",
            "`loadBalancer.address` is missing",
        ),
        (
            "{on: controlPlane, ",
            "{",
            "loadBalancer has 1 node by default,",
        ),
        (
            "workers: {machines: [192.0.2.21]}\n",
            "",
            "workers has 2 nodes",
        ),
        (
            "{machines: [192.0.2.21]}",
            "{machines: [192.0.2.21], count: 2}",
            "workers has 2 nodes",
        ),
        (
            "{machines: [192.0.2.21]}",
            "{machines: [192.0.2.21], cpus: 4}",
            "workers.cpus: this key does not apply",
        ),
        (
            "network: {cidr: 192.0.2.0/24}\n",
            "",
            "`network.cidr` is missing",
        ),
        (
            "machines: [192.0.2.11, 192.0.2.12, 192.0.2.13]",
            "adopted: {server1: 192.0.2.11}",
            "all control-plane nodes are adopted",
        ),
        (
            "{on: controlPlane, address: 192.0.2.10}",
            "{external: 192.0.2.11}",
            "192.0.2.11 is the address of a node",
        ),
        (
            "192.0.2.10",
            "192.0.2.255",
            "192.0.2.255 is the network or broadcast address",
        ),
        (
            "{on: controlPlane, ",
            "{external: 192.0.2.9, ",
            "`loadBalancer.address` conflicts with",
        ),
        (
            "name: demo",
            "name: demo\nhypervisor: {driver: lxc}",
            "hypervisor.driver: this key does not apply",
        ),
        (
            "name: demo",
            "name: demo\netcd: {external: {count: 3}}",
            "dedicated etcd nodes are not supported",
        ),
    ] {
        let text = WHOLE.replace(from, to);
        assert_reports(&load_file(&text).unwrap_err(), message);
    }
    for alone in [
        "loadBalancer: {external: 192.0.2.10}",
        "loadBalancer: {address: 192.0.2.10}",
        "hypervisor: {connect: machines}",
    ] {
        let errors = load_keys(alone).unwrap_err();
        let first = errors.iter().next().unwrap().to_string();
        assert!(first.contains("the file lists no machines"), "{first}");
    }
}

#[test]
fn count_hint_suggests_only_valid_counts() {
    let control_plane = "controlPlane: {machines: [192.0.2.11, 192.0.2.12, 192.0.2.13]}\n";
    let workers = "workers: {machines: [192.0.2.21]}\n";
    for (without, advised) in [(control_plane, false), (workers, true)] {
        let text = WHOLE.replace(without, "");
        let message = load_file(&text).unwrap_err();
        let message = message.to_string();
        assert!(message.contains("lists 0 machines"), "{message}");
        assert_eq!(message.contains("write `count: 0`"), advised, "{message}");
    }
}
