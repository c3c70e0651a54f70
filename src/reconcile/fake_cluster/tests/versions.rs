//! Kubernetes upgrades, by recreating nodes and in place.

use std::fs;
use std::time::Duration;

use regent_infra::provider::Boot;
use regent_infra::site::Site;
use regent_model::config::{Connect, KubernetesVersion, UpgradeStrategy, Versions};
use regent_model::plan::Plan;
use serde_json::json;

use super::{kill_when, on_threads, poll_every};
use crate::fake_cluster::bench::Bench;
use crate::fake_cluster::kubelets::LAST_WITHOUT_BINDING;
use crate::fixture::{assert_contains, assert_fails};
use crate::lookup::api_server;
use crate::operations::upgrade;
use crate::{Outcome, ReconcileError};

/// A cluster at the second newest version, and a plan with the newest.
async fn before_the_newest(
    strategy: UpgradeStrategy,
    control_plane: u8,
    workers: u8,
) -> (Bench, Plan) {
    let mut newest = Versions::known().built.keys().rev().copied();
    let (new, old) = (newest.next().unwrap(), newest.next().unwrap());
    let bench = Bench::of(|spec| {
        (spec.kubernetes, spec.upgrade.strategy) = (old, strategy);
        (spec.control_plane.count, spec.workers.count) = (control_plane, workers);
    });
    let bench = bench.founded().await;
    bench.steps();
    let newer = bench.planned(|spec| spec.kubernetes = new);
    (bench, newer)
}

/// Asserts that every kubelet has the plan's version, and that nothing is left to do.
async fn assert_is_of(bench: &Bench, plan: &Plan) {
    let version = plan.kubernetes.tag();
    for node in plan.nodes.iter().filter(|node| node.joins()) {
        assert_eq!(bench.truth.kubelet(&node.name), version, "{}", node.name);
    }
    assert_eq!(bench.up_to(plan).await.unwrap(), Outcome::Unchanged);
}

/// Obstacles are refused before any change. The upgrade resumes after kills until every node is recreated.
#[test]
fn an_upgrade_recreates_every_node() {
    on_threads(async || {
        let (bench, newer) = before_the_newest(UpgradeStrategy::Replace, 3, 0).await;
        are_refused_first(&bench, &newer).await;
        let before = bench.truth.members();
        let upgrade = async || bench.up_to(&newer).await.unwrap();
        let (commands, outcome) = bench.killed_until_done((60..).step_by(80), upgrade).await;
        assert_eq!(outcome, Outcome::Changed);
        assert!(commands > 60 + 80, "killed fewer than two times");
        let after = bench.truth.members();
        assert!(after.len() == 3 && after.iter().all(|member| !before.contains(member)));
        assert_is_of(&bench, &newer).await;
    });
}

/// The newer kubeadm issues a kubelet client certificate that needs a binding, which the older one has not created.
#[test]
fn api_servers_reach_the_kubelets_after_an_upgrade() {
    for (strategy, control_plane) in [(UpgradeStrategy::InPlace, 1), (UpgradeStrategy::Replace, 3)]
    {
        on_threads(async || {
            let (bench, newer) = before_the_newest(strategy, control_plane, 0).await;
            let old = bench.truth.plan.kubernetes.tag();
            fs::write(bench.shared(LAST_WITHOUT_BINDING), old).unwrap();
            assert_eq!(bench.up().await.unwrap(), Outcome::Unchanged);
            bench.up_to(&newer).await.unwrap();
            let site = bench.site();
            let m1 = api_server(&site, site.plan.control_plane().next().unwrap()).await;
            m1.unwrap().reach_kubelet("m1").await.unwrap();
        });
    }
}

/// regent dies after m1 has left etcd, and then m2 loses power. m1 must come back recreated, with the add-ons' images,
/// not with its old disk.
#[test]
fn a_node_that_has_left_returns_with_the_new_version() {
    on_threads(async || {
        let (bench, newer) = before_the_newest(UpgradeStrategy::Replace, 3, 0).await;
        let proxy = set_proxy_image(&bench);
        let has_left = poll_every(1, || bench.truth.members().len() != 3);
        kill_when(has_left, bench.up_to(&newer)).await;
        bench.cut("m2").await;
        let is_back = poll_every(1, || bench.truth.members().len() >= 3);
        kill_when(is_back, bench.up_to(&newer)).await;
        let read = |path| bench.read("m1", path);
        assert_eq!(read("run/version").trim(), newer.kubernetes.tag());
        assert!(read("var/lib/regent/imported").contains(&proxy));
    });
}

/// Gives kube-proxy the image of the cluster's first version, and returns the image's name.
fn set_proxy_image(bench: &Bench) -> String {
    let version = bench.truth.plan.kubernetes.tag();
    let proxy = format!("registry.k8s.io/kube-proxy:{version}");
    let containers = json!([{ "name": "kube-proxy", "image": proxy }]);
    let object = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy";
    let template = json!({ "spec": { "containers": containers } });
    let patch = json!({ "spec": { "template": template } });
    bench.truth.patch(object, patch);
    proxy
}

/// A client uses an API that the next version removes, and a pod has no controller. Both are refused before API servers
/// restart for the flag, which would erase their record of the API's use.
async fn are_refused_first(bench: &Bench, newer: &Plan) {
    let newer = &bench.planned(|spec| {
        spec.kubernetes = newer.kubernetes;
        let flags = &mut spec.kubeadm.extra_args.api_server;
        flags.insert("profiling".to_owned(), "false".to_owned());
    });
    let KubernetesVersion { minor, .. } = newer.kubernetes;
    let requested = format!(
        "apiserver_requested_deprecated_apis{{group=\"networking.k8s.io\",removed_release=\"1.{minor}\",\
         resource=\"servicecidrs\",subresource=\"\",version=\"v1beta1\"}} 1\n"
    );
    fs::write(bench.shared("requested"), requested).unwrap();
    fs::write(bench.shared("alone"), "m2").unwrap();
    let foreseen = bench.refusals(newer).await;
    let messages: Vec<_> = foreseen.iter().map(ToString::to_string).collect();
    assert_contains(&messages[0], "written through it: spare");
    assert!(messages[1].contains("again: default/alone"), "{messages:?}");
    let refused = bench.up_to(newer).await;
    assert!(
        matches!(&refused, Err(ReconcileError::Refused(refusals)) if *refusals == foreseen),
        "{refused:?}"
    );
    assert_eq!(bench.steps(), [].into());
    for name in ["requested", "alone"] {
        fs::remove_file(bench.shared(name)).unwrap();
    }
    assert_eq!(bench.refusals(newer).await, []);
}

/// An in-place upgrade resumes after a kill at any point. Every kubelet gets the new version, and etcd keeps its
/// members.
#[test]
fn an_in_place_upgrade_keeps_every_node() {
    on_threads(async || {
        let (bench, newer) = before_the_newest(UpgradeStrategy::InPlace, 3, 1).await;
        let members = bench.truth.members();
        stops_at_a_full_disk(&bench, &newer).await;
        let upgrade = async || bench.up_to(&newer).await.unwrap();
        let (commands, outcome) = bench.killed_until_done((1..).step_by(7), upgrade).await;
        assert_eq!(outcome, Outcome::Changed);
        assert!(commands > 30, "killed only until command {commands}");
        assert_eq!(bench.truth.members(), members);
        assert_is_of(&bench, &newer).await;
        keeps_a_stopped_nodes_disk(&bench, &newer).await;
    });
}

/// A stopped node whose Node was deleted reports no version. It must not be recreated as outdated.
async fn keeps_a_stopped_nodes_disk(bench: &Bench, plan: &Plan) {
    let kept = bench.disk("w1").join("var/lib/kept");
    fs::write(&kept, "").unwrap();
    bench.cut("w1").await;
    bench.truth.delete_node("w1");
    bench.steps();
    assert_eq!(bench.up_to(plan).await.unwrap(), Outcome::Changed);
    let steps = bench.steps();
    assert!(kept.exists() && !steps.contains("remove"), "{steps:?}");
}

/// An unhealthy cluster keeps its version. If the second node has no room for the new images, the remaining nodes are
/// left alone.
async fn stops_at_a_full_disk(bench: &Bench, newer: &Plan) {
    let (old, new) = (bench.truth.plan.kubernetes.tag(), newer.kubernetes.tag());
    let disk = bench.disk("m2").join("var/lib/regent");
    let (full, images) = (disk.join("full"), disk.join("imported"));
    let there = fs::read(&images).unwrap();
    fs::write(&full, "").unwrap();
    // An image that the node needs in any version is lost.
    fs::write(&images, "").unwrap();
    for versions in [[&old, &old, &old], [&new, &old, &old]] {
        let error = bench.up_to(newer).await.unwrap_err().to_string();
        assert!(
            error.starts_with("m2: ") && error.contains("no space left"),
            "{error}"
        );
        let kubelet = |node: &str| bench.truth.kubelet(&node.parse().unwrap());
        assert_eq!(["m1", "m2", "m3"].map(kubelet).each_ref(), versions);
        fs::write(&images, &there).unwrap();
    }
    fs::remove_file(full).unwrap();
}

/// A node whose API server does not start with the new version is recreated on a rollback. On a retry, it gets the
/// corrected flags in place.
#[test]
fn a_failed_node_blocks_neither_rollback_nor_retry() {
    on_threads(async || {
        let (bench, newer) = before_the_newest(UpgradeStrategy::InPlace, 3, 0).await;
        let corrected = bench.planned(|spec| {
            spec.kubernetes = newer.kubernetes;
            spec.kubeadm.extra_args.api_server = [("mended".to_owned(), "true".to_owned())].into();
        });
        for (way, recreates) in [(&bench.truth.plan, true), (&corrected, false)] {
            m1_does_not_come_up(&bench, &newer).await;
            assert_eq!(bench.up_to(way).await.unwrap(), Outcome::Changed);
            assert_eq!(bench.steps().contains("remove"), recreates);
            assert_is_of(&bench, way).await;
        }
    });
}

/// Upgrades m1, and kills `up` while it waits for that node.
async fn m1_does_not_come_up(bench: &Bench, newer: &Plan) {
    let (m1, disk) = ("m1".parse().unwrap(), bench.disk("m1"));
    let version = newer.kubernetes.tag();
    fs::write(disk.join("var/lib/regent/broken"), version).unwrap();
    let kubeadm = disk.join("run/units/regent-kubeadm");
    let upgraded = poll_every(10, || bench.truth.is_stuck(&m1) && !kubeadm.exists());
    kill_when(upgraded, bench.up_to(newer)).await;
}

/// The only control-plane node saves a copy of etcd's data. Without room for it, the node is not drained.
#[test]
fn a_single_node_is_upgraded_in_place() {
    on_threads(async || {
        let (bench, newer) = before_the_newest(UpgradeStrategy::InPlace, 1, 0).await;
        let kept = bench.disk("m1").join("var/lib/regent");
        fs::write(kept.join("full"), "").unwrap();
        assert_fails(bench.up_to(&newer).await, &["no room for a copy"]);
        assert_eq!(bench.truth.pods("m1"), 1, "its pod had to leave");
        fs::remove_file(kept.join("full")).unwrap();
        assert_eq!(bench.up_to(&newer).await.unwrap(), Outcome::Changed);
        let wal = kept.join("etcd-before-upgrade/member/wal");
        assert!(wal.exists(), "there is no copy");
    });
}

/// A cleared local store must not block the upgrade of servers, which keep their own images. A lab's nodes depend on
/// the store.
#[test]
fn servers_need_no_images_of_the_version_before() {
    on_threads(async || {
        let (bench, newer) = before_the_newest(UpgradeStrategy::Replace, 1, 0).await;
        let old = bench.record().image.unwrap();
        set_proxy_image(&bench);
        let mut site = bench.site();
        upgrade::begin(&site, &old).unwrap();
        site.plan = newer;
        let addon_images =
            async |site: &Site| upgrade::images_of_addons(site, Duration::ZERO).await;
        let images = addon_images(&site).await.unwrap();
        assert_eq!(images.len(), 1);
        fs::remove_file(&images[0].source).unwrap();
        assert!(addon_images(&site).await.is_err());
        site.plan.connect = Connect::Machines;
        assert_eq!(addon_images(&site).await.unwrap(), []);
    });
}

/// A new base image with the same version recreates every node, even after a kill. The only load balancer stays,
/// because nothing could take over its work.
#[test]
fn another_image_comes_node_by_node() {
    on_threads(async || {
        let bench = Bench::of(|spec| spec.workers.count = 0).founded().await;
        let old = |bench: &Bench| -> Vec<String> {
            let boots = bench.truth.boots.lock().unwrap();
            let old = boots.iter().filter(|(_, boot)| match boot {
                Boot::Container { root, .. } => !root.as_str().contains("/others/"),
                Boot::Machine(_) => true,
            });
            old.map(|(node, _)| node.to_string()).collect()
        };
        assert_eq!(old(&bench), ["lb1", "m1", "m2", "m3"]);
        let killed = bench.killed_at(40, bench.renew()).await;
        assert!(killed.is_none(), "done before: {killed:?}");
        assert_eq!(bench.renew().await.unwrap(), Outcome::Changed);
        assert_eq!(old(&bench), ["lb1"]);
        assert_eq!(bench.truth.members().len(), 3);
        bench.steps();
        let outcome = bench.renew().await.unwrap();
        assert_eq!(outcome, Outcome::Unchanged, "{:?}", bench.steps());
    });
}
