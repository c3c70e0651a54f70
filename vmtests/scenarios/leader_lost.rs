//! Kills regent in the middle of an operation, then cuts the power of the etcd leader's node.

use std::fmt::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Instant;

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::{FAILED, Program};
use crate::harness::reports;
use crate::scenarios::expect;
use crate::scenarios::operations::{
    FEWER, FROM_BACKUP, ONE, THREE, backup, file, lose_what_is_restored,
};

/// The report's file name.
const TABLE: &str = "operations-leader-lost.md";

/// The text above the report's rows.
const HEAD: &str = "\
# The leader lost, amid an operation

Made by `just soak`. An operation is begun on a healthy cluster of the size before it, and is killed at the moment that the table
names; then the node with etcd's leader loses power, and `regent up` brings the cluster to what the file says. *Healthy* means that
every check of `regent status` holds then, that another `up` finds nothing to do, and that what was stored is there: before the operation,
and between the two deaths where the API answered then.

| operation | killed at | leader cut | the next `up` | then |
|---|---|---|---|---|
";

/// Control-plane nodes with more memory. Applying this removes and rejoins each node.
const LARGER: &str = "controlPlane: { count: 3, memory: 3GiB }\nworkers: { count: 1 }\n";

/// A test case: the operation's name, the nodes before and after, the command, and the point at which regent is killed.
struct Moment {
    name: &'static str,
    before: &'static str,
    after: &'static str,
    begin: &'static [&'static str],
    point: &'static str,
}

const UP: &[&str] = &["up"];

/// A kill point that is not a failpoint: a member was added but does not vote yet.
const LEARNER: &str = "etcd has a learner";

/// Waits until etcd has a learner. Runs on a control-plane node.
const LEARNS: &str = "
    cd /etc/kubernetes/pki/etcd
    ctl='etcdctl --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key'
    until $ctl member list | grep -q 'true$'; do sleep 0.3; done";

/// The riskiest moments: a member was just added, promoted or removed, or the only member has just restarted as a new
/// cluster.
const MOMENTS: [Moment; 9] = [
    Moment {
        name: "one control-plane node becomes three",
        before: ONE,
        after: THREE,
        begin: UP,
        point: "join control plane m2/after",
    },
    Moment {
        name: "a control-plane node goes",
        before: THREE,
        after: FEWER,
        begin: UP,
        point: "forget member m3/after",
    },
    Moment {
        name: "a control-plane node comes",
        before: FEWER,
        after: THREE,
        begin: UP,
        point: LEARNER,
    },
    Moment {
        name: "a control-plane node is replaced",
        before: THREE,
        after: THREE,
        begin: &["replace", "m2"],
        point: "forget member m2/after",
    },
    Moment {
        name: "a control-plane node is replaced",
        before: THREE,
        after: THREE,
        begin: &["replace", "m2"],
        point: "join control plane m2/after",
    },
    Moment {
        name: "a lost quorum is restored",
        before: THREE,
        after: THREE,
        begin: &["restore", "--accept-data-loss", "m2,m3"],
        point: "revive etcd m1/after",
    },
    Moment {
        name: "everything comes back from a backup",
        before: THREE,
        after: THREE,
        begin: FROM_BACKUP,
        point: "recover etcd m1/after",
    },
    Moment {
        name: "everything comes back from a backup",
        before: THREE,
        after: THREE,
        begin: FROM_BACKUP,
        point: "restore m1/after",
    },
    Moment {
        name: "control-plane nodes get another size",
        before: THREE,
        after: LARGER,
        begin: UP,
        point: "forget member m1/after",
    },
];

/// Runs all cases on one cluster and writes a report.
pub fn leader_lost_during_operations(_: &NodeImage) -> Seen {
    let program = Program::new()?;
    let backup = backup(&program)?;
    let file = |nodes| file(nodes) + &backup;
    program.write(&file(ONE))?;
    program.says(&["up"])?;
    let mut table = HEAD.to_owned();
    let mut kept = Vec::new();
    for (number, moment) in MOMENTS.iter().enumerate() {
        println!("        {}, {}", moment.name, moment.point);
        program.write(&file(moment.before))?;
        program.is_as_planned()?;
        let word = format!("before-{number}");
        program.says(&["kubectl", "create", "configmap", &word])?;
        kept.push(word);
        program.write(&file(moment.after))?;
        let word = format!("between-{number}");
        let (stored, row) = through(&program, moment, &word)?;
        kept.extend(stored.then_some(word));
        program.is_healthy()?;
        program.is_as_planned()?;
        program.keeps(&kept)?;
        let _ = writeln!(
            table,
            "| {} | `{}` | {row} | healthy |",
            moment.name, moment.point
        );
    }
    program.down()?;
    reports::write(TABLE, &table)?;
    Ok(format!("{} times, healthy after each", MOMENTS.len()))
}

/// Starts an operation, kills regent, cuts the leader's power and resumes. Returns whether the ConfigMap `word` was
/// stored between the kill and the cut, and the cells of the report's row.
fn through(program: &Program, moment: &Moment, word: &str) -> Result<(bool, String)> {
    lose_what_is_restored(program, moment.begin)?;
    match moment.point {
        LEARNER => dies_beside_a_learner(program, moment.begin)?,
        point => program.dies_at(moment.begin, point)?,
    }
    if moment.before == ONE {
        // Rollback must be refused now that etcd has a second member.
        let refused = program.refuses(&["rollback"], FAILED)?;
        expect(refused.contains("no way back"), refused)?;
    }
    // etcd does not run on the restored data yet, so there is no leader to look up.
    let leader = match moment.point.starts_with("recover etcd") {
        true => "m1".to_owned(),
        false => leader(program)?,
    };
    let stored = program.stores(word)?;
    program.says(&["node", "cut", &leader])?;
    let begun = Instant::now();
    program.says(UP)?;
    let took = begun.elapsed().as_secs_f64();
    Ok((stored, format!("{leader} | {took:.0} s")))
}

/// Starts an operation and kills it as soon as etcd has a learner.
fn dies_beside_a_learner(program: &Program, begin: &[&str]) -> Result {
    let mut command = program.command(begin)?;
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    let learns = program.says(&["ssh", "m1", LEARNS]);
    child.kill()?;
    let ended = child.wait()?;
    learns?;
    expect(ended.signal() == Some(9), format!("killed, not {ended}"))
}

/// Returns the etcd leader's node from a `status` result, if there is a leader.
pub fn leads(status: &serde_json::Value) -> Option<&str> {
    let mut nodes = status["nodes"].as_array()?.iter();
    nodes.find(|node| node["etcd"] == "leader")?["name"].as_str()
}

/// Waits until etcd has a leader and returns its node.
pub fn leader(program: &Program) -> Result<String> {
    let begun = Instant::now();
    loop {
        let status = program.status()?;
        if let Some(name) = leads(&status) {
            return Ok(name.to_owned());
        }
        let waited = begun.elapsed().as_secs();
        expect(waited < 60, format!("a leader within a minute: {status}"))?;
        std::thread::sleep(std::time::Duration::from_millis(500));
    }
}
