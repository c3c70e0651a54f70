//! etcd's members are patched before a member of the next minor version starts.

use std::fs;

use regent_model::config::UpgradeStrategy;
use regent_model::plan::Plan;
use regent_store::image::PatchImage;

use super::{kill_when, on_threads, poll_every};
use crate::Outcome;
use crate::fake_cluster::bench::Bench;
use crate::fixture::{assert_contains, assert_fails};

const MANIFEST: &str = "etc/kubernetes/manifests/etcd.yaml";
const PATCHED: &str = "regent.internal/etcd:3.6.18";
const DEPLOYED: &str = "registry.k8s.io/etcd:3.6.8-0";

fn pod(image: &str) -> String {
    format!(
        "# edited by its owner\nspec:\n  containers:\n  - command:\n    - --initial-cluster-state=existing\n    image: {image}\n"
    )
}

fn run(bench: &Bench, nodes: [&str; 3], image: &str) {
    for node in nodes {
        bench.write(node, MANIFEST, &pod(image));
    }
}

fn assert_runs(bench: &Bench, nodes: &[&str], image: &str) {
    for node in nodes {
        assert_eq!(bench.read(node, MANIFEST), pod(image), "{node}");
    }
}

fn build_patch_image(bench: &Bench) {
    for image in PatchImage::all() {
        let archive = image.archive(&bench.truth.root).unwrap();
        fs::write(archive, image.reference() + "\n").unwrap();
    }
}

/// A cluster at Kubernetes 1.36, and its plan for 1.37.
async fn cluster(strategy: UpgradeStrategy, external: bool) -> (Bench, Plan) {
    let bench = Bench::of(|spec| {
        (spec.kubernetes, spec.upgrade.strategy) = ("1.36".parse().unwrap(), strategy);
        spec.etcd.external.count = external.then_some(3);
        spec.control_plane.count = if external { 1 } else { 3 };
        spec.workers.count = 0;
    });
    let newer = bench.planned(|spec| spec.kubernetes = "1.37".parse().unwrap());
    (bench.founded().await, newer)
}

/// Runs `up` until the record has the new version: no node has it before.
async fn until_the_upgrade_begins(bench: &Bench, newer: &Plan) {
    let begun = poll_every(5, || !bench.record().is_upgraded_by(newer));
    kill_when(begun, bench.up_to(newer)).await;
}

#[test]
fn etcd_is_patched_before_an_upgrade() {
    on_threads(async || {
        for strategy in [UpgradeStrategy::Replace, UpgradeStrategy::InPlace] {
            let nodes = ["m1", "m2", "m3"];
            let (bench, newer) = cluster(strategy, false).await;
            run(&bench, nodes, DEPLOYED);
            build_patch_image(&bench);
            assert_eq!(bench.up().await.unwrap(), Outcome::Unchanged);
            assert_eq!(bench.refusals(&newer).await, []);
            assert_runs(&bench, &nodes, DEPLOYED);

            let members = bench.truth.members();
            until_the_upgrade_begins(&bench, &newer).await;
            assert_runs(&bench, &nodes, PATCHED);
            assert_eq!(bench.truth.members(), members);
            for node in nodes {
                assert_contains(&bench.read(node, "var/lib/regent/imported"), PATCHED);
            }
            assert_eq!(bench.up_to(&newer).await.unwrap(), Outcome::Changed);
        }
    });
}

#[test]
fn an_unsupported_etcd_path_is_refused_before_any_change() {
    on_threads(async || {
        let (nodes, old) = (["m1", "m2", "m3"], "registry.k8s.io/etcd:3.5.33-0");
        let (bench, newer) = cluster(UpgradeStrategy::Replace, false).await;
        run(&bench, nodes, old);
        let refusals = bench.refusals(&newer).await;
        assert_eq!(refusals.len(), 3, "{refusals:?}");
        assert_fails(bench.up_to(&newer).await, &["requires 3.6.11 or later"]);
        assert_runs(&bench, &nodes, old);

        run(&bench, nodes, DEPLOYED);
        assert_fails(bench.up_to(&newer).await, &["the store does not have"]);
        assert_runs(&bench, &nodes, DEPLOYED);
        assert!(bench.record().is_upgraded_by(&newer));
    });
}

/// The bench's new kubelet is a text file, so it fails every trial.
#[test]
fn a_kubelet_that_would_not_start_is_refused_before_etcd_is_patched() {
    on_threads(async || {
        let bench = Bench::of(|spec| {
            spec.kubernetes = "1.36".parse().unwrap();
            (spec.control_plane.count, spec.workers.count) = (3, 1);
        });
        let bench = bench.founded().await;
        let nodes = ["m1", "m2", "m3"];
        run(&bench, nodes, DEPLOYED);
        build_patch_image(&bench);
        let with_a_host_node = |version: &str| {
            let mut plan = bench.planned(|spec| spec.kubernetes = version.parse().unwrap());
            let worker = plan.nodes.iter_mut().find(|it| it.name.as_str() == "w1");
            worker.unwrap().adopted = true;
            plan
        };
        let lab = bench.site().lab;
        lab.record_final_plan(&with_a_host_node("1.36")).unwrap();
        drop(lab);

        let newer = with_a_host_node("1.37");
        assert_fails(bench.up_to(&newer).await, &["the node's kubelet settings"]);
        assert_runs(&bench, &nodes, DEPLOYED);
        assert!(bench.record().is_upgraded_by(&newer));
        assert!(!bench.disk("w1").join("var/lib/regent/lent").exists());
    });
}

/// The nodes of an external etcd get 3.7 only when they are recreated, which may be long after an upgrade by the released version.
#[test]
fn an_external_etcd_is_patched_before_a_node_is_recreated() {
    on_threads(async || {
        let nodes = ["e1", "e2", "e3"];
        let (bench, newer) = cluster(UpgradeStrategy::InPlace, true).await;
        build_patch_image(&bench);
        run(&bench, nodes, DEPLOYED);
        bench.up_to(&newer).await.unwrap();
        assert_runs(&bench, &nodes, PATCHED);

        run(&bench, nodes, DEPLOYED);
        assert_eq!(bench.up_to(&newer).await.unwrap(), Outcome::Unchanged);
        assert_runs(&bench, &nodes, DEPLOYED);
        // An earlier run's patch of e2 is still being undone.
        bench.write("e2", "run/units/regent-kubeadm", "until it is waited for");
        regent_testing::write_file(
            bench.disk("e2").join("var/lib/regent/settings/rejected"),
            "",
        );
        bench.replace("e1").await.unwrap();
        assert_runs(&bench, &nodes[1..], PATCHED);

        // With a member down, the others cannot restart until it is out of the cluster.
        run(&bench, nodes, DEPLOYED);
        fs::remove_file(bench.disk("e1").join("run/units/kubelet")).unwrap();
        bench.replace("e1").await.unwrap();
        assert_runs(&bench, &nodes[1..], PATCHED);
        assert_eq!(bench.truth.members().len(), 3);
    });
}
