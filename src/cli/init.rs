//! `regent init`

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::net::Ipv4Addr;

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::login::LoginFlags;
use super::preflight::tell_interfaces;
use crate::config::{self, Destination, Machine, TEMPLATE};
use crate::infra::server_checks::{self, LOG_IN};

/// Write a commented cluster.yaml
///
/// With `--ssh` it is that of a cluster on servers that exist. They are looked at, and not changed: of several interfaces the file has the address
/// of the one that reaches the others.
#[derive(Debug, Args)]
#[command(mut_group("LoginFlags", |flags| flags.requires("ssh")), after_help = "\
Examples:
  regent init                      ./cluster.yaml: 3 control-plane nodes, 2 workers
  regent -f edge.yaml init         another file
  regent init --force              overwrite what is there
  regent init --ssh root@a root@b admin@c:2222 --workers root@d --endpoint 192.0.2.10
                                   four servers")]
pub struct Init {
    /// Overwrite the file if it exists
    #[arg(long)]
    force: bool,
    /// Servers for the control plane, logged in to as root, or as somebody who has `sudo` without a password
    #[arg(long, value_name = "[USER@]HOST[:PORT]", num_args = 1.., requires = "endpoint")]
    ssh: Vec<Destination>,
    /// Servers for workers
    #[arg(long, value_name = "[USER@]HOST[:PORT]", num_args = 1.., requires = "ssh")]
    workers: Vec<Destination>,
    /// A free address of the servers' network, where the API is to be reached
    #[arg(long, value_name = "ADDRESS", requires = "ssh")]
    endpoint: Option<Ipv4Addr>,
    /// The interface that the cluster is to use, instead of the one that reaches the others
    #[arg(long, value_name = "NAME", requires = "ssh")]
    interface: Option<String>,
    #[command(flatten)]
    login: LoginFlags,
}

impl Init {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let path = &context.global.file;
        let exists = || {
            Failure::usage(format!("{path} exists already"))
                .hint("`--force` overwrites it, `-f` names another file")
        };
        let text = match self.endpoint {
            Some(_) if !self.force && path.exists() => return Err(exists()),
            Some(endpoint) => self.of_servers(context, endpoint)?,
            None => TEMPLATE.to_owned(),
        };
        let mut options = OpenOptions::new();
        options.write(true);
        if self.force {
            options.create(true).truncate(true);
        } else {
            options.create_new(true);
        }
        let written = options
            .open(path)
            .and_then(|mut file| file.write_all(text.as_bytes()));
        match written {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Err(exists()),
            Err(error) => {
                return Err(Failure::operation(format!("cannot write {path}: {error}")));
            }
        }
        context.done(
            &context
                .show
                .led(&format!("wrote {path}; next: `regent up`\n")),
            &json!({ "wrote": path }),
        )
    }

    fn of_servers(&self, context: &Context, endpoint: Ipv4Addr) -> Result<String, Failure> {
        const LEFT: &str = "no file was written";
        let hosts = self.login.to(self.ssh.iter().chain(&self.workers));
        let look = server_checks::look(&hosts, self.interface.as_deref(), None);
        let seen = context.wait(LEFT, async { Ok(look.await?) })?;
        if !seen.closed.is_empty() {
            let closed = seen
                .closed
                .iter()
                .map(|(host, said)| format!("{host}: {said}"));
            return Err(Failure::machine(closed.collect::<Vec<_>>().join("\n")).hint(LOG_IN));
        }
        tell_interfaces(context, &seen);
        let text = server_checks::describe(&seen.machines, self.ssh.len(), endpoint)?;
        let loaded = config::load(&text, context.global.file.as_str(), &Machine::default());
        let loaded = loaded.map_err(|wrong| Failure::wrong_file(wrong).hint(LEFT))?;
        context.warn(&loaded.warnings);
        Ok(text)
    }
}
