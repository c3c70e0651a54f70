//! Tests of the health checks, and of the stale information that they ignore.

use jiff::{SignedDuration, Timestamp};
use regent_clients::kubernetes::{Lease, PodStatus, Rollout};
use regent_model::fixture::planned;

use super::*;
use crate::fixture::{api, assert_contains, guest};
use crate::planner;

const NOW: Timestamp = Timestamp::constant(1_764_000_000, 0);

fn ago(seconds: i64) -> Timestamp {
    NOW - SignedDuration::from_secs(seconds)
}

fn rolled_out(replicas: i32) -> Rollout {
    Rollout {
        is_held: false,
        wanted: replicas,
        available: replicas,
        observed: true,
        pinned: false,
    }
}

/// A healthy cluster whose nodes booted 100 s ago.
fn healthy() -> (Plan, ObservedState) {
    let plan = planned(|spec| spec.workers.count = 1);
    let mut observed = planner::after_up(&plan);
    let servers: BTreeSet<_> = plan.control_plane().map(|node| node.name.clone()).collect();
    for node in &plan.nodes {
        let guest = guest(&mut observed, node.name.as_str());
        (guest.booted, guest.now) = (Some(ago(100)), Some(NOW));
        guest.earlier_clock = guest.now;
        guest.servers = servers.clone();
        lease(&mut observed, node.name.as_str(), 3);
    }
    let pod = |name: &str, node: &str| PodStatus {
        name: name.to_owned(),
        uid: name.to_owned(),
        node: Some(node.to_owned()),
        ready: true,
        terminating: false,
        containers: vec![format!("{name}1")],
        obstacle: None,
    };
    let api = api(&mut observed);
    api.dns = Some(rolled_out(4));
    let hosts = ["m1", "m2", "m3", "w1"];
    api.dns_pods = hosts
        .map(|node| pod(&format!("dns-{node}-"), node))
        .to_vec();
    api.proxy_pods = hosts
        .map(|node| pod(&format!("proxy-{node}-"), node))
        .to_vec();
    for node in hosts {
        let guest = guest(&mut observed, node);
        let containers = [format!("proxy-{node}-1"), format!("dns-{node}-1")];
        guest.containers = containers.into();
    }
    for node in ["m1", "m2", "m3"] {
        for controller in CONTROLLERS {
            let pod = PodStatus {
                // Their startup probe has not passed yet.
                ready: false,
                ..pod(&format!("{controller}-{node}"), node)
            };
            guest(&mut observed, node)
                .containers
                .extend(pod.containers.clone());
            self::api(&mut observed).controller_pods.push(pod);
        }
    }
    (plan, observed)
}

fn lease(observed: &mut ObservedState, node: &str, seconds: i64) {
    let lease = Lease {
        renewed: Some(ago(seconds)),
        seconds: 20,
    };
    api(observed).leases.insert(node.to_owned(), lease);
}

/// The problem of each failed check.
fn missing((plan, observed): &(Plan, ObservedState)) -> Vec<String> {
    checks(plan, observed)
        .into_iter()
        .filter_map(|check| check.failure_line())
        .collect()
}

#[test]
fn a_healthy_cluster_lacks_nothing() {
    assert_eq!(missing(&healthy()), Vec::<String>::new());
}

#[test]
fn members_that_refuse_regent_are_not_called_silent() {
    let mut cluster = healthy();
    (cluster.1.etcd.members, cluster.1.etcd.error) = (None, Some("permission denied".into()));
    assert_eq!(
        missing(&cluster),
        ["etcd: no member gives its status (permission denied)"]
    );
}

/// Clients notice nothing, but no pod would ever be scheduled again.
#[test]
fn a_scheduler_that_does_not_run_is_missing() {
    let mut cluster = healthy();
    guest(&mut cluster.1, "m2")
        .containers
        .remove("kube-scheduler-m21");
    api(&mut cluster.1)
        .controller_pods
        .retain(|pod| pod.name != "kube-controller-manager-m3");
    assert_eq!(
        missing(&cluster),
        ["controllers: not seen running: kube-scheduler-m2, kube-controller-manager-m3"]
    );
}

/// Every node has just booted after a power cut, and the API still shows the old state.
#[test]
fn stale_status_is_not_trusted() {
    let mut cluster = healthy();
    let nodes = cluster.0.nodes.clone();
    for node in &nodes {
        let guest = guest(&mut cluster.1, node.name.as_str());
        guest.booted = Some(ago(2));
        guest.containers = BTreeSet::new();
    }
    assert_eq!(
        missing(&cluster),
        [
            "controllers: not seen running: kube-controller-manager-m1, kube-scheduler-m1, kube-controller-manager-m2, \
             kube-scheduler-m2, kube-controller-manager-m3, kube-scheduler-m3",
            "nodes: no recent report from kubelet: m1, m2, m3, w1",
            "DNS: coredns 0 of 4",
            "kube-proxy: not seen running: m1, m2, m3, w1"
        ]
    );
    for node in &nodes {
        let guest = guest(&mut cluster.1, node.name.as_str());
        guest.containers.insert(format!("proxy-{}-1", node.name));
        let controllers = CONTROLLERS.map(|name| format!("{name}-{}1", node.name));
        guest.containers.extend(controllers);
    }
    // Kubelets have reported, the pods have not been started again.
    for node in &nodes {
        lease(&mut cluster.1, node.name.as_str(), 1);
    }
    assert_eq!(missing(&cluster), ["DNS: coredns 0 of 4"]);
    // A new container runs, but its kubelet has not reported it.
    guest(&mut cluster.1, "m1")
        .containers
        .insert("dns-m1-2".to_owned());
    assert_eq!(missing(&cluster), ["DNS: coredns 0 of 4"]);
    api(&mut cluster.1).dns_pods[0].containers = vec!["dns-m1-2".to_owned()];
    assert_eq!(
        missing(&cluster),
        ["DNS: coredns 1 of 4; not ready on: m2, m3, w1"]
    );
}

#[test]
fn a_kubelet_that_has_gone_silent_is_missing_before_the_controller_notices() {
    let mut cluster = healthy();
    lease(&mut cluster.1, "w1", 21);
    assert_eq!(
        missing(&cluster),
        ["nodes: no recent report from kubelet: w1"]
    );
}

#[test]
fn cordoned_and_tainted_by_hand_is_healthy() {
    let mut cluster = healthy();
    let nodes = &mut api(&mut cluster.1).nodes;
    nodes[0].unschedulable = true;
    nodes[1].taints = vec!["mine=yes:NoExecute".to_owned()];
    assert_eq!(missing(&cluster), Vec::<String>::new());
}

/// A Deployment that is scaled to zero, or to one replica whose node may fail next, still reports itself as available.
#[test]
fn every_node_is_to_have_a_coredns_whatever_the_deployment_says() {
    let mut cluster = healthy();
    for wanted in [0, 1] {
        api(&mut cluster.1).dns = Some(rolled_out(wanted));
        assert_eq!(missing(&cluster), [format!("DNS: coredns {wanted} of 4")]);
    }
    cluster.0.nodes[0].adopted = true;
    assert_eq!(missing(&cluster), Vec::<String>::new());
    api(&mut cluster.1).dns = Some(rolled_out(0));
    assert_eq!(missing(&cluster), ["DNS: coredns 0 of 1"]);
}

/// Three control-plane nodes are of little use if DNS depends on the first one.
#[test]
fn adopted_coredns_pods_must_spread_once_a_node_has_joined() {
    let mut cluster = healthy();
    let pods = &mut api(&mut cluster.1).dns_pods;
    *pods = vec![pods[0].clone(); 4];
    for (adopted, wanted) in [(1, &["DNS: all coredns pods are on m1"][..]), (4, &[])] {
        let nodes = cluster.0.nodes.iter_mut().filter(|node| node.joins());
        nodes.take(adopted).for_each(|node| node.adopted = true);
        assert_eq!(missing(&cluster), wanted);
    }
}

#[test]
fn a_paused_rollout_is_not_taken_for_missing_pods() {
    let mut cluster = healthy();
    api(&mut cluster.1).dns = Some(Rollout {
        available: 0,
        is_held: true,
        ..rolled_out(4)
    });
    assert!(missing(&cluster)[0].starts_with("DNS: the rollout of coredns is paused"));
}

/// Otherwise `up` would wait for them to spread until it times out.
#[test]
fn pinned_coredns_pods_may_share_a_node() {
    let mut cluster = healthy();
    let api = api(&mut cluster.1);
    api.dns_pods = vec![api.dns_pods[0].clone(); 2];
    api.dns = Some(Rollout {
        available: 2,
        pinned: true,
        ..rolled_out(4)
    });
    assert_eq!(missing(&cluster), Vec::<String>::new());
}

/// Even with as many cordoned nodes as replicas, one pod must run.
#[test]
fn cordoned_nodes_are_no_excuse_for_having_no_coredns() {
    let mut cluster = healthy();
    cluster.0.nodes[0].adopted = true;
    let api = api(&mut cluster.1);
    api.dns_pods.clear();
    api.dns.as_mut().unwrap().wanted = 2;
    for node in &mut api.nodes[..2] {
        node.unschedulable = true;
    }
    assert_eq!(missing(&cluster), ["DNS: coredns 0 of 1"]);
}

/// Its Node was deleted, and its kubelet has registered it again.
#[test]
fn a_node_without_a_pod_cidr_is_named() {
    let mut cluster = healthy();
    api(&mut cluster.1).nodes[3].pod_cidr = None;
    assert_eq!(missing(&cluster), ["nodes: no pod CIDR: w1"]);
}

#[test]
fn a_node_whose_disk_is_full_is_named() {
    let mut cluster = healthy();
    let node = &mut api(&mut cluster.1).nodes[3];
    node.conditions = vec!["DiskPressure".to_owned()];
    assert_eq!(
        missing(&cluster),
        ["nodes: short of resources: w1 (DiskPressure)"]
    );
}

/// As with `cni: none` and no manifest that installs a CNI plugin.
#[test]
fn nodes_whose_pods_have_no_network_are_named() {
    let mut cluster = healthy();
    let node = &mut api(&mut cluster.1).nodes[3];
    (node.ready, node.without_network) = (false, true);
    assert_eq!(missing(&cluster), ["nodes: CNI plugin not ready: w1"]);
}

/// cluster.yaml may list the node, as after a failed scale-up.
#[test]
fn an_unplanned_node_is_named() {
    let mut cluster = healthy();
    let added = "w2".parse().unwrap();
    cluster.1.domains.insert(added, DomainState::Running);
    assert_eq!(missing(&cluster), ["domains: unplanned: w2"]);
}

#[test]
fn unreachable_components_are_named() {
    let mut cluster = healthy();
    let m3: NodeName = "m3".parse().unwrap();
    let silent = Inside::Silent("no answer within 4s".to_owned());
    cluster.1.nodes.insert(m3.clone(), silent);
    cluster.1.etcd.statuses.remove(&m3);
    assert_eq!(
        missing(&cluster),
        [
            "domains: does not answer: m3 (no answer within 4s)",
            "etcd: member does not answer or vote: m3",
            "controllers: could not check: m3; not seen running: kube-controller-manager-m3, kube-scheduler-m3",
            "nodes: could not check: m3; no recent report from kubelet: m3",
            "DNS: could not check: m3; coredns 3 of 4; not ready on: m3",
            "kube-proxy: could not check: m3; not seen running: m3",
        ]
    );
    cluster.1.api = Api::Silent("connection refused".to_owned());
    assert!(missing(&cluster).contains(&"API: connection refused".to_owned()));
}

#[test]
fn a_check_names_only_the_silent_nodes_that_it_concerns() {
    let mut cluster = healthy();
    for name in ["lb1", "m3", "w1"] {
        let silent = Inside::Silent("no answer within 4s".to_owned());
        cluster.1.nodes.insert(name.parse().unwrap(), silent);
    }
    let missing = missing(&cluster).join("\n");
    assert_contains(&missing, "controllers: could not check: m3;");
    assert_contains(&missing, "nodes: could not check: m3, w1;");
}

#[test]
fn a_load_balancer_that_accepts_no_connection_is_named() {
    let mut cluster = healthy();
    guest(&mut cluster.1, "lb1").is_closed = true;
    assert_eq!(
        missing(&cluster),
        ["load balancer: lb1 accepts no connection"]
    );
}

#[test]
fn two_address_holders_are_named() {
    let mut cluster = healthy();
    for node in ["lb1", "m1"] {
        guest(&mut cluster.1, node).endpoint = true;
    }
    let missing = missing(&cluster).join("\n");
    let parts = ["load balancer: more than one node holds", ": lb1, m1"];
    assert!(parts.iter().all(|it| missing.contains(it)), "{missing}");
}

#[test]
fn alarms_and_expired_certificates_are_named() {
    let mut cluster = healthy();
    let m1: NodeName = "m1".parse().unwrap();
    if let Some(status) = cluster.1.etcd.statuses.get_mut(&m1) {
        status.errors = vec!["alarm:NOSPACE ".to_owned()];
    }
    guest(&mut cluster.1, "m1").certificates = vec![("CN=kube-apiserver".to_owned(), ago(10))];
    assert_eq!(
        missing(&cluster),
        [
            "etcd: alarm: m1 reports alarm:NOSPACE; run `regent etcd defrag` to free space and clear the alarm"
                .to_owned(),
            format!(
                "certificates: expired: m1: CN=kube-apiserver expired {}",
                ago(10)
            ),
        ]
    );
}
