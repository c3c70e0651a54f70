//! `regent init`

use std::net::Ipv4Addr;

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::login::LoginFlags;
use crate::config::Destination;
use crate::ops::init;

/// Write a commented cluster.yaml
///
/// By default the file describes a lab on this host. With `--ssh` it describes a new cluster on existing servers, which
/// regent inspects but does not change. For a server with several interfaces, the file gets the address of the one that
/// reaches the other servers.
#[derive(Debug, Args)]
#[command(mut_group("LoginFlags", |flags| flags.requires("ssh")), after_help = "\
Examples:
  regent init                      a lab with 3 control-plane nodes and 2 workers
  regent -f edge.yaml init         write another file
  regent init --force              overwrite an existing file
  regent init --ssh root@a root@b admin@c:2222 --workers root@d --endpoint 192.0.2.10
                                   a cluster on four servers")]
pub struct Init {
    /// Overwrite the file if it exists
    #[arg(long)]
    force: bool,
    /// Servers for the control plane; the user must be root or have passwordless sudo
    #[arg(long, value_name = "[USER@]HOST[:PORT]", num_args = 1.., requires = "endpoint")]
    ssh: Vec<Destination>,
    /// Servers for workers
    #[arg(long, value_name = "[USER@]HOST[:PORT]", num_args = 1.., requires = "ssh")]
    workers: Vec<Destination>,
    /// A free address in the servers' network, for the control plane endpoint
    #[arg(long, value_name = "ADDRESS", requires = "ssh")]
    endpoint: Option<Ipv4Addr>,
    /// The network interface for the cluster; the default is the one that reaches the other servers
    #[arg(long, value_name = "NAME", requires = "ssh")]
    interface: Option<String>,
    #[command(flatten)]
    login: LoginFlags,
}

impl Init {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let servers = self.endpoint.map(|endpoint| init::Servers {
            control_plane: self.login.apply_to(&self.ssh),
            workers: self.login.apply_to(&self.workers),
            endpoint,
            interface: self.interface,
        });
        init::run(&context.session(), servers, self.force)?;
        let path = &context.global.file;
        let text = format!("wrote {path}; next: `regent up`\n");
        context.done(&context.show.led(&text), &json!({ "wrote": path }))
    }
}
