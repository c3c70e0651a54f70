//! Directories of the host on a lab's nodes.

use crate::harness::prelude::*;
use crate::scenarios::egress::{IN_POD, TOOLS};

const CLUSTER: &str =
    "controlPlane: {count: 1, endpoint: none, schedulable: true}\nworkers: {count: 1}\n";

const FIRST: &str = "mounts: [{hostPath: my data, nodePath: /srv/data, nodes: [workers]}]\n";

const BOTH: &str = "mounts: [./my data:/srv/data, ./config:/mnt/config:ro]\n";

/// Where a node with both mounts has the host's files.
const AT_BOTH: &str = "/mnt/config /srv/data";

/// The name of the host's file, which must never turn up in regent's state directory.
const PRECIOUS: &str = "precious-file";

/// A directory that does not exist is refused, and not created.
pub fn a_lab_with_a_mount_comes_up(workspace: &Workspace) -> Result<Lab> {
    let (lab, keys) = (Lab::new(workspace)?, format!("{CLUSTER}{FIRST}"));
    workspace.once("files", || {
        lab.write(&keys)?;
        lab.refuses("up", USAGE, &["cannot mount"])?;
        expect(
            !lab.directory().join("my data").exists(),
            "no new directory",
        )?;
        lab.put(&format!("my data/{PRECIOUS}"), "kept")?;
        lab.put(&format!("config/{PRECIOUS}"), "kept")
    })?;
    lab.up(&keys)
}

pub fn a_pod_writes_to_the_host(lab: &Lab) -> Result {
    has(lab, "m1", "")?;
    has(lab, "w1", "/srv/data")?;
    // The pod also has the mount's parent, which holds no other files.
    let on_worker = "      nodeSelector: {kubernetes.io/hostname: w1}\n      volumes:\n      \
                     - {name: parent, hostPath: {path: /srv}}\n";
    let parent = "        - {name: parent, mountPath: /parent}\n";
    let manifest = TOOLS.replace("      volumes:\n", &format!("{parent}{on_worker}"));
    lab.deploy(&manifest.replace("VOLUME", "/srv/data"))?;
    lab.run(&format!(
        "{IN_POD} /usr/bin/sh -c 'echo by a pod >/data/written'"
    ))?;
    equal(lab.shell("cat 'my data/written'")?, "by a pod\n")
}

pub fn mounts_change_without_a_restart(lab: &Lab) -> Result {
    let pods = lab.run(PODS)?;
    lab.write(&format!("{CLUSTER}{BOTH}"))?;
    contains(lab.run("up --dry-run")?, "mounts at /mnt/config: none →")?;
    let writable = &BOTH.replace(":ro", "");
    for (mounts, on_m1) in [
        (&**writable, AT_BOTH),
        (FIRST, ""),
        (writable, AT_BOTH),
        (BOTH, AT_BOTH),
    ] {
        lab.write(&format!("{CLUSTER}{mounts}"))?;
        lab.run("up")?;
        has(lab, "m1", on_m1)?;
        if !on_m1.is_empty() {
            is_read_only(lab, mounts == BOTH)?;
        }
    }
    lab.is_unchanged()?;
    equal(lab.run(PODS)?, pods)
}

/// They come back after a power cut, a replacement, a snapshot and a stop, and no command copies the host's files.
pub fn mounts_outlive_their_nodes(lab: &Lab) -> Result {
    lab.run("node power-cut w1")?;
    lab.run("node start w1")?;
    has(lab, "w1", AT_BOTH)?;
    lab.run("up")?;
    // The data check must not count the host's files, so this needs no `--discard-data`.
    lab.run("replace w1")?;
    has(lab, "w1", AT_BOTH)?;
    lab.run(ROLLOUT)?;

    lab.run("snapshot save mounted")?;
    equal(
        lab.shell(&format!(
            "find $REGENT_STATE -ignore_readdir_race -name {PRECIOUS}"
        ))?,
        "",
    )?;
    lab.run("snapshot restore mounted")?;
    lab.run("snapshot rm mounted")?;
    has(lab, "w1", AT_BOTH)?;
    is_read_only(lab, true)?;

    // A stopped lab has lost its namespaces, as after a reboot of the host.
    lab.run("stop")?;
    lab.run("start")?;
    has(lab, "w1", AT_BOTH)
}

/// The node's own files next to a mount still count as data, and no mount may hide them.
pub fn a_nodes_own_files_are_protected(lab: &Lab) -> Result {
    lab.ssh("w1", "touch /srv/own")?;
    lacks(
        lab.refuses("replace w1", USAGE, &["w1:/srv`"])?,
        "w1:/srv/data",
    )?;
    lab.write(&format!("{CLUSTER}mounts: [./config:/srv]\n"))?;
    lab.refuses("up", FAILED, &["would hide files"])?;
    lab.write(&format!("{CLUSTER}{BOTH}"))?;
    lab.run("up")?;
    has(lab, "w1", AT_BOTH)
}

pub fn down_keeps_the_hosts_files(lab: &Lab) -> Result {
    lab.down()?;
    equal(
        lab.shell(&format!("cd 'my data'; cat written {PRECIOUS}"))?,
        "by a pod\nkept",
    )
}

/// Fails unless a node sees the host's file in exactly these directories.
#[track_caller]
fn has(lab: &Lab, node: &str, directories: &str) -> Result {
    let find = format!("find /mnt /srv -name {PRECIOUS} -printf '%h\\n' | sort | xargs");
    equal(eventually(|| lab.ssh(node, &find))?.trim(), directories)
}

#[track_caller]
fn is_read_only(lab: &Lab, read_only: bool) -> Result {
    let touch = lab.output("ssh m1 'touch /mnt/config/new'")?;
    let is_refused = printed(&touch).contains("Read-only file system");
    expect(
        is_refused == read_only && touch.status.success() != read_only,
        printed(&touch),
    )
}
