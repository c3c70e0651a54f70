//! `regent verify --against` tells a regression from an unchanged cluster.

use regent_verify::{Baseline, calibration_ms};

use crate::harness::prelude::*;
use crate::harness::process::finish_within;
use crate::harness::spinners::Spinners;

/// Disconnects the etcd leader for long enough that another is elected.
const VERIFY: &str = "verify --fault link-down --hold 4";

/// Runs the fault several times, whatever the verdicts. Returns the command's exit code and output.
pub fn series(lab: &Lab, runs: usize, arguments: &str) -> Result<(i32, String)> {
    let command = lab.command(&format!("{VERIFY} --times {runs} {arguments}"))?;
    let output = finish_within(command, Duration::from_secs(3600))?;
    match output.status.code() {
        Some(code @ (0 | 1 | 3)) => Ok((code, printed(&output))),
        _ => Err(printed(&output).into()),
    }
}

/// The gate waits for a machine that is temporarily busy, and refuses one whose speed stays different from the
/// baseline's.
pub fn the_gate_waits_for_a_busy_host(lab: &Lab) -> Result {
    // No result is worse than an endless outage, and a baseline of a hundred can be compared with a single run.
    let make_up = |calibration_ms: f64| {
        let baseline = json!({
            "schema": "regent/baseline/v1",
            "scenario": "link-down (4s) etcd-leader",
            "calibration_ms": calibration_ms,
            "figures": {"write_outage": vec![Value::Null; 100]},
        });
        lab.put("made-up.json", baseline.to_string())
    };
    let gate = format!("{VERIFY} --against made-up.json");
    make_up(calibration_ms())?;
    let spinners = Spinners::start();
    let verify = Background::start(lab.command(&gate)?)?;
    eventually(|| contains(verify.printed()?, "cannot be compared"))?;
    drop(spinners);
    let output = verify.finish()?;
    expect(output.status.success(), printed(&output))?;
    contains(printed(&output), "no worse than the baseline")?;
    make_up(calibration_ms() / 3.0)?;
    lab.refuses(&gate, LACKING, &["record a baseline on it"])
        .map(drop)
}

/// It has as many runs as `docs/guides/ci-gate.md` recommends.
pub fn a_baseline_is_recorded(lab: &Lab) -> Result {
    let (code, output) = series(lab, 30, "--save before.json")?;
    expect(
        code != LACKING && lab.directory().join("before.json").exists(),
        output,
    )
}

/// Each gate has three runs, the fewest that can show a significant difference. Everything that would stop a pipeline counts
/// as an alarm. Four consecutive gates are also compared as one, because more runs detect a smaller drift of the machine.
pub fn forty_gates_rarely_stop_what_is_unchanged(lab: &Lab) -> Result {
    let (mut alarms, mut results) = (Vec::new(), Vec::new());
    for gate in 1..=40 {
        let (code, output) = series(
            lab,
            3,
            &format!("--against before.json --save gate-{gate}.json"),
        )?;
        alarms.extend((code != 0).then_some(output));
        results.extend(read(lab, &format!("gate-{gate}.json")));
    }
    let drifts = results
        .chunks_exact(4)
        .map(|some| is_worse_together(lab, some));
    let drifts = drifts
        .collect::<Result<Vec<_>>>()?
        .into_iter()
        .filter(|is_worse| *is_worse)
        .count();
    println!(
        "        {} false alarms in 40 gates, and {drifts} in 10 groups of four",
        alarms.len()
    );
    expect(alarms.len() <= 2 && drifts <= 1, alarms.join("\n"))
}

fn is_worse_together(lab: &Lab, results: &[Value]) -> Result<bool> {
    let mut merged = read(lab, "before.json")?;
    let before: Baseline = serde_json::from_value(merged.clone())?;
    for (figure, values) in merged["figures"].as_object_mut().ok_or("no figures")? {
        let runs = results
            .iter()
            .filter_map(|result| result["figures"][figure].as_array());
        *values = runs.flatten().cloned().collect();
    }
    let calibrations: Vec<_> = results
        .iter()
        .filter_map(|result| result["calibration_ms"].as_f64())
        .collect();
    Ok(!before
        .regressions(
            &serde_json::from_value(merged)?,
            before.slower(&calibrations)?,
        )
        .is_empty())
}

fn read(lab: &Lab, baseline: &str) -> Result<Value> {
    Ok(fs::read_to_string(lab.directory().join(baseline))?.parse()?)
}

/// Sets etcd's election timeout, whose default is 1000 ms, and returns the output of a gate of ten runs. A follower starts
/// an election after one to two timeouts.
pub fn gate_with_election_timeout(lab: &Lab, millis: u32) -> Result<String> {
    lab.write(&format!(
        "kubeadm: {{extraArgs: {{etcd: {{election-timeout: \"{millis}\"}}}}}}\n"
    ))?;
    lab.run("up")?;
    Ok(series(lab, 10, "--against before.json")?.1)
}

/// Every election now starts later than the latest one of the baseline, so chance cannot hide the regression. The
/// benchmark `gate-power` tries a smaller one.
pub fn the_gate_detects_slower_elections(lab: &Lab) -> Result {
    contains(
        gate_with_election_timeout(lab, 2000)?,
        "worse than the baseline:\n",
    )
}
