//! `regent rehearse`

use camino::Utf8PathBuf;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::args::spelt;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::restore::FromBackup;
use super::twin::{self, Twin};
use super::verify::{self, FaultArgs};
use crate::config::{KubernetesVersion, Limit, Machine};
use crate::infra::lab::{LabPaths, Record};
use crate::ops::{self, OpsError};
use crate::plan::derive;
use crate::plan::{Plan, difference};
use crate::reconcile;

/// The word in the place of a command that stands for `regent up` with another version of Kubernetes in the file.
const UPGRADE: &str = "upgrade";

/// Do it to the cluster's twin first, and see what it costs
///
/// The twin is a lab of this machine that is what the cluster is now: the same nodes, addresses, versions, flags and manifests, in containers. There
/// the command runs under load, as with `verify --during`, and every `regent` in it is about the twin; with `--fault` or `--target` a fault takes
/// its place, as with `verify`. Then the twin is removed. The cluster itself is not touched, and need not even run.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent rehearse                          what does it cost clients to bring the cluster to what the file says now?
  regent rehearse upgrade --to 1.37.2      or to another Kubernetes, before the file says so
  regent rehearse 'regent replace m2'      or anything else
  regent rehearse --fault power-cut        or to lose the node of etcd's leader
  regent rehearse --keep                   then look around: `regent --twin kubectl get pods -A`, `regent --twin verify`
  regent rehearse --from demo-3f2a9c1b-20261127T120000Z.age --identity key.txt
                                           with the cluster's own data, of a backup")]
pub struct Rehearse {
    /// The command, run by `sh` in this directory, or the word `upgrade`; without one `regent up`
    #[arg(conflicts_with = "faults", value_parser = NonEmptyStringValueParser::new())]
    command: Option<String>,
    /// The version of Kubernetes that `upgrade` leads to; the file stays as it is
    #[arg(long, value_name = "VERSION", required_if_eq("command", UPGRADE), value_parser = spelt::<KubernetesVersion>)]
    to: Option<KubernetesVersion>,
    /// How long any client may be without the cluster; with `0s` no request may fail
    #[arg(long, value_name = "DURATION", default_value = "2s", conflicts_with = "faults", value_parser = spelt::<Limit>)]
    budget: Limit,
    /// How long the command may take
    #[arg(long, value_name = "DURATION", default_value = "30m", conflicts_with = "faults", value_parser = spelt::<Limit>)]
    timeout: Limit,
    /// Where the evidence goes
    #[arg(long, value_name = "DIR", default_value = "evidence")]
    out: Utf8PathBuf,
    /// Leave the twin as it is then; `regent --twin down` removes it
    #[arg(long)]
    keep: bool,
    /// Delete the backup's Secrets in the twin, before the command runs; pods that need one do not start then. With or without
    /// this, a twin that encrypts Secrets gets a key of its own
    #[arg(long, requires = "from")]
    without_secrets: bool,

    #[command(flatten)]
    from: FromBackup,

    #[command(flatten, next_help_heading = "A fault in the place of a command")]
    fault: Option<FaultArgs>,
}

impl Rehearse {
    pub(super) fn run(mut self, context: &Context) -> Result<Outcome, Failure> {
        context.need_root()?;
        twin::check_is_none(context)?;
        let command = self.command()?.to_owned();
        // It needs room beside whatever runs here.
        let wanted = context.file_with(&Machine::observe(), self.to)?.plan;
        let paths = context.paths(&wanted.cluster);
        let record = Record::read(&paths)?;
        let Some(now) = record.as_ref().and_then(Record::running) else {
            return Err(Failure::from(OpsError::NotRunning(wanted.cluster))
                .hint("there is nothing to rehearse on yet: `regent up` makes the cluster"));
        };
        if self.to.is_some() {
            check_upgrade(context, &paths, now, &wanted)?;
        } else if self.command.is_none() && self.fault.is_none() {
            check_up(context, &paths, now, &wanted)?;
        }
        let plan = derive::twin(&with_archives(now, &wanted))?;
        let fault = self
            .fault
            .take()
            .map(|fault| fault.in_twin(&plan))
            .transpose()?;
        self.from.check()?;
        self.from.must_be_of(paths.kubeconfig());
        let operation = twin::operation(context, &now.connect, &command, self.to, self.timeout)?;
        if fault.is_none() && now.kubernetes != wanted.kubernetes {
            // Under load its build would be part of what is measured.
            context.image(&derive::twin(&wanted)?)?;
        }
        let twin = Twin {
            plan,
            from: &self.from,
            keep: self.keep,
        };
        twin.work(context, |context, opened| {
            context.on_opened(opened, async |site| {
                if self.from.is_named() {
                    context
                        .or_interrupt(
                            twin::LEFT,
                            reconcile::part_secrets(&site, self.without_secrets),
                        )
                        .await?;
                }
                match &fault {
                    Some(fault) => verify::judge_fault(context, &site, fault, &self.out).await,
                    None => {
                        verify::judge_operation(context, &site, &operation, self.budget, &self.out)
                            .await
                    }
                }
            })
        })
    }

    /// What is run in the twin.
    fn command(&self) -> Result<&str, Failure> {
        match (self.command.as_deref(), self.to) {
            (None, None) | (Some(UPGRADE), Some(_)) => Ok("regent up"),
            (Some(command), None) => Ok(command),
            (_, Some(version)) => Err(Failure::usage("`--to` is for an upgrade")
                .hint(format!("`regent rehearse {UPGRADE} --to {version}`"))),
        }
    }
}

/// Refuses to rehearse an `up` that has nothing to do, or that the cluster refuses: its twin might not.
fn check_up(context: &Context, paths: &LabPaths, now: &Plan, wanted: &Plan) -> Result<(), Failure> {
    if difference(now, wanted).is_empty() {
        return Err(Failure::usage("the cluster is what the file says")
            .hint("change the file, or name a command: `regent rehearse 'regent replace m2'`"));
    }
    Ok(ops::check(paths, &context.global.store, wanted)?)
}

/// Refuses to rehearse an upgrade that is none, or that the cluster refuses.
fn check_upgrade(
    context: &Context,
    paths: &LabPaths,
    now: &Plan,
    wanted: &Plan,
) -> Result<(), Failure> {
    if now.kubernetes == wanted.kubernetes {
        let same = format!("the cluster has Kubernetes {} already", now.kubernetes);
        return Err(Failure::usage(same).hint("`--to` names the version that it is to have"));
    }
    check_up(context, paths, now, wanted)
}

/// A recorded plan with those archives of images that the file still names: the others may be gone.
fn with_archives(now: &Plan, file: &Plan) -> Plan {
    let mut images = file.images.clone();
    images.retain(|archive| {
        let mut recorded = now.images.iter();
        recorded.any(|known| known.sha256 == archive.sha256)
    });
    Plan {
        images,
        ..now.clone()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::args::{Cli, Command};

    fn read(words: &[&str]) -> Option<super::Rehearse> {
        let read = Cli::try_parse_from([&["regent", "rehearse"], words].concat()).ok()?;
        let Command::Rehearse(rehearse) = read.command else {
            return None;
        };
        Some(rehearse)
    }

    /// What is run in the twin, where the words are taken.
    fn command(words: &[&str]) -> Option<String> {
        read(words)?.command().ok().map(str::to_owned)
    }

    #[test]
    fn a_fault_is_rehearsed_only_where_it_is_named_and_no_command() {
        let has_fault = |words: &[&str]| Some(read(words)?.fault.is_some());
        assert_eq!(has_fault(&[]), Some(false));
        assert_eq!(has_fault(&["--fault", "power-cut"]), Some(true));
        assert_eq!(has_fault(&["--target", "m2"]), Some(true));
        assert_eq!(has_fault(&["--target", "m2", "true"]), None);
        assert_eq!(has_fault(&["--target", "m2", "--budget", "1s"]), None);
    }

    #[test]
    fn an_upgrade_and_its_version_go_together() {
        let up = Some("regent up".to_owned());
        assert_eq!(command(&[]), up);
        assert_eq!(command(&["upgrade", "--to", "1.36"]), up);
        assert_eq!(command(&["true"]).as_deref(), Some("true"));
        for wrong in [
            &["upgrade"][..],
            &["upgrade", "--to", "1.2.3"],
            &["--to", "1.36"],
            &["true", "--to", "1.36"],
        ] {
            assert_eq!(command(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn no_twin_is_made_for_a_fault_that_it_cannot_suffer() {
        let twin = crate::plan::derive::tests::planned(|spec| spec.control_plane.count = 1);
        for (fault, possible) in [
            ("etcd-partition", false),
            ("power-cut", true),
            ("packet-loss", true),
            ("reset", false),
            ("clock-ahead", false),
        ] {
            let asked = read(&["--fault", fault]).unwrap().fault.unwrap();
            assert_eq!(asked.in_twin(&twin).is_ok(), possible, "{fault}");
        }
    }
}
