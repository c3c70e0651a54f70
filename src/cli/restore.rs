//! `regent restore`

pub(super) mod steps;

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::time::Instant;

use camino::{Utf8Path, Utf8PathBuf};
use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::lab;
use super::node::NodeArg;
use super::show::duration;
use super::up::show;
use crate::clients::kubernetes;
use crate::infra::lab::Record;
use crate::name::NodeName;
use crate::ops::{self, LockMode};
use crate::plan::Plan;
use crate::reconcile::{self, BackupError, OpenedBackup, Survivor};
use crate::store::image::NodeImage;

/// Bring back a cluster whose etcd has lost its quorum for good
///
/// What the member with the most has left becomes a cluster of one, and the other nodes join it with empty disks. What was
/// acknowledged and is not in it is lost: so the nodes whose data is gone have to be named. Nodes that are merely off are
/// started first, and if that brings the quorum back nothing is given up. One that is named and does not come back is ended for
/// certain, its disk is kept, and a new one takes its place.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent restore --dry-run                       who is left, what would be done; nothing is
  regent restore                                 starts what is merely off, and gives nothing up
  regent restore --accept-data-loss m2,m3        go on without what only m2 and m3 had
  regent restore --accept-data-loss m2,m3 --dry-run
                                                 show that round by round, and change nothing
  regent restore --from demo-3f2a9c1b-20261127T120000Z.age --identity key.txt
                                                 nobody has data any more: from a backup")]
pub struct Restore {
    #[command(flatten)]
    lost: Lost,

    #[command(flatten)]
    from: FromBackup,

    /// Look, show what would be done, in order, and change nothing
    #[arg(long)]
    dry_run: bool,
}

/// Nodes that the user gives up.
#[derive(Debug, Args)]
pub(super) struct Lost {
    /// The nodes whose etcd data is gone for good
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    accept_data_loss: Vec<NodeArg>,
}

impl Lost {
    /// Their names, each of which the plan must have.
    pub(super) fn names(self, plan: &Plan) -> Result<BTreeSet<NodeName>, Failure> {
        let has = |name: &NodeName| plan.node(name).is_some();
        let names = self.accept_data_loss.into_iter().map(|node| node.of(has));
        names
            .map(|name| match plan.node(&name) {
                Some(_) => Ok(name),
                None => Err(lab::no_such_node(plan, &name)),
            })
            .collect()
    }
}

/// A backup, and who can read it.
#[derive(Debug, Default, Args)]
pub(super) struct FromBackup {
    /// A backup that etcd begins from where no node has its data
    #[arg(long, value_name = "FILE", requires = "identity")]
    from: Option<Utf8PathBuf>,

    /// The age key that the backup is encrypted to; it stays on this machine
    #[arg(long, value_name = "FILE", requires = "from")]
    identity: Option<Utf8PathBuf>,

    /// The kubeconfig that knows the cluster, where the lab has none yet
    #[arg(skip)]
    known_by: Option<Utf8PathBuf>,
}

impl FromBackup {
    /// Whether one is named.
    pub(super) fn is_named(&self) -> bool {
        self.from.is_some()
    }

    /// Whether the files that are named are there, which is better said before an image is built. None is opened: a pipe can be read only once.
    pub(super) fn check(&self) -> Result<(), BackupError> {
        for path in self.from.iter().chain(&self.identity) {
            let there = fs::metadata(path).and_then(|file| match file.is_dir() {
                true => Err(ErrorKind::IsADirectory.into()),
                false => Ok(()),
            });
            there.map_err(|source| BackupError::Read {
                path: path.clone(),
                source,
            })?;
        }
        Ok(())
    }

    /// Has it be of the cluster that this kubeconfig is of, whatever lab is made of it.
    pub(super) fn must_be_of(&mut self, kubeconfig: Utf8PathBuf) {
        self.known_by = Some(kubeconfig);
    }

    /// The backup, if one is named, decrypted and checked; the lab's kubeconfig tells whether it is of the same cluster.
    pub(super) fn open(
        &self,
        image: &NodeImage,
        plan: &Plan,
        kubeconfig: &Utf8Path,
    ) -> Result<Option<OpenedBackup>, Failure> {
        let files = self.from.as_ref().zip(self.identity.as_ref());
        let open = |(from, identity): (&Utf8PathBuf, &Utf8PathBuf)| {
            let trusted = kubernetes::authority(self.known_by.as_deref().unwrap_or(kubeconfig));
            // The version is checked last: its hints must not advise removing a cluster for a backup that is of no use.
            let backup =
                OpenedBackup::open_any_version(from, identity, image, plan, trusted.as_deref())?;
            let Err(error) = backup.check_version(from, plan) else {
                return Ok(backup);
            };
            let refused = steps::Refused {
                version: &backup.about.kubernetes,
                from,
                identity,
                plan,
                lab_exists: kubeconfig.parent().is_some_and(Utf8Path::exists),
            };
            let hints = refused.hints().into_iter();
            Err(hints.fold(Failure::operation(error), Failure::hint))
        };
        files.map(open).transpose()
    }
}

/// What an interrupted one leaves.
const LEFT: &str =
    "what was begun is kept: `regent restore` again goes on, or `regent up` once etcd has a quorum";

impl Restore {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let begin = Instant::now();
        let record = Record::read(&context.paths(&context.name(LockMode::Look)?))?;
        // A cluster that was only adopted has no image yet.
        let plan = record.and_then(|record| record.plan.filter(|_| record.image.is_none()));
        let built = plan.map(|plan| context.image(&plan)).transpose()?;
        if self.dry_run {
            let preview = context.on_site("nothing was changed", LockMode::Look, async |site| {
                let image = built.map_or_else(|| lab::boots(&site), Ok)?;
                let backup = self.from.open(&image, &site.plan, &site.kubeconfig())?;
                let lost = self.lost.names(&site.plan)?;
                Ok(reconcile::preview_restore(&site, lost, backup.is_some()).await?)
            })?;
            return show(context, preview);
        }
        let restored = context.on_site(LEFT, LockMode::Change, async |site| {
            if let Some(image) = &built {
                ops::retain(&site.lab, &context.global.store, image)?;
            }
            let image = lab::boots(&site)?;
            let backup = self.from.open(&image, &site.plan, &site.kubeconfig())?;
            let lost = self.lost.names(&site.plan)?;
            Ok(reconcile::restore(&site, &image, &lost, backup).await?)
        })?;
        let elapsed = begin.elapsed();
        let from = restored
            .survivor
            .as_ref()
            .map_or(String::new(), |survivor| {
                let Survivor { node, revision, .. } = survivor;
                format!(", with what {node} had, up to revision {revision}")
            });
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_backup_is_named_before_it_is_needed() {
        let scratch = tempfile::tempdir().unwrap();
        let root = Utf8PathBuf::from_path_buf(scratch.path().to_owned()).unwrap();
        let key = root.join("key.txt");
        fs::write(&key, "AGE-SECRET-KEY-1").unwrap();
        let said = |from: &Utf8Path, identity: &Utf8Path| {
            let from = FromBackup {
                from: Some(from.to_owned()),
                identity: Some(identity.to_owned()),
                known_by: None,
            };
            from.check().map_err(|error| error.to_string())
        };
        assert_eq!(said(&key, &key), Ok(()));
        let typo = root.join("typo.age");
        let named = |path: &Utf8Path| Err(format!("cannot read {path}"));
        assert_eq!(said(&typo, &key), named(&typo));
        assert_eq!(said(&key, &typo), named(&typo));
        assert_eq!(said(&root, &key), named(&root));
    }
}
