//! Recovery from the permanent loss of etcd's quorum.

use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::{FAILED, Program, ROLLOUT};
use crate::scenarios::expect;
use crate::scenarios::operations::{THREE, file, lose_disks};

/// The time limit for `status`, whichever nodes are down.
const TOLD: Duration = Duration::from_secs(1);

/// One of two members loses its disk, and the quorum with it. The cluster recovers from the survivor's data, and a new
/// node joins.
pub fn one_of_two_members_is_lost(program: &Program) -> Seen {
    program.is_as_planned()?;
    let stored = "before-the-loss";
    let before = write(program, stored)?;
    lose_disks(program, &["m2"])?;
    let refused = program.refuses(&["up"], FAILED)?;
    expect(refused.contains("--accept-data-loss m2"), refused)?;
    let (took, _) = goes_on(program, "m2", (stored, before))?;
    Ok(format!("two voting members again after {took:.1?}"))
}

/// Runs `restore` without the `lost` members. Checks that the ConfigMap `stored` survived and that revisions continue
/// above `before`. Returns the duration and the next revision.
fn goes_on(
    program: &Program,
    lost: &str,
    (stored, before): (&str, u64),
) -> Result<(Duration, u64)> {
    let begun = Instant::now();
    program.says(&["restore", "--accept-data-loss", lost])?;
    let took = begun.elapsed();
    program.is_healthy()?;
    program.is_as_planned()?;
    program.keeps(&[stored.to_owned()])?;
    let after = write(program, &format!("after-{stored}"))?;
    expect(
        after > before,
        format!("revisions go on: {before}, then {after}"),
    )?;
    Ok((took, after))
}

/// Two of three members lose their disks. Every command reports the lost quorum and the remedy, and changes nothing
/// without consent. `restore` then recovers the third member's data and revision, and the other nodes rejoin.
pub fn a_lost_quorum_is_restored(_: &NodeImage) -> Seen {
    let program = Program::with(&file(THREE))?;
    program.down_after(restored(&program))
}

fn restored(program: &Program) -> Seen {
    program.says(&["up"])?;
    let refused = program.refuses(&["restore", "--accept-data-loss", "m2,m3"], FAILED)?;
    expect(refused.contains("etcd has a quorum"), refused)?;
    let before = write(program, "before")?;
    lose_disks(program, &["m2", "m3"])?;

    let begun = Instant::now();
    let status = program.regent(&["status"])?;
    let told = begun.elapsed();
    let status = String::from_utf8_lossy(&status.stdout).into_owned();
    expect(status.contains("no quorum"), status)?;
    expect(told < TOLD, format!("told within {TOLD:?}, not {told:.2?}"))?;
    let refused = program.refuses(&["etcd", "defrag"], FAILED)?;
    expect(refused.contains("no quorum"), refused)?;
    for asked in [
        &["up"][..],
        &["restore"],
        &["restore", "--accept-data-loss", "m2"],
    ] {
        let refused = program.refuses(asked, FAILED)?;
        expect(refused.contains("--accept-data-loss m2,m3"), refused)?;
    }

    let (took, after) = goes_on(program, "m2,m3", ("before", before))?;
    let again = members_are_spoilt(program)?;
    // The controllers and the scheduler must still work.
    let make = [
        "kubectl",
        "create",
        "deployment",
        "app",
        "--image=registry.k8s.io/pause:3.10.1",
        "--replicas=2",
    ];
    program.says(&make)?;
    program.says(&ROLLOUT)?;
    Ok(format!(
        "told in {told:.2?}; three voting members again after {took:.1?}; revision {before}, then {after}; {again}"
    ))
}

/// The target time for a control plane to accept writes after power returns, in seconds.
const BACK: f64 = 20.0;

/// All control-plane nodes lose power at once under load. When power returns, the cluster recovers by itself with every
/// acknowledged write.
pub fn the_whole_control_plane_loses_power(program: &Program) -> Seen {
    program.is_as_planned()?;
    // The verdict is `fail`, because the outage exceeds the budgets.
    let verdict = program.judged(&["verify", "--json", "--target", "control-plane"])?;
    let ledger = &verdict["ledger"];
    let kept = ledger["read"] == true && ledger["lost"] == 0;
    expect(kept, format!("nothing acknowledged is lost: {ledger}"))?;
    let writes = &verdict["probes"]["write"]["healing"];
    let took = writes["outage_ms"].as_f64().ok_or("no power again")? / 1e3;
    let back = writes["recovered"] == true && took < BACK;
    expect(back, format!("writable within {BACK} s, not {writes}"))?;
    // `up` waits for the controllers and pods to recover too.
    program.says(&["up"])?;
    program.is_as_planned()?;
    Ok(format!(
        "writable {took:.1} s after they had power again, with all {} acknowledged writes",
        ledger["acknowledged"]
    ))
}

/// Two of three members have corrupt data although their nodes are reachable. `restore` gives them up too, and sets
/// their disks aside.
fn members_are_spoilt(program: &Program) -> Seen {
    let before = write(program, "between")?;
    let spoil = "systemctl stop kubelet; pkill -KILL -x etcd; for log in /var/lib/etcd/member/wal/*.wal; do echo spoilt >$log; done";
    for node in ["m2", "m3"] {
        program.says(&["ssh", node, spoil])?;
    }
    let begun = Instant::now();
    let said = program.says(&["--json", "restore", "--accept-data-loss", "m2,m3"])?;
    let took = begun.elapsed();
    let said: serde_json::Value = serde_json::from_str(said.lines().last().unwrap_or_default())?;
    let survivor = &said["survivor"];
    let whole = survivor["node"] == "m1" && survivor["revision"].as_u64() >= Some(before);
    expect(whole, format!("what m1 had at revision {before}: {said}"))?;
    program.is_healthy()?;
    program.is_as_planned()?;
    program.keeps(&["before", "between"].map(str::to_owned))?;
    let aside = program.paths()?.root().join("set-aside");
    let kept = std::fs::read_dir(&aside)?.count();
    expect(kept == 2, format!("two disks in {aside}, not {kept}"))?;
    let earlier = program.says(&["ssh", "m1", "ls /var/lib/regent | grep -c before-restore"])?;
    expect(
        earlier.trim() == "2",
        format!("what m1 had, twice: {earlier}"),
    )?;
    Ok(format!("two spoilt members given up in {took:.1?}"))
}

/// Creates a ConfigMap and returns its revision.
fn write(program: &Program, name: &str) -> Result<u64> {
    let field = "--output=jsonpath={.metadata.resourceVersion}";
    let revision = program.says(&["kubectl", "create", "configmap", name, field])?;
    Ok(revision.trim().parse()?)
}
