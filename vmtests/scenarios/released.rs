//! The current regent works with the labs, snapshots, backups and servers of each released commit.

#[path = "../../tests/compat/json_keys.rs"]
mod json_keys;

use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::prelude::*;
use crate::harness::process::finish_within;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{ENDPOINT, FIRST, Servers};
use crate::scenarios::backup::FROM_BACKUP;

/// Release 0.1.0, the commit from which every `main` is released, and release 0.2.0.
const RELEASES: [&str; 3] = ["20facab", "97d9e291", "221c9aa5"];

const NODES: [&str; 3] = ["lb1", "m1", "w1"];

/// A file that disappears with a node's disk.
const MARK: &str = "/root/made-by-the-release";

/// Returns the binary of a released commit. It is built from this repository's history, once.
pub fn binary(release: &str) -> Result<Utf8PathBuf> {
    const BUILD: &str = r#"
        source=$(mktemp -d -p "$(dirname "$2")")
        trap 'rm -rf "$source"' EXIT
        git archive "$1" | tar -x -C "$source"
        cd "$source"
        export RUSTC="$(dirname "$3")/rustc" CARGO_PROFILE_DEV_DEBUG=false
        "$3" build --quiet --locked --bin regent --target-dir target
        mv target/debug/regent "$2""#;
    let path = Utf8Path::new(crate::harness::third_party::CACHE).join(format!("regent-{release}"));
    // Both lanes may need it at once.
    let lock = fs::File::create(path.with_extension("lock"))?;
    lock.lock()?;
    if !path.exists() {
        let mut build = Command::new("sh");
        build
            .args(["-euc", BUILD, "sh", release, path.as_str(), env!("CARGO")])
            .current_dir(env!("CARGO_MANIFEST_DIR"));
        let output = finish_within(build, Duration::from_secs(3600))?;
        expect(output.status.success(), printed(&output))?;
    }
    Ok(path)
}

/// Runs a released regent. Its first `up` may build a node image of its own.
pub fn run_released(user: &impl Regent, release: &str, line: &str) -> Result {
    let output = finish_within(
        user.command_of(binary(release)?.as_str(), line)?,
        Duration::from_secs(3600),
    )?;
    expect(output.status.success(), printed(&output))
}

pub fn a_lab_of_release_0_1_keeps_working(lab: &Lab) -> Result {
    take_over_a_lab(lab, RELEASES[0])
}

pub fn a_lab_of_97d9e291_keeps_working(lab: &Lab) -> Result {
    take_over_a_lab(lab, RELEASES[1])
}

pub fn a_lab_of_release_0_2_keeps_working(lab: &Lab) -> Result {
    take_over_a_lab(lab, RELEASES[2])
}

/// The released binary makes a lab, a snapshot and a backup. The current one runs the lab and restores the snapshot without
/// recreating a node, then restores the backup. That cluster stays.
fn take_over_a_lab(lab: &Lab, release: &str) -> Result {
    let released = |line: &str| run_released(lab, release, line);
    lab.down()?;
    let recipient = lab.age_recipient()?;
    lab.write(&format!(
        "{}encryption: {{secrets: secretbox}}\nbackup: {{recipient: {recipient}}}\n",
        nodes(1, 1)
    ))?;
    released("up")?;
    released("kubectl create configmap released")?;
    NODES
        .into_iter()
        .try_for_each(|node| released(&format!("ssh {node} touch {MARK}")))?;
    released("snapshot save released")?;
    released("ssh m1 hostname M1")?;
    released("backup --out backup.age")?;
    let uids = lab.get("nodes", "..metadata.uid")?;
    let is_same_cluster = || {
        NODES
            .into_iter()
            .try_for_each(|node| lab.ssh(node, &format!("test -e {MARK}")).map(drop))?;
        equal(&lab.get("nodes", "..metadata.uid")?, &uids)?;
        lab.has_stored("released")?;
        lab.is_healthy()
    };

    // The node still has the released backup script, and an upper-case host name.
    keeps_keys(lab, "backup", "backup --out current.age")?;
    lab.ssh("m1", "hostname m1")?;
    keeps_keys(lab, "up", "up")?;
    lab.is_unchanged()?;
    lab.ssh("m1", "/etc/regent/backup now")?;
    is_same_cluster()?;

    keeps_keys(lab, "snapshot-restore", "snapshot restore released")?;
    lab.run("up")?;
    is_same_cluster()?;
    keeps_keys(lab, "snapshot-rm", "snapshot rm released")?;

    keeps_keys(lab, "down", "down")?;
    lab.run(&format!("up {FROM_BACKUP}"))?;
    lab.has_stored("released")?;
    lab.is_healthy()
}

/// A CA key that does not match its certificate passes the script's checks, but not the restore's.
pub fn an_unusable_backup_fails(lab: &Lab) -> Result {
    let list = || lab.ssh("m1", "ls /var/lib/regent/backups/*.age");
    lab.ssh("m1", "/etc/regent/backup now")?;
    let before = list()?;
    lab.ssh(
        "m1",
        "cd /etc/kubernetes/pki; cp ca.key /root; cp front-proxy-ca.key ca.key",
    )?;
    let refusal = lab.refuses("backup --out unusable.age", FAILED, &["cannot be restored"]);
    lab.ssh("m1", "cp /root/ca.key /etc/kubernetes/pki")?;
    refusal?;
    contains(list()?, &before)?;
    expect(!lab.directory().join("unusable.age").exists(), "no file")
}

pub fn commands_keep_their_released_keys(lab: &Lab) -> Result {
    json_keys::check("probe", &lab.run("exec -- regent --json probe --for 2s")?)?;
    let run = |commands: &[(&str, &str)]| {
        commands
            .iter()
            .try_for_each(|(name, line)| keeps_keys(lab, name, line))
    };
    run(&[
        ("status", "status"),
        ("list", "list"),
        ("store-list", "store list"),
        ("kubeconfig", "kubeconfig --path"),
        ("kubeconfig-user", "kubeconfig --user ada"),
        ("etcd-defrag", "etcd defrag"),
        ("snapshot-save", "snapshot save released"),
        ("snapshot-rm", "snapshot rm released"),
        ("stop", "stop"),
        ("start", "start"),
        ("node-stop", "node stop w1"),
    ])?;
    lab.dies_at("up", "start w1/before")?;
    run(&[
        ("rollback", "rollback"),
        ("node-stop", "node stop m1"),
        ("restore", "restore"),
        ("replace", "replace w1"),
        ("rotate-service-account-key", "rotate service-account-key"),
        ("rotate-ca", "rotate ca"),
    ])
}

fn keeps_keys(lab: &Lab, name: &str, line: &str) -> Result {
    json_keys::check(name, &lab.run(&format!("--json {line}"))?)
}

pub fn one_server_is_bare(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN])
}

/// Its node is a container, whose files outlast `down`. Its backup is then restored on a host node.
pub fn a_server_of_release_0_1_keeps_working(servers: &Servers) -> Result {
    take_over_a_server(servers, RELEASES[0])?;
    servers.run(&format!("ssh m1 touch {MARK}"))?;
    servers.run("backup --out backup.age")?;
    let removal = printed(&servers.output(&servers.confirmed("down")?)?);
    contains(removal, "stay on the server in /var/lib/regent-kept-")?;
    servers.on(1, &format!("cd /var/lib/regent-kept-*/root; ls .{MARK} var/lib/regent/backups/*.age; test ! -e etc/kubernetes/pki"))?;
    delete_kept_files(servers)?;
    servers.are_as_before()?;

    servers.run(&format!("up {FROM_BACKUP}"))?;
    servers.has_nodes("server1")?;
    servers.has_stored("released")?;
    remove_the_host_node(servers)
}

/// Its node is the server itself, which has a host record.
pub fn a_server_of_97d9e291_keeps_working(servers: &Servers) -> Result {
    take_over_a_server(servers, RELEASES[1])?;
    remove_the_host_node(servers)
}

/// Its node is the server itself. The journey `conversion` has this release's container nodes.
pub fn a_server_of_release_0_2_keeps_working(servers: &Servers) -> Result {
    take_over_a_server(servers, RELEASES[2])?;
    remove_the_host_node(servers)
}

/// Only its backups stay.
fn remove_the_host_node(servers: &Servers) -> Result {
    servers.run_confirmed("down")?;
    servers.on(1, "rm -rf /var/lib/regent/backups")?;
    servers.are_as_before()
}

/// Deletes the files that removed container nodes have left, as regent's warning says.
pub fn delete_kept_files(servers: &Servers) -> Result {
    servers.on_all("rm -rf /var/lib/regent-kept-*")
}

/// Has a released regent create the cluster of `cluster.yaml`.
pub fn create_on_servers(servers: &Servers, release: &str) -> Result {
    // The rack reaches no mirror.
    let builder = Lab::second(servers.workspace())?;
    builder.put("cluster.yaml", servers.text()?)?;
    run_released(&builder, release, "store build")?;
    run_released(servers, release, "up")
}

/// Checks that `up` with the unchanged file recreates no node.
pub fn up_keeps_every_node(servers: &Servers) -> Result {
    let uids = servers.get("nodes", "..metadata.uid")?;
    servers.run("up")?;
    servers.is_unchanged()?;
    equal(servers.get("nodes", "..metadata.uid")?, uids)
}

/// The released binary creates a cluster from its own file, and the current one runs it.
fn take_over_a_server(servers: &Servers, release: &str) -> Result {
    let released = |line: &str| run_released(servers, release, line);
    servers.forget_the_cluster()?;
    released(&format!("init --ssh {FIRST} --endpoint {ENDPOINT}"))?;
    servers.rename_the_cluster()?;
    let recipient = servers.age_recipient()?;
    servers.append(&format!("backup: {{recipient: {recipient}}}"))?;
    create_on_servers(servers, release)?;
    released("kubectl create configmap released")?;

    servers.is_healthy()?;
    up_keeps_every_node(servers)?;
    servers.has_stored("released")
}
