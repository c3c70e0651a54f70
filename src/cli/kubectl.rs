//! `regent kubectl`

use clap::Args;

use super::context::Context;
use super::exec::become_program;
use super::failure::{Failure, Outcome};
use super::lab;
use crate::ops::LockMode;
use crate::program;

/// Run the cluster's own kubectl inside the lab's network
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
}

impl Kubectl {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let opened = context.opened(LockMode::Look)?;
        // The one that the nodes have, from the store that they were made of; for nodes that somebody else has made the user's own.
        let image = opened.record.image.as_ref();
        let kubectl = image.map(|image| image.root.join("usr/bin/kubectl"));
        let Some(kubectl) = kubectl.or_else(|| program::find("kubectl")) else {
            let missing = Failure::operation("there is no kubectl on this machine");
            return Err(missing.hint("install one, or wait for the first `regent up` that makes a node: it builds one, with all else that nodes are made of"));
        };
        lab::kubeconfig(opened.lab.paths())?;
        context.warn_of_expiry(opened.lab.paths());
        let kubectl = opened.lab.command(kubectl.as_str());
        become_program(&opened.lab, kubectl, self.args)
    }
}
