//! `regent init`

use std::net::Ipv4Addr;

use camino::Utf8PathBuf;
use clap::{ArgGroup, Args};
use regent_model::config::Destination;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::login::LoginFlags;
use regent_ops::init;

/// Write a commented cluster.yaml
///
/// By default the file describes a lab on this host. With `--ssh` it describes a new cluster on existing servers, which
/// regent inspects but does not change. For a server with several interfaces, the file gets the address of the one that
/// reaches the other servers.
///
/// The cluster gets a name that is free on this machine, such as `demo-2` if `demo` exists.
///
/// `--from` converts a kubeadm configuration, a kind configuration or an Ansible inventory, and lists the settings that
/// it cannot carry over. A kubeadm configuration gives a lab, unless `--ssh` or an inventory names servers.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("servers").args(["ssh", "from"]).multiple(true)))]
#[command(mut_group("LoginFlags", |flags| flags.requires("servers")), after_help = "\
Examples:
  regent init                      a lab with 3 control-plane nodes and 2 workers
  regent -f edge.yaml init         write another file
  regent init --force              overwrite an existing file
  regent init --from kind.yaml     a lab like that kind cluster
  regent init --from hosts.ini --from kubeadm.yaml --endpoint 192.0.2.10
                                   the inventory's servers, with kubeadm's settings
  regent init --ssh root@a root@b admin@c:2222 --workers root@d --endpoint 192.0.2.10
                                   a cluster on four servers")]
pub struct Init {
    /// Overwrite the file if it exists
    #[arg(long)]
    force: bool,
    /// A kubeadm configuration, kind configuration or Ansible inventory to convert; may be repeated
    #[arg(long, value_name = "FILE")]
    from: Vec<Utf8PathBuf>,
    /// Servers for the control plane; the user must be root or have passwordless sudo
    #[arg(long, value_name = "[USER@]HOST[:PORT]", num_args = 1.., requires = "endpoint")]
    ssh: Vec<Destination>,
    /// Servers for workers
    #[arg(long, value_name = "[USER@]HOST[:PORT]", num_args = 1.., requires = "ssh")]
    workers: Vec<Destination>,
    /// A free address in the servers' network, for the control plane endpoint
    #[arg(long, value_name = "ADDRESS", requires = "servers")]
    endpoint: Option<Ipv4Addr>,
    /// The endpoint is an existing load balancer, so the servers may be in several subnets
    #[arg(long, requires = "ssh")]
    external_endpoint: bool,
    /// The network interface for the cluster; the default is the one that reaches the other servers
    #[arg(long, value_name = "NAME", requires = "servers")]
    interface: Option<String>,
    #[command(flatten)]
    login: LoginFlags,
}

impl Init {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let endpoint = self.endpoint.filter(|_| !self.ssh.is_empty());
        let servers = endpoint.map(|endpoint| init::Servers {
            control_plane: self.login.apply_to(&self.ssh),
            workers: self.login.apply_to(&self.workers),
            endpoint,
            external_endpoint: self.external_endpoint,
            interface: self.interface.clone(),
        });
        let inputs = init::Inputs {
            ssh: self.login.ssh(),
            files: self.from,
            endpoint: self.endpoint,
            interface: self.interface,
        };
        let omissions = init::run(&context.session(), servers, inputs, self.force)?;
        let path = &context.global.file;
        let mut result = json!({ "wrote": path });
        let mut text = String::new();
        if !omissions.is_empty() {
            text += "not carried over:\n";
            text.extend(omissions.iter().map(|it| format!("  {it}\n")));
            result["notCarriedOver"] = json!(omissions);
        }
        text += &context
            .show
            .add_flags(&format!("wrote {path}; next: `regent up`\n"));
        context.done(&text, &result)
    }
}
