//! Tests that `regent verify --against` tells a regression from an unchanged cluster.

use std::fs::File;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::image::NodeImage;
use regent::verify::{Baseline, Regression, calibration_ms};
use serde_json::{Value, json};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish_within, said, wait};
use crate::harness::program::Program;
use crate::harness::spinners::Spinners;
use crate::scenarios::operations::file;
use crate::scenarios::{expect, patiently};

/// The number of runs in a baseline, as `docs/guides/ci-gate.md` recommends.
const RUNS: usize = 30;

/// The number of runs within which the regression must be detected.
const COMPARED: usize = 10;

/// How often the gate runs on the unchanged cluster, and how often it may fail.
const GATES: usize = 40;
const FALSE_ALARMS: usize = 2;

/// Runs per gate: the fewest that can show a significant difference from the baseline. Ten per gate would take four
/// hours.
const FEWEST: usize = 3;

/// This many consecutive gates are also compared as one, because more runs detect a smaller drift of the machine.
const TOGETHER: usize = 4;

/// The timeout for a series. A run takes half a minute, and the rest is for a busy machine.
const SERIES: Duration = Duration::from_secs(3600);

/// Disconnects the etcd leader for long enough that another is elected.
const FAULT: [&str; 5] = ["verify", "--fault", "link-down", "--hold", "4"];

/// The regression. A follower starts an election after one to two election timeouts. The default is 1000 ms, so this
/// setting starts elections about half a second later.
const WORSE: &str = "kubeadm: { extraArgs: { etcd: { election-timeout: \"1400\" } } }\n";

/// The gate rarely reports a regression when the unchanged default cluster is compared with its own baseline.
pub fn forty_gates_pass_what_is_unchanged(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    program.down_after(unchanged(&program))
}

/// The gate reports a regression when every election takes half a second longer. It does so in nine of ten tries; see
/// `docs/reference/figures.md`.
pub fn gate_detects_regression(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    program.down_after(worse(&program))
}

/// The gate waits for a machine that is temporarily busy, and refuses one whose speed stays different from the
/// baseline's.
pub fn gate_waits_for_busy_host(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    program.down_after(busy(&program))
}

fn busy(program: &Program) -> Seen {
    program.says(&["up"])?;
    let directory = program.directory()?;
    let (before, log) = (directory.join("before.json"), directory.join("log"));
    // No result is worse than an endless outage, and a baseline of a hundred can be compared with a single run.
    let made_up = |calibration_ms: f64| {
        let baseline = json!({
            "schema": "regent/baseline/v1",
            "scenario": "link-down (4s) etcd-leader",
            "calibration_ms": calibration_ms,
            "figures": {"write_outage": vec![Value::Null; 100]},
        });
        std::fs::write(&before, baseline.to_string())
    };
    let args = [&FAULT[..], &["--against", before.as_str()]].concat();
    made_up(calibration_ms())?;
    let spinners = Spinners::start();
    let (mut gate, told) = (program.command(&args)?, File::create(&log)?);
    let mut gate = gate.stdout(told.try_clone()?).stderr(told).spawn()?;
    let has_said = |words: &str| {
        let told = std::fs::read_to_string(&log)?;
        expect(told.contains(words), format!("`{words}` in {told}"))
    };
    let noticed = patiently(|| has_said("cannot be compared"));
    drop(spinners);
    let status = wait(&mut gate)?;
    noticed.and(has_said("no worse than the baseline"))?;
    expect(status.success(), format!("a pass, not {status}"))?;
    made_up(calibration_ms() / 3.0)?;
    let told = program.refuses(&args, 3)?;
    expect(told.contains("record a baseline on it"), told)?;
    Ok("waited for while it was busy; refused as another one".to_owned())
}

/// Creates the cluster and records its baseline.
fn baseline(program: &Program) -> Result<Utf8PathBuf> {
    program.says(&["up"])?;
    let before = program.directory()?.join("before.json");
    series(program, RUNS, &["--save", before.as_str()])?;
    Ok(before)
}

fn unchanged(program: &Program) -> Seen {
    let (before, directory) = (baseline(program)?, program.directory()?);
    let against = ["--against", before.as_str()];
    let (mut alarms, mut kept) = (Vec::new(), Vec::new());
    for gate in 1..=GATES {
        let file = directory.join(format!("gate-{gate}.json"));
        let both = [&against[..], &["--save", file.as_str()]].concat();
        // Count everything that would stop a pipeline: a run that does not pass, and a machine that is refused as
        // different.
        match series(program, FEWEST, &both)? {
            (0, _) => println!("gate {gate} of {GATES} passes"),
            (code, told) => {
                println!("gate {gate} of {GATES} does not pass:\n{told}");
                alarms.push(format!("{gate}: exit code {code}"));
            }
        }
        kept.extend(file.exists().then_some(file));
    }
    let longer = kept.chunks_exact(TOGETHER);
    let compared = longer.len();
    let drifts = longer.filter_map(|files| drift(&before, files).transpose());
    let drifts = drifts.collect::<Result<Vec<_>>>()?;
    let told = format!(
        "{} false alarms in {GATES} gates of {FEWEST} runs, and {} in {compared} comparisons of {}",
        alarms.len(),
        drifts.len(),
        FEWEST * TOGETHER
    );
    let rare = alarms.len() <= FALSE_ALARMS && drifts.len() <= 1;
    expect(rare, format!("{told}: {alarms:?}, {drifts:?}"))?;
    Ok(told)
}

fn worse(program: &Program) -> Seen {
    let before = baseline(program)?;
    program.write(&file(WORSE))?;
    program.says(&["up"])?;
    let (_, compared) = series(program, COMPARED, &["--against", before.as_str()])?;
    let worse = compared.split_once("worse than the baseline:\n");
    let writes = &read(&before)?["figures"]["write_outage"];
    let missed = || format!("worse than writes that were out for {writes} ms, not {compared}");
    let (_, worse) = worse.ok_or_else(missed)?;
    Ok(format!(
        "with elections half a second later: {}",
        worse.lines().next().unwrap_or_default().trim()
    ))
}

/// Runs the fault `runs` times, whatever the verdicts. Returns the command's exit code and output.
fn series(program: &Program, runs: usize, kept: &[&str]) -> Result<(i32, String)> {
    let runs = runs.to_string();
    let args = [&FAULT[..], &["--times", &runs], kept].concat();
    let ended = finish_within(program.command(&args)?, SERIES)?;
    let told = said(&ended);
    match ended.status.code() {
        Some(code @ (0 | 1 | 3)) => Ok((code, told)),
        _ => Err(told.into()),
    }
}

/// Merges the runs in these files and returns the clearest regression against the baseline, if there is one.
fn drift(before: &Utf8Path, files: &[Utf8PathBuf]) -> Result<Option<Regression>> {
    let mut all = read(before)?;
    let before: Baseline = serde_json::from_value(all.clone())?;
    let parts = files.iter().map(|file| read(file));
    let parts = parts.collect::<Result<Vec<_>>>()?;
    for (figure, measured) in all["figures"].as_object_mut().ok_or("no figures")? {
        let runs = parts
            .iter()
            .filter_map(|part| part["figures"][figure].as_array());
        *measured = runs.flatten().cloned().collect();
    }
    let calibrations = parts
        .iter()
        .filter_map(|part| part["calibration_ms"].as_f64());
    let slower = before.slower(&calibrations.collect::<Vec<_>>())?;
    let worse = before.worse(&serde_json::from_value(all)?, slower);
    Ok(worse.into_iter().next())
}

fn read(baseline: &Utf8Path) -> Result<Value> {
    Ok(serde_json::from_str(&std::fs::read_to_string(baseline)?)?)
}
