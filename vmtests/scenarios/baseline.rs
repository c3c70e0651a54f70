//! `regent verify --against`: whether it tells a cluster that has become worse from one that is as it was.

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

/// Runs of a baseline, as `docs/guides/ci-gate.md` has it.
const RUNS: usize = 30;

/// Runs in which what is worse has to be found.
const COMPARED: usize = 10;

/// How often the gate is run on the cluster that is as it was, and how often it may fail to pass.
const GATES: usize = 40;
const FALSE_ALARMS: usize = 2;

/// Runs of each of these: the fewest that can show anything against the baseline. With ten each it would take four hours.
const FEWEST: usize = 3;

/// So many gates in a row are compared once more as one: more runs notice a smaller drift of the machine.
const TOGETHER: usize = 4;

/// A run takes half a minute, and the bound is for a busy machine.
const SERIES: Duration = Duration::from_secs(3600);

/// The leader falls silent for long enough to be replaced.
const FAULT: [&str; 5] = ["verify", "--fault", "link-down", "--hold", "4"];

/// Whoever hears no leader waits for once to twice as long before he wants to be it. etcd's own is 1000 ms: elections begin half a second later.
const WORSE: &str = "kubeadm: { extraArgs: { etcd: { election-timeout: \"1400\" } } }\n";

/// The cluster of `regent init` is compared with a baseline of its own: hardly ever is it called worse as it is.
pub fn forty_gates_pass_what_is_unchanged(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    program.down_after(unchanged(&program))
}

/// It is called worse where every election costs half a second more. In nine of ten tries: `docs/reference/figures.md`.
pub fn gate_detects_regression(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    program.down_after(worse(&program))
}

/// A machine that is busy as a gate begins is waited for. One that stays unlike the baseline's is refused.
pub fn gate_waits_for_busy_host(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    program.down_after(busy(&program))
}

fn busy(program: &Program) -> Seen {
    program.says(&["up"])?;
    let directory = program.directory()?;
    let (before, log) = (directory.join("before.json"), directory.join("log"));
    // Nothing is worse than outages without an end, and a hundred of them can be compared with one run.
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

/// Makes the cluster, and its baseline.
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
        // Whatever stops a pipeline counts: a run that is no pass, and a machine that is called another one.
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

/// So many runs of the fault, whatever they are worth: the command's exit code, and what it said.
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

/// The figure that is most clearly worse than the baseline in the runs of all these files, if any is.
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
