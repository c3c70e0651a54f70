//! `regent probe`

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::any_cluster::AnyCluster;
use super::args::spelt;
use super::context::Context;
use super::failure::{Failure, Outcome};
use crate::config::{Limit, parse_label};
use crate::verify::{self, Operation, Watched};

/// Watch what clients of any cluster go through
///
/// Clients of five kinds use the API of a kubeconfig's cluster, 20 times a second each, while you or a command do something to it. Then it
/// tells how long each kind was without the cluster, and whether an acknowledged write is missing. The cluster need not be regent's; the
/// clients have a namespace of their own, which is removed in the end.
///
/// Ends with exit code 0, or 1 where a write is missing, `--budget` was not held, or the command failed. Ctrl-C ends the time early.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent probe                     the cluster that kubectl would take, for a minute
  regent probe --for 10m           while somebody works on it
  regent probe --during 'kubectl drain node-1 --ignore-daemonsets' --budget 2s
  regent exec -- regent probe      a lab's cluster")]
pub struct Probe {
    #[command(flatten)]
    cluster: AnyCluster,
    /// For how long
    #[arg(long = "for", value_name = "DURATION", default_value = "60s", value_parser = long_enough)]
    time: Limit,
    /// For as long as this command takes, run by `sh` in this directory
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "time")]
    during: Option<String>,
    /// Of `--during`: how long the command may take
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = spelt::<Limit>,
        default_value = "30m",
        requires = "during"
    )]
    timeout: Limit,
    /// How long any kind of client may be without the cluster
    #[arg(long, value_name = "DURATION", value_parser = spelt::<Limit>)]
    budget: Option<Limit>,
    /// Label for every object that the probes create, where an admission policy requires one; repeatable, or comma-separated
    #[arg(long = "label", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    labels: Vec<(String, String)>,
}

fn label(text: &str) -> Result<(String, String), String> {
    parse_label(text).map_err(|error| error.in_full())
}

/// In no time clients see nothing, and so nothing wrong.
fn long_enough(text: &str) -> Result<Limit, String> {
    let time: Limit = spelt(text)?;
    match time >= Limit::seconds(1) {
        true => Ok(time),
        false => Err("clients need at least `1s`".to_owned()),
    }
}

impl Probe {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let watched = match &self.during {
            Some(command) => Watched::Operation(Operation::prepare(command, &[], self.timeout.0)?),
            None => Watched::Time(self.time.0),
        };
        let budget = self.budget.map(|budget| budget.0);
        let endpoint = context.wait("no client had begun", async {
            Ok(self.cluster.access().endpoint_for_load().await?)
        })?;
        let endpoint = endpoint.with_labels(self.labels.into_iter().collect());
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let events = context.events();
        let probed = verify::probe(&endpoint, &watched, budget, &events, &context.interrupt);
        let probed = runtime.enable_all().build()?.block_on(probed)?;
        context.print(&verify::went_through(&probed), &probed)?;
        Ok(match probed.reasons.is_empty() {
            true => Outcome::Done,
            false => Outcome::NotPassed,
        })
    }
}
