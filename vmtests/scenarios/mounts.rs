//! Directories of the host on a lab's nodes.

use std::fs;
use std::process::Command;

use camino::Utf8Path;
use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::program::{FAILED, PODS, Program, ROLLOUT, USAGE};
use crate::scenarios::egress::{IN_POD, TOOLS};
use crate::scenarios::{expect, patiently};

const CLUSTER: &str = "\
apiVersion: regent/v1
name: mounts
hypervisor: {driver: lxc}
controlPlane: {count: 1, endpoint: none, schedulable: true}
workers: {count: 1}
";

const FIRST: &str = "mounts: [{hostPath: my data, nodePath: /srv/data, nodes: [workers]}]\n";

const BOTH: &str = "mounts: [./my data:/srv/data, ./config:/mnt/config:ro]\n";

/// The name of the host's file, which must never turn up in regent's state directory.
const PRECIOUS: &str = "precious-file";

/// Mounts change while a pod runs, come back with their nodes, and no command deletes or copies the host's files.
pub fn mounts_outlive_their_nodes(_: &NodeImage) -> Seen {
    let program = Program::with(&format!("{CLUSTER}{FIRST}"))?;
    let data = program.directory()?.join("my data");
    let missing = program.refuses(&["up"], USAGE)?;
    expect(missing.contains("cannot mount") && !data.exists(), missing)?;
    for directory in [&data, &program.directory()?.join("config")] {
        fs::create_dir(directory)?;
        fs::write(directory.join(PRECIOUS), "kept")?;
    }
    let told = program.down_after(life(&program, &data))?;
    for (file, text) in [(PRECIOUS, "kept"), ("written", "by a pod\n")] {
        let kept = fs::read_to_string(data.join(file))? == text;
        expect(kept, format!("{file} is still on the host"))?;
    }
    Ok(told)
}

fn life(program: &Program, data: &Utf8Path) -> Seen {
    program.says(&["up"])?;
    has(program, "m1", "")?;
    has(program, "w1", "/srv/data")?;
    // The pod also has the mount's parent, which holds no other files.
    let on_worker = "      nodeSelector: {kubernetes.io/hostname: w1}\n      volumes:\n      \
                     - {name: parent, hostPath: {path: /srv}}\n";
    let parent = "        - {name: parent, mountPath: /parent}\n";
    let manifest = TOOLS.replace("      volumes:\n", &format!("{parent}{on_worker}"));
    program.deploys(&manifest.replace("VOLUME", "/srv/data"))?;
    let write = ["/usr/bin/sh", "-c", "echo by a pod >/data/written"];
    program.says(&[&IN_POD[..], &write].concat())?;
    expect(data.join("written").exists(), "the pod's file on the host")?;

    changes_without_a_restart(program)?;

    program.says(&["node", "power-cut", "w1"])?;
    program.says(&["node", "start", "w1"])?;
    has(program, "w1", "/mnt/config /srv/data")?;
    program.says(&["up"])?;
    // The data check must not count the host's files, so this needs no `--discard-data`.
    program.says(&["replace", "w1"])?;
    has(program, "w1", "/mnt/config /srv/data")?;
    program.says(&ROLLOUT)?;

    program.says(&["snapshot", "save", "mounted"])?;
    let mut find = Command::new("find");
    find.arg(program.paths()?.state());
    find.args(["-name", PRECIOUS, "-ignore_readdir_race"]);
    let copies = says(find);
    let restored = program.says(&["snapshot", "restore", "mounted"]);
    program.says(&["snapshot", "rm", "mounted"])?;
    restored?;
    let copies = copies?;
    expect(copies.is_empty(), format!("no copies, not {copies}"))?;
    has(program, "w1", "/mnt/config /srv/data")?;
    is_read_only(program, true)?;

    // A stopped lab has lost its namespaces, as after a reboot of the host.
    program.says(&["stop"])?;
    program.says(&["start"])?;
    has(program, "w1", "/mnt/config /srv/data")?;

    // The node's own files next to a mount still count.
    program.says(&["ssh", "w1", "touch /srv/own"])?;
    let refused = program.refuses(&["replace", "w1"], USAGE)?;
    let only_parent = refused.contains("w1:/srv`") && !refused.contains("w1:/srv/data");
    expect(only_parent, refused)?;
    program.write(&format!("{CLUSTER}mounts: [./config:/srv]\n"))?;
    let refused = program.refuses(&["up"], FAILED)?;
    expect(refused.contains("would hide files"), refused)?;
    program.write(&format!("{CLUSTER}{BOTH}"))?;
    program.says(&["up"])?;
    has(program, "w1", "/mnt/config /srv/data")?;
    Ok(String::new())
}

fn changes_without_a_restart(program: &Program) -> Result {
    let pods = program.says(&PODS)?;
    program.write(&format!("{CLUSTER}{BOTH}"))?;
    let preview = program.says(&["up", "--dry-run"])?;
    expect(preview.contains("mounts at /mnt/config: none →"), preview)?;
    let writable = BOTH.replace(":ro", "");
    for (mounts, on_m1) in [
        (writable.as_str(), "/mnt/config /srv/data"),
        (FIRST, ""),
        (writable.as_str(), "/mnt/config /srv/data"),
        (BOTH, "/mnt/config /srv/data"),
    ] {
        program.write(&format!("{CLUSTER}{mounts}"))?;
        program.says(&["up"])?;
        has(program, "m1", on_m1)?;
        if !on_m1.is_empty() {
            is_read_only(program, mounts == BOTH)?;
        }
    }
    program.is_as_planned()?;
    expect(program.says(&PODS)? == pods, "the pod keeps running")
}

/// Fails unless a node sees the host's file in exactly these directories.
fn has(program: &Program, node: &str, directories: &str) -> Result {
    let find = format!("find /mnt /srv -name {PRECIOUS} -printf '%h\\n' | sort | xargs");
    let found = patiently(|| program.says(&["ssh", node, &find]))?;
    let told = format!("`{directories}` on {node}, not `{found}`");
    expect(found.trim() == directories, told)
}

fn is_read_only(program: &Program, read_only: bool) -> Result {
    let touch = program.regent(&["ssh", "m1", "touch /mnt/config/new"])?;
    let refused = String::from_utf8_lossy(&touch.stderr).contains("Read-only file system");
    let told = format!("read-only: {read_only}, not {touch:?}");
    expect(
        refused == read_only && touch.status.success() != read_only,
        told,
    )
}
