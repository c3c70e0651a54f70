//! Lab snapshots: a scenario that tests them, and the steps that restore the cluster after another scenario fails.

use crate::harness::cluster::Seen;
use crate::harness::program::{FAILED, Program};
use crate::harness::runner::in_full;
use crate::scenarios::expect;

/// The target time from the start of `snapshot restore` until the API responds, in seconds, on an idle machine.
const ANSWERS: f64 = 15.0;

/// Saves a snapshot and deletes the lab. The restored lab has the data from before the snapshot, and none from after
/// it.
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

/// The name of the snapshot that is restored after a failed scenario.
const WELL: &str = "well";

/// Checks that the cluster matches its plan, and saves a snapshot.
pub fn the_cluster_is_kept(program: &Program) -> Seen {
    program.is_as_planned()?;
    let saved = program.says(&["snapshot", "save", WELL])?;
    Ok(saved.trim().to_owned())
}

/// Restores the snapshot. If that fails, deletes the cluster so that the next scenario creates a new one.
pub fn the_cluster_is_put_back(program: &Program) -> Seen {
    let restored = program.says(&["snapshot", "restore", WELL]);
    if let Err(error) = &restored {
        println!("        the next scenario makes it from nothing: {error}");
        program.says(&["down"])?;
    }
    Ok(restored?.trim().to_owned())
}
