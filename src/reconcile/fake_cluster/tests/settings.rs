//! Flags, names, labels, taints and manifests from cluster.yaml are applied to a running cluster.

use std::fs;

use regent_model::config::{SecretsCipher, Taint};
use regent_model::plan::render::kubeadm::encryption_keys;

use super::secrets::FILE;
use super::{assert_healthy, kill_when, on_cluster, on_threads, poll_every};
use crate::Outcome;
use crate::fake_cluster::bench::Bench;
use crate::fixture::assert_fails;

/// The nodes that a flag affects are reconfigured one at a time, after kubeadm's configuration is updated. An unencrypted
/// cluster starts to encrypt Secrets this way, and no API server meets a Secret that it cannot read.
#[test]
fn flags_and_encryption_come_node_by_node() {
    on_cluster(3, 0, async |bench| {
        let before = bench.truth.members();
        let plan = bench.planned(|spec| {
            spec.kubeadm.extra_args.scheduler = [("v".to_owned(), "4".to_owned())].into();
            spec.encryption.secrets = SecretsCipher::Secretbox;
        });
        bench.steps();
        let file = |node: &str| bench.disk(node).join(FILE);
        let keys = |node: &str| {
            let keys = encryption_keys(&fs::read_to_string(file(node)).unwrap()).unwrap();
            Vec::from_iter(keys.iter().map(|key| key.number()))
        };
        // Killed while the first node changes: it still writes Secrets as the others do.
        let begun = poll_every(10, || file("m1").exists());
        kill_when(begun, bench.up_to(&plan)).await;
        assert_eq!(keys("m1"), [0, 1]);
        assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Changed);
        assert_eq!(["m1", "m2", "m3"].map(keys), [[1], [1], [1]]);
        assert_eq!(bench.truth.sealed(), "key1");
        bench.assert_steps(&["configuration"]);
        assert_eq!(bench.truth.members(), before);
        let path = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";
        let stored = bench.truth.object(path)["data"]["ClusterConfiguration"].to_string();
        assert!(stored.contains("scheduler:\\n  extraArgs:"), "{stored}");
        assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Unchanged);
        assert_fails(bench.up_to(&bench.truth.plan).await, &["secretbox → none"]);
    });
}

/// A manifest may have any file name, and one that succeeds on the second attempt is not reported.
#[test]
fn only_rejected_manifests_are_reported() {
    on_threads(async || {
        let bench = Bench::new(1, 1);
        let mut plan = bench.truth.plan.clone();
        let file = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        plan.manifests = vec![
            file("1.yaml", "kind: Later\n"),
            file("app (2).yaml", "kind: Namespace\n---\nkind: Mistake\n"),
        ];
        let error = bench.up_to(&plan).await.unwrap_err().to_string();
        let mistake = "error when creating \"app (2).yaml\": Mistake \"a\" is invalid";
        assert!(error.starts_with("manifests: app (2).yaml:3: "), "{error}");
        assert!(
            error.ends_with(mistake) && !error.contains("1.yaml"),
            "{error}"
        );
        plan.manifests.pop();
        assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Changed);
    });
}

/// Labels and taints are added and removed without recreating the node.
#[test]
fn labels_and_taints_come_to_nodes_that_stay() {
    on_cluster(1, 1, async |bench| {
        let cluster = bench.truth.cluster();
        let plan = bench.planned(|spec| {
            spec.workers.labels = [("disk".to_owned(), "ssd".to_owned())].into();
            spec.workers.taints = vec![Taint {
                key: "dedicated".to_owned(),
                value: "batch".to_owned(),
                effect: "NoSchedule".to_owned(),
            }];
        });
        bench.steps();
        assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Changed);
        let steps = bench.steps();
        assert_eq!(steps, ["labels".to_owned()].into());
        let node = || bench.truth.object("/api/v1/nodes/w1");
        assert_eq!(node()["metadata"]["labels"]["disk"], "ssd");
        assert_eq!(node()["spec"]["taints"][0]["value"], "batch");
        assert_eq!(bench.up_to(&plan).await.unwrap(), Outcome::Unchanged);
        assert_eq!(
            bench.up_to(&bench.truth.plan).await.unwrap(),
            Outcome::Changed
        );
        assert!(node()["metadata"]["labels"]["disk"].is_null(), "{}", node());
        assert_eq!(node()["spec"]["taints"], serde_json::json!([]));
        assert_healthy(&bench, "labels came and went").await;
        assert_eq!(bench.truth.cluster(), cluster);
    });
}
