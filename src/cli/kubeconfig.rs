//! `regent kubeconfig`

use clap::Args;
use serde_json::json;

use super::args::spelt;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::lab;
use crate::config::Period;
use crate::ops::LockMode;
use crate::reconcile::{self, ADMINISTRATORS};

/// Print the administrator's kubeconfig, or one for somebody else, which ends
///
/// Its endpoint is the load balancer's address, which only the lab's network reaches: see `regent exec`.
///
/// The administrator's is good for a year, for whoever has it. With `--user` a new one is signed, with a key of its own that is kept nowhere.
/// Kubernetes revokes no certificate: until its end only the rights can be taken away.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent kubeconfig > admin.conf
  regent kubeconfig --path         where it is kept
  regent kubeconfig --user ada --ttl 8h > ada.conf
                                   an administrator's for a working day
  regent kubeconfig --user ada --group viewers > ada.conf
                                   what a ClusterRoleBinding gives to that group")]
pub struct Kubeconfig {
    /// Print the file's path, not its content
    #[arg(long)]
    path: bool,

    /// For whom a new one is signed: a user's name, as it stands in the API server's audit log
    #[arg(long, value_name = "NAME", conflicts_with = "path")]
    user: Option<String>,

    /// How long the new one is good
    #[arg(long, value_name = "TIME", default_value = "8h", requires = "user", value_parser = spelt::<Period>)]
    ttl: Period,

    /// The user's group, which may have rights; unless given, administrators'
    #[arg(long, value_name = "NAME", default_value = ADMINISTRATORS, hide_default_value = true, requires = "user")]
    group: String,
}

impl Kubeconfig {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        if let Some(user) = &self.user {
            return self.sign(context, user);
        }
        let paths = context.paths(&context.name(LockMode::Look)?);
        let path = paths.kubeconfig();
        context.warn_of_expiry(&paths);
        if self.path {
            return context.done(&format!("{path}\n"), &json!({ "path": path }));
        }
        let text = lab::kubeconfig(&paths)?;
        context.done(&text, &json!({ "path": path, "kubeconfig": text }))
    }

    /// Has one signed for somebody.
    fn sign(&self, context: &Context, user: &str) -> Result<Outcome, Failure> {
        let lives = self.ttl.duration();
        let text = context.on_site("nothing was changed", LockMode::Look, async |site| {
            Ok(reconcile::kubeconfig(&site, user, &self.group, lives).await?)
        })?;
        context.done(&text, &json!({ "user": user, "kubeconfig": text }))
    }
}
