//! Checks that the current regent works with a lab, a snapshot and a backup from the released version.

#[path = "../../tests/compat/json_keys.rs"]
mod json_keys;

use std::fs;
use std::process::Command;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish_within, said, says};
use crate::harness::program::{FAILED, Program};
use crate::scenarios::backup::age_key;
use crate::scenarios::expect;
use crate::scenarios::operations::file;

/// The released commit.
const RELEASE: &str = "20facab";

/// The environment variable that names a binary of that commit. Without it, the scenario builds one.
const VARIABLE: &str = "REGENT_RELEASED";

/// The build timeout. A clean build takes five minutes on two idle cores.
const BUILD: Duration = Duration::from_secs(1800);

const CLUSTER: &str = "\
controlPlane: { count: 1 }
workers: { count: 1 }
encryption: { secrets: secretbox }
";

const NODES: [&str; 3] = ["lb1", "m1", "w1"];

/// A file that disappears with a node's disk.
const MARK: &str = "/root/made-by-the-release";

const BACKUP: [&str; 5] = ["up", "--from", "released.age", "--identity", "key.txt"];

/// The released binary makes a lab, a snapshot and a backup. The current one runs the lab and restores the snapshot without recreating a node,
/// then restores the backup. Its `--json` results keep the released keys.
pub fn a_released_lab_keeps_working(_: &NodeImage) -> Seen {
    let released = released_binary()?;
    let program = Program::new()?;
    let (_, recipient) = age_key(program.directory()?, "key.txt")?;
    program.write(&format!(
        "{}backup: {{ recipient: {recipient} }}\n",
        file(CLUSTER)
    ))?;
    let seen = take_over(&program, &released);
    // The snapshot is left only after a failure.
    program.regent(&["snapshot", "rm", "released"])?;
    program.down_after(seen)
}

fn take_over(program: &Program, binary: &Utf8Path) -> Seen {
    let released = |args: &[&str]| says(with_binary(&program.command(args)?, binary));
    released(&["up"])?;
    released(&["kubectl", "create", "configmap", "released"])?;
    for node in NODES {
        released(&["ssh", node, "touch", MARK])?;
    }
    released(&["snapshot", "save", "released"])?;
    released(&["ssh", "m1", "hostname", "M1"])?;
    released(&["backup", "--out", "released.age"])?;
    let uids = node_uids(program)?;
    let is_same_cluster = || {
        for node in NODES {
            program.says(&["ssh", node, "test", "-e", MARK])?;
        }
        expect(node_uids(program)? == uids, "the same Node objects")?;
        program.keeps(&["released".to_owned()])?;
        program.is_healthy()
    };

    // The node still has the released backup script, and an upper-case host name.
    keeps_keys(program, "backup", &["backup", "--out", "current.age"])?;
    program.says(&["ssh", "m1", "hostname", "m1"])?;
    keeps_keys(program, "up", &["up"])?;
    program.is_as_planned()?;
    program.says(&["ssh", "m1", "/etc/regent/backup", "now"])?;
    is_same_cluster()?;
    an_unusable_backup_fails(program)?;

    keeps_keys(
        program,
        "snapshot-restore",
        &["snapshot", "restore", "released"],
    )?;
    program.says(&["up"])?;
    is_same_cluster()?;
    keeps_keys(program, "snapshot-rm", &["snapshot", "rm", "released"])?;
    other_commands_keep_their_keys(program)?;

    keeps_keys(program, "down", &["down"])?;
    program.says(&BACKUP)?;
    program.keeps(&["released".to_owned()])?;
    program.is_healthy()?;
    Ok(format!("the lab, snapshot and backup of {RELEASE} work"))
}

fn other_commands_keep_their_keys(program: &Program) -> Result {
    let probe = [
        "exec",
        "--",
        env!("CARGO_BIN_EXE_regent"),
        "--json",
        "probe",
        "--for",
        "2s",
    ];
    json_keys::check("probe", &program.says(&probe)?)?;
    let run = |commands: &[(&str, &str)]| {
        commands.iter().try_for_each(|(name, command)| {
            keeps_keys(program, name, &command.split(' ').collect::<Vec<_>>())
        })
    };
    run(&[
        ("status", "status"),
        ("store-list", "store list"),
        ("kubeconfig", "kubeconfig --path"),
        ("kubeconfig-user", "kubeconfig --user ada"),
        ("etcd-defrag", "etcd defrag"),
        ("snapshot-save", "snapshot save released"),
        ("snapshot-rm", "snapshot rm released"),
        ("node-stop", "node stop w1"),
    ])?;
    program.dies_at(&["up"], "start w1/before")?;
    run(&[
        ("rollback", "rollback"),
        ("node-stop", "node stop m1"),
        ("restore", "restore"),
        ("replace", "replace w1"),
        ("rotate-service-account-key", "rotate service-account-key"),
        ("rotate-ca", "rotate ca"),
    ])
}

/// A CA key that does not match its certificate passes the script's checks, but not the restore's.
fn an_unusable_backup_fails(program: &Program) -> Result {
    let list = || program.says(&["ssh", "m1", "ls /var/lib/regent/backups/omicron-*"]);
    let before = list()?;
    let spoil = "cd /etc/kubernetes/pki && cp ca.key /root && cp front-proxy-ca.key ca.key";
    program.says(&["ssh", "m1", spoil])?;
    let refused = program.refuses(&["backup", "--out", "unusable.age"], FAILED)?;
    program.says(&["ssh", "m1", "cp /root/ca.key /etc/kubernetes/pki"])?;
    expect(refused.contains("cannot be restored"), refused)?;
    let after = list()?;
    expect(
        after.starts_with(&before),
        format!("{before} before, then {after}"),
    )?;
    let written = program.directory()?.join("unusable.age").exists();
    expect(!written, "no file is written")
}

fn keeps_keys(program: &Program, name: &str, args: &[&str]) -> Result {
    json_keys::check(name, &program.says(&[&["--json"], args].concat())?)
}

fn node_uids(program: &Program) -> Result<String> {
    program.says(&[
        "kubectl",
        "get",
        "nodes",
        "--output=jsonpath={..metadata.uid}",
    ])
}

/// The same command with another binary.
fn with_binary(command: &Command, binary: &Utf8Path) -> Command {
    let mut other = Command::new(binary);
    let variables = command.get_envs();
    other
        .args(command.get_args())
        .envs(variables.filter_map(|(name, value)| Some((name, value?))))
        .stdin(std::process::Stdio::null());
    if let Some(directory) = command.get_current_dir() {
        other.current_dir(directory);
    }
    other
}

/// Builds the released commit from this repository's history. Cargo's cache keeps the result.
fn released_binary() -> Result<Utf8PathBuf> {
    if let Ok(named) = std::env::var(VARIABLE) {
        return Ok(camino::absolute_utf8(named)?);
    }
    let source = Utf8Path::new(env!("CARGO_TARGET_TMPDIR")).join(RELEASE);
    fs::create_dir_all(&source)?;
    let archive = source.join("source.tar");
    let mut git = Command::new("git");
    git.args([
        "-C",
        env!("CARGO_MANIFEST_DIR"),
        "archive",
        "--output",
        archive.as_str(),
        RELEASE,
    ]);
    says(git).map_err(|error| format!("{error}; set {VARIABLE} to a binary of {RELEASE}"))?;
    tar::Archive::new(fs::File::open(&archive)?).unpack(&source)?;
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args([
        "build",
        "--locked",
        "--bin",
        "regent",
        "--target-dir",
        "target",
    ]);
    cargo.current_dir(&source);
    let built = finish_within(cargo, BUILD)?;
    expect(built.status.success(), said(&built))?;
    Ok(source.join("target/debug/regent"))
}
