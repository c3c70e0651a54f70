//! `regent logs`

use clap::Args;
use regent_model::name::NodeName;

use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops as ops;

/// Show a node's journal
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent logs m1                   the last 200 lines
  regent logs m1 --unit kubelet --unit containerd --lines 50
  regent logs lb1 --unit haproxy")]
pub struct Logs {
    /// The node, such as `m1`, `w2` or `lb1`; `master1` means `m1`
    node: NodeName,
    /// Show only this systemd unit; repeatable
    #[arg(long, short, value_name = "UNIT")]
    unit: Vec<String>,
    /// The number of most recent lines to show
    #[arg(long, short = 'n', default_value_t = 200)]
    lines: u32,
}

impl Logs {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let journal = ops::journal(&context.session(), self.node, &self.unit, self.lines)?;
        // With `--json`, journalctl has already formatted each line as JSON.
        context.print_raw(journal.as_bytes())?;
        Ok(Outcome::Done)
    }
}
