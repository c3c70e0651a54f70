//! Adding, removing and resizing nodes.

use std::fs;
use std::time::Duration;

use regent_model::config::{BalancerNodes, Endpoint};
use regent_model::plan::Plan;
use serde_json::json;

use super::{assert_healthy, kill_when, on_cluster, on_threads, poll_every};
use crate::actions::drain::evicted;
use crate::fake_cluster::bench::Bench;
use crate::fixture::assert_fails;
use crate::lookup::connect_api;
use crate::{Action, Outcome};

/// An added node gets what the others have. A removed node is drained first.
#[test]
fn nodes_come_and_go() {
    on_threads(async || {
        let bench = Bench::new(3, 2);
        bench.up_without(&["m2", "m3", "w2"]).await.unwrap();
        let cluster = bench.truth.cluster();
        bench.steps();
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        bench.assert_steps(&["images", "join control plane", "join worker"]);
        assert_healthy(&bench, "nodes were added").await;
        assert_eq!(bench.truth.cluster(), cluster, "another cluster was begun");
        assert_eq!(bench.truth.members().len(), 3);
        // Killed a little later each time, until it finishes.
        let mut commands = 1;
        let fewer = || bench.up_without(&["m3", "w2"]);
        let network = bench.disk("m1").join("etc/systemd/network/10-lab.network");
        while bench.killed_at(commands, fewer()).await.is_none() {
            commands += 6;
            assert!(commands < 200, "it does not come to an end");
            let routes = fs::read_to_string(&network).unwrap();
            let reached = routes.contains("# m3") || bench.truth.members().len() < 3;
            assert!(
                reached,
                "a leaving node that still has pods must stay routable: {routes}"
            );
        }
        bench.assert_steps(&["drain", "forget member", "remove", "delete node"]);
        assert_eq!(fewer().await.unwrap(), Outcome::Unchanged);
        assert_eq!(bench.truth.members().len(), 2);
        assert_eq!(bench.truth.nodes().len(), 3);
        assert_eq!(
            bench.truth.pods("w2"),
            0,
            "its pods were not asked to leave"
        );
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert_healthy(&bench, "nodes went and came").await;
    });
}

/// A second load balancer comes and goes, killed a little later each time.
#[test]
fn a_second_load_balancer_comes_and_goes() {
    on_threads(async || {
        let bench = Bench::new(3, 0);
        let one = || bench.up_without(&["lb2"]);
        one().await.unwrap();
        let points = || (1..200).step_by(3);
        let _ = bench.killed_until_done(points(), || bench.up()).await;
        assert_healthy(&bench, "a load balancer came").await;
        // The holder of the endpoint's address hands it over before it is removed.
        bench.cut("lb1").await;
        bench.up().await.unwrap();
        assert!(bench.truth.has_endpoint("lb2"));
        let _ = bench.killed_until_done(points(), one).await;
        assert_eq!(one().await.unwrap(), Outcome::Unchanged);
        assert!(bench.truth.has_endpoint("lb1"));
    });
}

/// Control-plane nodes that are also load balancers are added, replaced and removed, with a later kill each time. A
/// leaving node hands over the endpoint's address.
#[test]
fn control_plane_nodes_that_balance_come_and_go() {
    on_threads(async || {
        let bench = Bench::of(|spec| {
            spec.load_balancer.on = BalancerNodes::ControlPlane;
            spec.workers.count = 1;
        });
        let three = bench.truth.plan.clone();
        let fewer = |count| bench.planned(|spec| spec.control_plane.count = count);
        bench.found(&fewer(1)).await;
        killed_until_it_is(&bench, &three).await;
        assert_healthy(&bench, "control-plane nodes came").await;
        assert!(bench.truth.has_endpoint("m1"));
        bench.replace("m1").await.unwrap();
        assert_healthy(&bench, "the address holder was replaced").await;
        assert!(!bench.truth.has_endpoint("m1"));
        let two = fewer(2);
        killed_until_it_is(&bench, &two).await;
        assert_eq!(bench.up_to(&two).await.unwrap(), Outcome::Unchanged);
        assert!(bench.truth.has_endpoint("m1") || bench.truth.has_endpoint("m2"));
    });
}

/// Brings the cluster to another plan, killed a little later each time.
async fn killed_until_it_is(bench: &Bench, plan: &Plan) {
    let points = (1..300).step_by(9);
    let _ = bench.killed_until_done(points, || bench.up_to(plan)).await;
}

/// A cluster from a plain `kubeadm init` gets an endpoint and two more control-plane nodes in place. It resumes after
/// any kill, and can roll back until etcd has a second member.
#[test]
fn one_becomes_three() {
    on_threads(async || {
        let bench = Bench::new(3, 1);
        bench.up_alone().await.unwrap();
        assert_eq!(bench.up_alone().await.unwrap(), Outcome::Unchanged);
        let cluster = bench.truth.cluster();
        let only = bench.truth.members();
        bench.steps();
        // Killed a little later each time, and rolled back while that is possible.
        let (mut commands, mut back) = (1, 0);
        while bench.killed_at(commands, bench.up()).await.is_none() {
            if bench.truth.members().len() == 1 && commands % 2 == 0 && back < 2 {
                back += usize::from(bench.up_alone().await.unwrap() == Outcome::Changed);
                assert_eq!(bench.up_alone().await.unwrap(), Outcome::Unchanged);
            }
            commands += 5;
            assert!(commands < 300, "it does not come to an end");
        }
        assert_eq!(back, 2);
        bench.assert_steps(&["save", "repoint", "endpoint"]);
        // kubeadm writes the certificate even if regent is killed.
        let served = bench.disk("m1").join("etc/kubernetes/pki/apiserver.crt");
        let with_names = bench.shared("pki/apiserver.crt");
        assert_eq!(fs::read(served).unwrap(), fs::read(with_names).unwrap());
        assert_healthy(&bench, "it moved").await;
        assert_eq!(bench.truth.cluster(), cluster, "another cluster was begun");
        assert_eq!(bench.truth.members()[0].id, only[0].id);
        assert!(!bench.site().lab.paths().saved().exists());
        assert_fails(bench.up_alone().await, &["loadBalancer → none"]);
    });
}

#[test]
fn the_saved_keys_stay_only_while_a_rollback_is_possible() {
    on_threads(async || {
        let bench = Bench::new(3, 0);
        bench.up_alone().await.unwrap();
        let saved = bench.site().lab.paths().saved();
        let mut single = mistaken(&bench);
        single.nodes = bench.planned(|spec| spec.control_plane.count = 1).nodes;
        bench.up_to(&single).await.unwrap_err();
        assert!(saved.join("m1.tar").exists() && saved.join("m1.db").exists());

        // This run fails after etcd has grown.
        bench.up_to(&mistaken(&bench)).await.unwrap_err();
        assert_eq!(bench.truth.members().len(), 3);
        assert!(!saved.exists());
        bench.steps();
        bench.up().await.unwrap();
        assert!(!bench.steps().contains("save"));

        // As an earlier release left them.
        regent_testing::write_file(saved.join("m1.tar"), "keys");
        assert_eq!(bench.up().await.unwrap(), Outcome::Unchanged);
        assert!(!saved.exists());
    });
}

/// Three nodes behind the first one's address get load balancers in place, with a later kill each time. No node joins
/// again, and each kubelet uses its own API server.
#[test]
fn three_nodes_behind_one_address_get_load_balancers() {
    on_threads(async || {
        let bench = Bench::new(3, 1);
        let plain = bench.planned(|spec| spec.control_plane.endpoint = Endpoint::None);
        bench.found(&plain).await;
        assert_eq!(bench.up_to(&plain).await.unwrap(), Outcome::Unchanged);
        let (cluster, members) = (bench.truth.cluster(), bench.member_ids());
        bench.steps();
        let balanced = bench.truth.plan.clone();
        killed_until_it_is(&bench, &balanced).await;
        let steps = bench.assert_steps(&["save", "repoint", "endpoint"]);
        assert!(!steps.contains("join control plane"), "{steps:?}");
        assert_healthy(&bench, "it moved").await;
        assert_eq!(bench.truth.cluster(), cluster);
        assert_eq!(bench.member_ids(), members);
        for node in balanced.control_plane() {
            let kubelet = bench.read(node.name.as_str(), "etc/kubernetes/kubelet.conf");
            let own = format!("server: https://{}:6443", node.address);
            assert!(kubelet.contains(&own), "{}: {kubelet}", node.name);
        }
    });
}

/// Two nodes joined before `up` failed. Their members must still be queried after the rollback, or neither could be
/// removed.
#[test]
fn a_scale_up_is_rolled_back_after_all_have_joined() {
    on_threads(async || {
        let bench = Bench::new(3, 0);
        let one = bench.planned(|spec| spec.control_plane.count = 1);
        bench.found(&one).await;
        bench.up_to(&mistaken(&bench)).await.unwrap_err();
        assert_eq!(bench.truth.members().len(), 3);
        assert_eq!(bench.up_to(&one).await.unwrap(), Outcome::Changed);
        assert_eq!(bench.truth.members().len(), 1);
        assert_eq!(bench.up_to(&one).await.unwrap(), Outcome::Unchanged);
    });
}

/// The record lacks a node that a failed `up` added. Replacing another node must not remove it.
#[test]
fn a_replacement_removes_no_other_node() {
    on_threads(async || {
        let bench = Bench::new(1, 2);
        bench.up_without(&["w2"]).await.unwrap();
        bench.up_to(&mistaken(&bench)).await.unwrap_err();
        assert_fails(bench.replace("w1").await, &["w2 would be deleted too"]);
        bench.up().await.unwrap();
        bench.replace("w1").await.unwrap();
        assert_eq!(bench.truth.nodes().len(), 3);
    });
}

/// The plan of all nodes, with a manifest that is rejected after they have joined.
fn mistaken(bench: &Bench) -> Plan {
    Plan {
        manifests: vec![("app.yaml".to_owned(), "kind: Mistake\n".to_owned())],
        ..bench.truth.plan.clone()
    }
}

/// Only the resized nodes are recreated.
#[test]
fn nodes_are_resized() {
    on_cluster(3, 1, async |bench| {
        let before = bench.member_ids();
        bench.steps();
        let larger = bench.larger(&["m2", "lb2"]);
        assert_eq!(bench.up_to(&larger).await.unwrap(), Outcome::Changed);
        let after = bench.member_ids();
        assert!(
            after[0] == before[0] && after[1] != before[1],
            "{before:?} {after:?}"
        );
        bench.assert_steps(&[
            "drain",
            "forget member",
            "remove",
            "join control plane",
            "load balancer",
        ]);
        assert_eq!(bench.up_to(&larger).await.unwrap(), Outcome::Unchanged);
    });
}

/// A resize that is killed after the first node can be rolled back.
#[test]
fn a_resize_is_rolled_back() {
    on_cluster(1, 2, async |bench| {
        let before = bench.record().plan;
        let larger = bench.larger(&["w1", "w2"]);
        let one_is_new = poll_every(10, || bench.record().plan != before);
        kill_when(one_is_new, bench.up_to(&larger)).await;
        let record = bench.record();
        assert_ne!(record.plan.as_ref(), Some(&larger), "both are new");
        assert_eq!(record.before(), before.as_ref());
        let back = bench.up_to(&bench.truth.plan).await;
        assert_eq!(back.unwrap(), Outcome::Changed);
        let record = bench.record();
        assert_eq!((&record.plan, record.before()), (&before, None));
    });
}

/// Services are not updated until another controller leads, and a lease that is not released takes 15 s to expire.
#[test]
fn a_drained_node_releases_its_leader_lease() {
    on_cluster(3, 0, async |bench| {
        let lease =
            "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager";
        let leads = json!({ "spec": { "holderIdentity": "m2_1" } });
        bench.truth.patch(lease, leads);
        let drain = Action::Drain("m2".parse().unwrap());
        bench.act(drain).await.unwrap();
        let lease = bench.truth.object(lease);
        assert_eq!(lease["spec"]["holderIdentity"], "", "{lease}");
    });
}

/// Pods that cannot be evicted keep their node. It is uncordoned when it is planned again.
#[test]
fn a_blocked_drain_is_rolled_back() {
    on_cluster(1, 2, async |bench| {
        bench.truth.forbid_eviction(true);
        let drained = async {
            let w2 = || bench.truth.object("/api/v1/nodes/w2");
            poll_every(20, || w2()["spec"]["unschedulable"] == true).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
        };
        kill_when(drained, bench.up_without(&["w2"])).await;
        assert_eq!(bench.truth.pods("w2"), 1);
        // After the timeout, the error names the remaining pods.
        let site = bench.site();
        let kubernetes = connect_api(&site).await.unwrap();
        let w2 = "w2".parse().unwrap();
        let late = evicted(&site, &kubernetes, &w2, Some(Duration::ZERO)).await;
        let late = late.unwrap_err().to_string();
        let why = "s: default/app-w2 cannot be evicted: Cannot evict pod as it would violate the pod's disruption budget";
        assert!(
            late.starts_with("w2 is not drained after ") && late.ends_with(why),
            "{late}"
        );
        drop(site);
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert!(bench.steps().contains("stay"));
        assert_healthy(&bench, "a drain was taken back").await;
    });
}
