//! `regent probe`

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use regent_model::config::{Limit, parse_label};
use regent_verify::{self as verify, Operation, Watched};

use super::any_cluster::AnyCluster;
use super::args::parse_as_in_file;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::verify::DEFAULT_BUDGET;
use regent_ops as ops;

/// Measure the API outage of any cluster while you work on it
///
/// Five kinds of client each use the API 20 times per second, for a fixed time or during a command. regent then reports
/// each kind's outage, and whether an acknowledged write was lost. It needs only a kubeconfig. The probes work in a
/// namespace of their own, which is removed at the end. Ctrl-C ends the measurement early.
///
/// The exit code is 1 if an outage exceeded `--budget` or did not end, a write was lost, none was acknowledged, or the
/// command failed. Otherwise it is 0.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent probe                 probe kubectl's current cluster for one minute
  regent probe --for 10m       probe during manual maintenance
  regent probe --during 'kubectl drain node-1 --ignore-daemonsets' --budget 5s
  regent exec -- regent probe  probe a lab's cluster")]
pub struct Probe {
    #[command(flatten)]
    cluster: AnyCluster,
    /// How long to probe
    #[arg(long = "for", value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    time: Limit,
    /// Probe while this shell command runs in the current directory
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "time")]
    during: Option<String>,
    /// Time limit for the `--during` command
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = parse_as_in_file::<Limit>,
        default_value = "30m",
        requires = "during"
    )]
    timeout: Limit,
    /// Longest acceptable outage for any kind of client
    #[arg(long, value_name = "DURATION", value_parser = parse_as_in_file::<Limit>, default_value = DEFAULT_BUDGET)]
    budget: Limit,
    /// Label for every object that the probes create, where an admission policy requires one; repeatable, or comma-separated
    #[arg(long = "label", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    labels: Vec<(String, String)>,
}

fn label(text: &str) -> Result<(String, String), String> {
    parse_label(text).map_err(|error| error.in_full())
}

/// A shorter measurement would pass without having seen anything.
fn parse_duration(text: &str) -> Result<Limit, String> {
    let time: Limit = parse_as_in_file(text)?;
    match time >= Limit::seconds(1) {
        true => Ok(time),
        false => Err("the duration must be at least `1s`".to_owned()),
    }
}

impl Probe {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let watched = match &self.during {
            Some(command) => Watched::Operation(Operation::prepare(command, &[], self.timeout.0)?),
            None => Watched::Time(self.time.0),
        };
        let budget = self.budget.0;
        let (access, labels) = (self.cluster.access(), self.labels.into_iter().collect());
        let probed = ops::probe::run(&context.session(), access, &watched, budget, labels)?;
        context.print(&verify::probe_summary(&probed), &probed)?;
        Ok(Outcome::of(probed.reasons.is_empty()))
    }
}
