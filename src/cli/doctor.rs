//! `regent doctor`

use std::fmt::Write;

use camino::Utf8PathBuf;
use clap::Args;
use jiff::Timestamp;

use super::any_cluster::AnyCluster;
use super::context::Context;
use super::failure::{Failure, Kind, Outcome};
use super::login::LoginFlags;
use super::preflight::tell_interfaces;
use crate::clients::kubernetes::{Access, check_admin_kubeconfig};
use crate::config::Destination;
use crate::infra::host_checks::{self, Finding, State};
use crate::infra::provider::examine_host;
use crate::infra::server_checks;
use crate::ops::LockMode;
use crate::reconcile::{self, ObserveTimeouts};
use crate::verify::availability;

/// Check everything that this machine needs, and say how to mend it
///
/// Looks at another host as well where cluster.yaml has its nodes there.
///
/// With `--cluster` it looks at a cluster instead, whoever made it: what the loss of a node would mean, part by part. With `--ssh` it looks at
/// machines that are to become nodes of one, at all of them at once, and at the network between them. Neither changes anything, but for `--fix`;
/// both end with exit code 1 where something is missing.
#[derive(Debug, Args)]
#[command(mut_group("LoginFlags", |flags| flags.requires("ssh")), after_help = "\
Examples:
  regent doctor                    what is there, what is missing, the command that mends it
  regent doctor --json             the same for programs
  regent doctor --cluster          how would the cluster that kubectl takes get over the loss of a node?
  sudo regent doctor --cluster     beside the file of a cluster that is up or adopted: that one, and its nodes' disks
  regent doctor --ssh root@10.0.0.1 admin@10.0.0.2    are these servers ready for Kubernetes?")]
pub struct Doctor {
    /// Look at a cluster, not at this machine; `--kubeconfig` and `--context` say so too
    #[arg(long)]
    cluster: bool,
    #[command(flatten)]
    which: AnyCluster,
    /// Look at these machines, as `ssh` knows them: as root, or as somebody who has `sudo` without a password
    #[arg(long, value_name = "[USER@]HOST[:PORT]", num_args = 1.., conflicts_with = "cluster")]
    ssh: Vec<Destination>,
    #[command(flatten)]
    login: LoginFlags,
    /// Of `--ssh`: the interface that the cluster is to use, instead of the one that reaches the others
    #[arg(long, value_name = "NAME", requires = "ssh")]
    interface: Option<String>,
    /// Of `--ssh`: a file in the place of `~/.ssh/config`
    #[arg(long, value_name = "FILE", requires = "ssh")]
    ssh_config: Option<Utf8PathBuf>,
    /// Of `--ssh`: mend what is harmless to mend, which is a machine that hands on no packets, and say how to take it back
    #[arg(long, requires = "ssh")]
    fix: bool,
}

impl Doctor {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        if self.cluster || self.which.is_named() {
            return self.examine_cluster(context);
        }
        if !self.ssh.is_empty() {
            return self.examine_machines(context);
        }
        if rustix::process::geteuid().is_root()
            && let Err(failure) = context.try_guest()
        {
            if failure.kind() == Kind::Interrupted {
                return Err(failure);
            }
            let why = failure.summary();
            context.events().warn(format!(
                "cannot try whether the processor runs guests: {why}"
            ));
        }
        let mut findings = host_checks::examine(&context.global.state, &context.global.store);
        findings.extend(other_host(context));
        context.print(&table(&findings), &findings)?;
        let missing = findings
            .iter()
            .filter(|finding| matches!(finding.state, State::Missing { .. }))
            .count();
        if missing == 0 {
            return Ok(Outcome::Done);
        }
        Err(
            Failure::machine(format!("this machine lacks {missing} of what a lab needs"))
                .hint("`sudo ./setup` in regent's source directory installs all of it"),
        )
    }
}

impl Doctor {
    fn examine_cluster(&self, context: &Context) -> Result<Outcome, Failure> {
        const LEFT: &str = "nothing was changed";
        let findings = match self.is_of_the_file(context) {
            false => context.wait(LEFT, examine_api(self.which.access()))?,
            true => context.on_site(LEFT, LockMode::Look, async |site| {
                let file = &context.global.file;
                context
                    .events()
                    .note(format!("this is the cluster of {file}"));
                let kubeconfig = site.kubeconfig();
                let access = Access {
                    kubeconfig: Some(&kubeconfig),
                    context: None,
                };
                // Its nodes may show why it does not answer.
                let mut findings = examine_api(access).await.unwrap_or_else(|failure| {
                    let expired = check_admin_kubeconfig(&kubeconfig).err();
                    let failure = expired.map_or(failure, Failure::from);
                    let mend = "`regent up --dry-run` shows what would bring it back";
                    vec![host_checks::finding(
                        "API",
                        host_checks::missing(failure.summary(), mend),
                    )]
                });
                let (api, patience) = (
                    access.connect().await.ok(),
                    ObserveTimeouts::to_act(site.plan.driver),
                );
                let world = reconcile::observe(&site, api.as_ref(), patience).await?;
                findings.extend(reconcile::examine_disks(&site.plan, &world));
                Ok(findings)
            })?,
        };
        told(context, &findings)
    }

    /// Whether no cluster is named, and the command's file has one that this user can open.
    fn is_of_the_file(&self, context: &Context) -> bool {
        let is_named = self.which.is_named() || std::env::var_os("KUBECONFIG").is_some();
        let has_lab = |name| context.paths(&name).kubeconfig().exists();
        !is_named && context.name(LockMode::Look).is_ok_and(has_lab)
    }

    fn examine_machines(&self, context: &Context) -> Result<Outcome, Failure> {
        let config = self.ssh_config.as_deref();
        let hosts = self.login.to(&self.ssh);
        let look =
            async || Ok(server_checks::look(&hosts, self.interface.as_deref(), config).await?);
        let mut seen = context.wait("nothing was changed", look())?;
        if self.fix {
            seen = context.wait("what was mended stays so", async {
                match server_checks::fix(&seen, config, &context.events()).await {
                    true => look().await,
                    false => Ok(seen),
                }
            })?;
        }
        tell_interfaces(context, &seen);
        told(context, &server_checks::examine(&seen))
    }
}

async fn examine_api(access: Access<'_>) -> Result<Vec<Finding>, Failure> {
    let (kubernetes, endpoint) = (access.connect().await?, access.endpoint().await?);
    let seen = availability::look(&kubernetes, &endpoint).await?;
    Ok(availability::examine(&seen, Timestamp::now()))
}

fn told(context: &Context, findings: &[Finding]) -> Result<Outcome, Failure> {
    context.print(&table(findings), &findings)?;
    let is_missing = |finding: &Finding| matches!(finding.state, State::Missing { .. });
    Ok(match findings.iter().any(is_missing) {
        true => Outcome::NotPassed,
        false => Outcome::Done,
    })
}

/// Looks at the host that the command's file names, if there is such a file and it names another one.
fn other_host(context: &Context) -> Option<Finding> {
    let uri = context.plan().ok()?.connect.remote()?.clone();
    let subject = "other host".to_owned();
    let state = match context.blocking("nothing was changed", move || examine_host(&uri)) {
        Ok(what) => State::Fine { what },
        Err(failure) => State::Missing {
            what: failure.summary(),
            mend: failure.hints().join("; "),
        },
    };
    Some(Finding { subject, state })
}

fn table(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { subject, state } in findings {
        let (mark, what, mend) = match state {
            State::Fine { what } => ("ok", what, None),
            State::Doubtful { what, mend } => ("doubtful", what, Some(mend)),
            State::Missing { what, mend } => ("missing", what, Some(mend)),
        };
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{mark:<9} {subject:<18} {what}");
        if let Some(mend) = mend {
            let _ = writeln!(text, "{:<28} → {mend}", "");
        }
    }
    text
}
