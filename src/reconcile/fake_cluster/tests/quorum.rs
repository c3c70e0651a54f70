//! Permanent loss of etcd's quorum or of all its data.

use std::fs;

use regent_model::name::NodeName;
use regent_model::plan::BackupPlan;
use regent_testing::authority::Authority;

use super::{assert_healthy, on_cluster, on_threads};
use crate::fake_cluster::bench::Bench;
use crate::fake_cluster::power::wipe;
use crate::fixture::{assert_contains, assert_fails};
use crate::operations::adopted::LENT;
use crate::{
    Action, Backup, Outcome, ReconcileError, ReconcileProgress, back_up, defragment, preview,
};

/// m1 lost its disk, and the plan has no other node. The data must not be reported as lost while the others still serve
/// it.
#[test]
fn leaving_nodes_may_have_the_last_copy() {
    on_cluster(3, 0, async |bench| {
        wipe(&bench.disk("m1"));
        bench.cut("m1").await;
        let one = bench.planned(|spec| spec.control_plane.count = 1);
        let error = bench.up_to(&one).await.unwrap_err().to_string();
        assert_contains(&error, "m2, m3, no longer in cluster.yaml");
        assert!(!error.contains("the data is lost"), "{error}");
        assert_eq!(bench.truth.members().len(), 3);
        let back = bench.up_to(&bench.truth.plan).await;
        assert_eq!(back.unwrap(), Outcome::Changed);
        assert_healthy(&bench, "they were put back").await;
    });
}

/// With two of three disks lost, the survivor continues once the user gives up the rest. That is refused while etcd has
/// a quorum.
#[test]
fn a_lost_quorum_is_restored_from_the_survivor() {
    on_cluster(3, 1, async |bench| {
        let lost = ["m2", "m3"];
        assert_fails(bench.restore(None, &lost).await, &["etcd has a quorum"]);
        let set_aside = |node: &str| bench.act(Action::SetAside(node.parse().unwrap()));
        assert_fails(set_aside("m2").await, &["its etcd member answers"]);
        for node in lost {
            bench.cut(node).await;
        }
        assert_fails(set_aside("m1").await, &["its etcd member answers"]);
        set_aside("m2").await.unwrap();
        wipe(&bench.disk("m3"));
        let result = bench.restore(None, &lost[..1]).await;
        assert_fails(result, &["--accept-data-loss m2,m3"]);
        // An earlier restore died after swapping the two directories. This is the only copy of the data from before it.
        let etcd = bench.disk("m1").join("var/lib/etcd");
        let restored = etcd.join("restored/member");
        fs::create_dir_all(&restored).unwrap();
        fs::write(restored.join("before-restore"), "").unwrap();
        fs::write(restored.join("earlier"), "").unwrap();
        bench.steps();
        let done = bench.restore(None, &lost).await.unwrap();
        assert_eq!(done.outcome, Outcome::Changed);
        let survivor = done.survivor.unwrap();
        assert_eq!(survivor.node.as_str(), "m1");
        assert!(bench.steps().contains("revive etcd"));
        assert_healthy(&bench, "etcd was revived").await;
        assert_eq!(bench.truth.members().len(), 3);
        assert_eq!(bench.truth.nodes().len(), 4);
        assert!(!etcd.join("restored").exists());
        let kept = bench.disk("m1").join("var/lib/regent").read_dir_utf8();
        let kept: Vec<_> = kept
            .unwrap()
            .map(|entry| entry.unwrap().into_path())
            .filter(|path| path.as_str().contains("/before-restore-"))
            .map(|path| path.join("member"))
            .collect();
        assert_eq!(kept.len(), 2, "{kept:?}");
        assert!(kept.iter().any(|kept| kept.join("earlier").exists()));
        let before = kept
            .iter()
            .find_map(|kept| fs::read_to_string(kept.join("snap/db")).ok());
        assert_eq!(before.as_deref(), Some("data\n"));
    });
}

/// All three nodes lost power, and only m1 kept its disk. Its etcd has restarted, and does not answer regent.
async fn with_a_silent_member() -> Bench {
    let bench = Bench::new(3, 0).founded().await;
    let nodes = ["m1", "m2", "m3"];
    for node in nodes {
        bench.cut(node).await;
        if node != "m1" {
            wipe(&bench.disk(node));
        }
    }
    for node in nodes {
        let start = Action::Start(node.parse().unwrap());
        bench.act(start).await.unwrap();
    }
    bench
}

/// A failed request must not be taken as the member's answer that it has no quorum.
#[test]
fn an_unanswered_request_does_not_prove_a_lost_quorum() {
    on_threads(async || {
        let bench = with_a_silent_member().await;
        for node in ["m2", "m3"] {
            bench.cut(node).await;
        }
        let is_refused = async |why: &str| {
            let result = bench.act(Action::Revive("m1".parse().unwrap())).await;
            assert_fails(result, &[why]);
        };
        let write = |file: &str, text: &str| bench.write("m1", file, text);
        let manifest = "etc/kubernetes/manifests/etcd.yaml";
        write("run/metrics", "http://192.0.2.1:2381");
        for flag in [
            "- --listen-metrics-urls=http://192.0.2.1:2381",
            "- '--listen-metrics-urls=https://10.0.0.1:2381,http://192.0.2.1:2381' # since 2024",
            "#- --listen-metrics-urls=http://127.0.0.1:2381\n- --listen-metrics-urls=http://192.0.2.1:2381",
        ] {
            write(manifest, flag);
            is_refused("etcd on m1 has a quorum").await;
        }
        write("run/no-curl", "");
        is_refused("curl: not found").await;
        write(manifest, "- --listen-metrics-urls=https://192.0.2.1:2381");
        is_refused("etcd on m1 may have a quorum").await;
    });
}

/// A rebooted member serves no client without a quorum, so its data is read from the disk.
#[test]
fn a_rebooted_survivor_is_recovered() {
    on_threads(async || {
        let bench = with_a_silent_member().await;
        let revive = || bench.act(Action::Revive("m1".parse().unwrap()));
        // As when no node has a certificate that etcd accepts.
        assert_fails(revive().await, &["has a quorum"]);
        let lost = bench.shared("lost");
        fs::write(&lost, "").unwrap();
        // No node is set aside unless the survivor's data is usable.
        let database = bench.disk("m1").join("var/lib/etcd/member/snap/db");
        let whole = fs::read(&database).unwrap();
        fs::write(&database, "").unwrap();
        let aside = bench.act(Action::SetAside("m2".parse().unwrap())).await;
        assert_fails(aside, &["no other node has data"]);
        fs::write(&database, whole).unwrap();
        revive().await.unwrap();
        fs::remove_file(lost).unwrap();
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert_healthy(&bench, "etcd was revived").await;
        assert_eq!(bench.truth.members().len(), 3);
    });
}

/// A member that answers may not have read its damaged pages yet.
#[test]
fn etcd_never_continues_from_a_damaged_database() {
    on_cluster(3, 0, async |bench| {
        for node in ["m2", "m3"] {
            bench.cut(node).await;
        }
        bench.write("m1", "var/lib/etcd/member/snap/db", "torn");
        let (m1, m2) = ("m1".parse().unwrap(), "m2".parse().unwrap());
        for action in [Action::SetAside(m2), Action::Revive(m1)] {
            let error = bench.act(action).await.unwrap_err().to_string();
            assert_contains(&error, "is damaged (Error: cannot unmarshal value)");
        }
        assert_eq!(bench.read("m1", "var/lib/etcd/member/snap/db"), "torn");
    });
}

/// If no node has etcd's data, it is restored from a backup with the cluster's keys. That is refused while any node has
/// data.
#[test]
fn a_backup_restores_a_cluster_without_data() {
    on_cluster(3, 1, async |bench| {
        let backup = bench.backup();
        let result = bench.restore(Some(&backup), &[]).await;
        assert_fails(result, &["etcd has a quorum"]);
        // `up --dry-run --from` refuses it too.
        let run = ReconcileProgress {
            backup: true,
            ..ReconcileProgress::default()
        };
        let foreseen = preview(&bench.site(), &bench.truth.plan, run).await;
        assert_contains(&foreseen.unwrap().to_string(), "etcd has a quorum");
        for node in ["m2", "m3"] {
            bench.cut(node).await;
            wipe(&bench.disk(node));
        }
        let result = bench.restore(Some(&backup), &["m2", "m3"]).await;
        assert_fails(result, &["the data on m1", "a backup would be older"]);
        bench.cut("m1").await;
        wipe(&bench.disk("m1"));
        assert_fails(bench.up().await, &["regent restore --from"]);
        bench.steps();
        let done = bench.restore(Some(&backup), &[]).await.unwrap();
        assert_eq!(done.survivor.unwrap().revision, backup.about.revision);
        assert!(bench.steps().contains("recover etcd"));
        assert_healthy(&bench, "a backup").await;
        assert_eq!(bench.truth.members().len(), 3);
    });
}

/// Runs `regent backup` with `keep: 1`. The real script runs; stand-ins for age and etcdctl come first in its `PATH`.
async fn back_up_now(bench: &Bench) -> Result<(NodeName, Backup, crate::Spooled), ReconcileError> {
    const AGE: &str = "#!/bin/sh\necho age-encryption.org/v1 >\"$4\"\n";
    const ETCDCTL: &str = "#!/bin/sh\ncase $* in *' save '*) echo snapshot >etcd.db ;; esac\n";
    let mut site = bench.site();
    let image = site.lab.record().image.unwrap();
    fs::write(image.root.join("usr/bin/age"), AGE).unwrap();
    for node in site.plan.control_plane() {
        let disk = bench.disk(node.name.as_str());
        let lent = disk.join(&LENT[1..]);
        fs::create_dir_all(&lent).unwrap();
        regent_testing::write_scripts(&[(lent.join("etcdctl"), ETCDCTL)]);
        fs::create_dir_all(disk.join("var/lib/etcd/member/snap")).unwrap();
        let manifest = disk.join("etc/kubernetes/manifests/kube-apiserver.yaml");
        fs::write(manifest, "image: kube-apiserver:v1.35.4\n").unwrap();
    }
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    site.plan.backup = Some(BackupPlan {
        recipient: recipient.parse().unwrap(),
        every: "1h".parse().unwrap(),
        keep: 1,
        to: "/var/lib/regent/backups".into(),
        s3: None,
        s3_region: None,
    });
    back_up(&site).await
}

/// The first node has no room for a backup. Its error is reported only if no other node succeeds.
#[test]
fn a_backup_falls_back_to_another_node() {
    on_cluster(2, 0, async |bench| {
        bench.write("m1", "var/lib/regent/full", "");
        let (node, made, _) = back_up_now(&bench).await.unwrap();
        assert_eq!((node.as_str(), made.revision), ("m2", 7));
        bench.write("m2", "etc/kubernetes/pki/sa.key", "");
        assert_fails(back_up_now(&bench).await, &["no room"]);
    });
}

/// A CA key that does not match its certificate passes the script's checks, but not the restore's.
#[test]
fn only_a_backup_that_a_restore_accepts_replaces_older_ones() {
    on_cluster(1, 0, async |bench| {
        let disk = bench.disk("m1");
        let (_, made, _) = back_up_now(&bench).await.unwrap();
        assert_eq!(made.kubernetes, "v1.35.4");
        let made = disk.join(&made.path.as_str()[1..]);
        let (name, _) = made.as_str().rsplit_once('-').unwrap();
        let older = format!("{name}-20200101T000000Z.age");
        fs::rename(&made, &older).unwrap();

        let key = disk.join("etc/kubernetes/pki/ca.key");
        let right = fs::read(&key).unwrap();
        fs::write(&key, Authority::new().key()).unwrap();
        assert_fails(back_up_now(&bench).await, &["cannot be restored"]);
        assert!(made.with_file_name("bench.rejected.age").exists());
        assert!(fs::exists(&older).unwrap());

        fs::write(&key, right).unwrap();
        back_up_now(&bench).await.unwrap();
        assert!(!fs::exists(&older).unwrap());
    });
}

/// A restore into a new lab is killed. The lab already identifies the cluster, so `up` must not create an empty one.
#[test]
fn no_empty_cluster_replaces_one_that_is_being_restored() {
    on_cluster(1, 0, async |bench| {
        let backup = bench.backup();
        drop(bench);
        let bench = Bench::new(1, 0);
        let begun = bench.restore(Some(&backup), &[]);
        assert!(bench.killed_at(2, begun).await.is_none());
        assert_fails(bench.up().await, &["the data is lost"]);
    });
}

/// No member can join a full etcd, so a missing member must not block defragmentation.
#[test]
fn defragmentation_does_not_wait_for_a_missing_member() {
    on_cluster(3, 0, async |bench| {
        let m2 = bench.truth.members().swap_remove(1);
        bench.truth.remove_member(&m2.id);
        let (done, _) = defragment(&bench.site()).await.unwrap();
        let done: Vec<_> = done.iter().map(|member| member.node.as_str()).collect();
        assert_eq!(done, ["m3", "m1"]);
        bench.cut("m3").await;
        assert_fails(defragment(&bench.site()).await, &["no quorum"]);
    });
}
