//! `regent rehearse`

use camino::Utf8PathBuf;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use regent_model::config::{KubernetesVersion, Limit};

use super::args::parse_as_in_file;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::restore::FromBackup;
use super::verify::fault::FaultArgs;
use super::verify::show_run;
use regent_ops::rehearse::{self, Request, Subject};

/// The word that stands for `regent up` with the Kubernetes version of `--to`.
const UPGRADE: &str = "upgrade";

/// Try a change or a fault on a twin of the cluster, and measure the outage
///
/// A twin is a temporary container lab on this machine, with the cluster's current nodes, addresses, versions, flags and
/// manifests. The command runs under load, as with `regent verify --during`, and every `regent` in it works on the twin.
/// `--fault` or `--target` injects a fault instead. The twin is removed afterwards. The real cluster is not touched, and
/// need not be running. It is locked meanwhile, so commands that change it cannot run.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent rehearse                      rehearse `regent up` with the edited cluster.yaml
  regent rehearse upgrade --to 1.37.2  rehearse an upgrade without editing cluster.yaml
  regent rehearse 'regent replace m2'  rehearse any command
  regent rehearse --fault power-cut    cut the power of the etcd leader's node
  regent rehearse --keep               keep the twin for `regent --twin kubectl get pods -A`
  regent rehearse --from demo-3f2a9c1b-20261127T120000Z.age --identity key.txt
                                           use the cluster's own data, from a backup")]
pub struct Rehearse {
    /// Shell command to run in the current directory, or the word `upgrade` [default: regent up]
    #[arg(conflicts_with = "faults", value_parser = NonEmptyStringValueParser::new())]
    command: Option<String>,
    /// Kubernetes version for `upgrade`; cluster.yaml is not changed
    #[arg(long, value_name = "VERSION", required_if_eq("command", UPGRADE), value_parser = pinned_version)]
    to: Option<KubernetesVersion>,
    /// Longest outage that the command may cause; with `0s` no request may fail
    #[arg(long, value_name = "DURATION", default_value = "2s", conflicts_with = "faults", value_parser = parse_as_in_file::<Limit>)]
    budget: Limit,
    /// Time limit for the command
    #[arg(long, value_name = "DURATION", default_value = "30m", conflicts_with = "faults", value_parser = parse_as_in_file::<Limit>)]
    timeout: Limit,
    /// Directory for the evidence
    #[arg(long, value_name = "DIR", default_value = "evidence")]
    out: Utf8PathBuf,
    /// Keep the twin afterwards; `regent --twin down` removes it
    #[arg(long)]
    keep: bool,
    /// Delete the backup's Secrets in the twin before the run, so that pods that need one cannot start
    ///
    /// A twin that encrypts Secrets always gets its own encryption key.
    #[arg(long, requires = "from")]
    without_secrets: bool,

    #[command(flatten)]
    from: FromBackup,

    #[command(flatten, next_help_heading = "Fault instead of a command")]
    fault: Option<FaultArgs>,
}

/// Parses a version as `cluster.yaml` does: a minor version stands for the patch release that the lock file pins.
fn pinned_version(text: &str) -> Result<KubernetesVersion, String> {
    let version = parse_as_in_file::<KubernetesVersion>(text)?;
    if !KubernetesVersion::is_minor_version(text) {
        return Ok(version);
    }
    let pinned = regent_ops::patch_release::pinned(version, ".".into());
    Ok(pinned
        .map_err(|error| regent_model::event::chain(&error))?
        .unwrap_or(version))
}

impl Rehearse {
    pub(super) fn run(mut self, context: &Context) -> Result<Outcome, Failure> {
        let request = Request {
            subject: self.subject()?,
            budget: self.budget,
            timeout: self.timeout,
            out: self.out,
            keep: self.keep,
            backup: self.from.source(),
            without_secrets: self.without_secrets,
        };
        if !context.global.verbose {
            context.show.hide_observations();
        }
        rehearse::run(&context.session(), request, |run| show_run(context, run))?
    }

    fn subject(&mut self) -> Result<Subject, Failure> {
        match (self.command.as_deref(), self.to) {
            (None, None) => Ok(self
                .fault
                .take()
                .map_or(Subject::Up, |fault| Subject::Fault(fault.scenario()))),
            (Some(UPGRADE), Some(version)) => Ok(Subject::Upgrade(version)),
            (Some(command), None) => Ok(Subject::Command(command.to_owned())),
            (_, Some(version)) => Err(Failure::usage("`--to` applies only to an upgrade")
                .hint(format!("run `regent rehearse {UPGRADE} --to {version}`"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::args::{Cli, Command};
    use super::Subject;

    fn read(words: &[&str]) -> Option<super::Rehearse> {
        let read = Cli::try_parse_from([&["regent", "rehearse"], words].concat()).ok()?;
        let Command::Rehearse(rehearse) = read.command else {
            return None;
        };
        Some(rehearse)
    }

    /// What the arguments ask for, if they are valid.
    fn subject(words: &[&str]) -> Option<Subject> {
        read(words)?.subject().ok()
    }

    #[test]
    fn a_fault_must_be_named_and_excludes_a_command() {
        let has_fault = |words: &[&str]| Some(read(words)?.fault.is_some());
        assert_eq!(has_fault(&[]), Some(false));
        assert_eq!(has_fault(&["--fault", "power-cut"]), Some(true));
        assert_eq!(has_fault(&["--target", "m2"]), Some(true));
        assert_eq!(has_fault(&["--target", "m2", "true"]), None);
        assert_eq!(has_fault(&["--target", "m2", "--budget", "1s"]), None);
    }

    #[test]
    fn an_upgrade_and_its_version_go_together() {
        assert_eq!(subject(&[]), Some(Subject::Up));
        let upgrade = Subject::Upgrade("1.36".parse().unwrap());
        assert_eq!(subject(&["upgrade", "--to", "1.36"]), Some(upgrade));
        assert_eq!(
            subject(&["true"]),
            Some(Subject::Command("true".to_owned()))
        );
        for wrong in [
            &["upgrade"][..],
            &["upgrade", "--to", "1.2.3"],
            &["--to", "1.36"],
            &["true", "--to", "1.36"],
        ] {
            assert_eq!(subject(wrong), None, "{wrong:?}");
        }
    }
}
