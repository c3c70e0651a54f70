//! `regent doctor`

use std::collections::BTreeMap;
use std::fmt::Write;

use camino::Utf8PathBuf;
use clap::Args;
use regent_infra::host_checks::{Finding, State};
use regent_model::config::Destination;
use regent_verify::availability::ClusterFinding;

use super::any_cluster::AnyCluster;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::login::LoginFlags;
use regent_ops::{CommandError, doctor, support_archive};

/// The most predictions of one kind that the table shows.
const MAX_SHOWN: usize = 10;

/// Check this host, a cluster or servers, and say how to fix each problem
///
/// By default, checks what labs need on this host, and on the remote libvirt host if cluster.yaml names one.
///
/// With `--cluster`, checks how each part of any cluster, and each workload, would cope with the loss of a node. With
/// `--ssh`, checks whether servers, and the network between them, are ready for Kubernetes. Both exit with code 1 if
/// something is missing, and change nothing unless you pass `--fix`. Findings about workloads do not change the exit code.
#[derive(Debug, Args)]
#[command(mut_group("LoginFlags", |flags| flags.requires("ssh")), after_help = "\
Examples:
  regent doctor                    check this host
  regent doctor --json             print the findings as JSON
  regent doctor --cluster          check the cluster of kubectl's current context
  regent doctor --cluster          next to the cluster.yaml of a running or adopted cluster:
                                   check that cluster, and its nodes' disks
  regent doctor --ssh root@10.0.0.1 admin@10.0.0.2
                                   check two servers")]
pub struct Doctor {
    /// Check a cluster instead of this host; implied by `--kubeconfig` and `--context`
    #[arg(long)]
    cluster: bool,
    #[command(flatten)]
    which: AnyCluster,
    /// Check these servers; the user must be root or have passwordless sudo
    #[arg(long, value_name = "[USER@]HOST[:PORT]", num_args = 1.., conflicts_with = "cluster")]
    ssh: Vec<Destination>,
    #[command(flatten)]
    login: LoginFlags,
    /// With `--ssh`: the network interface for the cluster; the default is the one that reaches the other servers
    #[arg(long, value_name = "NAME", requires = "ssh")]
    interface: Option<String>,
    /// With `--ssh`: read this file instead of `~/.ssh/config`
    #[arg(long, value_name = "FILE", requires = "ssh")]
    ssh_config: Option<Utf8PathBuf>,
    /// With `--ssh`: enable IP forwarding where it is off, and print how to undo that
    #[arg(long, requires = "ssh")]
    fix: bool,

    /// Write this host's findings and the logs of the lab and its nodes to a .tar.gz, for a bug report
    #[arg(long, value_name = "FILE", value_parser = super::args::output, conflicts_with_all = ["cluster", "ssh", "kubeconfig", "context"])]
    archive: Option<Utf8PathBuf>,
}

impl Doctor {
    /// Whether it examines what `cluster.yaml` describes.
    pub(super) fn reads_the_file(&self) -> bool {
        self.ssh.is_empty() && !self.which.is_named()
    }

    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        if let Some(out) = &self.archive {
            support_archive::write_archive(&context.session(), out)?;
            let text = format!(
                "wrote {out}; keys and tokens are removed, but names and addresses are not\n"
            );
            return context.done(&text, &serde_json::json!({ "archive": out }));
        }
        let findings = if self.cluster || self.which.is_named() {
            let findings = doctor::cluster(&context.session(), self.which.access())?;
            return show_cluster(context, findings);
        } else if !self.ssh.is_empty() {
            let options = doctor::ServerOptions {
                hosts: &self.login.apply_to(&self.ssh),
                interface: self.interface.as_deref(),
                ssh_config: self.ssh_config.as_deref(),
                fix: self.fix,
            };
            doctor::servers(&context.session(), &options)?
        } else {
            return check_host(context);
        };
        context.print(&table(&findings), &findings)?;
        Ok(Outcome::of(count_missing(&findings) == 0))
    }
}

fn show_cluster(context: &Context, mut findings: Vec<ClusterFinding>) -> Result<Outcome, Failure> {
    let regent = format!("regent{}", context.global.same_lab());
    for prediction in findings.iter_mut().flat_map(|it| &mut it.prediction) {
        prediction.command = prediction.command.replacen("regent", &regent, 1);
    }
    let limit = match context.global.verbose {
        true => usize::MAX,
        false => MAX_SHOWN,
    };
    context.print(&cluster_table(&findings, limit), &findings)?;
    let is_missing = |it: &ClusterFinding| matches!(it.finding.state, State::Missing { .. });
    Ok(Outcome::of(!findings.iter().any(is_missing)))
}

/// The table with at most `limit` predictions of each kind, each followed by its command.
fn cluster_table(findings: &[ClusterFinding], limit: usize) -> String {
    let (mut text, mut counts) = (String::new(), BTreeMap::<&str, usize>::new());
    for entry in findings {
        let finding = &entry.finding;
        let row = table(std::slice::from_ref(finding));
        let Some(prediction) = &entry.prediction else {
            text += &row;
            continue;
        };
        let count = counts.entry(&finding.subject).or_default();
        *count += 1;
        if *count <= limit {
            let _ = writeln!(text, "{row}{:<28} $ {}", "", prediction.command);
        }
    }
    for (subject, count) in counts.into_iter().filter(|(_, count)| *count > limit) {
        let (mark, more) = ("doubtful", count - limit);
        let _ = writeln!(
            text,
            "{mark:<9} {subject:<18} and {more} more; `--verbose` lists all"
        );
    }
    text
}

fn check_host(context: &Context) -> Result<Outcome, Failure> {
    let report = doctor::host(&context.session())?;
    let mut findings = report.findings;
    findings.extend(report.remote.map(remote_host_finding));
    context.print(&table(&findings), &findings)?;
    match count_missing(&findings) {
        0 => Ok(Outcome::Done),
        missing => Err(Failure::machine(format!(
            "this host does not meet {missing} of the requirements"
        ))
        .hint("run the commands above; in regent's source directory, `sudo ./setup` installs everything")),
    }
}

fn remote_host_finding(examined: Result<String, CommandError>) -> Finding {
    let state = match examined.map_err(Failure::from) {
        Ok(what) => State::Fine { what },
        Err(failure) => State::Missing {
            what: failure.summary(),
            remedy: failure.hints().join("; "),
        },
    };
    let subject = "other host".to_owned();
    Finding { subject, state }
}

fn count_missing(findings: &[Finding]) -> usize {
    let is_missing = |finding: &&Finding| matches!(finding.state, State::Missing { .. });
    findings.iter().filter(is_missing).count()
}

fn table(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { subject, state } in findings {
        let (mark, what, remedy) = match state {
            State::Fine { what } => ("ok", what, None),
            State::Doubtful { what, remedy } => ("doubtful", what, Some(remedy)),
            State::Missing { what, remedy } => ("missing", what, Some(remedy)),
        };
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{mark:<9} {subject:<18} {what}");
        for step in remedy.into_iter().flat_map(|it| it.lines()) {
            let _ = writeln!(text, "{:<28} → {step}", "");
        }
    }
    text
}
