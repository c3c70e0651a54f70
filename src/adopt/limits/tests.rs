//! One test for each way in which people set up kubeadm clusters.

use regent_model::config::{Architecture, Endpoint, KubeProxyMode};
use regent_testing::{assert_contains, assert_lacks};
use serde_json::{Value, json};

use super::*;
use crate::recorded::{api_server, kubespray, node, planned, read, tutorial, with_a_second};
use crate::static_pods::ADVERTISED;

fn at(version: &str) -> Cluster {
    let mut cluster = tutorial();
    cluster.configuration["kubernetesVersion"] = json!(version);
    cluster.pods = vec![api_server("server1", "192.0.2.11", version)];
    cluster
}

fn flags(all: &[(&str, &str)]) -> Value {
    let flag = |(name, value): &(&str, &str)| json!({ "name": name, "value": value });
    all.iter().map(flag).collect()
}

fn is_read_only(cluster: &Cluster, cause: &str) -> bool {
    let mut limits = cluster.limits().into_iter();
    cluster.ruled_out().len() == CHANGES.len() + 1 && limits.any(|it| it.cause.contains(cause))
}

/// Plain `kubeadm init` installs the newest patch release, which regent need not know. Kubelets may be three minor
/// versions older than the API server.
#[test]
fn any_patch_release_is_adopted() {
    for version in ["v1.37.3", "v1.34.0", "v1.31.4", "v1.32.11"] {
        let mut cluster = at(version);
        cluster.nodes[1]["status"]["nodeInfo"]["kubeletVersion"] = json!("v1.31.0");
        let spec = read(&cluster.file());
        assert_eq!(spec.kubernetes.tag(), version);
        assert_eq!(cluster.ruled_out(), []);
    }
}

#[test]
fn an_unfinished_upgrade_rules_out_only_joins_and_the_next_upgrade() {
    let mut cluster = at("v1.34.3");
    cluster.configuration["controlPlaneEndpoint"] = json!("192.0.2.9:6443");
    cluster.nodes.push(node("server2", "192.0.2.12", true));
    cluster
        .pods
        .push(api_server("server2", "192.0.2.12", "v1.34.1"));
    assert_eq!(cluster.ruled_out(), []);
    cluster.pods[1] = api_server("server2", "192.0.2.12", "v1.33.4");
    assert_eq!(cluster.ruled_out(), [JoinWorker, JoinControlPlane, Upgrade]);
    assert!(cluster.limits()[0].cause.ends_with("1.33.4 on server2"));
}

#[test]
fn an_older_cluster_is_described_but_not_changed() {
    let mut cluster = at("v1.28.15");
    let configuration = &mut cluster.configuration;
    configuration["apiVersion"] = json!("kubeadm.k8s.io/v1beta3");
    configuration["apiServer"] =
        json!({ "extraArgs": { "v": "2" }, "timeoutForControlPlane": "4m0s" });
    let text = cluster.file();
    let spec = read(&text);
    assert_eq!(spec.kubernetes.tag(), "v1.28.15");
    assert_eq!(spec.kubeadm.extra_args.api_server["v"], "2");
    assert_lacks(&text, "cannot express");
    assert!(is_read_only(&cluster, "it runs Kubernetes 1.28.15"));
}

#[test]
fn a_version_without_same_node_dns_gets_a_budget_that_it_can_meet() {
    assert!(at("v1.33.4").file().contains("clusterDnsFailures"));
    assert!(!at("v1.34.3").file().contains("budgets"));
}

#[test]
fn restated_flags_rule_out_nothing() {
    let mut cluster = tutorial();
    let configuration = &mut cluster.configuration;
    configuration["apiServer"]["extraArgs"] = flags(&[
        ("authorization-mode", "Node,RBAC"),
        ("anonymous-auth", "true"),
        ("secure-port", "6443"),
        ("service-cluster-ip-range", "10.96.0.0/12"),
        ("client-ca-file", "/etc/kubernetes/pki/ca.crt"),
        ("etcd-servers", "https://127.0.0.1:2379"),
    ]);
    configuration["controllerManager"]["extraArgs"] = flags(&[
        ("allocate-node-cidrs", "true"),
        ("cluster-cidr", "10.244.0.0/16"),
        ("bind-address", "0.0.0.0"),
    ]);
    configuration["etcd"]["local"]["extraArgs"] = flags(&[("data-dir", "/var/lib/etcd")]);
    cluster.edit_pod(
        "kube-apiserver",
        "--anonymous-auth=true --client-ca-file=/etc/kubernetes/pki/ca.crt",
    );
    assert_eq!(cluster.ruled_out(), []);
}

#[test]
fn a_reserved_flag_with_another_value_rules_out_what_depends_on_it() {
    let with = |program: &str, flag: &str| {
        let mut cluster = tutorial();
        cluster.edit_pod(program, flag);
        cluster
    };
    // Ansible writes booleans with a capital letter.
    for flag in ["--anonymous-auth=false", "--anonymous-auth=False"] {
        let ruled_out = with("kube-apiserver", flag).ruled_out();
        assert_eq!(ruled_out, [JoinWorker, JoinControlPlane, MoveEndpoint]);
    }
    let own_certificate = with("kube-apiserver", "--tls-cert-file=/srv/api.crt").ruled_out();
    assert!(own_certificate.contains(&Rotate) && !own_certificate.contains(&Upgrade));
    assert!(is_read_only(&with("etcd", "--wal-dir=/wal"), "--wal-dir"));
    let mut one_node = tutorial();
    one_node.configuration["apiServer"]["extraArgs"] =
        flags(&[("advertise-address", "192.0.2.11")]);
    assert_eq!(one_node.ruled_out(), [JoinControlPlane]);
}

#[test]
fn kube_proxy_may_be_absent() {
    let mut cluster = tutorial();
    assert_eq!(read(&cluster.file()).kubeadm.kube_proxy, None);
    cluster.daemons.remove(0);
    assert_eq!(
        read(&cluster.file()).kubeadm.kube_proxy,
        Some(KubeProxyMode::None)
    );
    assert_eq!(cluster.ruled_out(), []);
}

#[test]
fn kube_vip_keeps_the_endpoint() {
    let as_static_pod = |cluster: &mut Cluster| {
        cluster.static_pods = vec![("server1".to_owned(), "kube-vip-server1".to_owned())];
    };
    let as_daemon_set = |cluster: &mut Cluster| {
        let metadata = json!({ "namespace": "kube-system", "name": "kube-vip-ds" });
        cluster.daemons.push(json!({ "metadata": metadata }));
    };
    for deploy in [as_static_pod, as_daemon_set] {
        let mut cluster = with_a_second();
        cluster.configuration["controlPlaneEndpoint"] = json!("api.example.org:6443");
        // The inspected node holds the address.
        cluster.addresses.push("192.0.2.9/24".to_owned());
        deploy(&mut cluster);
        let text = cluster.file();
        assert_eq!(read(&text).load_balancer.external, "192.0.2.9".parse().ok());
        assert_contains(&text, "kube-vip keeps");
        assert_eq!(cluster.ruled_out(), []);
    }
}

#[test]
fn cri_o_rules_out_only_what_needs_containerd() {
    let mut cluster = tutorial();
    cluster.nodes[1]["status"]["nodeInfo"]["containerRuntimeVersion"] = json!("cri-o://1.36.0");
    assert_eq!(
        cluster.ruled_out(),
        [JoinWorker, JoinControlPlane, Upgrade, LoadImages, Verify]
    );
    cluster.nodes[0]["status"]["nodeInfo"]["containerRuntimeVersion"] = json!("cri-o://1.36.0");
    let ruled_out = cluster.ruled_out();
    assert!(ruled_out.contains(&Restore));
    assert!(
        [Renew, Rotate, RemoveWorker]
            .iter()
            .all(|it| !ruled_out.contains(it))
    );
}

#[test]
fn arm64_is_written_into_the_file() {
    let mut cluster = tutorial();
    cluster.nodes[1]["status"]["nodeInfo"]["architecture"] = json!("arm64");
    let architectures = planned(&cluster.file())
        .nodes
        .into_iter()
        .map(|it| it.architecture);
    assert_eq!(
        Vec::from_iter(architectures),
        [Architecture::Amd64, Architecture::Arm64]
    );
    assert_eq!(cluster.ruled_out(), []);
    cluster.nodes[1]["status"]["nodeInfo"]["architecture"] = json!("s390x");
    assert_eq!(cluster.ruled_out(), [Upgrade, Restore, Verify]);
}

#[test]
fn new_nodes_avoid_the_names_of_adopted_ones() {
    let mut cluster = tutorial();
    cluster.nodes = vec![
        node("m1", "192.0.2.11", true),
        node("w1", "192.0.2.21", false),
    ];
    cluster.pods[0]["spec"]["nodeName"] = json!("m1");
    assert_eq!(cluster.ruled_out(), []);
    let grown = cluster
        .file()
        .replace("\nworkers:\n", "\nworkers:\n  machines: [192.0.2.22]\n");
    let plan = planned(&grown);
    let names: Vec<_> = plan.nodes.iter().map(|node| node.name.as_str()).collect();
    assert_eq!(names, ["m1", "w1", "w2"]);
    // Its owner may join an `m2` by hand.
    assert!(!plan.has_generated(&"m2".parse().unwrap()));
}

#[test]
fn kubespray_keeps_its_control_plane_nodes_and_leaves_the_rest_to_regent() {
    let cluster = kubespray();
    let text = cluster.file();
    let (spec, plan) = (read(&text), planned(&text));
    assert_eq!(
        (spec.name.as_str(), plan.endpoint),
        ("cluster-local", Endpoint::None)
    );
    assert_eq!(plan.layout.ca(), "/etc/kubernetes/ssl/ca.crt");
    assert_eq!(spec.etcd.external.endpoints.len(), 3);
    assert_eq!(spec.kubeadm.extra_args.api_server["event-ttl"], "1h0m0s");
    assert!(regent_reconcile::assembled::is_assembled(&plan));
    assert_eq!(
        cluster.ruled_out(),
        [JoinControlPlane, RemoveControlPlane, MoveEndpoint]
    );
}

/// Newer releases of Kubespray do this.
#[test]
fn an_endpoint_on_loopback_also_rules_out_new_workers() {
    let mut cluster = kubespray();
    cluster.configuration["controlPlaneEndpoint"] = json!("localhost:6443");
    assert_eq!(
        planned(&cluster.file()).endpoint().to_string(),
        "192.0.2.11:6443"
    );
    assert!(cluster.ruled_out().contains(&JoinWorker));
}

#[test]
fn an_external_etcd_is_described_by_where_it_answers() {
    let with = |member: &str, authority: &str| {
        let mut cluster = tutorial();
        let [_, certificate, key] = regent_clients::etcd::Identity::FILES;
        cluster.etcd_hosts = [("e1".to_owned(), "192.0.2.7".parse().unwrap())].into();
        cluster.configuration["etcd"] = json!({ "external": {
            "endpoints": ["https://192.0.2.6:2379", member],
            "caFile": authority, "certFile": certificate, "keyFile": key,
        } });
        cluster
    };
    let (member, authority) = ("https://192.0.2.7:2379", "/etc/kubernetes/pki/etcd/ca.crt");
    for cluster in [with(member, authority), with("https://e1:2379", authority)] {
        let etcd = read(&cluster.file()).etcd.external;
        let endpoints: Vec<_> = etcd.endpoints.iter().map(ToString::to_string).collect();
        assert_eq!(endpoints, ["https://192.0.2.6:2379", member]);
        assert_eq!((etcd.key_file, cluster.ruled_out()), (None, vec![]));
    }
    for on_a_node in ["https://192.0.2.11:2379", "https://127.0.0.1:2379"] {
        assert_eq!(
            with(on_a_node, authority).ruled_out(),
            [JoinControlPlane, RemoveControlPlane]
        );
    }
    assert_eq!(
        with(member, "/etc/ssl/ca.pem").ruled_out(),
        [JoinControlPlane]
    );
}

/// If one of these went unnoticed, `up` would point nodes to a closed port, or take etcd's data for lost.
#[test]
fn ports_and_directories_come_from_the_static_pods() {
    let mut cluster = tutorial();
    cluster.pods[0]["metadata"]["annotations"][ADVERTISED] = json!("192.0.2.11:8443");
    let volumes = json!([{ "name": "etcd-data", "hostPath": { "path": "/data/etcd" } }]);
    let etcd = json!({ "metadata": { "labels": { "component": "etcd" } }, "spec": { "volumes": volumes } });
    cluster.pods.push(etcd);
    let text = cluster.file();
    assert_contains(&text, "bindPort: 8443");
    assert_contains(&text, "etcdDataDir: /data/etcd");
    assert_eq!(cluster.ruled_out(), []);
    cluster
        .pods
        .push(api_server("server2", "192.0.2.12", "v1.37.2"));
    assert!(is_read_only(&cluster, "different ports: 6443, 8443"));
}

#[test]
fn overlapping_and_dual_stack_ranges_rule_out_nothing() {
    for pods in ["192.0.0.0/16", "10.96.0.0/16", "10.244.0.0/16,fd00::/48"] {
        let mut cluster = tutorial();
        cluster.configuration["networking"]["podSubnet"] = json!(pods);
        assert!(cluster.file().contains(pods));
        assert_eq!(cluster.ruled_out(), []);
    }
}

#[test]
fn a_refusal_names_the_operation_the_cause_and_the_way_out() {
    let mut cluster = tutorial();
    cluster.daemons.pop();
    let limit = &cluster.limits()[0];
    assert_eq!(limit.refusal(&[Upgrade].into()), None);
    let refusal = limit
        .refusal(&[Upgrade, JoinWorker].into())
        .unwrap()
        .to_string();
    assert!(
        refusal.starts_with("cannot add workers: no DaemonSet"),
        "{refusal}"
    );
    assert!(refusal.ends_with("`--skip-check peers`"), "{refusal}");
}
