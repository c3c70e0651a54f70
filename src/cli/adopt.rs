//! `regent adopt`

use camino::Utf8PathBuf;
use clap::{ArgGroup, Args};
use regent_model::config::Destination;
use regent_model::name::ClusterName;

use super::any_cluster::AnyCluster;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::login::LoginFlags;
use regent_ops::adopt;

/// Write a cluster.yaml for an existing kubeadm cluster, to manage it with regent
///
/// Inspects the cluster over SSH and changes nothing in it. `regent up` has nothing to do until you edit the file, for
/// example to add control-plane nodes. Customisations of the static pods become kubeadm patches next to the file.
/// A comment at the top of the file lists the settings that neither can express, and the operations that regent would
/// refuse in this cluster. `status`, `doctor`, `probe` and `backup` work on every kubeadm cluster.
///
/// Run it again after a `kubeadm upgrade`: it keeps an existing file of the same cluster, and updates its version.
///
/// With a kubeconfig, regent asks the API for the control-plane nodes and inspects the first one that accepts its login.
/// SSH settings for the other nodes come from the inventory, or else are copied from that node; the file records them.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("through").args(["ssh", "kubeconfig", "context"]).required(true).multiple(true),
    after_help = "\
Examples:
  regent adopt --ssh root@192.0.2.11                 inspect this node, and write cluster.yaml
  regent adopt --kubeconfig admin.conf               find the nodes through the API
  regent adopt --kubeconfig admin.conf --inventory hosts.ini
  regent -f prod.yaml adopt --ssh admin@192.0.2.11 --name prod"
)]
pub struct Adopt {
    /// A control-plane node; the user must be root or have passwordless sudo
    #[arg(long, value_name = "[USER@]HOST[:PORT]", conflicts_with_all = ["kubeconfig", "context"])]
    ssh: Option<Destination>,
    #[command(flatten)]
    which: AnyCluster,
    /// An Ansible inventory, or the output of `ansible-inventory --list`, with each node's host, user, port, key and jump host
    #[arg(long, short, value_name = "PATH")]
    inventory: Option<Utf8PathBuf>,
    #[command(flatten)]
    login: LoginFlags,
    /// The cluster's name in regent; the default is its kubeadm `clusterName`
    #[arg(long, value_name = "CLUSTER")]
    name: Option<ClusterName>,
}

impl Adopt {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let options = adopt::Options {
            host: self.ssh,
            access: self.which.access(),
            inventory: self.inventory,
            ssh: self.login.ssh(),
            name: self.name,
        };
        let adopted = adopt::run(&context.session(), options)?;
        context.print_preview_within(&adopted.preview, &adopted)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::args::Cli;

    #[test]
    fn a_cluster_is_named_by_a_machine_or_by_a_kubeconfig() {
        for (words, taken) in [
            ("--ssh root@192.0.2.11", true),
            ("--kubeconfig admin.conf --context prod", true),
            ("--context prod", true),
            ("--name prod", false),
            ("--ssh root@192.0.2.11 --kubeconfig admin.conf", false),
        ] {
            let line = format!("regent adopt {words}");
            let read = Cli::try_parse_from(line.split_whitespace());
            assert_eq!(read.is_ok(), taken, "{words}");
        }
    }
}
