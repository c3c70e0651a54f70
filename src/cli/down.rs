//! `regent down`

use std::time::Instant;

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Kind, Outcome};
use super::lab::others;
use super::preflight::take_ways;
use super::show::duration;
use crate::config::Connect;
use crate::infra::lab::Lab;
use crate::name::{ClusterName, NodeName};

/// Remove the lab: every process, mount, namespace, interface and file of it
///
/// Works whatever state the lab is in. The store, snapshots and the evidence stay.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent down                      the lab of ./cluster.yaml
  regent down --name demo          a lab whose file is gone")]
pub struct Down {
    /// The lab's name, instead of the file's `name`
    #[arg(long, value_name = "CLUSTER")]
    name: Option<ClusterName>,
    /// Nodes whose machines are gone for good, where nodes are on machines that exist: nobody is asked there
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<NodeName>,
    /// To end a cluster that was adopted, with all its data, when it has no nodes left but regent's: its name
    #[arg(long, value_name = "CLUSTER")]
    i_know_this_is: Option<ClusterName>,
}

impl Down {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let by_file = self.name.is_none() && context.global.file.is_file();
        let name = match self.name {
            Some(name) => context.meant_name(name),
            None => {
                let head = context.head().map_err(|failure| {
                    failure.hint("`regent down --name CLUSTER` removes a lab without its file")
                })?;
                context.may_change(head.changes)?;
                context.meant_name(head.name)
            }
        };
        let begin = Instant::now();
        let paths = context.paths(&name);
        if let Some(other) = self.i_know_this_is.as_ref().filter(|named| **named != name) {
            let wrong = Failure::usage(format!("this is `{name}`, not `{other}`"));
            return Err(wrong.hint("nothing was removed"));
        }
        let events = context.events();
        if let Some(others) = others(&paths) {
            events.warn(others);
        }
        // A lab goes whatever is wrong with its file or its record: then by the ways that there were.
        if let Some(Ok(file)) = by_file.then(|| context.file_alone())
            && file.plan.connect == Connect::Machines
            && let Err(failure) = take_ways(context, &paths, &file.plan)
        {
            if failure.kind() == Kind::Interrupted {
                return Err(failure);
            }
            events.warn(failure.summary());
        }
        context.blocking("`regent down` again goes on", move || {
            Lab::down_without(&paths, &self.lost, self.i_know_this_is.is_some(), &events)
        })?;
        context.done(
            &format!(
                "nothing of the lab `{name}` is left ({})\n",
                duration(begin.elapsed())
            ),
            &json!({ "down": name, "seconds": begin.elapsed().as_secs_f64() }),
        )
    }
}
