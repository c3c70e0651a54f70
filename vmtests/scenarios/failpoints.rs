//! `up` killed, by itself, wherever it can be (`REGENT_FAILPOINT`), and begun again.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{killed, said};
use crate::harness::program::Program;
use crate::harness::reports;
use crate::scenarios::expect;

/// Far more kills than there are points: an `up` that dies at one of them for ever must end.
const KILLS: usize = 200;

/// What no `up` from nothing does without, and the last no `up` after [`WITHOUT_DNS`]. Each is begun, and so killed right before that.
const ACTIONS: [&str; 9] = [
    "start lb1",
    "start m1",
    "start m2",
    "start w1",
    "load balancer lb1",
    "init m1",
    "join control plane m2",
    "join worker w1",
    "settle",
];

/// Leaves something to settle. A cluster goes on while `up` is dead, and may have become healthy with nobody waiting for it.
const WITHOUT_DNS: [&str; 5] = [
    "kubectl",
    "--namespace=kube-system",
    "scale",
    "deployment/coredns",
    "--replicas=0",
];

/// The report of [`each_failpoint_from_nothing`].
const TABLE: &str = "failpoints.md";

/// What stands above it.
const HEAD: &str = "\
# `up`, killed

Made by `just soak`: for every point that `up` comes to on its way from nothing to a cluster (two control-plane nodes, a worker, a
load balancer), one is begun, `up` kills itself there, and a second `up` goes on. *Healthy* means that every check of `regent status`
holds after it, and that a ConfigMap is there that was stored before, where the API could be reached. What only an `up` after a kill
comes to has the scenario `killed_at_every_step`.

| killed at | after | the next `up` | then |
|---|---|---|---|
";

/// A cluster is brought up through a kill at every point; what was stored between two kills is there at the end.
pub fn killed_at_every_step(program: &Program) -> Seen {
    let passed = program.directory()?.join("passed");
    let each = format!("each:{passed}");
    let (begun, mut kept, mut kills) = (Instant::now(), Vec::new(), 0);
    let mut up_through_kills = || -> Result {
        loop {
            let up = program.with_failpoint(&["up"], &each)?;
            if up.status.success() {
                return program.is_healthy();
            }
            kills += 1;
            let dies = killed(&up) && kills < KILLS;
            expect(dies, format!("killed, not {}", said(&up)))?;
            let word = format!("kept-{kills}");
            if program.stores(&word)? {
                kept.push(word);
            }
        }
    };
    up_through_kills()?;
    program.says(&WITHOUT_DNS)?;
    up_through_kills()?;
    let took = begun.elapsed();
    program.keeps(&kept)?;
    let passed = std::fs::read_to_string(passed)?;
    for action in ACTIONS {
        let before = format!("{action}/before");
        let dies = passed.lines().any(|point| point == before);
        expect(dies, format!("killed at {before}, not only at {passed}"))?;
    }
    Ok(format!(
        "{kills} kills, then healthy, {:.0} s in all; {} words stored between them are there",
        took.as_secs_f64(),
        kept.len()
    ))
}

/// The same point by point, each from nothing; writes a report. With `REGENT_FAILPOINTS=TEXT` only the points whose names
/// contain the text are done again, and those that the table has not got.
pub fn each_failpoint_from_nothing(_: &NodeImage) -> Seen {
    let only = std::env::var("REGENT_FAILPOINTS").ok();
    let known = reports::read(TABLE);
    let mut table = HEAD.to_owned();
    let (mut count, mut failed) = (0, Vec::new());
    let points = all()?;
    let reached = points.len();
    for name in points {
        let row = known.lines().find(|row| point(row) == Some(&name));
        if let (Some(only), Some(row)) = (&only, row)
            && !name.contains(only.as_str())
        {
            let _ = writeln!(table, "{row}");
            continue;
        }
        println!("        {name}");
        let (row, healthy) = from_nothing(&name)?;
        count += 1;
        if let Err(why) = healthy {
            failed.push(format!("{name}: {why}"));
        }
        let _ = writeln!(table, "| `{name}` | {row} |");
    }
    reports::write(TABLE, &table)?;
    expect(failed.is_empty(), format!("healthy after each: {failed:?}"))?;
    Ok(format!("{count} of {reached} points, healthy after each"))
}

/// Every point that an `up` from nothing comes to.
fn all() -> Result<Vec<String>> {
    let program = Program::new()?;
    let passed = program.directory()?.join("passed");
    let up = program.with_failpoint(&["up"], &format!("list:{passed}"))?;
    expect(up.status.success(), said(&up))?;
    let points = std::fs::read_to_string(passed)?;
    program.down()?;
    Ok(points.lines().map(str::to_owned).collect())
}

/// The point of a row of the table.
fn point(row: &str) -> Option<&str> {
    Some(row.strip_prefix("| `")?.split_once('`')?.0)
}

/// Kills an `up` from nothing at a point, and has another go on: the cells of its row, and whether all is well.
fn from_nothing(point: &str) -> Result<(String, Result)> {
    let program = Program::new()?;
    let begun = Instant::now();
    let up = program.with_failpoint(&["up"], point)?;
    let after = begun.elapsed().as_secs_f64();
    let (row, healthy) = if killed(&up) {
        let (took, healthy) = goes_on(&program)?;
        let word = match &healthy {
            Ok(()) => "healthy",
            Err(_) => "**not healthy**",
        };
        (
            format!("{after:.1} s | {:.1} s | {word}", took.as_secs_f64()),
            healthy,
        )
    } else {
        expect(up.status.success(), said(&up))?;
        ("passed by | - | healthy".to_owned(), Ok(()))
    };
    program.down()?;
    Ok((row, healthy))
}

/// Stores a word if that can be, and has `up` go on; how long that took, and whether all is well.
fn goes_on(program: &Program) -> Result<(Duration, Result)> {
    let stored = program.stores("kept")?;
    let begun = Instant::now();
    let up = program.regent(&["up"])?;
    let took = begun.elapsed();
    let healthy = expect(up.status.success(), said(&up))
        .and_then(|()| program.is_healthy())
        .and_then(|()| match stored {
            true => program.keeps(&["kept".to_owned()]),
            false => Ok(()),
        });
    Ok((took, healthy))
}
