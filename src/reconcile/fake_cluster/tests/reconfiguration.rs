//! Nodes that change in place get new flags, files and kubelet settings without being recreated.

use std::fs;
use std::time::Duration;

use regent_model::config::{ClusterSpec, NodeGroup};
use regent_model::plan::{Plan, PlannedFile};
use serde_json::json;

use super::on_threads;
use crate::Outcome;
use crate::fake_cluster::bench::Bench;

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
    fs::write(bench.disk("m1").join(SCHEDULER), EDITED).unwrap();
    for node in plan.nodes.iter().filter(|node| node.joins()) {
        let disk = bench.disk(node.name.as_str());
        fs::write(disk.join(KUBELET), "podPidsLimit: 7\n").unwrap();
        fs::write(disk.join(FLAGS), "KUBELET_KUBEADM_ARGS=\"--own=1\"\n").unwrap();
    }
    bench.steps();
    bench
}

fn read(bench: &Bench, node: &str, path: &str) -> String {
    fs::read_to_string(bench.disk(node).join(path)).unwrap()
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
        let scheduler = read(&bench, "m1", SCHEDULER);
        let has_both = scheduler.contains("--own=1") && scheduler.contains("--v=4");
        assert!(has_both, "{scheduler}");
        for node in ["m1", "w1"] {
            assert_eq!(
                read(&bench, node, KUBELET),
                "maxPods: 50\npodPidsLimit: 7\n"
            );
            let flags = "KUBELET_KUBEADM_ARGS=\"--own=1 --v=3\"\n";
            assert_eq!(read(&bench, node, FLAGS), flags);
            assert_eq!(read(&bench, node, "etc/extra/policy"), "text");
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
        let error = bench.up_to(&plan).await.unwrap_err().to_string();
        for words in [
            "it last logged: it crashes",
            "back at its previous settings",
        ] {
            assert!(error.contains(words), "{error}");
        }
        assert_eq!(read(&bench, "m1", SCHEDULER), EDITED);
        // Undoing the change in the file has nothing to restart.
        bench.up_to(&in_place(&bench, |_| {})).await.unwrap();
        assert_eq!(read(&bench, "m1", SCHEDULER), EDITED);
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
        let is_restarted = async {
            while !staging.join("restarted").exists() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            result = bench.up_to(&plan) => panic!("it was not killed: {result:?}"),
            () = is_restarted => {}
        }
        fs::write(staging.join("confirmed"), "").unwrap();
        assert!(read(&bench, "m1", SCHEDULER).contains("--v=4"));
        let undone = bench.up_to(&in_place(&bench, |_| {})).await;
        assert_eq!(undone.unwrap(), Outcome::Changed);
        let scheduler = read(&bench, "m1", SCHEDULER);
        let is_as_before = scheduler.contains("--own=1") && !scheduler.contains("--v=");
        assert!(is_as_before, "{scheduler}");
    });
}
