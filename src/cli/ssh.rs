//! `regent ssh`

use clap::Args;
use regent_model::name::NodeName;

use super::context::Context;
use super::exec::{PassVerboseOn, become_program};
use super::failure::{Failure, Outcome};
use regent_ops::programs;

/// Log in to a node, or run a command on it
///
/// Uses the system's `ssh` with the lab's key and the node's pinned host key.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent ssh m1                    open a shell
  regent ssh m1 uptime
  regent ssh w1 'journalctl -u kubelet | tail'")]
pub struct Ssh {
    /// The node, such as `m1`, `w2` or `lb1`; `master1` means `m1`
    node: NodeName,
    /// The command and its arguments
    #[arg(
        value_name = "CMD",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<String>,
    #[command(flatten)]
    _verbose: PassVerboseOn,
}

impl Ssh {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let ssh = programs::ssh(&context.session(), self.node)?;
        become_program(context, ssh, self.command)
            .map_err(|failure| failure.hint("install it: `apt-get install openssh-client`"))
    }
}
