//! `regent down`

use std::time::Instant;

use clap::Args;
use regent_model::name::{ClusterName, NodeName};
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::down;

/// Delete the cluster and its data
///
/// Removes every process, mount, namespace, network interface and file of the lab, whatever state it is in. The store,
/// snapshots and evidence are kept.
///
/// On servers, it removes the nodes that regent installed, with etcd's data, and needs the cluster's name as consent.
/// Volumes and backups stay on the servers. A cluster that has only adopted nodes is forgotten, and keeps running.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent down                      remove the lab of ./cluster.yaml
  regent down --name demo          remove a lab whose file is gone
  regent down --i-know-this-is prod
                                   delete a cluster on servers, without being asked")]
pub struct Down {
    /// The lab to remove; the default is `name` in cluster.yaml
    #[arg(long, value_name = "CLUSTER")]
    pub(super) name: Option<ClusterName>,
    /// Nodes whose servers are permanently lost; regent does not contact them
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<NodeName>,
    /// The cluster's name, as consent on servers; without it, regent asks at a terminal and otherwise refuses
    #[arg(long, value_name = "CLUSTER")]
    i_know_this_is: Option<ClusterName>,
}

impl Down {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let start = Instant::now();
        let options = down::Options {
            name: self.name,
            lost: self.lost,
            confirmed: self.i_know_this_is,
        };
        let name = down::run(&context.session(), options)?;
        let line = format!("`{name}` is removed");
        context.done_since(start, &line, json!({ "down": name }))
    }
}
