//! Kills operations on a running cluster at their failpoints, also together with etcd's leader, and checks that they resume.

use crate::harness::prelude::*;
use crate::harness::process::is_killed;
use crate::harness::seed;
use crate::scenarios::failpoints::{MOST_KILLS, points};
use crate::scenarios::versions::{IN_PLACE, newest};

/// Node sections for `cluster.yaml`.
pub const ONE: &str = "controlPlane: {count: 1, endpoint: none}\nworkers: {count: 1}\n";
pub const THREE: &str = "controlPlane: {count: 3}\nworkers: {count: 1}\n";
const FEWER: &str = "controlPlane: {count: 2}\nworkers: {count: 0}\n";
const LARGER_WORKER: &str = "controlPlane: {count: 3}\nworkers: {count: 1, memory: 3GiB}\n";
const FIVE: &str = "controlPlane: {count: 5}\nworkers: {count: 1, memory: 3GiB}\n";
const LARGER_MASTERS: &str = "controlPlane: {count: 3, memory: 3GiB}\nworkers: {count: 1}\n";

const FROM_SURVIVOR: &str = "restore --accept-data-loss m2,m3";
const FROM_BACKUP: &str = "restore --from backup.age --identity key.txt";

/// Operations that lead from `THREE` back to it: the nodes in `cluster.yaml` and the command, for each of their stages.
const ROUND_TRIPS: [&[(&str, &str)]; 5] = [
    &[(THREE, "replace m1")],
    &[(FEWER, "up"), (THREE, "up")],
    &[(THREE, FROM_SURVIVOR)],
    &[(THREE, FROM_BACKUP)],
    &[
        (LARGER_WORKER, "up"),
        (FIVE, "up"),
        (LARGER_WORKER, "up"),
        (THREE, "up"),
    ],
];

/// A kill point that is not a failpoint: a member was added but does not vote yet.
const LEARNER: &str = "etcd has a learner";

/// The riskiest moments: a member was just added, promoted or removed, or the only member has just restarted as a new
/// cluster. Each has the nodes before and after, the command, and the point at which regent is killed.
const MOMENTS: [[&str; 4]; 8] = [
    [THREE, FEWER, "up", "forget member m3/after"],
    [FEWER, THREE, "up", LEARNER],
    [THREE, THREE, "replace m2", "forget member m2/after"],
    [THREE, THREE, "replace m2", "join control plane m2/after"],
    [THREE, THREE, FROM_SURVIVOR, "revive etcd m1/after"],
    [THREE, THREE, FROM_BACKUP, "recover etcd m1/after"],
    [THREE, THREE, FROM_BACKUP, "restore m1/after"],
    [THREE, LARGER_MASTERS, "up", "forget member m1/after"],
];

fn with_backups(lab: &Lab, nodes: &str) -> Result<String> {
    Ok(format!(
        "{nodes}backup: {{recipient: {}}}\n",
        lab.age_recipient()?
    ))
}

/// One control-plane node without an endpoint, as plain `kubeadm init` creates it.
pub fn one_master_comes_up(workspace: &Workspace) -> Result<Lab> {
    let lab = Lab::new(workspace)?;
    let keys = with_backups(&lab, ONE)?;
    lab.up(&keys)
}

/// The leader is lost right after the second member has joined. From then on a rollback must be refused.
pub fn a_migration_is_killed_with_the_leader(lab: &Lab) -> Result {
    kill_with_the_leader(lab, [ONE, THREE, "up", "join control plane m2/after"])
}

pub fn a_sample_of_operations_is_killed_with_the_leader(lab: &Lab) -> Result {
    seed::sample(MOMENTS, 1)
        .into_iter()
        .try_for_each(|moment| kill_with_the_leader(lab, moment))
}

pub fn each_risky_moment_loses_the_leader(lab: &Lab) -> Result {
    MOMENTS
        .into_iter()
        .try_for_each(|moment| kill_with_the_leader(lab, moment))
}

pub fn a_sample_of_operations_resumes_after_kills(lab: &Lab) -> Result {
    seed::sample(ROUND_TRIPS, 2)
        .into_iter()
        .try_for_each(|stages| resume_stages(lab, stages, 5))
}

pub fn every_operation_is_killed_at_every_point(lab: &Lab) -> Result {
    resume_stages(lab, &[(THREE, "up")], 1)?;
    ROUND_TRIPS
        .into_iter()
        .try_for_each(|stages| resume_stages(lab, stages, 1))
}

fn resume_stages(lab: &Lab, stages: &[(&str, &str)], one_in: u8) -> Result {
    for (nodes, line) in stages {
        lab.write(&with_backups(lab, nodes)?)?;
        lose_what_is_restored(lab, line)?;
        run_through_kills(lab, line, one_in, false)?;
    }
    Ok(())
}

pub fn an_upgrade_in_place_is_killed_with_the_leader(lab: &Lab) -> Result {
    kill_with_each_leader(
        lab,
        newest()?.map(|version| format!("kubernetes: {version}\n{IN_PLACE}")),
        "up",
    )
}

pub fn an_upgrade_by_new_nodes_is_killed_with_the_leader(lab: &Lab) -> Result {
    kill_with_each_leader(
        lab,
        newest()?.map(|version| format!("kubernetes: {version}\n")),
        "up",
    )
}

pub fn a_rotation_is_killed_with_the_leader(lab: &Lab) -> Result {
    kill_with_each_leader(lab, Default::default(), "rotate ca")
}

/// Creates a cluster with the keys `before`, then runs the operation with `after`. It is killed at every failpoint, and
/// etcd's leader loses power after each kill.
fn kill_with_each_leader(lab: &Lab, [before, after]: [String; 2], line: &str) -> Result {
    lab.write(&(nodes(3, 0) + &before))?;
    lab.run_for_hours("up")?;
    lab.write(&(nodes(3, 0) + &after))?;
    lab.run_for_hours("store build")?;
    run_through_kills(lab, line, 1, true)?;
    lab.down()
}

/// Causes the loss that a restore is meant for: two of three disks, or all of them after a backup.
fn lose_what_is_restored(lab: &Lab, line: &str) -> Result {
    match line {
        FROM_SURVIVOR => lab.lose_disks(&["m2", "m3"]),
        FROM_BACKUP => lab
            .run("backup --out backup.age")
            .and_then(|_| lab.lose_disks(&["m1", "m2", "m3"])),
        _ => Ok(()),
    }
}

/// A name for a ConfigMap that no earlier one has.
fn new_name() -> String {
    format!("kept-{}", jiff::Timestamp::now().as_microsecond())
}

/// Runs an operation, kills it at its failpoints, and resumes it. The cluster must end up healthy, with every ConfigMap that
/// was stored between two kills.
fn run_through_kills(lab: &Lab, begin: &str, one_in: u8, cuts_the_leader: bool) -> Result {
    lab.put("passed", "")?;
    // These commands do not resume: `up` restores what they removed, and then they start again.
    let starts_again = begin.starts_with("replace") || begin.starts_with("rotate");
    let (mut line, mut stored) = (begin, "kube-root-ca.crt".to_owned());
    for _ in 0..MOST_KILLS {
        let output = lab.with_failpoint(line, &points(one_in))?;
        if output.status.success() {
            // A rotation has two steps. The first one's output says that another follows.
            let is_half_done = printed(&output).contains("kubeconfigs work until");
            if !is_half_done && (line == begin || !starts_again) {
                println!(
                    "        {begin}: {} kills",
                    lab.shell("wc -l <passed")?.trim()
                );
                lab.is_healthy()?;
                return lab.is_unchanged().and_then(|()| lab.has_stored(&stored));
            }
            line = begin;
        } else if !is_killed(&output) && line.starts_with("restore") {
            // The quorum is back, so `up` does the rest.
            contains(printed(&output), "etcd has a quorum")?;
            line = "up";
        } else {
            expect(
                is_killed(&output),
                format_args!("a kill of `{line}`, not {}", printed(&output)),
            )?;
            line = if starts_again { "up" } else { line };
            let name = new_name();
            if lab.try_to_store(&name)? {
                stored += &format!(" {name}");
            }
            if cuts_the_leader && let Some(leader) = lab.current_leader()? {
                lab.run(&format!("node power-cut {leader}"))?;
            }
        }
    }
    Err(format!("`{begin}` makes no progress").into())
}

/// Starts an operation, kills regent, cuts the leader's power, and resumes with `up`. What was stored before the operation
/// and between the two deaths must survive.
fn kill_with_the_leader(lab: &Lab, [before, after, line, point]: [&str; 4]) -> Result {
    println!("        {line}, killed at {point}");
    lab.write(&with_backups(lab, before)?)?;
    lab.run("up")?;
    let (mut stored, between) = (new_name(), new_name() + "-between");
    lab.store(&stored)?;
    lab.write(&with_backups(lab, after)?)?;
    lose_what_is_restored(lab, line)?;
    match point {
        LEARNER => kill_beside_a_learner(lab, line)?,
        _ => drop(lab.dies_at(line, point)?),
    }
    if before == ONE {
        lab.refuses("rollback", FAILED, &["no way back"])?;
    }
    // etcd does not run on the restored data yet, so there is no leader to look up.
    let leader = if point.starts_with("recover etcd") {
        "m1".to_owned()
    } else {
        lab.leader()?
    };
    if lab.try_to_store(&between)? {
        stored += &format!(" {between}");
    }
    lab.run(&format!("node power-cut {leader}"))?;
    lab.run("up")?;
    lab.is_healthy()?;
    lab.is_unchanged()?;
    lab.has_stored(&stored)
}

fn kill_beside_a_learner(lab: &Lab, line: &str) -> Result {
    /// Waits until etcd has a learner. Runs on a control-plane node.
    const LEARNS: &str = "
    cd /etc/kubernetes/pki/etcd
    ctl='etcdctl --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key'
    until $ctl member list | grep -q 'true$'; do sleep 0.3; done";
    let regent = Background::start(lab.command(line)?)?;
    lab.ssh("m1", LEARNS)?;
    regent.kill()
}
