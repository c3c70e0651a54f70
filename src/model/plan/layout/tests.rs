use regent_testing::{assert_contains, assert_fails, assert_lacks};

use super::*;
use crate::plan::derive::{NoTwin, twin, twin_notes};
use crate::plan::render::kubeadm::configuration;
use crate::plan::{Reach, difference};
use crate::testing::{assert_refused, load_file, plan_of};

/// An adopted cluster on a home network, behind an external load balancer.
const ADOPTED: &str = "apiVersion: regent/v1
name: demo
controlPlane: {adopted: {server1: 192.168.1.11}}
workers: {adopted: {server2: 192.168.1.12}}
loadBalancer: {external: 192.168.1.9}
network: {cidr: 192.168.1.0/24, cni: none}
";

/// Returns the plan and the warnings of [`ADOPTED`] after some replacements, or the errors.
fn read(edits: &[(&str, &str)]) -> Result<(Plan, String), String> {
    let text = edits.iter().fold(ADOPTED.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "{from}");
        text.replace(from, to)
    });
    let loaded = load_file(&text).map_err(|it| it.to_string())?;
    let warnings = loaded.warnings.iter().map(|it| it.message.clone());
    let plan = plan_of(&loaded.spec);
    Ok((plan, warnings.collect()))
}

fn with_network(keys: &str) -> Result<(Plan, String), String> {
    read(&[("cni: none", &format!("cni: none, {keys}"))])
}

fn with_kubeadm(keys: &str) -> Result<(Plan, String), String> {
    read(&[("network:", &format!("kubeadm: {{{keys}}}\nnetwork:"))])
}

fn refused_changes(now: &Plan, wanted: &Plan) -> Vec<String> {
    let changes = difference(now, wanted).into_iter();
    let refused = changes.filter(|change| change.reach == Reach::Never);
    refused.map(|change| change.key).collect()
}

/// Checks that every node of a twin has its own address in the twin's network, and its own pod subnet outside it.
fn assert_routable(twin: &Plan) {
    let network = &twin.network;
    let addresses = twin.nodes.iter().map(|node| node.address);
    let addresses = BTreeSet::from_iter(addresses.chain([network.gateway, network.endpoint]));
    assert_eq!(addresses.len(), twin.nodes.len() + 2);
    assert!(addresses.iter().all(|it| network.cidr.contains(it)));
    for range in [network.pod_subnet, network.service_subnet] {
        assert!(!addresses.iter().any(|it| range.contains(it)), "{range}");
    }
    let nodes = twin.nodes.iter().filter(|node| node.joins());
    let subnets = Vec::from_iter(nodes.map(|node| node.pod_subnet.unwrap()));
    assert!(subnets.iter().all(|it| network.pod_subnet.contains(it)));
    assert_eq!(BTreeSet::from_iter(&subnets).len(), subnets.len());
}

const FAR: [(&str, &str); 2] = [
    (
        "11}}",
        "11}, machines: [{address: 10.1.0.11, name: far1}, {address: 10.2.0.11, name: far2}]}",
    ),
    ("name: demo", "name: demo\ninstall: host"),
];

#[test]
fn new_nodes_may_be_in_other_subnets() {
    let (now, _) = read(&[]).unwrap();
    let no_cidr = ("cidr: 192.168.1.0/24, ", "");
    for edits in [&FAR[..], &[FAR[0], FAR[1], no_cidr]] {
        let (wanted, warnings) = read(edits).unwrap();
        assert_eq!((wanted.control_plane().count(), &*warnings), (3, ""));
        assert_eq!(refused_changes(&now, &wanted), [""; 0]);

        // The migration can be rehearsed.
        let other = twin(&wanted).unwrap();
        assert_routable(&other);
        assert_eq!(refused_changes(&twin(&now).unwrap(), &other), [""; 0]);
        let notes = twin_notes(&wanted, &other).concat();
        assert!(notes.ends_with("there: far1, far2"), "{notes}");
    }
    let (moved, _) = read(&[no_cidr, ("1.9}", "1.8}")]).unwrap();
    assert_eq!(refused_changes(&now, &moved), ["the endpoint's address"]);
}

#[test]
fn only_the_virtual_ip_and_the_bridge_need_one_subnet() {
    let virtual_ip = ("external:", "on: controlPlane, address:");
    let near = ("11}}", "11}, machines: [192.168.1.21, 192.168.1.22]}");
    let far_worker = ("12}}", "12}, machines: [10.1.0.31]}");
    read(&[virtual_ip, near, far_worker]).unwrap();
    for (edits, reason) in [
        (&[virtual_ip, FAR[0], FAR[1]][..], "by ARP"),
        (&[far_worker, (", cni: none", "")], "`cni: bridge` routes"),
        (
            &[virtual_ip, near, ("cidr: 192.168.1.0/24, ", "")],
            "`network.cidr` is missing",
        ),
    ] {
        assert_fails(read(edits), reason);
    }
}

#[test]
fn ranges_may_overlap_the_servers_only_with_their_own_cni() {
    assert!(read(&[]).unwrap().0.removable_pod_range().is_some());
    for key in ["podSubnet", "serviceSubnet"] {
        let (plan, warnings) = with_network(&format!("{key}: 192.168.0.0/16")).unwrap();
        assert_contains(&warnings, "overlaps network.cidr");
        assert_eq!(plan.removable_pod_range().is_none(), key == "podSubnet");
        assert_routable(&twin(&plan).unwrap());
    }
    let (plan, warnings) = read(&[("cidr: 192.168.1.0/24", "podSubnet: 192.168.0.0/16")]).unwrap();
    assert_contains(&warnings, "contains the server");
    assert_eq!(plan.removable_pod_range(), None);
    // regent's own pod network would route the LAN to a node.
    let refused = read(&[("cni: none", "podSubnet: 192.168.0.0/16")]).unwrap_err();
    assert_contains(&refused, "error: network.podSubnet");
}

/// Kubespray's pod range has only 64 subnets.
#[test]
fn a_twin_fits_into_a_small_pod_range() {
    let range = ("cni: none", "cni: none, podSubnet: 10.233.64.0/18");
    let (plan, _) = read(&[range, ("1.12", "1.139")]).unwrap();
    assert_routable(&twin(&plan).unwrap());
    let (plan, _) = read(&[("1.0/24", "1.8/30"), ("1.11", "1.10")]).unwrap();
    assert!(matches!(twin(&plan), Err(NoTwin::NoAddress(..))));
}

#[test]
fn dual_stack_ranges_reach_kubeadm_in_their_order_and_twins_run_ipv4() {
    let services = "10.96.0.0/12,fd00:10:96::/112";
    let (single, _) = read(&[]).unwrap();
    for pods in [
        "10.244.0.0/16,fd00:10:244::/56",
        "fd00:10:244::/56,10.244.0.0/16",
    ] {
        let keys = format!("podSubnet: '{pods}', serviceSubnet: '{services}'");
        let (plan, warnings) = with_network(&keys).unwrap();
        assert_eq!(warnings, "");
        assert_eq!(plan.network.pod_subnet, single.network.pod_subnet);
        let written = configuration(&plan).unwrap();
        assert_contains(&written, pods);
        assert_contains(&written, services);
        let recorded = serde_json::to_value(&plan).unwrap();
        assert_eq!(serde_json::from_value::<Plan>(recorded).unwrap(), plan);
        let changed = ["network.podSubnet", "network.serviceSubnet"];
        assert_eq!(refused_changes(&plan, &single), changed);

        let other = twin(&plan).unwrap();
        assert_eq!(other, twin(&single).unwrap());
        assert!(twin_notes(&plan, &other).concat().contains("IPv4 only"));

        let text = ADOPTED.replace("cni: none", &format!("cni: none, {keys}"));
        let spec = load_file(&text).unwrap().spec;
        assert_eq!(serde_json::json!(spec)["network"]["podSubnet"], pods);
    }
}

#[test]
fn unusable_ipv6_ranges_are_refused_with_the_reason() {
    for (keys, reason) in [
        ("podSubnet: 'fd00::/56'", "IPv6-only"),
        (
            "podSubnet: '10.1.0.0/16,10.2.0.0/16'",
            "one IPv4 and one IPv6",
        ),
        ("podSubnet: '10.1.0.0/16,fd00::1/56'", "`fd00::/56`"),
        (
            "podSubnet: '10.1.0.0/16,fd00::/56', serviceSubnet: '10.2.0.0/16,fd00::/112'",
            "IPv6 range overlaps",
        ),
    ] {
        assert_fails(with_network(keys), reason);
    }
    let bridge = read(&[("cni: none", "podSubnet: '10.1.0.0/16,fd00::/56'")]);
    assert_fails(bridge, "IPv4 only");
    let first = (
        "cni: none",
        "cni: none, serviceSubnet: 'fd00::/112,10.96.0.0/12'",
    );
    read(&[first]).unwrap();
    assert_fails(read(&[first, FAR[0], FAR[1]]), "advertise an IPv6 address");
}

#[test]
fn the_layout_cannot_change_and_restated_defaults_are_no_change() {
    let (usual, _) = read(&[]).unwrap();
    assert_eq!(serde_json::json!(usual).get("layout"), None);
    let restated = "bindPort: '6443', certificatesDir: /etc/kubernetes/pki/, etcdDataDir: /var/lib//etcd, imageRepository: registry.k8s.io";
    assert_eq!(with_kubeadm(restated).unwrap().0, usual);
    for (key, value) in [
        ("bindPort", "443"),
        ("certificatesDir", "/etc/kubernetes/ssl"),
        ("etcdDataDir", "/data/etcd"),
        ("imageRepository", "r.example:5000/k8s"),
    ] {
        let (other, _) = with_kubeadm(&format!("{key}: '{value}'")).unwrap();
        assert_eq!(refused_changes(&usual, &other), [format!("kubeadm.{key}")]);
    }
}

/// A reset empties the certificate directory, and scripts use both directories without quotes.
#[test]
fn dangerous_ports_and_directories_are_refused() {
    for (keys, reason) in [
        ("bindPort: 2379", "belongs to"),
        ("bindPort: 0", "is not a port"),
        ("bindPort: 65536", "is not a port"),
        ("certificatesDir: /", "is shared"),
        ("certificatesDir: /etc/kubernetes", "is shared"),
        ("certificatesDir: /etc/ssl", "is shared"),
        ("certificatesDir: /var/lib/kubelet/pki", "is shared"),
        ("certificatesDir: /var/lib/etcd/pki", "overlaps"),
        ("certificatesDir: /srv/../etc", "not a valid directory"),
        ("etcdDataDir: '/data/my etcd'", "not a valid directory"),
        ("etcdDataDir: etcd", "not a valid directory"),
        ("etcdDataDir: /etc/kubernetes/etcd", "overlaps"),
        ("imageRepository: 'https://r.example'", "imageRepository"),
    ] {
        let refused = with_kubeadm(keys).unwrap_err();
        assert!(refused.contains(reason), "{keys}: {refused}");
    }
    assert_refused("kubeadm: {imageRepository: r.example}", "is for servers");
}

/// The kubelet starts no pod with two mounts at one path.
#[test]
fn the_certificate_directory_is_not_mounted_twice() {
    let keys = "certificatesDir: /etc/kubernetes/ssl, extraArgs: {apiServer: {oidc-ca-file: /etc/kubernetes/ssl/oidc.crt}}";
    let written = configuration(&with_kubeadm(keys).unwrap().0).unwrap();
    assert_lacks(&written, "extraVolumes");
}
