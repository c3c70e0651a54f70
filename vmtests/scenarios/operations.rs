//! Kills each operation on a running cluster at every failpoint, and checks that it resumes.

use std::time::Instant;

use camino::Utf8PathBuf;
use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{killed, said};
use crate::harness::program::Program;
use crate::harness::reports;
use crate::scenarios::backup::age_key;
use crate::scenarios::expect;
use crate::scenarios::leader_lost::leads;
use crate::scenarios::versions::{in_place, newest};

/// The report's file name.
const TABLE: &str = "operations.md";

/// The text above the report's rows.
const HEAD: &str = "\
# Operations, killed

Made by `just soak`. Each operation is begun on a healthy cluster and kills itself at every failpoint that it comes to, before,
amid and after every action, once each; then it is begun again, until it comes to its end (a replacement or a rotation after an `up`, which
brings back what it had taken away, and is killed on its way too). In rows with *while the leader is lost*, the node of etcd's leader loses power
after each kill.
*Healthy* means that every check of `regent status` holds then, that another `up` finds nothing to do, and that every ConfigMap is there that
was stored between two kills.

In memory `just test` kills nearly the same operations, at many more points: a simulation at every stage of every action, alone and with
the node that is worked on (`src/reconcile/planner/simulation.rs`), and nodes that are directories at every few commands that they are given
(`src/reconcile/fake_cluster/tests`). A replacement is killed only in the second way, at two commands; what restores a quorum or a backup only in the first.

| operation | kills | from the first to the end | stored between kills, and there | then |
|---|---|---|---|---|
";

/// A limit above the number of failpoints in any operation.
const KILLS: usize = 400;

/// Node sections for `cluster.yaml`.
pub const ONE: &str = "controlPlane: { count: 1, endpoint: none }\nworkers: { count: 1 }\n";
pub const THREE: &str = "controlPlane: { count: 3 }\nworkers: { count: 1 }\n";
pub const FEWER: &str = "controlPlane: { count: 2 }\nworkers: { count: 0 }\n";
const LARGER: &str = "controlPlane: { count: 3 }\nworkers: { count: 1, memory: 3GiB }\n";
const FIVE: &str = "controlPlane: { count: 5 }\nworkers: { count: 1, memory: 3GiB }\n";
const NO_WORKERS: &str = "controlPlane: { count: 3 }\nworkers: { count: 0 }\n";

/// The arguments to restore from a backup. Both files are in regent's working directory.
pub const FROM_BACKUP: &[&str] = &["restore", "--from", "backup.age", "--identity", "key.txt"];

/// The operations: a name, the nodes in `cluster.yaml`, and the command.
const OPERATIONS: [(&str, &str, &[&str]); 9] = [
    ("one control-plane node becomes three", THREE, &["up"]),
    (
        "the first control-plane node is replaced",
        THREE,
        &["replace", "m1"],
    ),
    ("a control-plane node and a worker go", FEWER, &["up"]),
    ("a control-plane node and a worker come", THREE, &["up"]),
    (
        "a lost quorum is restored",
        THREE,
        &["restore", "--accept-data-loss", "m2,m3"],
    ),
    ("everything comes back from a backup", THREE, FROM_BACKUP),
    ("a worker gets another size", LARGER, &["up"]),
    ("three control-plane nodes become five", FIVE, &["up"]),
    ("five control-plane nodes become three", LARGER, &["up"]),
];

/// The names of the operations during which the etcd leader also loses power.
const IN_PLACE: &str = "an upgrade in place while the leader is lost";
const AUTHORITIES: &str = "other authorities while the leader is lost";
const NEW_NODES: &str = "an upgrade by new nodes while the leader is lost";

/// Runs all operations on one cluster and writes a report.
pub fn operations_killed_at_every_point(_: &NodeImage) -> Seen {
    let program = Program::new()?;
    let backup = backup(&program)?;
    let file = |nodes| file(nodes) + &backup;
    program.write(&file(ONE))?;
    program.says(&["up"])?;
    let mut all = 0;
    for (name, nodes, begin) in OPERATIONS {
        program.write(&file(nodes))?;
        lose_what_is_restored(&program, begin)?;
        all += through(&program, name, begin, false)?;
    }
    program.down()?;
    Ok(format!(
        "{} operations, {all} kills, healthy after each",
        OPERATIONS.len()
    ))
}

/// Kills an in-place upgrade at every failpoint, and cuts the etcd leader's power after each kill.
pub fn an_upgrade_in_place_is_killed_with_the_leader(_: &NodeImage) -> Seen {
    let [old, new] = newest()?.map(|version| in_place(NO_WORKERS, version));
    with_the_leader(IN_PLACE, [&old, &new], &["up"])
}

/// Kills a CA rotation at every failpoint, and cuts the etcd leader's power after each kill.
pub fn a_rotation_is_killed_with_the_leader(_: &NodeImage) -> Seen {
    let file = file(NO_WORKERS);
    with_the_leader(AUTHORITIES, [&file, &file], &["rotate", "ca"])
}

/// Kills an upgrade by new nodes at every failpoint, and cuts the etcd leader's power after each kill.
pub fn an_upgrade_by_new_nodes_is_killed_with_the_leader(_: &NodeImage) -> Seen {
    let [old, new] =
        newest()?.map(|version| format!("{}kubernetes: {version}\n", file(NO_WORKERS)));
    with_the_leader(NEW_NODES, [&old, &new], &["up"])
}

/// Creates a cluster from the configuration `before`, then runs the operation with `after`.
fn with_the_leader(name: &str, [before, after]: [&str; 2], begin: &[&str]) -> Seen {
    let program = Program::with(before)?;
    program.build()?;
    program.says(&["up"])?;
    program.write(after)?;
    let kills = through(&program, name, begin, true)?;
    program.down()?;
    Ok(format!("{kills} kills, then healthy"))
}

/// Updates one operation's row in the report.
fn note(name: &str, row: &str) -> Result {
    let known = reports::read(TABLE);
    let names = OPERATIONS.map(|(name, ..)| name).into_iter();
    let rows = names.chain([IN_PLACE, AUTHORITIES, NEW_NODES]);
    let rows = rows.filter_map(|operation| {
        let begins = format!("| {operation} | ");
        match operation == name {
            true => Some(format!("{begins}{row} |\n")),
            false => {
                let old = known.lines().find(|line| line.starts_with(&begins));
                old.map(|line| format!("{line}\n"))
            }
        }
    });
    let table: String = std::iter::once(HEAD.to_owned()).chain(rows).collect();
    reports::write(TABLE, &table)
}

/// Returns a `cluster.yaml` with these nodes.
pub fn file(nodes: &str) -> String {
    format!("apiVersion: regent/v1\nname: omicron\nhypervisor: {{ driver: lxc }}\n{nodes}")
}

/// Generates an age key in regent's working directory, and returns the `backup` section for it.
pub fn backup(program: &Program) -> Result<String> {
    let (_, recipient) = age_key(program.directory()?, "key.txt")?;
    Ok(format!("backup: {{ recipient: {recipient} }}\n"))
}

/// Causes the loss that a restore is meant for: two of three disks, or all of them after a backup.
pub fn lose_what_is_restored(program: &Program, begin: &[&str]) -> Result {
    if begin == FROM_BACKUP {
        program.says(&["backup", "--out", "backup.age"])?;
        return lose_disks(program, &["m1", "m2", "m3"]);
    }
    match begin[0] {
        "restore" => lose_disks(program, &["m2", "m3"]),
        _ => Ok(()),
    }
}

/// Cuts the power of these nodes and deletes their disks.
pub fn lose_disks(program: &Program, nodes: &[&str]) -> Result {
    for node in nodes {
        program.says(&["node", "cut", node])?;
    }
    for node in nodes {
        std::fs::remove_dir_all(program.paths()?.node(&node.parse()?))?;
    }
    Ok(())
}

/// Runs an operation, kills it at every failpoint, and resumes it. Returns the number of kills. With `leader`, the etcd
/// leader's node also loses power after each kill, if there is a leader.
fn through(program: &Program, name: &str, begin: &[&str], leader: bool) -> Result<usize> {
    println!("        {name}");
    let passed = passed(program, name)?;
    // These commands do not resume: `up` restores what they removed, and then they start again.
    let anew = ["replace", "rotate"].contains(&begin[0]);
    let (begun, mut kept, mut kills) = (Instant::now(), Vec::new(), 0);
    let mut words = begin;
    loop {
        let ended = program.with_failpoint(words, &format!("each:{passed}"))?;
        if ended.status.success() {
            // A rotation has two steps. The first one's output says that another follows.
            let goes_on =
                (anew && words != begin) || said(&ended).contains("kubeconfigs work until");
            if !goes_on {
                break;
            }
            words = begin;
            continue;
        }
        if !killed(&ended) && begin[0] == "restore" && words != ["up"] {
            // The quorum is back, so `up` does the rest.
            expect(said(&ended).contains("etcd has a quorum"), said(&ended))?;
            words = &["up"];
            continue;
        }
        kills += 1;
        let dies = killed(&ended) && kills < KILLS;
        expect(dies, format!("{name}: killed, not {}", said(&ended)))?;
        if anew {
            words = &["up"];
        }
        let word = format!("kept-{}-{kills}", dashed(name));
        if program.stores(&word)? {
            kept.push(word);
        }
        if leader && let Some(leader) = leads(&program.status()?) {
            program.says(&["node", "cut", leader])?;
        }
    }
    let took = begun.elapsed().as_secs_f64();
    program.is_healthy()?;
    program.is_as_planned()?;
    program.keeps(&kept)?;
    let row = format!("{kills} | {took:.0} s | {} | healthy", kept.len());
    note(name, &row)?;
    Ok(kills)
}

/// Returns the file that lists the failpoints at which an operation was already killed.
fn passed(program: &Program, name: &str) -> Result<Utf8PathBuf> {
    Ok(program
        .directory()?
        .join(format!("passed-{}", dashed(name))))
}

fn dashed(name: &str) -> String {
    name.replace(' ', "-")
}
