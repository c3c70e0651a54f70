use regent_model::config::Taint;
use regent_model::fixture::planned;

use super::*;
use crate::operations::upgrade::tests::of;

/// The Corefile of kubeadm 1.37.
const COREFILE: &str = include_str!("Corefile");

fn node(name: &str, range: Option<&str>) -> NodeStatus {
    NodeStatus {
        name: name.to_owned(),
        pod_cidr: range.map(str::to_owned),
        ..NodeStatus::default()
    }
}

#[test]
fn addons_follow_the_version_and_custom_images_stay() {
    let plan = of("1.36");
    let addons = |coredns: &str, proxy: &str| {
        let images = [(COREDNS, coredns), (PROXY, proxy)];
        images
            .map(|(addon, image)| (addon.to_owned(), image.to_owned()))
            .into()
    };
    let proxy = format!("registry.k8s.io/kube-proxy:v{}", plan.kubernetes);
    let own = "example.com/coredns:v1";
    let found = outdated(&plan, &addons(own, "registry.k8s.io/kube-proxy:v1.35.4"));
    assert_eq!(found, [(PROXY.to_owned(), proxy.clone())].into());
    let dns = "registry.k8s.io/coredns/coredns:v1.13.1";
    let found = outdated(&plan, &addons(dns, &proxy));
    assert_eq!(found.keys().collect::<Vec<_>>(), [COREDNS]);
    assert_ne!(found[COREDNS], dns);
}

/// Lookups of outside names and addresses must be answered at once, not after a 2 s timeout.
#[test]
fn a_lab_without_egress_forwards_no_names() {
    let text = without_forwarding(COREFILE).unwrap();
    let changed: Vec<_> = text.lines().skip(6).take(6).collect();
    let expected = [
        "    kubernetes cluster.local in-addr.arpa ip6.arpa . {",
        "       pods insecure",
        "       ttl 30",
        "    }",
        "    prometheus :9153",
        "    cache 30 {",
    ];
    assert_eq!(changed, expected);
    assert_eq!(without_forwarding(&text), None);
    let own = COREFILE.replace("/etc/resolv.conf", "198.18.0.1");
    assert_eq!(without_forwarding(&own), None);
}

#[test]
fn egress_restores_the_corefile_of_kubeadm() {
    let sealed = without_forwarding(COREFILE).unwrap();
    assert_eq!(with_forwarding(&sealed).as_deref(), Some(COREFILE));
    assert_eq!(with_forwarding(COREFILE), None);
    let own = COREFILE.replace("/etc/resolv.conf", "198.18.0.1");
    assert_eq!(with_forwarding(&own), None);
}

/// DNS: Replicas must be on different nodes: with all of them on a failed node, DNS is down for 31 s.
#[test]
fn coredns_runs_once_on_every_node() {
    let taint = |value: &str| Taint {
        key: "dedicated".to_owned(),
        value: value.to_owned(),
        effect: "NoExecute".to_owned(),
    };
    let plan = planned(|spec| {
        spec.control_plane.taints = vec![taint("a")];
        spec.workers.taints = vec![taint("b")];
    });
    let patch = per_node_patch(&plan, 0);
    assert_eq!(patch["spec"]["replicas"], 5);
    let tolerations = patch["spec"]["template"]["spec"]["tolerations"].as_array();
    let tolerations = tolerations.unwrap();
    assert_eq!(tolerations.len(), 3, "{tolerations:?}");
    assert_eq!(tolerations[2]["key"], "dedicated");
    let affinity = &patch["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"];
    let rule = &affinity["requiredDuringSchedulingIgnoredDuringExecution"][0];
    assert_eq!(rule["topologyKey"], "kubernetes.io/hostname");
}

#[test]
fn autoscaled_pods_wait_for_a_second_node_only_where_there_is_one() {
    let plan = planned(|_| {});
    for (open, nodes) in [(5, 2), (2, 2), (1, 1), (0, 1)] {
        let pod = &autoscaled_patch(&plan, open, 2)["spec"]["template"]["spec"];
        assert_eq!(pod["topologySpreadConstraints"][0]["minDomains"], nodes);
    }
}

#[test]
fn autoscaled_replicas_stay_unless_they_are_zero() {
    let replicas =
        |wanted| autoscaled_patch(&planned(|_| {}), 3, wanted)["spec"]["replicas"].as_i64();
    assert_eq!([0, 1, 7].map(replicas), [Some(1), None, None]);
}

#[test]
fn cordoned_and_tainted_nodes_do_not_block_the_rollout() {
    let plan = planned(|_| {});
    let tainted = |name: &str, taint: &str| NodeStatus {
        taints: vec![taint.to_owned()],
        ..node(name, None)
    };
    let nodes = [
        tainted("m1", "node-role.kubernetes.io/control-plane=:NoSchedule"),
        tainted("m2", "node.kubernetes.io/unreachable=:NoExecute"),
        tainted("w1", "nvidia.com/gpu=present:NoSchedule"),
        NodeStatus {
            unschedulable: true,
            ..node("w2", None)
        },
        tainted("stranger", "a=b:NoSchedule"),
    ];
    let closed = |plan: &Plan| -> Vec<String> {
        closed(plan, &nodes).map(|node| node.name.clone()).collect()
    };
    assert_eq!(closed(&plan), ["w1", "w2"]);
    let patch = per_node_patch(&plan, 2);
    let unavailable = &patch["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"];
    assert_eq!(*unavailable, 3);
    assert!(patch["spec"]["template"]["spec"]["tolerations"].is_null());
    let taint = Taint {
        key: "nvidia.com/gpu".to_owned(),
        value: "present".to_owned(),
        effect: "NoSchedule".to_owned(),
    };
    let tainted = planned(|spec| spec.workers.taints = vec![taint]);
    assert_eq!(closed(&tainted), ["w2"]);
}

/// E2E: If kubeadm-config has a pod subnet, every Node must have a pod CIDR.
#[test]
fn every_planned_node_gets_its_pod_cidr() {
    let plan = planned(|_| {});
    let nodes = [
        node("m1", None),
        node("w1", None),
        node("w2", Some("10.244.17.0/24")),
        node("stranger", None),
    ];
    let expected = [("m1", "10.244.0.0/24"), ("w1", "10.244.16.0/24")];
    let expected = expected.map(|(node, range)| (node.to_owned(), range.to_owned()));
    assert_eq!(without_range(&plan, &nodes), expected);
}

#[test]
fn only_an_old_lab_with_coredns_everywhere_keeps_queries_local() {
    let fields = |version: &str, is_on_every_node| {
        let spec = routing(version.parse().unwrap(), is_on_every_node);
        Vec::from_iter(spec.into_values()).join(" ")
    };
    assert_eq!(fields("1.33.4", Some(true)), "Local");
    assert_eq!(fields("1.33.4", Some(false)), "Cluster");
    assert_eq!(fields("1.33.4", None), "");
    assert_eq!(fields("1.34.3", Some(true)), "Cluster PreferSameNode");
    assert_eq!(fields("1.34.3", None), "PreferSameNode");
}
