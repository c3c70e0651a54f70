use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use regent_clients::kubernetes::KubeadmSettings;
use regent_model::config::{Endpoint, MachineSpec};
use regent_model::name::NodeName;
use regent_testing::{assert_contains, assert_lacks};

use super::*;
use crate::recorded::{kubespray, planned, read, tutorial, with_a_second};

#[test]
fn a_cluster_is_described_by_a_file_that_regent_takes() {
    let text = tutorial().file();
    let spec = read(&text);
    assert_eq!(spec.name.as_str(), "kubernetes");
    let adopted = |all: &BTreeMap<NodeName, MachineSpec>| -> Vec<String> {
        let all = all.iter();
        all.map(|(name, machine)| format!("{name} {}", machine.reached(&spec.ssh)))
            .collect()
    };
    assert_eq!(
        adopted(&spec.control_plane.adopted),
        ["server1 admin@192.0.2.11"]
    );
    assert_eq!(
        adopted(&spec.workers.adopted),
        ["ip-192-0-2-21.example.org admin@192.0.2.21"]
    );
    assert_eq!(spec.kubeadm.extra_args.api_server["v"], "2");
    assert_contains(&text, "kube-flannel/kube-flannel-ds");
    // The plan's kubeadm settings equal the cluster's.
    let plan = planned(&text);
    let settings = KubeadmSettings::of(&plan).unwrap();
    assert_eq!(KubeadmSettings::read(&tutorial().configuration), settings);
}

/// Text from the cluster cannot add keys to the file.
#[test]
fn a_name_of_several_lines_stays_in_its_comment() {
    let mut cluster = tutorial();
    cluster.daemons[1]["metadata"]["name"] = json!("flannel\nmanifests: /home/ada/secrets");
    cluster.configuration["dns\u{2028}manifests: /home/ada/secrets\r#"] = json!(1);
    let text = cluster.file();
    assert_eq!(text.matches("?manifests: ").count(), 2, "{text}");
    assert_eq!(read(&text).manifests, None);
}

#[test]
fn a_load_balancer_that_the_cluster_has_stays_its_endpoint() {
    let mut cluster = with_a_second();
    let mut described = |endpoint: &str| {
        cluster.configuration["controlPlaneEndpoint"] = json!(endpoint);
        cluster.file()
    };
    for endpoint in ["192.0.2.9:6443", "192.0.2.9"] {
        let text = described(endpoint);
        let spec = read(&text);
        assert_eq!(
            spec.load_balancer.external,
            Some(Ipv4Addr::new(192, 0, 2, 9))
        );
        assert_eq!(spec.control_plane.count, 2);
    }
    // It may have a name, and another port.
    for endpoint in ["192.0.2.9:443", "api.example.org:6443", "api.example.org"] {
        let text = described(endpoint);
        let spec = read(&text);
        let balancer = Some(Ipv4Addr::new(192, 0, 2, 9));
        assert_eq!(spec.load_balancer.external, balancer);
        assert_eq!(spec.load_balancer.name, endpoint.parse().ok());
    }
}

/// The endpoint is the first node's address, and other nodes have joined since.
#[test]
fn endpoint_may_be_one_of_several_nodes() {
    let mut cluster = with_a_second();
    let mut described = |endpoint: &str, known: &str| {
        cluster.configuration["controlPlaneEndpoint"] = json!(endpoint);
        cluster.endpoint = known.parse().ok();
        cluster.file()
    };
    for (endpoint, known, address) in [
        ("192.0.2.11:6443", "", "192.0.2.11:6443"),
        ("192.0.2.12:6443", "", "192.0.2.12:6443"),
        ("api.example.org:6443", "192.0.2.12", "192.0.2.12:6443"),
        ("server1.example.org:6443", "127.0.1.1", "192.0.2.11:6443"),
        // Its address in another network.
        ("server2:6443", "198.51.100.12", "192.0.2.12:6443"),
    ] {
        let text = described(endpoint, known);
        assert_contains(&text, "own address");
        let spec = read(&text);
        assert_eq!(spec.control_plane.endpoint, Endpoint::None);
        let plan = planned(&text);
        assert_eq!(plan.endpoint().to_string(), address);
        assert_eq!(plan.control_plane_endpoint().as_deref(), Some(endpoint));
    }
    // `/etc/hosts` may point each node to itself, bypassing a load balancer.
    for known in ["127.0.0.1", "192.0.2.11", ""] {
        let text = described("api.example.org:6443", known);
        assert_contains(&text, "resolves to server1 itself");
    }
    let text = described("", "");
    assert_contains(&text, "no `controlPlaneEndpoint`");
}

/// kubeadm's guide recommends this for a cluster that may become highly available: a name that resolves to the only
/// node for now.
#[test]
fn endpoint_name_may_resolve_to_the_only_node() {
    for address in ["192.0.2.11", "127.0.1.1"] {
        let mut cluster = tutorial();
        cluster.configuration["controlPlaneEndpoint"] = json!("cluster-endpoint");
        cluster.endpoint = address.parse().ok();
        let text = cluster.file();
        let spec = read(&text);
        assert_eq!(spec.control_plane.endpoint, Endpoint::None);
        let plan = planned(&text);
        assert_eq!(plan.endpoint().to_string(), "192.0.2.11:6443");
        assert_eq!(plan.called_endpoint(), "cluster-endpoint:6443");
    }
}

/// kubelet may report the default route's address, which is the same on all VMs of a tutorial. A cloud may assign /32
/// addresses.
#[test]
fn a_control_plane_node_is_where_its_etcd_is() {
    let mut cluster = tutorial();
    cluster.nodes[0]["status"]["addresses"][0]["address"] = json!("10.0.2.15");
    let described = |cluster: &Cluster| {
        let text = cluster.file();
        let spec = read(&text);
        let server = spec.control_plane.adopted.values().next().unwrap().address;
        (server.to_string(), spec.network.cidr.to_string())
    };
    let wanted = ("192.0.2.11".to_owned(), "192.0.2.0/24".to_owned());
    assert_eq!(described(&cluster), wanted);
    cluster.addresses = vec!["192.0.2.11/32".to_owned()];
    assert_eq!(described(&cluster), wanted);
    // A worker may be in another subnet.
    cluster.nodes[1]["status"]["addresses"][0]["address"] = json!("192.0.3.21");
    assert_eq!(described(&cluster), wanted);
}

#[test]
fn inexpressible_settings_become_comments() {
    let mut cluster = tutorial();
    let configuration = &mut cluster.configuration;
    (configuration["dns"], configuration["imageRepository"]) =
        (json!({}), json!("registry.k8s.io"));
    let plain = cluster.file();
    assert_lacks(&plain, "cannot express");

    let configuration = &mut cluster.configuration;
    configuration["apiServer"]["extraEnvs"] = json!([{ "name": "TOKEN", "value": "secret" }]);
    assert_eq!(read(&cluster.file()), read(&plain));
    cluster.configuration["imageRepository"] = json!("images.example.org");

    cluster.edit_pod("etcd", "--quota-backend-bytes=8589934592 --enable-pprof");
    cluster.kubelet = json!({ "maxPods": 250 });
    cluster.daemons.pop();
    cluster.ends = "2027-12-20T10:00:00Z".parse().ok();
    cluster.pods.last_mut().unwrap()["spec"]["volumes"] = json!([{ "name": "backups" }]);
    cluster.pods[0]["spec"]["containers"][0]["resources"] =
        json!({ "limits": { "memory": "4Gi" } });
    cluster.files.clone_from(&cluster.pods);
    let Description {
        text,
        patches,
        lacking,
        ..
    } = cluster.description();
    assert_eq!(lacking.len(), 1);
    snapshot("adopted", &text);
    let patches = patches.iter();
    let patches = patches.map(|(name, patch)| format!("==> {name}\n{patch}"));
    snapshot("adopted-patch", &patches.collect::<Vec<_>>().join("\n"));
}

#[test]
fn the_comment_lists_the_operations_that_are_ruled_out() {
    snapshot("adopted-kubespray", &kubespray().file());
}

fn snapshot(name: &str, text: &str) {
    let newest = regent_model::config::KubernetesVersion::default().to_string();
    let _settings = regent_testing::snapshots_in("snapshots");
    insta::assert_snapshot!(name, text.replace(&newest, "VERSION"));
}

#[test]
fn nodes_that_the_file_cannot_list_are_named() {
    let mut cluster = tutorial();
    cluster.nodes.push(cluster.nodes[1].clone());
    cluster.nodes[2]["metadata"]["name"] = json!("windows1");
    cluster.nodes[2]["status"]["nodeInfo"]["operatingSystem"] = json!("windows");
    // All VMs of a tutorial may have the same NAT address.
    for node in &mut cluster.nodes {
        node["status"]["addresses"][0]["address"] = json!("10.0.2.15");
    }
    let text = cluster.file();
    assert_contains(&text, "needs `--node-ip`");
    assert_contains(&text, "windows1: it runs windows");
    assert_eq!(planned(&text).nodes.len(), 1);
}
