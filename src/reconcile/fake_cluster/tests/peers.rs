//! A recreated or added node works like its peers.

use std::fs;

use serde_json::{Value, json};

use super::{assert_healthy, kill_when, on_cluster, on_threads, poll_every};
use crate::Outcome;
use crate::fake_cluster::bench::Bench;
use crate::fake_cluster::kubelets::{EXCLUDE_LB, TLS_BOOTSTRAP, mark, serves};
use crate::fixture::assert_fails;

fn node(bench: &Bench, name: &str) -> Value {
    mark(&bench.truth, &name.parse().unwrap());
    bench.truth.object(&format!("/api/v1/nodes/{name}"))
}

fn edit(bench: &Bench, name: &str, patch: Value) {
    mark(&bench.truth, &name.parse().unwrap());
    bench.truth.patch(&format!("/api/v1/nodes/{name}"), patch);
}

#[test]
fn a_recreated_node_keeps_its_annotations_and_cordon() {
    on_cluster(1, 2, async |bench| {
        let annotations = json!({
            "example.com/owner": "team \"a\"",
            "csi.volume.kubernetes.io/nodeid": "{}",
            "flannel.alpha.coreos.com/backend-data": "{}",
        });
        let settings = json!({ "metadata": { "annotations": annotations } });
        edit(&bench, "w1", settings.clone());
        edit(&bench, "w2", settings);
        edit(&bench, "w1", json!({ "spec": { "unschedulable": true } }));
        let assert_kept = |after: &str| {
            let (w1, w2) = (node(&bench, "w1"), node(&bench, "w2"));
            let kept = json!({ "example.com/owner": "team \"a\"" });
            assert_eq!(w1["metadata"]["annotations"], kept, "{after}");
            assert_eq!(w1["spec"]["unschedulable"], true, "{after}");
            assert_ne!(w2["spec"]["unschedulable"], true, "{after}");
            assert!(bench.record().labels_and_taints.is_empty(), "{after}");
        };
        bench.replace("w1").await.unwrap();
        assert_kept("replace");
        bench.renew().await.unwrap();
        assert_kept("--renew");
        // Only the cordoned node has registered with a taint.
        assert!(bench.truth.shared("tainted-w1") && !bench.truth.shared("tainted-w2"));

        let w1 = "w1".parse().unwrap();
        let deleted = poll_every(10, || !bench.truth.nodes().contains(&w1));
        kill_when(deleted, bench.replace("w1")).await;
        bench.up().await.unwrap();
        assert_kept("an interrupted replace");
    });
}

#[test]
fn a_removed_load_balancer_exclusion_stays_removed() {
    on_threads(async || {
        let bench = Bench::new(3, 0);
        let two = bench.planned(|spec| spec.control_plane.count = 2);
        bench.found(&two).await;
        let is_excluded = |name| !node(&bench, name)["metadata"]["labels"][EXCLUDE_LB].is_null();
        assert!(is_excluded("m2"), "kubeadm's default stays");
        for name in ["m1", "m2"] {
            let removal = json!({ "metadata": { "labels": { EXCLUDE_LB: null } } });
            edit(&bench, name, removal);
        }
        bench.up_to(&bench.truth.plan).await.unwrap();
        assert!(!is_excluded("m3"), "an added node follows its peers");
        bench.replace("m2").await.unwrap();
        assert!(!is_excluded("m2"), "a recreated node keeps the removal");
        bench.truth.delete_node("m3");
        bench.up().await.unwrap();
        assert!(!is_excluded("m3"), "a deleted Node follows its peers");
    });
}

#[test]
fn an_added_worker_copies_shared_settings_and_up_names_the_rest() {
    on_threads(async || {
        let bench = Bench::new(1, 3);
        let two = bench.planned(|spec| spec.workers.count = 2);
        bench.up_to(&two).await.unwrap();
        let taints = json!([{ "key": "pool", "value": "web", "effect": "PreferNoSchedule" }]);
        for name in ["w1", "w2"] {
            let labels = json!({ "pool": "web", "rack": name });
            let metadata = json!({ "labels": labels, "annotations": { "owner": "a" } });
            let settings = json!({ "metadata": metadata, "spec": { "taints": taints } });
            edit(&bench, name, settings);
        }
        bench.up_to(&bench.truth.plan).await.unwrap();
        let w3 = node(&bench, "w3");
        assert_eq!(w3["metadata"]["labels"], json!({ "pool": "web" }));
        assert_eq!(w3["metadata"]["annotations"], json!({ "owner": "a" }));
        assert_eq!(w3["spec"]["taints"], taints);
        let warnings = bench.warnings();
        let names_rack = |text: &String| text.starts_with("w3 lacks") && text.contains("rack");
        assert!(warnings.iter().any(names_rack), "{warnings:?}");
    });
}

#[test]
fn a_label_that_the_file_gives_to_other_nodes_is_kept_too() {
    on_threads(async || {
        let bench = Bench::of(|spec| {
            (spec.control_plane.count, spec.workers.count) = (1, 1);
            spec.control_plane.labels = [("disk".to_owned(), "ssd".to_owned())].into();
        });
        bench.up().await.unwrap();
        let label = json!({ "metadata": { "labels": { "disk": "hdd" } } });
        edit(&bench, "w1", label);
        bench.replace("w1").await.unwrap();
        assert_eq!(node(&bench, "w1")["metadata"]["labels"]["disk"], "hdd");
    });
}

#[test]
fn serving_certificates_are_approved_only_for_the_names_of_the_node() {
    on_cluster(1, 1, async |bench| {
        let bootstrap = bench.truth.root.join("cluster").join(TLS_BOOTSTRAP);
        fs::write(&bootstrap, "").unwrap();
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert!(serves(&bench.truth, "m1"));
        bench.replace("w1").await.unwrap();
        assert!(serves(&bench.truth, "w1"));
        assert_healthy(&bench, "approval").await;
        assert_eq!(bench.warnings(), [""; 0]);

        fs::write(&bootstrap, "kubernetes.default.svc").unwrap();
        let parts = ["kubectl logs", "tls: internal error", "csr-w1"];
        assert_fails(bench.replace("w1").await, &parts);
        assert!(!serves(&bench.truth, "w1"));
    });
}
