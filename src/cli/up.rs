//! `regent up`

use std::time::Instant;

use clap::Args;
use regent_model::name::NodeName;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::overrides::OverrideArgs;
use super::restore::{AcceptDataLoss, FromBackup};
use super::show::duration;
use regent_ops::up;

/// Create the cluster, or change and repair it to match cluster.yaml
///
/// Downloads or builds the node image if the store lacks it, starts the nodes, and waits until all are Ready. Changes
/// nothing on a healthy cluster that matches the file. After an interruption, run it again to resume.
///
/// Never removes an etcd member that the quorum needs, so an unreachable member can block adding and removing others.
/// Name it with `--accept-data-loss`: regent then waits for it, powers its node off, keeps its disk, and creates a
/// replacement.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent up                        apply ./cluster.yaml
  regent -f examples/ha.yaml up    apply another file
  regent up --dry-run              show the steps, round by round
  regent up --accept-data-loss m2  replace m2, whose etcd member will never answer again
  regent up --lost m2              move m2 to a new server after losing the old one
  regent lock --update && regent up --renew
                                   roll out the newest Debian packages, node by node
  regent up --from demo-3f2a9c1b-20261127T120000Z.age --identity key.txt
                                   recreate the cluster from a backup after losing every node
  regent up --json | jq -c .       print one event per line")]
pub struct Up {
    /// Run the preflight and show the steps, without changing anything
    #[arg(long)]
    pub(super) dry_run: bool,

    #[command(flatten)]
    data_loss: AcceptDataLoss,

    /// Nodes whose servers are permanently lost; first replace or remove those servers in cluster.yaml
    #[arg(
        long,
        value_name = "NODES",
        value_delimiter = ',',
        conflicts_with = "dry_run"
    )]
    lost: Vec<NodeName>,

    /// Upgrade even though clients have requested APIs that the next Kubernetes version removes
    #[arg(long)]
    accept_removed_apis: bool,

    /// Recreate nodes that boot an outdated image, one at a time, to update Debian and containerd
    #[arg(long, conflicts_with_all = ["dry_run", "from"])]
    renew: bool,

    #[command(flatten)]
    from: FromBackup,

    #[command(flatten)]
    preflight: OverrideArgs,
}

/// Commands to suggest once a lab is up, each with its purpose.
const NEXT_IN_LAB: [(&str, &str); 3] = [
    ("kubectl get nodes", "use the cluster"),
    (
        "verify",
        "cut a control-plane node's power under load, and measure the outage",
    ),
    ("down", "remove the lab"),
];

/// The same for a cluster on servers, which may be in production: nothing here disrupts it.
const NEXT_ON_SERVERS: [(&str, &str); 3] = [
    ("kubeconfig > admin.conf", "get the admin kubeconfig"),
    ("status", "see the nodes, etcd and the load balancers"),
    (
        "doctor --cluster",
        "check how the cluster would cope with losing a node",
    ),
];

impl Up {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let start = Instant::now();
        if !context.global.verbose && std::env::var_os(regent_ops::STEPS_VARIABLE).is_none() {
            context.show.group_into_phases();
        }
        let options = up::Options {
            dry_run: self.dry_run,
            accept_data_loss: self.data_loss.accept_data_loss,
            lost_servers: self.lost,
            accept_removed_apis: self.accept_removed_apis,
            renew: self.renew,
            backup: self.from.source(),
            overrides: self.preflight.overrides(),
        };
        let (changed, on_servers, access) = match up::run(&context.session(), options)? {
            up::Outcome::Preview(preview) => return context.print_preview(preview),
            up::Outcome::Applied {
                changed,
                on_servers,
                access,
            } => (changed, on_servers, access),
        };
        let (word, result) = match changed {
            true => ("changed", "the cluster is up"),
            false => (
                "unchanged",
                "the cluster is healthy and matches cluster.yaml; nothing was changed",
            ),
        };
        let elapsed = start.elapsed();
        let mut text = format!("{result} ({})\n{access}\nNext:\n", duration(elapsed));
        for (command, purpose) in if on_servers {
            NEXT_ON_SERVERS
        } else {
            NEXT_IN_LAB
        } {
            text += &format!("  {:<34} {purpose}\n", format!("`regent {command}`"));
        }
        let mut object = json!({ "up": word, "seconds": elapsed.as_secs_f64() });
        if !access.is_empty() {
            object["access"] = json!(access);
        }
        context.done(&context.show.add_flags(&text), &object)
    }
}
