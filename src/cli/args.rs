//! The global options and the list of commands.

use std::io;
use std::str::FromStr;
use std::sync::LazyLock;

use camino::{Utf8Path, Utf8PathBuf};
use clap::builder::FalseyValueParser;
use clap::{Args, Parser, Subcommand};
use regent_infra::host::user::User;
use regent_infra::node::quoted;
use regent_model::config::{KubernetesVersion, ValueError};
use regent_model::file;
use regent_store::image::LOCKED_VARIABLE;

use super::{
    adopt, backup, completions, doctor, down, etcd, exec, help, init, kubeconfig, kubectl, lock,
    logs, man, node, plan, probe, rehearse, replace, report, restore, rollback, rotate, schema,
    snapshot, ssh, status, store, up, verify,
};
use regent_ops::FILE_VARIABLE;

/// Parses a value in the syntax of `cluster.yaml`. The error says what is expected.
pub(super) fn parse_as_in_file<T: FromStr<Err = ValueError>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: ValueError| error.in_full())
}

/// Parses the path of an output file, and rejects an unwritable one before any work is done.
pub(super) fn output(path: &str) -> io::Result<Utf8PathBuf> {
    file::writable(Utf8Path::new(path))
}

/// Builds a highly available kubeadm cluster from one cluster.yaml, in a local lab or on your servers, and proves that it
/// survives the loss of a control-plane node.
#[derive(Debug, Parser)]
#[command(
    name = "regent",
    version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("REGENT_COMMIT"), ")"),
    max_term_width = 100,
    help_template = help::template(),
    after_help = "\
Examples:
  regent init                      write a commented cluster.yaml
  regent doctor                    check that this host can run a lab
  regent up                        create the cluster
  regent verify                    cut the etcd leader's power under load, and measure the outage
  regent kubectl get nodes         use the cluster
  regent down                      delete the cluster; reports, snapshots and the store are kept
  regent help up                   show the help of one command

Exit codes:
  0    success
  1    a verdict, a comparison, `status`, `probe`, `doctor --cluster` or `doctor --ssh` did not pass
  2    wrong usage, or an invalid cluster.yaml
  3    this host lacks something
  4    an operation failed
  130  interrupted, after cleaning up"
)]
pub struct Cli {
    /// The options that every command accepts.
    #[command(flatten)]
    pub global: Global,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

/// The default of `--file`.
const FILE: &str = "cluster.yaml";

/// The defaults of `--state` and `--store`, which depend on the user.
static STATE: LazyLock<Utf8PathBuf> = LazyLock::new(|| User::current().state());
static STORE: LazyLock<Utf8PathBuf> = LazyLock::new(|| User::current().store());

const STATE_VARIABLE: &str = "REGENT_STATE";

/// The variable that sets `--twin`.
pub(super) const TWIN: &str = regent_ops::twin::TWIN_VARIABLE;

/// The variable with which `regent rehearse upgrade` overrides the twin's Kubernetes version.
pub(super) const TWIN_KUBERNETES: &str = regent_ops::twin::TWIN_KUBERNETES_VARIABLE;

/// The options that every command accepts.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// The cluster's configuration file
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
    /// Work on the cluster's twin: a lab on this host with the same nodes, addresses, versions and settings
    #[arg(
        long,
        global = true,
        env = TWIN,
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub twin: bool,
    /// Override the Kubernetes version in the twin's file
    #[arg(long, global = true, env = TWIN_KUBERNETES, hide = true, value_parser = parse_as_in_file::<KubernetesVersion>)]
    pub twin_kubernetes: Option<KubernetesVersion>,
    /// Print JSON: the result, or one event per line, on standard output, and an error on standard error
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// Show every step, remote command and planner decision; REGENT_LOG sets another log filter
    #[arg(short, long, global = true, help_heading = "Global options")]
    pub verbose: bool,
    /// The directory for the state of labs and clusters; by default /var/lib/regent for root, else ~/.local/state/regent
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = STATE_VARIABLE,
        default_value = STATE.as_str(),
        hide_default_value = true,
        hide_env_values = true,
        help_heading = "Global options"
    )]
    pub state: Utf8PathBuf,
    /// The directory for artifacts; by default /var/lib/regent/store for root, else ~/.local/share/regent/store
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "REGENT_STORE",
        default_value = STORE.as_str(),
        hide_default_value = true,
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
    /// The flags that make another command work on the same lab, with a leading space. Empty if none are needed.
    pub(super) fn same_lab(&self) -> String {
        let mut flags = Vec::new();
        if self.file != FILE {
            flags.extend(["-f", self.file.as_str()]);
        }
        let known = std::env::var(STATE_VARIABLE).unwrap_or_else(|_| STATE.to_string());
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

/// The commands. Each also needs an entry in the groups of the top-level help.
#[derive(Debug, Subcommand)]
#[expect(
    missing_docs,
    reason = "each command's help text is on its argument struct"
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
    Load(super::load::Load),
    Logs(logs::Logs),
    Node(node::Node),
    Replace(replace::Replace),
    Reboot(super::reboot::Reboot),
    Etcd(etcd::Etcd),
    Rotate(rotate::Rotate),
    Snapshot(snapshot::Snapshot),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Rollback(rollback::Rollback),
    Stop(super::power::Stop),
    Start(super::power::Start),
    List(super::list::List),
    Down(down::Down),
    Store(store::Store),
    Lock(lock::Lock),
    Schema(schema::Schema),
    Completions(completions::Completions),
    Man(man::Man),
}
