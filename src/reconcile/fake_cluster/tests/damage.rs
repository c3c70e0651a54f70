//! Repairs after damage and power cuts.

use std::fs;

use serde_json::json;

use super::{assert_healthy, on_cluster};
use crate::fake_cluster::bench::Bench;
use crate::fake_cluster::power::wipe;
use crate::health;
use crate::lookup::connect_api;
use crate::{Action, Outcome, ReconcileError};

/// Actions that no repair with an unchanged plan needs. Other tests in this folder run them. The simulation and the
/// scenarios cover those for an external etcd and for add-ons with images.
const ELSEWHERE: [&str; 18] = [
    "add-ons",
    "clear alarm",
    "configuration",
    "drain",
    "found etcd",
    "install add-ons",
    "join etcd",
    "kubelet access",
    "labels",
    "reconfigure",
    "reconfigure etcd",
    "recover etcd",
    "revive etcd",
    "save",
    "set aside",
    "stay",
    "trust",
    "upgrade",
];

/// A description, the damage, and the action that repairs it.
type Damage = (&'static str, fn(&Bench), &'static str);

/// The damages of a group are applied together. Each has its own action.
const DAMAGES: [&[Damage]; 14] = [
    &[(
        "a member removed from etcd",
        |bench| {
            let m2 = bench.truth.members().swap_remove(1);
            bench.truth.remove_member(&m2.id);
        },
        "join control plane",
    )],
    &[
        (
            "an unplanned member",
            |bench| {
                let members = bench.shared("members");
                fs::write(members.join("m9"), "99 true https://127.0.0.9:2380").unwrap();
            },
            "forget member",
        ),
        ("an unplanned node", |bench| bench.add("w9"), "remove"),
        (
            "a Node without its label",
            |bench| fs::write(bench.shared("nodes/m2"), "").unwrap(),
            "mark",
        ),
        (
            "the Service of cluster DNS deleted",
            |bench| fs::remove_file(bench.shared("kube-dns")).unwrap(),
            "init",
        ),
    ],
    &[
        (
            "a Node deleted",
            |bench| bench.truth.delete_node("w1"),
            "register",
        ),
        (
            "a kubeconfig cut short",
            |bench| cut_short(&bench.disk("m3").join("etc/kubernetes/scheduler.conf")),
            "restore",
        ),
    ],
    &[(
        "a control-plane node reset",
        |bench| {
            let all = ["etc/kubernetes", "var/lib/etcd", "run/units/kubelet"];
            remove(bench, "m1", &all);
            // Its etcd started once more before its static pod was removed.
            bench.write("m1", "var/lib/etcd/member/snap/db", "");
        },
        "forget member",
    )],
    &[(
        "a worker half reset",
        |bench| {
            let most = ["etc/kubernetes/kubelet.conf", "run/units/kubelet"];
            remove(bench, "w1", &most);
        },
        "reset",
    )],
    &[
        (
            "/etc/kubernetes removed on a worker",
            |bench| remove(bench, "w1", &["etc/kubernetes"]),
            "reset",
        ),
        (
            "a kubelet's certificates removed on a control-plane node",
            |bench| remove(bench, "m2", &["var/lib/kubelet/pki"]),
            "restore",
        ),
    ],
    &[
        (
            "all that kubeadm made removed on a worker",
            |bench| remove(bench, "w1", &["etc/kubernetes", "var/lib/kubelet"]),
            "reset",
        ),
        (
            "certificates removed",
            |bench| {
                let lost = [
                    "etc/kubernetes/pki/apiserver.crt",
                    "etc/kubernetes/pki/etcd/peer.key",
                    "etc/kubernetes/pki/sa.pub",
                ];
                remove(bench, "m3", &lost);
            },
            "restore",
        ),
    ],
    &[(
        "/etc/kubernetes removed on a control-plane node",
        |bench| remove(bench, "m2", &["etc/kubernetes"]),
        "reset",
    )],
    &[
        (
            "an expired certificate",
            |bench| serve_with(bench, "m1", "ended.crt"),
            "renew certificates",
        ),
        (
            "a kubelet stopped",
            |bench| remove(bench, "w1", &["run/units/kubelet"]),
            "kubelet",
        ),
        (
            "the load balancer stopped",
            |bench| remove(bench, "lb1", &["run/units/haproxy"]),
            "load balancer",
        ),
        (
            "a planned file changed",
            |bench| bench.write("m2", "etc/hosts", "by hand"),
            "configure",
        ),
    ],
    &[
        (
            "a certificate that expires within a month",
            |bench| serve_with(bench, "m2", "ending.crt"),
            "renew certificates",
        ),
        (
            "an image deleted",
            |bench| remove(bench, "w1", &["var/lib/regent/imported"]),
            "images",
        ),
        (
            "the administrator's kubeconfig lost",
            |bench| fs::remove_file(bench.site().kubeconfig()).unwrap(),
            "kubeconfig",
        ),
    ],
    &[(
        "the administrator's kubeconfig cut short in its last line",
        |bench| cut_short(&bench.site().kubeconfig()),
        "kubeconfig",
    )],
    &[(
        "kubeconfigs of another place",
        |bench| {
            for file in [
                "m2/etc/kubernetes/admin.conf",
                "w1/etc/kubernetes/kubelet.conf",
            ] {
                let file = bench.truth.root.join(file);
                let text = fs::read_to_string(&file).unwrap();
                fs::write(&file, text.replace("https://127.", "https://128.")).unwrap();
            }
        },
        "repoint",
    )],
    &[
        (
            "an API server's certificate without the endpoint's names",
            |bench| serve_with(bench, "m2", "plain.crt"),
            "serving certificate",
        ),
        (
            "a kubeadm that works on a node",
            |bench| bench.write("w1", "run/units/regent-kubeadm", "until it is waited for"),
            "await kubeadm",
        ),
    ],
    &[(
        "kubeadm's configuration without an endpoint",
        |bench| fs::write(bench.shared("config"), "").unwrap(),
        "endpoint",
    )],
];

/// One `up` repairs each damage with the expected action, and touches nothing else.
#[test]
fn damage_is_repaired() {
    on_cluster(3, 1, async |bench| {
        let mut all = bench.steps();
        let cluster = bench.truth.cluster();
        for damages in DAMAGES {
            for (_, damage, _) in damages {
                damage(&bench);
            }
            let result = bench.up().await;
            let steps = bench.steps();
            for (what, _, action) in damages {
                assert!(
                    matches!(result, Ok(Outcome::Changed)),
                    "after {what}: {result:?}"
                );
                assert!(steps.contains(*action), "after {what}: {steps:?}");
            }
            all.extend(steps);
        }
        // Each `up` ended with an observation that left nothing to do.
        assert_healthy(&bench, "all of it").await;
        assert_eq!(bench.truth.cluster(), cluster, "another cluster was begun");
        assert_eq!(bench.truth.members().len(), 3);
        for node in &bench.truth.plan.nodes {
            bench.cut(node.name.as_str()).await;
        }
        bench.up().await.unwrap();
        all.extend(bench.steps());
        let mut missing = Action::NAMES.to_vec();
        missing.retain(|name| !all.contains(*name) && !ELSEWHERE.contains(name));
        assert!(missing.is_empty(), "nothing carries out {missing:?}");
    });
}

/// These have no action of their own: `up` corrects them while it waits for health.
#[test]
fn kubeadms_objects_are_repaired() {
    on_cluster(1, 1, async |bench| {
        let coredns = "/apis/apps/v1/namespaces/kube-system/deployments/coredns";
        let none = json!({ "spec": { "replicas": 0 } });
        bench.truth.patch(coredns, none);
        // Its kubelet has registered it again.
        bench.truth.delete_node("w1");
        fs::write(bench.shared("nodes/w1"), "").unwrap();
        bench.up().await.unwrap();
        assert_eq!(bench.truth.object(coredns)["spec"]["replicas"], 2);
        let range = &bench.truth.object("/api/v1/nodes/w1")["spec"]["podCIDR"];
        assert!(range.is_string(), "{range}");
    });
}

/// Gives a node's API server one of the shared certificates.
fn serve_with(bench: &Bench, node: &str, certificate: &str) {
    let served = bench.disk(node).join("etc/kubernetes/pki/apiserver.crt");
    fs::copy(bench.shared(certificate), served).unwrap();
}

/// Truncates a file within its last line.
fn cut_short(file: &camino::Utf8Path) {
    let text = fs::read(file).unwrap();
    fs::write(file, &text[..text.len() - 9]).unwrap();
}

/// Removes these paths on a node.
fn remove(bench: &Bench, node: &str, paths: &[&str]) {
    for path in paths {
        let path = bench.disk(node).join(path);
        let removed = match path.is_dir() {
            true => fs::remove_dir_all(&path),
            false => fs::remove_file(&path),
        };
        removed.unwrap_or_else(|error| panic!("{path}: {error}"));
    }
}

/// Nodes keep their data across power cuts, a lost disk is recreated, and stopped nodes are reported at once.
#[test]
fn power_and_disks_are_lost() {
    on_cluster(3, 1, async |bench| {
        for node in ["m1", "w1"] {
            bench.cut(node).await;
        }
        let site = bench.site();
        let kubernetes = connect_api(&site).await.unwrap();
        let status = Box::pin(crate::status(&site, Some(&kubernetes))).await;
        let missing: Vec<_> = status
            .checks
            .iter()
            .filter_map(|check| check.problem.clone())
            .collect();
        assert!(missing[0].contains("not running: m1, w1"), "{missing:?}");
        drop(site);
        wipe(&bench.disk("w1"));
        let before = bench.member_ids();
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert_healthy(&bench, "a power cut and a lost disk").await;
        for node in ["lb1", "lb2", "m1", "m2", "m3", "w1"] {
            bench.cut(node).await;
        }
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        let after = bench.member_ids();
        assert_eq!(before, after);
    });
}

/// If listing volumes is forbidden, the node must not be drained as if it had none.
#[test]
fn a_node_with_unknown_volumes_keeps_its_pods() {
    on_cluster(1, 1, async |bench| {
        fs::write(bench.shared("forbidden"), "").unwrap();
        let result = bench.act(Action::Drain("w1".parse().unwrap())).await;
        assert!(
            matches!(result, Err(ReconcileError::Kubernetes(_))),
            "{result:?}"
        );
        assert_eq!(bench.truth.pods("w1"), 1);
    });
}

/// The last copy of anything is never removed: `up` says what is missing, and the data stays.
#[test]
fn the_last_copy_stays() {
    on_cluster(1, 1, async |bench| {
        let wal = bench.disk("m1").join("var/lib/etcd/member/wal/0.wal");
        let data = fs::read(&wal).unwrap();
        // A missing marker of regent's is no reason to touch the data.
        remove(&bench, "m1", &["var/lib/regent/configured"]);
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert_eq!(fs::read(&wal).unwrap(), data);
        // etcd's data cannot be used without the keys.
        remove(
            &bench,
            "m1",
            &["etc/kubernetes/pki", "etc/kubernetes/admin.conf"],
        );
        let error = bench.up().await.unwrap_err();
        assert!(matches!(error, ReconcileError::Refused(_)), "{error:?}");
        assert_eq!(fs::read(&wal).unwrap(), data);
    });
}

/// The health check reads the files on the node, so that it reports the configuration that really ran.
#[test]
fn a_node_with_other_files_than_planned_is_named() {
    on_cluster(1, 1, async |bench| {
        let site = bench.site();
        let kubernetes = connect_api(&site).await.unwrap();
        assert_eq!(health(&site, &kubernetes).await.1, []);
        let config = bench.disk("lb1").join("etc/haproxy/haproxy.cfg");
        let planned = fs::read_to_string(&config).unwrap();
        fs::write(&config, format!("{planned}# faster\n")).unwrap();
        let changed = health(&site, &kubernetes).await.1;
        assert_eq!(changed, ["lb1".parse().unwrap()]);
    });
}

/// A worker's server may also run an etcd that is not the cluster's.
#[test]
fn a_reset_keeps_etcd_data_on_a_node_without_a_member() {
    on_cluster(1, 1, async |bench| {
        let log = "var/lib/etcd/member/wal/0.wal";
        bench.write("w1", log, "another etcd's");
        remove(&bench, "w1", &["etc/kubernetes/kubelet.conf"]);
        bench.steps();
        bench.up().await.unwrap();
        assert!(bench.steps().contains("reset"));
        assert_healthy(&bench, "a reset").await;
        assert_eq!(bench.read("w1", log), "another etcd's");
    });
}
