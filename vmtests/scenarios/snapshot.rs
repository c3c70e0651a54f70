//! A lab is as it was: in a scenario of its own, and after others that failed.

use crate::harness::cluster::Seen;
use crate::harness::program::{FAILED, Program};
use crate::harness::runner::in_full;
use crate::scenarios::expect;

/// How soon the API is to answer, in seconds from the command's begin, on a machine that does nothing else.
const ANSWERS: f64 = 15.0;

/// A lab is kept, and taken down. It comes back with what it had then, and without what came later.
pub fn snapshot_restore(program: &Program) -> Seen {
    program.is_as_planned()?;
    program.note("earlier")?;
    let saved = program.says(&["snapshot", "save", "then"])?;
    let taken = program.refuses(&["snapshot", "save", "then"], FAILED)?;
    expect(taken.contains("`then`"), taken)?;
    program.note("later")?;
    let listed = program.says(&["snapshot", "list"])?;
    let named = listed.lines().any(|line| line.starts_with("then "));
    expect(named, listed)?;
    program.says(&["down"])?;
    let restored = program.says(&["snapshot", "restore", "then", "--json"])?;
    let stored = program.says(&["kubectl", "get", "configmaps", "--output=name"])?;
    expect(
        stored.contains("earlier") && !stored.contains("later"),
        stored,
    )?;
    program.is_as_planned()?;
    program.says(&["snapshot", "rm", "then"])?;
    program.refuses(&["snapshot", "restore", "then"], FAILED)?;
    program.is_healthy()?;
    let restored: serde_json::Value =
        serde_json::from_str(restored.lines().last().unwrap_or_default())?;
    let seconds = |key: &str| restored[key].as_f64().ok_or("no time");
    let (api, all) = (seconds("apiSeconds")?, seconds("seconds")?);
    let told = format!("the API answers after {api:.1} s, every check holds after {all:.1} s");
    expect(
        api <= ANSWERS || !in_full(),
        format!("an answer within {ANSWERS} s: {told}"),
    )?;
    Ok(format!("{}; {told}", saved.trim()))
}

/// The snapshot for scenarios that come after one that fails.
const WELL: &str = "well";

/// The cluster is as planned, and kept so.
pub fn the_cluster_is_kept(program: &Program) -> Seen {
    program.is_as_planned()?;
    let saved = program.says(&["snapshot", "save", WELL])?;
    Ok(saved.trim().to_owned())
}

/// The cluster is as it was kept, whatever was done to it since. Where that fails it is taken down, and the next scenario makes it from nothing.
pub fn the_cluster_is_put_back(program: &Program) -> Seen {
    let restored = program.says(&["snapshot", "restore", WELL]);
    if let Err(error) = &restored {
        println!("        the next scenario makes it from nothing: {error}");
        program.says(&["down"])?;
    }
    Ok(restored?.trim().to_owned())
}
