//! What can be asked: the flags that every command takes, and the commands.

use std::io;
use std::str::FromStr;

use camino::{Utf8Path, Utf8PathBuf};
use clap::builder::FalseyValueParser;
use clap::{Args, Parser, Subcommand};

use super::{
    adopt, backup, completions, doctor, down, etcd, exec, init, kubeconfig, kubectl, lock, logs,
    node, plan, probe, rehearse, replace, report, restore, rollback, rotate, schema, snapshot, ssh,
    status, store, up, verify,
};
use crate::config::{KubernetesVersion, ValueError};
use crate::file;
use crate::infra::node::quoted;
use crate::store::image::LOCKED_VARIABLE;

/// Reads a value that is written as in `cluster.yaml`, and says what would be right.
pub(super) fn spelt<T: FromStr<Err = ValueError>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: ValueError| error.in_full())
}

/// Reads where a file is to be written: what cannot be is said before the work.
pub(super) fn output(path: &str) -> io::Result<Utf8PathBuf> {
    file::writable(Utf8Path::new(path))
}

/// Turns one cluster.yaml into a running, highly available kubeadm cluster on libvirt nodes, and proves that it
/// survives the loss of a control-plane node.
#[derive(Debug, Parser)]
#[command(
    name = "regent",
    version,
    max_term_width = 100,
    after_help = "\
Examples:
  regent init                      write a commented cluster.yaml
  regent doctor                    what does this machine lack?
  regent up                        from cluster.yaml to a running cluster
  regent verify                    cut the power of the etcd leader's node under load, and judge
  regent kubectl get nodes         look at it
  regent down                      remove the cluster; reports, snapshots and the store stay

Exit codes:
  0 done    1 not passed: a verdict, a comparison, or what `probe` and `doctor --cluster` found
  2 usage or a wrong cluster.yaml    3 the machine lacks something    4 an operation failed
  130 interrupted, after clean-up"
)]
pub struct Cli {
    /// What every command takes.
    #[command(flatten)]
    pub global: Global,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// What `--file` is, unless it is given.
const FILE: &str = "cluster.yaml";

/// The variable that stands for `--file` in commands that regent runs for its user.
pub(super) const FILE_VARIABLE: &str = "REGENT_FILE";

/// What `--state` is, unless it or its variable is given.
const STATE: &str = "/var/lib/regent";
const STATE_VARIABLE: &str = "REGENT_STATE";

/// The variable that stands for `--twin`.
pub(super) const TWIN: &str = "REGENT_TWIN";

/// The variable by which `regent rehearse upgrade` has the twin's file say another version of Kubernetes.
pub(super) const TWIN_KUBERNETES: &str = "REGENT_TWIN_KUBERNETES";

/// What every command takes.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// The cluster's file
    #[arg(
        short,
        long,
        global = true,
        value_name = "FILE",
        env = FILE_VARIABLE,
        hide_env = true,
        default_value = FILE,
        help_heading = "Global options"
    )]
    pub file: Utf8PathBuf,
    /// Work on the cluster's twin, a lab of this machine with the same nodes, addresses, versions and settings
    #[arg(
        long,
        global = true,
        env = TWIN,
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub twin: bool,
    /// The version of Kubernetes that the twin's file has, whatever it says
    #[arg(long, global = true, env = TWIN_KUBERNETES, hide = true, value_parser = spelt::<KubernetesVersion>)]
    pub twin_kubernetes: Option<KubernetesVersion>,
    /// Write JSON: the result, or one event a line, on standard output; an error as one object on standard error
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// Show every step, remote command and planner decision
    #[arg(short, long, global = true, help_heading = "Global options")]
    pub verbose: bool,
    /// Where labs keep their state
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = STATE_VARIABLE,
        default_value = STATE,
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub state: Utf8PathBuf,
    /// Where built and fetched things are kept
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "REGENT_STORE",
        default_value = "/var/lib/regent/store",
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub store: Utf8PathBuf,
    /// Fail if a pinned Debian package cannot be downloaded, instead of using current versions
    #[arg(
        long,
        global = true,
        env = LOCKED_VARIABLE,
        value_parser = FalseyValueParser::new(),
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub locked: bool,
}

impl Global {
    /// The flags by which another command is about the same lab, a blank before them; none where it is without any.
    pub(super) fn same_lab(&self) -> String {
        let mut flags = Vec::new();
        if self.file != FILE {
            flags.extend(["-f", self.file.as_str()]);
        }
        let known = std::env::var(STATE_VARIABLE).unwrap_or_else(|_| STATE.to_owned());
        if self.state != known {
            flags.extend(["--state", self.state.as_str()]);
        }
        if self.twin {
            flags.push("--twin");
        }
        match flags.is_empty() {
            true => String::new(),
            false => format!(" {}", quoted(flags)),
        }
    }
}

/// The commands, in the order of a cluster's life.
#[derive(Debug, Subcommand)]
#[expect(
    missing_docs,
    reason = "each command's help text stands at its arguments"
)]
pub enum Command {
    Init(init::Init),
    Adopt(adopt::Adopt),
    Doctor(doctor::Doctor),
    Plan(plan::Plan),
    Up(up::Up),
    Status(status::Status),
    Verify(verify::Verify),
    Report(report::Report),
    Rehearse(rehearse::Rehearse),
    Probe(probe::Probe),
    Kubectl(kubectl::Kubectl),
    Kubeconfig(kubeconfig::Kubeconfig),
    Exec(exec::Exec),
    Ssh(ssh::Ssh),
    Logs(logs::Logs),
    Node(node::Node),
    Replace(replace::Replace),
    Etcd(etcd::Etcd),
    Rotate(rotate::Rotate),
    Snapshot(snapshot::Snapshot),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Rollback(rollback::Rollback),
    Down(down::Down),
    Store(store::Store),
    Lock(lock::Lock),
    Schema(schema::Schema),
    Completions(completions::Completions),
}
