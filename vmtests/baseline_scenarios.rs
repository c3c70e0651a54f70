//! `regent verify --against`: whether it tells a cluster that has become worse from one that is as it was.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use camino::Utf8Path;
use regent::image::NodeImage;
use regent::verify::{Baseline, Worse};
use serde_json::Value;

use crate::cluster::Seen;
use crate::lab::Result;
use crate::operations::file;
use crate::program::{Program, finish_within, said};
use crate::scenarios::expect;

/// Runs of a baseline, and as many of the same cluster afterwards.
const RUNS: usize = 20;

/// Runs of a comparison.
const COMPARED: usize = 10;

/// How often the cluster that is as it was is compared, each time by other runs of it, and how often it may be called worse.
const COMPARISONS: usize = 40;
const FALSE_ALARMS: usize = 2;

/// A run takes half a minute, and the bound is for a busy machine.
const SERIES: Duration = Duration::from_secs(3600);

/// The leader falls silent for long enough to be replaced.
const FAULT: [&str; 5] = ["verify", "--fault", "link-down", "--hold", "4"];

/// Whoever hears no leader waits for once to twice as long before he wants to be it. etcd's own is 1000 ms: elections begin half a second later.
const WORSE: &str = "kubeadm: { extraArgs: { etcd: { election-timeout: \"1400\" } } }\n";

/// The cluster of `regent init` is compared with a baseline of its own: hardly ever is it called worse as it is, and at once where every election costs
/// half a second more.
pub fn a_worse_cluster_is_told_from_another_run(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    program.down_after(told(&program))
}

fn told(program: &Program) -> Seen {
    program.says(&["up"])?;
    let directory = program.directory()?;
    let [before, again] = ["before.json", "again.json"].map(|name| directory.join(name));
    series(program, RUNS, &["--save", before.as_str()])?;
    // Only so do its clients ask as often as the baseline's.
    let against = ["--against", before.as_str()];
    let both = [&against[..], &["--save", again.as_str()]].concat();
    series(program, RUNS, &both)?;
    let alarms = alarms(&before, &again)?;
    let told = format!("{} false alarms in {COMPARISONS} comparisons", alarms.len());
    expect(alarms.len() <= FALSE_ALARMS, format!("{told}: {alarms:?}"))?;

    program.write(&file(WORSE))?;
    program.says(&["up"])?;
    let compared = series(program, COMPARED, &against)?;
    let worse = compared.split_once("worse than the baseline:\n");
    let (_, worse) = worse.ok_or_else(|| format!("worse, not {compared}"))?;
    Ok(format!(
        "{told}; with elections half a second later: {}",
        worse.lines().next().unwrap_or_default().trim()
    ))
}

/// So many runs of the fault, whatever they are worth; what was said.
fn series(program: &Program, runs: usize, kept: &[&str]) -> Result<String> {
    let runs = runs.to_string();
    let args = [&FAULT[..], &["--times", &runs], kept].concat();
    let ended = finish_within(program.command(&args)?, SERIES)?;
    let told = said(&ended);
    match ended.status.code() {
        Some(0 | 1) => Ok(told),
        _ => Err(told.into()),
    }
}

/// Each time that some of the later runs are called worse than the baseline, the figure that is most so.
fn alarms(before: &Utf8Path, again: &Utf8Path) -> Result<Vec<Worse>> {
    let read = |path: &Utf8Path| -> Result<Value> {
        Ok(serde_json::from_str(&std::fs::read_to_string(path)?)?)
    };
    let before: Baseline = serde_json::from_value(read(before)?)?;
    let again = read(again)?;
    let mut alarms = Vec::new();
    for turn in 0..COMPARISONS {
        let some: Baseline = serde_json::from_value(some_of(&again, turn)?)?;
        alarms.extend(before.worse(&some, 1.0).into_iter().next());
    }
    Ok(alarms)
}

/// The same with some of its runs only: others in each turn, and the same ones each time that this runs.
fn some_of(baseline: &Value, turn: usize) -> Result<Value> {
    let mut runs: Vec<usize> = (0..RUNS).collect();
    runs.sort_by_key(|run| {
        let mut hasher = DefaultHasher::new();
        (turn, run).hash(&mut hasher);
        hasher.finish()
    });
    runs.truncate(COMPARED);
    let mut some = baseline.clone();
    let figures = some["figures"].as_object_mut().ok_or("no figures")?;
    for measured in figures.values_mut() {
        let all = measured.as_array().ok_or("no runs")?;
        let chosen = runs.iter().filter_map(|run| all.get(*run).cloned());
        *measured = chosen.collect();
    }
    Ok(some)
}
