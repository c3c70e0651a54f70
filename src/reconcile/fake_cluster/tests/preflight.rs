//! Operations are refused before their first change if they would lose data or could not finish.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use regent_infra::site::{Site, SkippableCheck};
use regent_model::config::{Limit, UpgradeStrategy, Versions};
use regent_model::event::{Event, Events};
use regent_model::plan::Plan;
use serde_json::{Value, json};

use super::{assert_healthy, on_cluster, on_threads, poll_every};
use crate::fake_cluster::bench::Bench;
use crate::fixture::{assert_contains, assert_fails};
use crate::{Action, ReconcileError, replace};

const WEBHOOK_DOWN: &str = r#"Internal error occurred: failed calling webhook "vault.example.com": service "vault" not found"#;

/// A Ready pod `shop/NAME` that mounts a host path.
fn pod(name: &str, node: &str, controller: &str, path: &str) -> Value {
    let owner = json!({ "apiVersion": "apps/v1", "kind": controller, "name": "db", "uid": "1", "controller": true });
    json!({
        "metadata": { "namespace": "shop", "name": name, "labels": { "app": "db" }, "ownerReferences": [owner] },
        "spec": {
            "nodeName": node,
            "containers": [{ "name": "db", "volumeMounts": [{ "name": "host", "mountPath": "/host" }] }],
            "volumes": [{ "name": "host", "hostPath": { "path": path } }],
        },
        "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] },
    })
}

/// A bound volume that `matchFields` ties to a node.
fn volume(name: &str, node: &str) -> Value {
    let field = json!({ "key": "metadata.name", "operator": "In", "values": [node] });
    json!({
        "metadata": { "name": name },
        "spec": {
            "hostPath": { "path": "/var/lib/pv" }, "claimRef": { "namespace": "shop", "name": "orders" },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchFields": [field] }] } },
        },
        "status": { "phase": "Bound" },
    })
}

/// A single replica on a node, with a budget that requires it.
fn protect_one_replica(bench: &Bench, node: &str) {
    let budget = json!({
        "metadata": { "namespace": "shop", "name": "keep-db" },
        "spec": { "minAvailable": 1, "selector": { "matchLabels": { "app": "db" } } },
        "status": { "expectedPods": 1, "desiredHealthy": 1, "currentHealthy": 1, "disruptionsAllowed": 0 },
    });
    bench.set_objects("poddisruptionbudgets", &[budget]);
    bench.set_objects("pods", &[pod("db-0", node, "ReplicaSet", "/var/log")]);
}

/// Asserts that an operation is refused with all of these words, and that it took no step.
async fn assert_refused<T: std::fmt::Debug>(
    bench: &Bench,
    operation: impl Future<Output = Result<T, ReconcileError>>,
    words: &[&str],
) {
    bench.steps();
    assert_fails(Box::pin(operation).await, words);
    assert_eq!(bench.steps(), [].into());
}

async fn replace_with(
    bench: &Bench,
    node: &str,
    change: impl FnOnce(&mut Site),
) -> Result<(), ReconcileError> {
    let mut site = bench.site();
    change(&mut site);
    let image = site.lab.record().image.unwrap();
    Box::pin(replace(&site, &image, &node.parse().unwrap())).await
}

async fn dry_run(bench: &Bench, plan: &Plan) -> String {
    let refusals = bench.refusals(plan).await;
    refusals.iter().map(|it| format!("{it}\n")).collect()
}

#[test]
fn host_path_data_is_deleted_only_by_name() {
    on_cluster(1, 2, async |bench| {
        let file = bench.disk("w1").join("var/lib/db/table");
        bench.write("w1", "var/lib/db/table", "the only copy");
        bench.write("w1", "var/log/pods/0.log", "the only copy");
        fs::create_dir_all(bench.disk("w1").join("var/lib/agent/sockets")).unwrap();
        let pods = [
            pod("db-0", "w1", "ReplicaSet", "/var/lib/db"),
            pod("logs", "w1", "DaemonSet", "/var/log"),
            pod("agent", "w1", "DaemonSet", "/var/lib/agent"),
        ];
        bench.set_objects("pods", &pods);
        let words = [
            "/var/lib/db",
            "Pod shop/db-0",
            "--discard-data w1:/var/lib/db",
        ];
        let larger = bench.larger(&["w1"]);
        assert_refused(&bench, bench.replace("w1"), &words).await;
        assert_refused(&bench, bench.renew(), &words).await;
        assert_refused(&bench, bench.up_without(&["w1"]), &words).await;
        assert_refused(&bench, bench.up_to(&larger), &words).await;
        assert_eq!(dry_run(&bench, &larger).await.lines().count(), 1);
        // The step that deletes the disk checks for itself.
        let operation = bench.act(Action::Remove("w1".parse().unwrap()));
        assert_refused(&bench, operation, &words).await;
        let discard = |name: &'static str| {
            move |site: &mut Site| site.overrides.discard = [name.to_owned()].into()
        };
        let operation = replace_with(&bench, "w1", discard("w2:/var/lib/db"));
        assert_refused(&bench, operation, &words).await;
        assert!(file.exists());
        replace_with(&bench, "w1", discard("w1:/var/lib/db"))
            .await
            .unwrap();
        assert!(!file.exists());
    });
}

/// The workload is scaled to zero, or its pod has moved. Only the node's disk shows where it ran.
#[test]
fn data_that_no_pod_uses_now_is_found() {
    on_cluster(1, 2, async |bench| {
        bench.write("w1", "var/lib/db/table", "the only copy");
        let template = pod("db", "", "ReplicaSet", "/var/lib/db");
        let mut deployment =
            json!({ "metadata": template["metadata"], "spec": { "template": template } });
        deployment["spec"]["template"]["spec"]["nodeName"].take();
        bench.set_objects("deployments", &[deployment]);
        let words = ["would destroy /var/lib/db", "Deployment shop/db"];
        assert_refused(&bench, bench.replace("w1"), &words).await;
        bench.replace("w2").await.unwrap();
        bench.cut("w1").await;
        let words = ["cannot be inspected", "w1:/var/lib/db"];
        assert_refused(&bench, bench.replace("w1"), &words).await;
    });
}

#[test]
fn a_volume_that_match_fields_ties_to_a_node_is_found() {
    on_cluster(1, 1, async |bench| {
        bench.set_objects("persistentvolumes", &[volume("data", "w1")]);
        let words = [
            "shop/orders (data) in /var/lib/pv",
            "--discard-data pv/data",
        ];
        assert_refused(&bench, bench.replace("w1"), &words).await;
        let discard = |site: &mut Site| site.overrides.discard = ["pv/data".to_owned()].into();
        replace_with(&bench, "w1", discard).await.unwrap();
    });
}

#[test]
fn a_blocking_budget_is_refused_before_an_upgrade() {
    on_threads(async || {
        let mut newest = Versions::known().built.keys().rev().copied();
        let (new, old) = (newest.next().unwrap(), newest.next().unwrap());
        let bench = Bench::of(|spec| (spec.kubernetes, spec.workers.count) = (old, 1));
        let bench = bench.founded().await;
        protect_one_replica(&bench, "w1");
        for strategy in [UpgradeStrategy::Replace, UpgradeStrategy::InPlace] {
            let newer =
                bench.planned(|spec| (spec.kubernetes, spec.upgrade.strategy) = (new, strategy));
            let words = "w1: PodDisruptionBudget shop/keep-db blocks the eviction of pod shop/db-0";
            assert!(dry_run(&bench, &newer).await.starts_with(words));
            assert_refused(&bench, bench.up_to(&newer), &[words]).await;
            assert_eq!(bench.record().plan.unwrap().kubernetes, old);
            assert!(bench.record().settled().is_some(), "a change is pending");
        }
    });
}

#[test]
fn no_node_leaves_while_a_webhook_would_block_its_join() {
    on_cluster(3, 0, async |bench| {
        let members = bench.truth.members();
        bench.truth.reject("secrets", Some(WEBHOOK_DOWN));
        let words = ["bootstrap token", "vault.example.com"];
        assert_refused(&bench, bench.replace("m3"), &words).await;
        assert_eq!(bench.truth.members(), members);
        // No node joins, so nothing depends on the webhook.
        assert_healthy(&bench, "a refusal").await;
        bench.up_without(&["m3"]).await.unwrap();
    });
}

/// The webhook's backend is on a node that is off. The preflight starts that node instead of refusing.
#[test]
fn a_stopped_node_is_started_before_a_webhook_counts_as_down() {
    on_cluster(1, 2, async |bench| {
        bench.cut("w2").await;
        bench.truth.reject("secrets", Some(WEBHOOK_DOWN));
        let backend = async {
            let (running, w2) = (&bench.truth.running, "w2".parse().unwrap());
            poll_every(20, || running.lock().unwrap().contains(&w2)).await;
            bench.truth.reject("secrets", None);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            replaced = bench.replace("w1") => replaced.unwrap(),
            () = backend => {}
        }
    });
}

#[test]
fn all_findings_are_reported_at_once_and_only_data_cannot_be_skipped() {
    on_cluster(1, 1, async |bench| {
        protect_one_replica(&bench, "w1");
        bench.set_objects("persistentvolumes", &[volume("data", "w1")]);
        bench.truth.reject("nodes", Some(WEBHOOK_DOWN));
        let words = ["keep-db", "pv/data", "register Node w1"];
        assert_refused(&bench, bench.replace("w1"), &words).await;
        let skip = |site: &mut Site| {
            site.overrides.skip = [SkippableCheck::Budgets, SkippableCheck::Admission].into();
        };
        let error = replace_with(&bench, "w1", skip).await.unwrap_err();
        assert!(
            matches!(&error, ReconcileError::DataAtRisk(all) if all.len() == 1),
            "{error}"
        );
    });
}

#[test]
fn a_drain_that_times_out_uncordons_its_node() {
    on_cluster(1, 2, async |bench| {
        bench.truth.forbid_eviction(true);
        let warnings = Arc::new(Mutex::new(String::new()));
        let heard = Arc::clone(&warnings);
        let with_timeout = |site: &mut Site| {
            site.plan.drain_timeout = Some(Limit::seconds(1));
            site.events = Events::new(move |event: Event| {
                *heard.lock().unwrap() += &json!(event).to_string();
            });
        };
        let replaced = tokio::time::timeout(
            Duration::from_secs(60),
            replace_with(&bench, "w2", with_timeout),
        );
        let error = replaced.await.unwrap().unwrap_err();
        assert!(matches!(error, ReconcileError::Drain { .. }), "{error}");
        assert_eq!(
            bench.truth.object("/api/v1/nodes/w2")["spec"]["unschedulable"],
            Value::Null
        );
        let state = "m1, w1, w2 Ready; etcd has a quorum, and 1 of 1 members answer";
        let warnings = warnings.lock().unwrap();
        assert!(warnings.contains(state), "{warnings}");
    });
}

#[test]
fn a_flag_with_one_nodes_address_is_refused() {
    on_threads(async || {
        let bench = Bench::new(3, 0);
        let plan = |count| {
            bench.planned(|spec| {
                spec.control_plane.count = count;
                let flag = (
                    "listen-metrics-urls".to_owned(),
                    "http://198.18.0.21:2381".to_owned(),
                );
                spec.kubeadm.extra_args.etcd = [flag].into();
            })
        };
        bench.found(&plan(1)).await;
        let words = "which is not an address of m2, m3";
        assert!(dry_run(&bench, &plan(3)).await.contains(words));
        let words = ["listen-metrics-urls", words];
        assert_refused(&bench, bench.up_to(&plan(3)), &words).await;
    });
}

#[test]
fn a_flags_file_must_exist_on_every_node_before_the_first_changes() {
    on_cluster(3, 0, async |bench| {
        let with = |path: &str| {
            bench.planned(|spec| {
                spec.kubeadm.extra_args.api_server =
                    [("oidc-ca-file".to_owned(), path.to_owned())].into();
            })
        };
        let (elsewhere, copied) = (with("/srv/oidc.crt"), with("/etc/kubernetes/pki/oidc.crt"));
        let words = ["/srv/oidc.crt, which a new node would not have"];
        assert_refused(&bench, bench.up_to(&elsewhere), &words).await;
        let words = ["m1, m2, m3: /etc/kubernetes/pki/oidc.crt is missing"];
        assert_refused(&bench, bench.up_to(&copied), &words).await;
        for node in ["m1", "m2", "m3"] {
            assert_contains(&dry_run(&bench, &copied).await, node);
            bench.write(node, "etc/kubernetes/pki/oidc.crt", "a copy");
        }
        assert_eq!(dry_run(&bench, &copied).await, "");
    });
}

/// Each list is read once, in pages, however many nodes the operation touches. The last object counts like the first.
#[test]
fn a_large_cluster_is_listed_in_pages() {
    on_cluster(1, 2, async |bench| {
        let node = |number, last| if number == last { "w2" } else { "elsewhere" };
        let pods = (1..=5000).map(|number| {
            let name = format!("db-{number}");
            pod(&name, node(number, 5000), "ReplicaSet", "/var/lib/db")
        });
        let volumes = (1..=501).map(|it| volume(&format!("data-{it}"), node(it, 501)));
        bench.set_objects("pods", &pods.collect::<Vec<_>>());
        bench.set_objects("persistentvolumes", &volumes.collect::<Vec<_>>());
        bench.write("w2", "var/lib/db/table", "the only copy");
        let refusals = dry_run(&bench, &bench.larger(&["w1", "w2"])).await;
        assert_contains(&refusals, "shop/db-5000");
        assert_contains(&refusals, "pv/data-501");
        assert_eq!(
            ["pods", "persistentvolumes"].map(|it| bench.truth.pages_served(it)),
            [10, 2]
        );
    });
}
