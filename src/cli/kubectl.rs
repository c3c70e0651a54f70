//! `regent kubectl`

use clap::Args;

use super::context::Context;
use super::exec::{PassVerboseOn, become_program};
use super::failure::{Failure, Outcome};
use regent_ops::programs;

/// Run kubectl against the cluster
///
/// Uses the kubectl of the nodes' version and the admin kubeconfig, inside the lab's network.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent kubectl get nodes -o wide
  regent kubectl apply -f app.yaml
  regent -f edge.yaml kubectl get pods -A")]
pub struct Kubectl {
    /// kubectl's arguments
    #[arg(
        value_name = "ARG",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    args: Vec<String>,
    #[command(flatten)]
    _verbose: PassVerboseOn,
}

impl Kubectl {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        become_program(context, programs::kubectl(&context.session())?, self.args)
    }
}
