//! `stop`, `start` and `list`, and a lab after a reboot of its host.

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::prelude::*;
use crate::harness::verdicts::{entry, has};

pub fn one_master_comes_up_alone(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&nodes(1, 0))
}

/// The lab keeps its data through a killed `stop`, a `stop`, a killed `start` and a `start`, which ignores the file.
pub fn a_lab_stops_and_starts(lab: &Lab) -> Result {
    /// A unit that leaves a line only if its node shuts down cleanly.
    const WITNESS: &str = "systemd-run --quiet --unit witness --remain-after-exit \
    --property 'ExecStop=/bin/sh -c \"echo clean >>/root/witness\"' true";
    lab.store("before-stop")?;
    lab.ssh("m1", WITNESS)?;
    is_listed(lab, &json!({"state": "running"}))?;

    let stop = Background::start(lab.command("stop")?)?;
    eventually(|| {
        expect(
            lab.paths()?.root().join("stopped").exists(),
            "a stop that has begun",
        )
    })?;
    drop(stop);
    lab.run("stop")?;
    expect(processes(lab)?.is_empty(), "no process left")?;
    expect(!registration(lab).exists(), "a free name")?;
    is_listed(lab, &json!({"state": "stopped"}))?;
    changes(lab, "stop", false)?;
    lab.refuses("status", FAILED, &["is stopped", " start`"])?;

    lab.write(&nodes(1, 1))?;
    lab.dies_at("start", "start m1/after")?;
    equal(&lab.json("start")?["start"], lab.name())?;
    is_listed(lab, &json!({"nodes": ["lb1", "m1"]}))?;
    equal(lab.ssh("m1", "cat /root/witness")?, "clean\n")
}

pub fn a_lab_starts_after_a_reboot_of_the_host(lab: &Lab) -> Result {
    lab.store("before-reboot")?;
    reboot_host(lab)?;
    is_listed(lab, &json!({"state": "stopped"}))?;
    changes(lab, "start", true)?;
    lab.has_stored("before-stop before-reboot")?;
    lab.is_healthy()?;
    changes(lab, "start", false)
}

/// Runs `stop` or `start` by name, without a file.
#[track_caller]
fn changes(lab: &Lab, verb: &str, changed: bool) -> Result {
    has(
        &lab.json(&format!("-f /nowhere {verb} {}", lab.name()))?,
        &json!({"changed": changed}),
    )
}

#[track_caller]
fn is_listed(lab: &Lab, expected: &Value) -> Result {
    has(
        entry(
            &lab.json("list")?,
            "directory",
            lab.paths()?.root().as_str(),
        )?,
        expected,
    )
}

fn registration(lab: &Lab) -> Utf8PathBuf {
    format!("/run/regent/labs/{}.json", lab.name()).into()
}

/// Returns the PIDs of the processes that hold the lab.
fn processes(lab: &Lab) -> Result<Vec<String>> {
    let mark = format!("REGENT_LAB={}\0", lab.paths()?.root());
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
fn reboot_host(lab: &Lab) -> Result {
    lab.shell(&format!("kill -KILL {} || true", processes(lab)?.join(" ")))?;
    eventually(|| {
        lab.shell(&format!("find /sys/fs/cgroup -ignore_readdir_race -depth -type d -path '*/machine*{}-*' -delete", lab.name()))
    })?;
    fs::remove_file(registration(lab))?;
    let path = lab.paths()?.record();
    let mut record: Value = fs::read_to_string(&path)?.parse()?;
    let stat = fs::read_to_string("/proc/self/stat")?;
    let started: u64 = stat.split(' ').nth(21).ok_or("no start time")?.parse()?;
    record["connection"]["holder"] = json!({"pid": std::process::id(), "started": started});
    Ok(fs::write(path, record.to_string())?)
}
