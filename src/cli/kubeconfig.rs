//! `regent kubeconfig`

use clap::Args;
use regent_model::config::Period;
use regent_reconcile::ADMINISTRATORS;
use serde_json::json;

use super::args::parse_as_in_file;
use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::kubeconfig;

/// Print the admin kubeconfig, or issue an expiring one for a user
///
/// The kubeconfig points at the control plane endpoint. For a lab, it works only inside `regent exec`. For the
/// host's kubectl, set `kubeconfig: {context: true}` in cluster.yaml.
///
/// The admin kubeconfig is valid for a year. With `--user`, regent signs a certificate for a new key, which it does not
/// store. Kubernetes cannot revoke a certificate: until it expires, you can only remove its permissions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent kubeconfig > admin.conf
  regent kubeconfig --path         print the file's path
  regent kubeconfig --user ada --ttl 8h > ada.conf
                                   admin access for one working day
  regent kubeconfig --user ada --group viewers > ada.conf
                                   the permissions that RBAC gives to that group")]
pub struct Kubeconfig {
    /// Print the file's path, not its content
    #[arg(long)]
    path: bool,

    /// Issue a kubeconfig for this user name, which appears in the API server's audit log
    #[arg(long, value_name = "NAME", conflicts_with = "path")]
    user: Option<String>,

    /// How long the user's kubeconfig is valid
    #[arg(long, value_name = "TIME", default_value = "8h", requires = "user", value_parser = parse_as_in_file::<Period>)]
    ttl: Period,

    /// The user's group; the default is the cluster administrators' group
    #[arg(long, value_name = "NAME", default_value = ADMINISTRATORS, hide_default_value = true, requires = "user")]
    group: String,
}

impl Kubeconfig {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let session = context.session();
        if let Some(user) = &self.user {
            let text = kubeconfig::issue(&session, user, &self.group, self.ttl.duration())?;
            return context.done(&text, &json!({ "user": user, "kubeconfig": text }));
        }
        let paths = kubeconfig::locate(&session)?;
        let path = paths.kubeconfig();
        if self.path {
            return context.done(&format!("{path}\n"), &json!({ "path": path }));
        }
        let text = kubeconfig::admin_kubeconfig(&paths)?;
        context.done(&text, &json!({ "path": path, "kubeconfig": text }))
    }
}
