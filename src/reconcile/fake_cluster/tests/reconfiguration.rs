//! Nodes that change in place get new flags, files and kubelet settings without being recreated.

use std::fs;

use regent_model::config::{ClusterSpec, NodeGroup, PodFailover, Tuning};
use regent_model::plan::{Plan, PlannedFile};
use serde_json::json;

use super::{kill_when, on_cluster, on_threads, poll_every};
use crate::Outcome;
use crate::fake_cluster::bench::Bench;
use crate::fixture::{assert_contains, assert_fails};

const SCHEDULER: &str = "etc/kubernetes/manifests/kube-scheduler.yaml";
const KUBELET: &str = "var/lib/kubelet/config.yaml";
const FLAGS: &str = "var/lib/kubelet/kubeadm-flags.env";
const KUBELET_MAP: &str = "/api/v1/namespaces/kube-system/configmaps/kubelet-config";

/// A scheduler with a flag that its owner has added.
const EDITED: &str = "spec:
  containers:
  - {name: kube-scheduler, image: 'kube-scheduler:1', command: [kube-scheduler, --own=1]}
";

fn in_place(bench: &Bench, change: impl FnOnce(&mut ClusterSpec)) -> Plan {
    let mut plan = bench.planned(change);
    for node in plan.nodes.iter_mut().filter(|node| node.joins()) {
        node.in_place = true;
    }
    plan
}

fn with_scheduler_flag(bench: &Bench, name: &str, value: &str) -> Plan {
    in_place(bench, |spec| {
        spec.kubeadm.extra_args.scheduler = [(name.to_owned(), value.to_owned())].into();
    })
}

/// A cluster with one control-plane node, whose owner has edited every node.
async fn edited_cluster(workers: u8) -> Bench {
    let bench = Bench::new(1, workers);
    let plan = in_place(&bench, |_| {});
    bench.found(&plan).await;
    bench.write("m1", SCHEDULER, EDITED);
    for node in plan.nodes.iter().filter(|node| node.joins()) {
        let disk = bench.disk(node.name.as_str());
        fs::write(disk.join(KUBELET), "podPidsLimit: 7\n").unwrap();
        fs::write(disk.join(FLAGS), "KUBELET_KUBEADM_ARGS=\"--own=1\"\n").unwrap();
    }
    bench.steps();
    bench
}

#[test]
fn new_settings_reach_running_nodes_and_keep_the_edits_of_their_owner() {
    on_threads(async || {
        let bench = edited_cluster(1).await;
        let stored = json!({ "data": { "kubelet": "syncFrequency: 1s\n" } });
        bench.truth.patch(KUBELET_MAP, stored);
        let members = bench.truth.members();
        let mut plan = in_place(&bench, |spec| {
            let flags = &mut spec.kubeadm.extra_args;
            flags.scheduler = [("v".to_owned(), "4".to_owned())].into();
            flags.kubelet = [("v".to_owned(), "3".to_owned())].into();
            let config = &mut spec.kubeadm.kubelet_config;
            config.insert("maxPods".to_owned(), json!(50));
        });
        let file = PlannedFile {
            path: "/etc/extra/policy".into(),
            mode: 0o640,
            content: "text".to_owned(),
        };
        plan.custom.files.push((NodeGroup::All, file));
        assert_eq!(bench.refusals(&plan).await, []);
        assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Changed);
        let steps = bench.steps();
        let disrupts = steps.contains("drain") || steps.contains("remove");
        assert!(steps.contains("reconfigure") && !disrupts, "{steps:?}");
        assert_eq!(bench.truth.members(), members);
        let scheduler = bench.read("m1", SCHEDULER);
        let has_both = scheduler.contains("--own=1") && scheduler.contains("--v=4");
        assert!(has_both, "{scheduler}");
        for node in ["m1", "w1"] {
            assert_eq!(bench.read(node, KUBELET), "maxPods: 50\npodPidsLimit: 7\n");
            let flags = "KUBELET_KUBEADM_ARGS=\"--own=1 --v=3\"\n";
            assert_eq!(bench.read(node, FLAGS), flags);
            assert_eq!(bench.read(node, "etc/extra/policy"), "text");
        }
        let stored = &bench.truth.object(KUBELET_MAP)["data"]["kubelet"];
        assert_eq!(stored, "maxPods: 50\nsyncFrequency: 1s\n");
        assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Unchanged);
    });
}

#[test]
fn a_component_that_does_not_come_up_gets_its_manifest_back() {
    on_threads(async || {
        let bench = edited_cluster(0).await;
        let plan = with_scheduler_flag(&bench, "crash", "true");
        let words = [
            "it last logged: it crashes",
            "back at its previous settings",
        ];
        assert_fails(bench.up_to(&plan).await, &words);
        assert_eq!(bench.read("m1", SCHEDULER), EDITED);
        // Undoing the change in the file has nothing to restart.
        bench.up_to(&in_place(&bench, |_| {})).await.unwrap();
        assert_eq!(bench.read("m1", SCHEDULER), EDITED);
        assert!(bench.record().reconfiguring.is_empty());
    });
}

/// regent dies after the node has the flag and before the record says so. The file then returns to its old state, which
/// is also the node's recorded one.
#[test]
fn an_interrupted_change_can_be_undone() {
    on_threads(async || {
        let bench = edited_cluster(0).await;
        let plan = with_scheduler_flag(&bench, "v", "4");
        let staging = bench.disk("m1").join("var/lib/regent/settings");
        let is_restarted = poll_every(10, || staging.join("restarted").exists());
        kill_when(is_restarted, bench.up_to(&plan)).await;
        fs::write(staging.join("confirmed"), "").unwrap();
        assert!(bench.read("m1", SCHEDULER).contains("--v=4"));
        let undone = bench.up_to(&in_place(&bench, |_| {})).await;
        assert_eq!(undone.unwrap(), Outcome::Changed);
        let scheduler = bench.read("m1", SCHEDULER);
        let is_as_before = scheduler.contains("--own=1") && !scheduler.contains("--v=");
        assert!(is_as_before, "{scheduler}");
    });
}

const CONTROLLERS: &str = "etc/kubernetes/manifests/kube-controller-manager.yaml";
const ETCD: &str = "etc/kubernetes/manifests/etcd.yaml";
const EVICTION: &str = "etc/systemd/system/regent-evict.service";

/// Gives a lab's nodes the files that kubeadm would write for the default timers.
fn write_default_timers(bench: &Bench) {
    for node in &bench.truth.plan.nodes {
        let write = |path: &str, text: &str| {
            let path = bench.disk(node.name.as_str()).join(path);
            if path.exists() {
                fs::write(path, text).unwrap();
            }
        };
        for (name, flag) in [
            ("etcd", "--initial-cluster-state=existing"),
            (
                "kube-apiserver",
                "--default-not-ready-toleration-seconds=10",
            ),
            ("kube-controller-manager", "--node-monitor-grace-period=20s"),
            ("kube-scheduler", "--own=1"),
        ] {
            let pod = EDITED
                .replace("kube-scheduler", name)
                .replace("--own=1", flag);
            write(&format!("etc/kubernetes/manifests/{name}.yaml"), &pod);
        }
        if node.joins() {
            write(KUBELET, "nodeLeaseDurationSeconds: 20\npodPidsLimit: 7\n");
        }
    }
    let stored =
        json!({ "data": { "kubelet": "nodeLeaseDurationSeconds: 20\nsyncFrequency: 1s\n" } });
    bench.truth.patch(KUBELET_MAP, stored);
    bench.steps();
}

#[test]
fn timers_change_both_ways_without_recreating_a_node() {
    on_cluster(1, 1, async |bench| {
        write_default_timers(&bench);
        let other = bench.planned(|spec| {
            spec.load_balancer.tuning = Tuning::Fastest;
            spec.pod_failover = Some(PodFailover::Stock);
        });
        for (plan, is_default) in [(&other, false), (&bench.truth.plan, true)] {
            assert_eq!(bench.refusals(plan).await, []);
            assert_eq!(bench.up_to(plan).await.unwrap(), Outcome::Changed);
            let steps = bench.steps();
            let disrupts = steps.contains("drain") || steps.contains("remove");
            assert!(steps.contains("reconfigure") && !disrupts, "{steps:?}");
            let has = |node, path, text| bench.read(node, path).contains(text);
            assert_eq!(has("m1", ETCD, "--election-timeout=250"), !is_default);
            assert_eq!(has("m1", SCHEDULER, "lease-duration=5s"), !is_default);
            assert_eq!(bench.disk("m1").join(EVICTION).exists(), !is_default);
            assert_eq!(has("m1", CONTROLLERS, "grace-period=20s"), is_default);
            assert_eq!(has("w1", KUBELET, "nodeLease"), is_default);
            assert!(has("w1", KUBELET, "podPidsLimit: 7"));
            let stored = bench.truth.object(KUBELET_MAP)["data"]["kubelet"].to_string();
            assert_eq!(stored.contains("nodeLease"), is_default, "{stored}");
            assert_eq!(bench.up_to(plan).await.unwrap(), Outcome::Unchanged);
            bench.steps();
        }
    });
}

#[test]
fn faster_load_balancers_restart_no_component() {
    on_threads(async || {
        let bench = Bench::of(|spec| {
            (spec.control_plane.count, spec.workers.count) = (1, 0);
            spec.load_balancer.tuning = Tuning::KubeadmDocs;
            spec.pod_failover = Some(PodFailover::Stock);
        });
        let bench = bench.founded().await;
        bench.steps();
        let fast = bench.planned(|spec| spec.load_balancer.tuning = Tuning::Fast);
        bench.up_to(&fast).await.unwrap();
        assert_contains(&bench.read("lb1", "etc/haproxy/haproxy.cfg"), "tcp-ut");
        let steps = bench.steps();
        assert!(
            steps.contains("load balancer") && !steps.contains("reconfigure"),
            "{steps:?}"
        );
    });
}

#[test]
fn etcd_nodes_get_new_timers_in_place() {
    on_threads(async || {
        let bench = Bench::with_etcd(1, 1, 0).founded().await;
        write_default_timers(&bench);
        let kubelet = bench.read("e1", KUBELET);
        let plan = bench.planned(|spec| {
            spec.load_balancer.tuning = Tuning::Fastest;
            spec.pod_failover = Some(PodFailover::Stock);
        });
        bench.up_to(&plan).await.unwrap();
        assert!(bench.read("e1", ETCD).contains("--election-timeout=250"));
        assert_eq!(bench.read("e1", KUBELET), kubelet);
    });
}

#[test]
fn a_node_that_is_resized_with_new_timers_is_still_recreated() {
    on_cluster(1, 1, async |bench| {
        write_default_timers(&bench);
        let plan = bench.planned(|spec| {
            (spec.workers.cpus, spec.pod_failover) = (4, Some(PodFailover::Stock));
        });
        bench.up_to(&plan).await.unwrap();
        bench.assert_steps(&["remove"]);
    });
}
