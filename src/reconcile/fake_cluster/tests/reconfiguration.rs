//! Nodes get new flags, files and kubelet settings without being recreated.

use std::fs;

use regent_infra::lab::fixture::begun;
use regent_model::config::{NodeGroup, PodFailover, SecretsCipher, Tuning};
use regent_model::plan::{Plan, PlannedFile};
use serde_json::json;

use super::{kill_when, on_cluster, on_threads, poll_every};
use crate::fake_cluster::bench::Bench;
use crate::fixture::{assert_contains, assert_fails};
use crate::{Outcome, ReconcileProgress, preview};

const SCHEDULER: &str = "etc/kubernetes/manifests/kube-scheduler.yaml";
const KUBELET: &str = "var/lib/kubelet/config.yaml";
const FLAGS: &str = "var/lib/kubelet/kubeadm-flags.env";
const KUBELET_MAP: &str = "/api/v1/namespaces/kube-system/configmaps/kubelet-config";

/// A scheduler with a flag that its owner has added.
const EDITED: &str = "spec:
  containers:
  - {name: kube-scheduler, image: 'kube-scheduler:1', command: [kube-scheduler, --own=1]}
";

fn with_scheduler_flag(bench: &Bench, name: &str, value: &str) -> Plan {
    bench.planned(|spec| {
        spec.kubeadm.extra_args.scheduler = [(name.to_owned(), value.to_owned())].into();
    })
}

/// A cluster with one control-plane node, whose owner has edited every node.
async fn edited_cluster(workers: u8) -> Bench {
    let bench = Bench::new(1, workers);
    let plan = bench.truth.plan.clone();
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
        let mut plan = bench.planned(|spec| {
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
        bench.up_to(&bench.truth.plan).await.unwrap();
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
        let undone = bench.up_to(&bench.truth.plan).await;
        assert_eq!(undone.unwrap(), Outcome::Changed);
        let scheduler = bench.read("m1", SCHEDULER);
        let is_as_before = scheduler.contains("--own=1") && !scheduler.contains("--v=");
        assert!(is_as_before, "{scheduler}");
    });
}

const CONTROLLERS: &str = "etc/kubernetes/manifests/kube-controller-manager.yaml";
const ETCD: &str = "etc/kubernetes/manifests/etcd.yaml";
const WEIGHT: &str = "etc/systemd/system/regent-etcd-weight.service";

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
            assert_eq!(bench.disk("m1").join(WEIGHT).exists(), !is_default);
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

fn with_quota(bench: &Bench) -> Plan {
    bench.planned(|spec| {
        let flags = &mut spec.kubeadm.extra_args;
        flags.etcd = [("quota-backend-bytes".to_owned(), "8000000000".to_owned())].into();
        flags.api_server = [("v".to_owned(), "4".to_owned())].into();
    })
}

/// The API refuses every write until the alarm is cleared, and the alarm stays until every member has the quota.
#[test]
fn a_full_etcd_gets_a_larger_quota_and_keeps_its_members() {
    for (etcd, masters) in [(0, 1), (0, 3), (3, 1)] {
        on_threads(async move || {
            let bench = Bench::with_etcd(etcd, masters, 0).founded().await;
            let (members, plan) = (bench.truth.members(), with_quota(&bench));
            fs::write(bench.shared("full"), "").unwrap();
            let foreseen = preview(&bench.site(), &plan, ReconcileProgress::default()).await;
            assert_contains(&foreseen.unwrap().to_string(), "clear etcd's NOSPACE alarm");
            assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Changed);
            bench.assert_steps(&["reconfigure etcd", "clear alarm", "configuration"]);
            assert_eq!(bench.truth.members(), members);
            for node in plan.control_plane() {
                assert!(bench.truth.has_flag(&node.name, "kube-apiserver", "--v=4"));
            }
            assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Unchanged);
        });
    }
}

#[test]
fn a_full_etcd_gets_its_quota_after_a_kill_and_a_power_cut() {
    on_cluster(3, 0, async |bench| {
        let plan = with_quota(&bench);
        fs::write(bench.shared("full"), "").unwrap();
        let has_left_m1 = poll_every(10, || {
            bench
                .record()
                .reconfiguring
                .values()
                .filter(|it| it.len() > 1)
                .count()
                > 1
        });
        kill_when(has_left_m1, bench.up_to(&plan)).await;
        bench.cut("m3").await;
        bench.up_to(&plan).await.unwrap();
        assert!(!bench.truth.is_full());
    });
}

#[test]
fn a_full_etcd_is_named_before_any_other_setting_changes() {
    on_cluster(1, 0, async |bench| {
        fs::write(bench.shared("full"), "").unwrap();
        bench.steps();
        let plan = with_scheduler_flag(&bench, "v", "4");
        assert_eq!(bench.refusals(&plan).await.len(), 1);
        assert_fails(
            bench.up_to(&plan).await,
            &["etcd is full", "quota-backend-bytes"],
        );
        assert_eq!(bench.steps(), [].into());
    });
}

/// The node has confirmed the flag, which breaks its API server only later.
#[test]
fn a_flag_is_taken_back_although_it_keeps_the_cluster_unhealthy() {
    on_threads(async || {
        let bench = Bench::new(1, 0);
        let with = |flag: &str| {
            bench.planned(|spec| {
                spec.kubeadm.extra_args.api_server = [(flag.to_owned(), "true".to_owned())].into();
            })
        };
        let (good, bad) = (with("mended"), with("other"));
        bench.found(&good).await;
        let site = bench.site();
        for plan in [&good, &bad] {
            let m1 = plan.control_plane().next().unwrap();
            let settings = plan.component_settings(m1);
            site.lab.may_have_settings(&m1.name, &settings).unwrap();
        }
        drop(site);
        bench.write("m1", "var/lib/regent/broken", &good.kubernetes.tag());
        assert_eq!(bench.up_to(&good).await.unwrap(), Outcome::Changed);
    });
}

/// Release 0.2 recreated a lab's nodes for a flag, and recorded its progress only in their fingerprints.
#[test]
fn a_change_that_an_earlier_release_began_is_finished_in_place() {
    on_cluster(1, 0, async |bench| {
        let plan = with_scheduler_flag(&bench, "v", "4");
        let mut left = plan.clone();
        left.nodes.clone_from(&bench.truth.plan.nodes);
        let paths = bench.site().lab.paths().clone();
        begun(&paths, &plan);
        bench.site().lab.record_applied_plan(&left).unwrap();
        bench.up_to(&plan).await.unwrap();
        assert_contains(&bench.read("m1", SCHEDULER), "--v=4");
    });
}

#[test]
fn a_master_that_joins_in_the_same_run_encrypts_too() {
    on_threads(async || {
        let bench = Bench::new(2, 0);
        bench
            .found(&bench.planned(|spec| spec.control_plane.count = 1))
            .await;
        let plan = bench.planned(|spec| spec.encryption.secrets = SecretsCipher::Secretbox);
        bench.up_to(&plan).await.unwrap();
        for node in plan.control_plane() {
            assert!(
                bench
                    .truth
                    .has_flag(&node.name, "kube-apiserver", "--encryption-provider")
            );
        }
        assert_eq!(bench.truth.sealed(), "key1");
    });
}

#[test]
fn a_removed_patch_leaves_the_node() {
    on_cluster(1, 0, async |bench| {
        let plan = bench.planned(|spec| {
            spec.kubeadm.kubelet_config = [("maxPods".to_owned(), json!(50))].into();
        });
        let patches = || {
            fs::read_dir(bench.disk("m1").join("etc/regent/patches"))
                .unwrap()
                .count()
        };
        bench.up_to(&plan).await.unwrap();
        assert_eq!(patches(), 1);
        bench.up_to(&bench.truth.plan).await.unwrap();
        assert_eq!(patches(), 0);
        assert!(!bench.read("m1", KUBELET).contains("maxPods"));
    });
}

/// The node joins with the new flags, before its turn for the files has come.
#[test]
fn a_node_that_is_replaced_during_a_change_gets_the_new_files() {
    on_cluster(3, 0, async |bench| {
        let mut plan = with_scheduler_flag(&bench, "crash", "true");
        let file = PlannedFile {
            path: "/etc/extra/policy".into(),
            mode: 0o640,
            content: "text".to_owned(),
        };
        plan.custom.files.push((NodeGroup::All, file));
        assert_fails(bench.up_to(&plan).await, &["back at its previous settings"]);
        bench.replace("m2").await.unwrap();
        assert_eq!(bench.read("m2", "etc/extra/policy"), "text");
    });
}
