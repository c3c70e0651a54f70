//! `regent stop` and `regent start`

use std::time::Instant;

use clap::Args;
use regent_model::name::ClusterName;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::show::duration;
use regent_ops::power::{self, Switched};
use regent_ops::{CommandError, Session};

/// Shut a lab down, and keep its data
///
/// Shuts every node down cleanly, and frees the lab's processes, memory, ports and host settings. A node that has not
/// shut down after 200 seconds loses its power. Changes nothing on a stopped lab, and refuses a cluster on servers.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent stop                      stop the lab of ./cluster.yaml
  regent stop demo                 stop a lab from any directory")]
pub struct Stop {
    #[command(flatten)]
    lab: LabName,
}

/// Start a stopped lab, also after a reboot of the host
///
/// Starts the nodes from their disks with the settings of the last `regent up`, and waits until the cluster is healthy.
/// Does not apply changes in cluster.yaml. Changes nothing on a healthy lab.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent start                     start the lab of ./cluster.yaml
  regent start demo                start a lab from any directory")]
pub struct Start {
    #[command(flatten)]
    lab: LabName,
}

#[derive(Debug, Args)]
struct LabName {
    /// The lab; the default is `name` in cluster.yaml
    #[arg(value_name = "CLUSTER")]
    cluster: Option<ClusterName>,
    /// The same, spelt as for `regent down`
    #[arg(long, value_name = "CLUSTER", conflicts_with = "cluster")]
    name: Option<ClusterName>,
}

impl LabName {
    /// Stops or starts the lab. `verb` is the JSON key; `done` and `unchanged` end a sentence about the lab.
    fn switch(
        self,
        context: &Context,
        operation: fn(&Session, Option<ClusterName>) -> Result<Switched, CommandError>,
        verb: &str,
        [done, unchanged]: [&str; 2],
    ) -> Result<Outcome, Failure> {
        let began = Instant::now();
        let Switched { name, changed } = operation(&context.session(), self.cluster.or(self.name))?;
        let elapsed = began.elapsed();
        let text = match changed {
            true => format!("the lab `{name}` {done} ({})\n", duration(elapsed)),
            false => format!("the lab `{name}` {unchanged}\n"),
        };
        let value = json!({ verb: name, "changed": changed, "seconds": elapsed.as_secs_f64() });
        context.done(&text, &value)
    }
}

impl Stop {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let texts = ["is stopped, and keeps its data", "was already stopped"];
        self.lab.switch(context, power::stop, "stop", texts)
    }
}

impl Start {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        if !context.global.verbose {
            context.show.group_into_phases();
        }
        let texts = [
            "is running and healthy",
            "was already running, and is healthy",
        ];
        self.lab.switch(context, power::start, "start", texts)
    }
}
