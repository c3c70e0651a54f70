//! `regent rollback`

use std::time::Instant;

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::overrides::OverrideArgs;
use regent_ops::rollback;

/// Undo an `up` that failed or was interrupted
///
/// Works like `up` with the previous cluster.yaml. Adding a control plane endpoint can be rolled back only until etcd has
/// a second member. To undo an `up` that finished, edit the file and run `up` again.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent up                        fails or is killed halfway
  regent rollback                  return to the result of the last successful `up`")]
pub struct Rollback {
    #[command(flatten)]
    preflight: OverrideArgs,
}

impl Rollback {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let start = Instant::now();
        rollback::run(&context.session(), self.preflight.overrides())?;
        let result = json!({ "rollback": true });
        context.done_since(start, "the cluster is rolled back", result)
    }
}
