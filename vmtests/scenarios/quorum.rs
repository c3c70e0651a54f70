//! Recovery from the loss of etcd's quorum.

use crate::harness::prelude::*;
use crate::harness::verdicts::has;
use crate::scenarios::causes::finding;

pub fn three_masters_come_up(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&nodes(3, 1))
}

/// Creates a ConfigMap and returns its revision.
fn write(lab: &Lab, name: &str) -> Result<u64> {
    Ok(lab
        .run(&format!(
            "kubectl create configmap {name} --output=jsonpath={{.metadata.resourceVersion}}"
        ))?
        .parse()?)
}

/// Runs `restore` without the `lost` members. The ConfigMap `stored` must survive, and revisions continue above its own.
fn restore_without(lab: &Lab, lost: &str, stored: &str, revision: u64) -> Result<Value> {
    let restored = lab.json(&format!("restore --accept-data-loss {lost}"))?;
    lab.is_healthy()?;
    lab.is_unchanged()?;
    lab.has_stored(stored)?;
    let next = write(lab, &format!("after-{stored}"))?;
    expect(
        next > revision,
        format_args!("a revision above {revision}, not {next}"),
    )?;
    Ok(restored)
}

/// The cluster recovers from the survivor's data, and a new node joins.
pub fn one_of_two_members_is_lost(lab: &Lab) -> Result {
    let revision = write(lab, "before-the-loss")?;
    lab.lose_disks(&["m2"])?;
    lab.refuses("up", FAILED, &["--accept-data-loss m2"])?;
    restore_without(lab, "m2", "before-the-loss", revision).map(drop)
}

/// Two of three members lose their disks. Every command reports the lost quorum and the remedy, and changes nothing
/// without consent. `restore` then recovers the third member's data and revision, and the other nodes rejoin.
pub fn a_lost_quorum_is_restored(lab: &Lab) -> Result {
    lab.refuses(
        "restore --accept-data-loss m2,m3",
        FAILED,
        &["etcd has a quorum"],
    )?;
    let revision = write(lab, "before")?;
    lab.lose_disks(&["m2", "m3"])?;
    contains(printed(&lab.output("status")?), "no quorum")?;
    lab.refuses("etcd defrag", FAILED, &["no quorum"])?;
    for line in ["up", "restore", "restore --accept-data-loss m2"] {
        lab.refuses(line, FAILED, &["--accept-data-loss m2,m3"])?;
    }
    restore_without(lab, "m2,m3", "before", revision)?;
    corrupt_members_are_set_aside(lab)?;
    // The controllers and the scheduler must still work.
    lab.deploy(APP)
}

/// Requires a refusal before the 75 s that a slow member gets.
fn refuses_promptly(lab: &Lab, line: &str, words: &[&str]) -> Result {
    let began = Instant::now();
    lab.refuses(line, FAILED, words)?;
    let waited = began.elapsed();
    expect(
        waited.as_secs() < 75,
        format_args!("a prompt refusal, not after {waited:?}"),
    )
}

/// Two of three members have corrupt data although their nodes are reachable. Their API servers still run, and answer nothing.
fn corrupt_members_are_set_aside(lab: &Lab) -> Result {
    let revision = write(lab, "between")?;
    let corrupt = "systemctl stop kubelet; pkill -KILL -x etcd; for log in /var/lib/etcd/member/wal/*.wal; do echo spoilt >$log; done";
    lab.ssh("m2", corrupt)?;
    lab.ssh("m3", corrupt)?;
    refuses_promptly(lab, "restore", &["--accept-data-loss m2,m3"])?;
    let survivor = &restore_without(lab, "m2,m3", "between", revision)?["survivor"];
    expect(
        survivor["node"] == "m1" && survivor["revision"].as_u64() >= Some(revision),
        survivor,
    )?;
    lab.has_stored("before")?;
    equal(
        fs::read_dir(lab.paths()?.root().join("set-aside"))?.count(),
        2,
    )?;
    equal(
        lab.ssh("m1", "ls /var/lib/regent | grep -c before-restore")?,
        "2\n",
    )
}

/// A power loss tears the databases of m1 and m2. regent names both without waiting for them, refuses to continue from
/// either, and restores from m3.
pub fn the_only_sound_database_is_kept(lab: &Lab) -> Result {
    const DAMAGED: &str = ": etcd cannot run, because its data is damaged";
    let revision = write(lab, "before-the-tear")?;
    let tear = "systemctl stop kubelet; pkill -KILL -x etcd; dd if=/dev/zero of=/var/lib/etcd/member/snap/db bs=4096 seek=2 count=2048 conv=notrunc";
    lab.ssh("m1", tear)?;
    lab.ssh("m2", tear)?;
    for verb in ["power-cut", "start"] {
        for node in ["m1", "m2", "m3"] {
            lab.run(&format!("node {verb} {node}"))?;
        }
    }
    finding(lab, &["cause    m1", DAMAGED, "`regent restore`"])?;
    // The two share a line only if etcd's errors are the same.
    eventually(|| contains(lab.status_with("")?, &format!("m2{DAMAGED}")))?;
    let words = [
        "m1: its database is damaged (panic: ",
        "m2: its database is damaged (panic: ",
        "continue from the data on m3",
        "--accept-data-loss m1,m2`",
    ];
    for line in [
        "restore",
        "restore --dry-run",
        "restore --accept-data-loss m2,m3",
    ] {
        refuses_promptly(lab, line, &words)?;
    }
    let restored = restore_without(lab, "m1,m2", "before-the-tear", revision)?;
    equal(restored["survivor"]["node"].as_str(), Some("m3"))
}

/// When power returns, the cluster recovers by itself with every acknowledged write. The verdict is `fail`, because the
/// outage exceeds the budgets.
pub fn the_whole_control_plane_loses_power(lab: &Lab) -> Result {
    let verdict = lab.verdict("verify --target control-plane --hold 10")?;
    has(&verdict["ledger"], &json!({"read": true, "lost": 0}))?;
    has(
        &verdict["probes"]["write"]["healing"],
        &json!({"recovered": true}),
    )?;
    // `up` waits for the controllers and pods to recover too.
    lab.run("up").map(drop)
}
