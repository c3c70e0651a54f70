//! A node is replaced by a new one of the same name.

use std::fs;

use serde_json::json;

use super::{assert_healthy, kill_when, on_cluster, on_threads, poll_every};
use crate::fake_cluster::bench::Bench;
use crate::fake_cluster::power::wipe;
use crate::fixture::{assert_fails, lost_image};
use crate::replace;

/// Any node can be replaced, including the first, unless it has the last copy of etcd's data.
#[test]
fn nodes_are_replaced() {
    on_cluster(3, 1, async |bench| {
        let cluster = bench.truth.cluster();
        let member = |node: &str| {
            let mut members = bench.truth.members().into_iter();
            members.find(|member| member.node == node).unwrap().id
        };
        let before = member("m1");
        bench.replace("m1").await.unwrap();
        assert_ne!(member("m1"), before, "m1 is the old one");
        // kubelet used other API servers while joining, and must now use its own.
        let m1 = bench.truth.plan.control_plane().next().unwrap().address;
        let kubeconfig = bench.read("m1", "etc/kubernetes/kubelet.conf");
        assert!(kubeconfig.contains(&format!("https://{m1}:6443")));
        let leader = bench.truth.leader().unwrap();
        assert_eq!(leader.node, "m2", "m1 did not transfer its leadership");
        let commands = fs::read_to_string(bench.shared("told")).unwrap();
        let drain =
            "set server control-plane/m1 state drain; set server unchecked/m1 state drain\n";
        assert_eq!(
            commands,
            drain.repeat(2),
            "what both load balancers were told"
        );
        assert_healthy(&bench, "a node was replaced").await;
        bench.replace("w1").await.unwrap();
        assert_eq!(bench.truth.cluster(), cluster);
        assert_eq!(bench.truth.members().len(), 3);
        bench.replace("lb1").await.unwrap();
        assert_healthy(&bench, "a load balancer was replaced").await;
        // A stopped node is started first, because the quorum needs it.
        bench.cut("m2").await;
        bench.replace("m3").await.unwrap();
        assert_healthy(&bench, "a node was replaced while another was off").await;
        // A permanently lost node does not keep others from joining. It is reported at the end.
        bench.break_down("w1");
        let before = member("m2");
        assert_fails(bench.replace("m2").await, &["w1"]);
        assert_ne!(member("m2"), before, "m2 is the old one");
        assert_eq!(bench.truth.members().len(), 3);
        wipe(&bench.disk("m1"));
        bench.cut("m1").await;
        bench.up().await.unwrap_err();
        assert_eq!(bench.truth.members().len(), 3);

        let only = Bench::new(1, 0).founded().await;
        assert_fails(only.replace("m1").await, &["the only copy"]);
        let result = only.replace("lb1").await;
        assert_fails(result, &["without its only load balancer"]);
        assert_healthy(&only, "the only node was to be replaced").await;
    });
}

/// The first member has just booted, and its API server would deny kubeadm's requests for the join.
#[test]
fn a_join_avoids_an_api_server_that_is_starting() {
    on_cluster(2, 1, async |bench| {
        let starting = bench.shared("starting-m1");
        fs::write(&starting, "").unwrap();
        bench.steps();
        let has_joined = poll_every(10, || bench.steps().contains("join worker"));
        kill_when(has_joined, bench.replace("w1")).await;
        fs::remove_file(starting).unwrap();
        assert_healthy(&bench, "a node joined by the second member").await;
    });
}

/// The old node must not be removed if the image archives for the new one are missing or changed.
#[test]
fn a_node_is_not_replaced_without_its_image_archives() {
    on_cluster(1, 1, async |bench| {
        let archive = bench.truth.root.join("app.tar");
        let whole = fs::read(&archive).unwrap();
        bench.steps();
        for other in [None, Some("other")] {
            match other {
                Some(text) => fs::write(&archive, text).unwrap(),
                None => fs::remove_file(&archive).unwrap(),
            }
            assert_fails(bench.replace("w1").await, &[archive.as_str()]);
            assert!(bench.steps().is_empty(), "something was done");
        }
        assert_healthy(&bench, "a node was to be replaced").await;
        fs::write(&archive, whole).unwrap();
        bench.replace("w1").await.unwrap();
        assert_healthy(&bench, "it was replaced").await;
    });
}

/// The old node must not be removed if the store has lost the new one's boot image.
#[test]
fn a_node_is_not_replaced_without_a_boot_image() {
    on_cluster(1, 1, async |bench| {
        let lost = lost_image();
        let (site, w1) = (bench.site(), "w1".parse().unwrap());
        let result = Box::pin(replace(&site, &lost, &w1)).await;
        assert_fails(result, &["`regent up`"]);
        drop(site);
        assert_healthy(&bench, "a refusal").await;
    });
}

/// `up` resumes a replacement that was killed before or after the node's removal. Labels that were set by hand come
/// back, even if regent died while the Node did not exist.
#[test]
fn a_replacement_is_killed() {
    on_threads(async || {
        let bench = Bench::of(|spec| (spec.control_plane.count, spec.workers.count) = (3, 0))
            .founded()
            .await;
        let (m2, object) = ("m2".parse().unwrap(), "/api/v1/nodes/m2");
        let by_hand = json!({ "metadata": { "labels": { "disk": "ssd" } } });
        bench.truth.patch(object, by_hand);
        let goes_on = async || {
            bench.up().await.unwrap();
            let labels = &bench.truth.object(object)["metadata"]["labels"];
            assert_eq!(labels["disk"], "ssd");
        };
        let result = bench.killed_at(20, bench.replace("m2")).await;
        assert!(result.is_none(), "done before: {result:?}");
        goes_on().await;
        let gone = poll_every(10, || !bench.truth.nodes().contains(&m2));
        kill_when(gone, bench.replace("m2")).await;
        goes_on().await;
        assert_healthy(&bench, "a replacement was killed").await;
        assert_eq!(bench.truth.members().len(), 3);
    });
}
