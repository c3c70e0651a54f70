//! Kills `up` at every failpoint (`REGENT_FAILPOINT`) and checks that the next `up` resumes.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{killed, said};
use crate::harness::program::Program;
use crate::harness::reports;
use crate::scenarios::expect;

/// A limit far above the number of failpoints. It ends the test if `up` keeps dying at the same one.
const KILLS: usize = 200;

/// Actions that every `up` of a new cluster must start, and so must be killed before. The last one is certain only
/// after [`WITHOUT_DNS`].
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

/// Gives the `settle` action something to do. The cluster keeps running while `up` is dead, and may become healthy on
/// its own.
const WITHOUT_DNS: [&str; 5] = [
    "kubectl",
    "--namespace=kube-system",
    "scale",
    "deployment/coredns",
    "--replicas=0",
];

/// The report of [`each_failpoint_from_nothing`].
const TABLE: &str = "failpoints.md";

/// The text above the report's rows.
const HEAD: &str = "\
# `up`, killed

Made by `just soak`: for every point that `up` comes to on its way from nothing to a cluster (two control-plane nodes, a worker, a
load balancer), one is begun, `up` kills itself there, and a second `up` goes on. *Healthy* means that every check of `regent status`
holds after it, and that a ConfigMap is there that was stored before, where the API could be reached. What only an `up` after a kill
comes to has the scenario `killed_at_every_step`.

| killed at | after | the next `up` | then |
|---|---|---|---|
";

/// Creates a cluster while `up` is killed once at every failpoint. Objects stored between two kills must survive.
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

/// Tests each failpoint separately on a new cluster, and writes a report. `REGENT_FAILPOINTS=TEXT` repeats only the
/// failpoints whose names contain the text, and those missing from the report.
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

/// Returns every failpoint that `up` reaches when it creates a cluster.
fn all() -> Result<Vec<String>> {
    let program = Program::new()?;
    let passed = program.directory()?.join("passed");
    let up = program.with_failpoint(&["up"], &format!("list:{passed}"))?;
    expect(up.status.success(), said(&up))?;
    let points = std::fs::read_to_string(passed)?;
    program.down()?;
    Ok(points.lines().map(str::to_owned).collect())
}

/// Returns the failpoint that a row of the report names.
fn point(row: &str) -> Option<&str> {
    Some(row.strip_prefix("| `")?.split_once('`')?.0)
}

/// Kills the first `up` of a new cluster at a failpoint, then resumes. Returns the cells of the report's row and the
/// result of the checks.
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

/// Stores a ConfigMap if the API is reachable, then resumes `up`. Returns how long `up` took and the result of the
/// checks.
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
