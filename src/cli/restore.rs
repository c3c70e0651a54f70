//! `regent restore`

use std::time::Instant;

use camino::Utf8PathBuf;
use clap::Args;
use regent_model::name::NodeName;
use regent_reconcile::{self as reconcile, Survivor};
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::show::duration;
use regent_ops::{BackupSource, restore};

/// Recover a cluster whose etcd has permanently lost its quorum
///
/// First starts the nodes that are only off. If that restores the quorum, no data is lost.
///
/// Otherwise the member with the newest data becomes a one-member cluster, and the other nodes rejoin with empty disks.
/// Acknowledged writes that this member lacks are lost, so you must name the lost nodes with `--accept-data-loss`. If a
/// named node does not come back, regent powers it off, keeps its disk, and creates a replacement.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent restore --dry-run                       show the surviving members and the steps
  regent restore                                 start nodes that are off; give up no data
  regent restore --accept-data-loss m2,m3        give up the writes that only m2 and m3 had
  regent restore --accept-data-loss m2,m3 --dry-run
                                                 show the steps for that, round by round
  regent restore --from demo-3f2a9c1b-20261127T120000Z.age --identity key.txt
                                                 restore a backup when no member has data")]
pub struct Restore {
    #[command(flatten)]
    data_loss: AcceptDataLoss,

    #[command(flatten)]
    from: FromBackup,

    /// Show the steps, without changing anything
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// The nodes whose etcd data the user gives up.
#[derive(Debug, Args)]
pub(super) struct AcceptDataLoss {
    /// Nodes whose etcd data is permanently lost
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    pub(super) accept_data_loss: Vec<NodeName>,
}

/// The options that name a backup and its key.
#[derive(Debug, Args)]
pub(super) struct FromBackup {
    /// Start etcd from this backup if no node has etcd data; `s3` is the newest in `backup.s3`, and `s3:NAME` another
    #[arg(long, value_name = "FILE", requires = "identity")]
    from: Option<Utf8PathBuf>,

    /// The age identity file that decrypts the backup; it never leaves this host
    #[arg(long, value_name = "FILE", requires = "from")]
    identity: Option<Utf8PathBuf>,
}

impl FromBackup {
    pub(super) fn source(&self) -> Option<BackupSource> {
        Some(BackupSource::new(
            self.from.clone()?,
            self.identity.clone()?,
        ))
    }
}

impl Restore {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let start = Instant::now();
        let options = restore::Options {
            accept_data_loss: self.data_loss.accept_data_loss,
            backup: self.from.source(),
        };
        if self.dry_run {
            return context.print_preview(restore::preview(&context.session(), options)?);
        }
        let restored = restore::run(&context.session(), options)?;
        let elapsed = start.elapsed();
        let from = match &restored.survivor {
            Some(Survivor { node, revision, .. }) => {
                format!(", with the data of {node} up to revision {revision}")
            }
            None => String::new(),
        };
        context.done(
            &format!("the cluster is up ({}){from}\n", duration(elapsed)),
            &json!({
                "restored": restored.outcome == reconcile::Outcome::Changed,
                "seconds": elapsed.as_secs_f64(),
                "survivor": restored.survivor,
            }),
        )
    }
}
