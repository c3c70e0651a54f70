//! `regent reboot`

use std::time::Instant;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use regent_model::name::NodeName;
use regent_reconcile::ReconcileError;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::overrides::OverrideArgs;
use regent_ops::reboot;

/// Reboot nodes one at a time, such as after a package upgrade
///
/// Drains a node, runs the command if there is one, reboots the node, waits until the cluster is healthy, and uncordons
/// it. Stops at the first node that does not return. Run it again within a day to resume.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent reboot                    every node
  regent reboot w1 w2 --dry-run    run the preflight and show the steps
  regent reboot --run 'apt-get update && apt-get -y upgrade'
                                   upgrade each node's packages first")]
pub struct Reboot {
    /// The nodes; the default is all: load balancers first, then the control plane, then workers
    #[arg(value_name = "NODE")]
    nodes: Vec<NodeName>,

    /// A shell command to run as root on each drained node, for up to an hour
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    run: Option<String>,

    /// Run the preflight and show the steps, without changing anything
    #[arg(long)]
    pub(super) dry_run: bool,

    #[command(flatten)]
    preflight: OverrideArgs,
}

impl Reboot {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let (start, session) = (Instant::now(), context.session());
        let command = self.run.as_ref().map_or("", |_| "run the command, ");
        let options = reboot::Options {
            nodes: self.nodes,
            command: self.run,
            overrides: self.preflight.overrides(),
        };
        if self.dry_run {
            let (nodes, refusals) = reboot::preview(&session, options)?;
            let step = |(number, node)| {
                format!(
                    "{number:>3}  {node}: drain, {command}reboot, wait until healthy, uncordon\n"
                )
            };
            let steps: String = (1..).zip(&nodes).map(step).collect();
            let reasons = Vec::from_iter(refusals.iter().map(ToString::to_string));
            context.print(&steps, &json!({ "nodes": nodes, "refusals": reasons }))?;
            return match refusals.is_empty() {
                true => Ok(Outcome::Done),
                false => Err(ReconcileError::Refused(refusals).into()),
            };
        }
        let nodes = reboot::run(&session, options)?;
        let names = Vec::from_iter(nodes.iter().map(NodeName::as_str));
        let line = format!("rebooted {}", names.join(", "));
        context.done_since(start, &line, json!({ "rebooted": nodes }))
    }
}
