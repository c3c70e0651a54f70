//! `regent list`

use clap::Args;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::status::columns;
use regent_ops::list::{self, Entry};

/// List the labs and clusters that regent manages
///
/// Shows everything in the state directory, and the running labs of other state directories. Reads only regent's
/// records, so the state of nodes on servers or on another host is `remote`; `regent status` checks their health.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent list                      show a table
  regent list --json               print an array")]
pub struct List {}

impl List {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let entries = list::run(&context.session())?;
        let text = match entries.is_empty() {
            true => format!(
                "there are no labs or clusters in {}\n",
                context.global.state
            ),
            false => table(&entries),
        };
        context.done(&text, &entries)
    }
}

fn table(entries: &[Entry]) -> String {
    let mut rows = vec![["NAME", "STATE", "KUBERNETES", "NODES", "DIRECTORY"].map(str::to_owned)];
    rows.extend(entries.iter().map(|entry| {
        let version = entry.kubernetes.map(|version| version.to_string());
        [
            entry.name.to_string(),
            match entry.unfinished {
                true => format!("{}, unfinished", entry.state),
                false => entry.state.to_owned(),
            },
            version.unwrap_or_else(|| "-".to_owned()),
            entry.nodes.len().to_string(),
            entry.directory.to_string(),
        ]
    }));
    let errors = entries.iter().filter_map(|entry| entry.error.as_ref());
    errors.fold(columns(&rows), |text, error| text + error + "\n")
}
