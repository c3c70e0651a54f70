//! `regent replace`

use std::time::Instant;

use clap::Args;
use regent_model::name::NodeName;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::overrides::OverrideArgs;
use regent_ops::replace;

/// Recreate a node with an empty disk
///
/// Drains the node, deletes it with its disk, and joins a new one of the same name. On a server, regent installs Kubernetes again,
/// and the server's other files stay.
///
/// The preflight runs first, and refuses if the node holds user data or could not be drained or rejoined. A control-plane
/// node is deleted only if etcd has a quorum without it. For a node that is only off, or has lost its disk, `regent up` is enough.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent replace m2                any control-plane node, also the first
  regent replace w1 --dry-run      run the preflight and show the steps
  regent replace w1 --discard-data w1:/srv/cache
                                   delete this hostPath volume's files with the node")]
pub struct Replace {
    /// The node, such as `m1` or `w2`; `master1` means `m1`
    node: NodeName,

    /// Run the preflight and show the steps, without changing anything
    #[arg(long)]
    pub(super) dry_run: bool,

    #[command(flatten)]
    preflight: OverrideArgs,
}

impl Replace {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let start = Instant::now();
        let (session, overrides) = (context.session(), self.preflight.overrides());
        if self.dry_run {
            return context.print_preview(replace::preview(&session, self.node, overrides)?);
        }
        let name = replace::run(&session, self.node, overrides)?;
        let result = json!({ "node": name, "replaced": true });
        context.done_since(start, &format!("recreated {name}"), result)
    }
}
