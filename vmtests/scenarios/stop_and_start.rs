//! `stop`, `start` and `list`, and a lab after a reboot of its host.

use std::process::{Command, Stdio};

use camino::Utf8Path;
use regent::store::image::NodeImage;
use serde_json::Value;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::program::{FAILED, Program};
use crate::scenarios::{expect, patiently};

const CLUSTER: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 1 }
workers: { count: 0 }
";

/// A unit that leaves a line only if its node shuts down cleanly.
const WITNESS: &str = "systemd-run --quiet --unit witness --remain-after-exit \
    --property 'ExecStop=/bin/sh -c \"echo clean >>/root/witness\"' true";

/// A lab keeps its data through `stop`, a killed `stop`, a killed `start` and a reboot of the host.
pub fn a_lab_stops_and_starts(_: &NodeImage) -> Seen {
    let program = Program::with(CLUSTER)?;
    program.down_after(stop_and_start(&program))
}

fn stop_and_start(program: &Program) -> Seen {
    program.says(&["up"])?;
    program.note("before-stop")?;
    program.says(&["ssh", "m1", WITNESS])?;
    expect_state(program, "running")?;

    kill_stop(program)?;
    program.says(&["stop"])?;
    expect(processes(program)?.is_empty(), "no process is left")?;
    expect(!registration().exists(), "the name is free")?;
    expect_state(program, "stopped")?;
    expect(!changes(program, "stop")?, "a second stop does nothing")?;
    let refused = program.refuses(&["status"], FAILED)?;
    expect(
        refused.contains("is stopped") && refused.contains(" start`"),
        refused,
    )?;

    program.write(&CLUSTER.replace("count: 0", "count: 1"))?;
    program.dies_at(&["start"], "start m1/after")?;
    let started = program.says(&["start", "--json"])?;
    expect(started.contains(r#""start":"omicron""#), started)?;
    let nodes = &listed(program)?["nodes"];
    let is_unchanged = *nodes == serde_json::json!(["lb1", "m1"]);
    expect(is_unchanged, format!("the file was not applied: {nodes}"))?;
    let witness = program.says(&["ssh", "m1", "cat /root/witness"])?;
    expect(witness == "clean\n", witness)?;
    program.note("before-reboot")?;

    reboot_host(program)?;
    expect_state(program, "stopped")?;
    expect(changes(program, "start")?, "start has work to do")?;
    program.keeps(&["before-stop", "before-reboot"].map(str::to_owned))?;
    program.is_healthy()?;
    expect(!changes(program, "start")?, "a second start does nothing")?;
    Ok("the data outlived a stop and a reboot".to_owned())
}

/// Runs `stop` or `start` by name, without a file, and returns whether it changed anything.
fn changes(program: &Program, verb: &str) -> Result<bool> {
    let command = program.command_with("/nowhere".into(), &[verb, "omicron", "--json"])?;
    let result: Value = says(command)?.lines().last().ok_or("no result")?.parse()?;
    Ok(result["changed"].as_bool().ok_or("no `changed`")?)
}

fn listed(program: &Program) -> Result<Value> {
    let all: Vec<Value> = serde_json::from_str(&program.says(&["list", "--json"])?)?;
    let root = program.paths()?.root().to_string();
    let own = all
        .into_iter()
        .find(|lab| lab["directory"] == root.as_str());
    Ok(own.ok_or("the lab is not listed")?)
}

fn expect_state(program: &Program, state: &str) -> Result {
    let lab = listed(program)?;
    expect(lab["state"] == state, format!("{state}: {lab}"))
}

/// Kills `stop` as soon as it has begun.
fn kill_stop(program: &Program) -> Result {
    let mut stop = program.command(&["stop"])?;
    let mut stop = stop.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let mark = program.paths()?.root().join("stopped");
    let begun = patiently(|| expect(mark.exists(), "stop has begun"));
    stop.kill()?;
    stop.wait()?;
    begun
}

fn registration() -> &'static Utf8Path {
    Utf8Path::new("/run/regent/labs/omicron.json")
}

/// Returns the PIDs of the processes that hold the lab.
fn processes(program: &Program) -> Result<Vec<String>> {
    let mark = format!("REGENT_LAB={}\0", program.paths()?.root());
    let all = Utf8Path::new("/proc").read_dir_utf8()?.flatten();
    let marked = all.filter(|process| {
        let environment = std::fs::read(process.path().join("environ")).unwrap_or_default();
        String::from_utf8_lossy(&environment).contains(&mark)
    });
    Ok(marked
        .map(|process| process.file_name().to_owned())
        .collect())
}

/// Does to the lab what a reboot does: its processes, cgroups and registration vanish, and another process has the
/// recorded PID. The files stay as they were.
fn reboot_host(program: &Program) -> Result {
    Command::new("kill")
        .arg("-KILL")
        .args(processes(program)?)
        .status()?;
    let cgroups = "find /sys/fs/cgroup -depth -type d -path '*/machine*omicron-*' -delete";
    patiently(|| says(shell(cgroups)).map(drop))?;
    std::fs::remove_file(registration())?;
    let path = program.paths()?.record();
    let mut record: Value = std::fs::read_to_string(&path)?.parse()?;
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let started: u64 = stat.split(' ').nth(21).ok_or("no start time")?.parse()?;
    record["connection"]["holder"] =
        serde_json::json!({"pid": std::process::id(), "started": started});
    Ok(std::fs::write(path, record.to_string())?)
}

fn shell(script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]);
    command
}
