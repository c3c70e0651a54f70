//! `regent backup`

use camino::Utf8PathBuf;
use clap::Args;
use regent_model::event::mebibytes;
use serde_json::json;

use super::args::output;
use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::backup;

/// Back up etcd and the cluster's keys
///
/// A control-plane node archives an etcd snapshot, its `/etc/kubernetes` and the lab's record. It checks the archive,
/// encrypts it with age to `backup.recipient`, and keeps it with the scheduled backups of `backup.every`. regent copies
/// the file to this host. An adopted control plane only sends the snapshot and its files, and this host encrypts them.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  age-keygen -o key.txt            create a key once (Debian package `age`), and put its
                                   recipient into cluster.yaml: `backup: {recipient: age1…}`
  regent backup                    write to this directory, named by cluster and time
  regent backup --out /mnt/backups/today.age")]
pub struct Backup {
    /// The file to write
    #[arg(long, value_name = "FILE", value_parser = output)]
    out: Option<Utf8PathBuf>,
}

impl Backup {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let saved = backup::run(&context.session(), self.out)?;
        let (file, node, backup) = (saved.file, saved.node, saved.backup);
        let on_node = saved.is_kept.then_some(&backup.path);
        let copy = on_node.map(|path| format!("; {node} keeps a copy in {path}"));
        context.done(
            &format!(
                "{file}: etcd up to revision {}, {}{}\n",
                backup.revision,
                mebibytes(saved.bytes),
                copy.unwrap_or_default()
            ),
            &json!({
                "file": file,
                "revision": backup.revision,
                "kubernetes": backup.kubernetes,
                "sha256": backup.sha256,
                "bytes": saved.bytes,
                "node": node,
                "onNode": on_node,
                "restorable": saved.is_restorable,
            }),
        )
    }
}
