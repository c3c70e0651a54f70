//! `regent restore`: recovers from the permanent loss of etcd's quorum, from a surviving member or a backup.

use std::sync::{Arc, OnceLock};

use camino::{Utf8Path, Utf8PathBuf};
use regent_adopt::limits::Operation;
use regent_clients::kubernetes;
use regent_infra::lab::Record;
use regent_infra::site::Site;
use regent_model::config::Architecture;
use regent_model::file;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_reconcile::{
    self as reconcile, Archive, BackupError, OpenedBackup, Preview, Restored, offsite,
};
use regent_store::image::NodeImage;
use tempfile::TempDir;

use super::cluster_file::ANY_DRIVER;
use super::{CommandError, LockMode, NOTHING_CHANGED, Session, boot_image, known_nodes, limits};

const INTERRUPTED: &str =
    "progress is kept; run `regent restore` again to resume, or `regent up` once etcd has a quorum";

/// An encrypted backup and its key.
#[derive(Debug, Clone)]
pub struct BackupSource {
    pub from: Utf8PathBuf,
    /// The age identity file.
    pub identity: Utf8PathBuf,
    /// A kubeconfig of the cluster that the backup must belong to. The default is the lab's own.
    pub known_by: Option<Utf8PathBuf>,
    /// The directory and the path of a backup that came from the bucket.
    download: Option<(Arc<TempDir>, Utf8PathBuf)>,
    /// The backup is decrypted only once: either file may be a pipe.
    archive: Arc<OnceLock<Archive>>,
}

/// The `from` of the newest backup in the bucket. `s3:NAME` is that of another.
const BUCKET: &str = "s3";

/// A valid backup of another Kubernetes version than the plan's, with the facts that the hints need.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct VersionMismatch {
    pub error: BackupError,
    /// The backup's version, such as `v1.36.3`.
    pub version: String,
    pub backup: BackupSource,
    pub plan: Plan,
    pub lab_exists: bool,
}

impl BackupSource {
    pub fn new(from: Utf8PathBuf, identity: Utf8PathBuf) -> Self {
        Self {
            from,
            identity,
            known_by: None,
            download: None,
            archive: Arc::default(),
        }
    }

    /// Downloads a backup that is in the bucket, and runs the checks that need neither age nor a cluster.
    pub(crate) fn fetch(&mut self, session: &Session) -> Result<(), CommandError> {
        let name = match self.from.as_str().split_once(':') {
            Some((BUCKET, name)) => Some(name.to_owned()),
            _ if self.from == BUCKET => None,
            _ => return Ok(self.check()?),
        };
        // The file's own plan, because a twin has no bucket.
        let plan = session.parse_alone(|_| Ok(ANY_DRIVER))?.plan;
        let directory = tempfile::tempdir_in(file::spool_directory())?;
        let path =
            Utf8PathBuf::try_from(directory.path().to_owned()).map_err(|it| it.into_io_error())?;
        let into = path.clone();
        let download = move || offsite::download(&plan, name.as_deref(), &into);
        let name = session.blocking(NOTHING_CHANGED, download)??;
        session.events.note(format!("downloaded {name}"));
        self.download = Some((Arc::new(directory), path.join(name)));
        Ok(self.check()?)
    }

    fn path(&self) -> &Utf8Path {
        self.download.as_ref().map_or(&self.from, |(_, path)| path)
    }

    fn check(&self) -> Result<(), BackupError> {
        OpenedBackup::check_files(self.path(), &self.identity)
    }

    pub(super) fn decrypt(&self, age: &Utf8Path) -> Result<&Archive, BackupError> {
        if let Some(archive) = self.archive.get() {
            return Ok(archive);
        }
        let archive = Archive::decrypt(self.path(), &self.identity, age)?;
        Ok(self.archive.get_or_init(|| archive))
    }

    /// Decrypts and validates the backup. The CA in the lab's `kubeconfig` shows whether it is of the same cluster.
    pub(super) fn open(
        &self,
        age: &Utf8Path,
        plan: &Plan,
        kubeconfig: &Utf8Path,
    ) -> Result<OpenedBackup, CommandError> {
        let trusted = kubernetes::authority(self.known_by.as_deref().unwrap_or(kubeconfig));
        // The version is checked last: its hints must not advise removing a cluster for a backup that is of no use.
        let backup = OpenedBackup::open(&self.from, self.decrypt(age)?, plan, trusted.as_deref())?;
        let Err(error) = backup.check_version(&self.from, plan) else {
            return Ok(backup);
        };
        Err(CommandError::BackupVersion(Box::new(VersionMismatch {
            error,
            version: backup.about.kubernetes.clone(),
            backup: self.clone(),
            plan: plan.clone(),
            lab_exists: kubeconfig.parent().is_some_and(Utf8Path::exists),
        })))
    }
}

/// The options of `regent restore`.
#[derive(Debug)]
pub struct Options {
    /// Nodes whose etcd data the user gives up.
    pub accept_data_loss: Vec<NodeName>,
    pub backup: Option<BackupSource>,
}

impl Options {
    fn open_backup(
        &self,
        site: &Site,
        image: &NodeImage,
    ) -> Result<Option<OpenedBackup>, CommandError> {
        let Some(backup) = &self.backup else {
            return Ok(None);
        };
        let age = image.program("age", Architecture::Amd64)?;
        backup.open(&age, &site.plan, &site.kubeconfig()).map(Some)
    }
}

/// Restores etcd's quorum, and then reconciles the cluster.
pub fn run(session: &Session, mut options: Options) -> Result<Restored, CommandError> {
    options
        .backup
        .iter_mut()
        .try_for_each(|it| it.fetch(session))?;
    limits::require_if_known(session, Operation::Restore)?;
    let built = build_missing_image(session, &options)?;
    session.on_site(INTERRUPTED, LockMode::Change, async |site| {
        if let Some(image) = &built {
            crate::retain(&site.lab, &session.store, image)?;
        }
        let image = boot_image(&site)?;
        let backup = options.open_backup(&site, &image)?;
        let lost = known_nodes(&site.plan, options.accept_data_loss)?;
        Ok(reconcile::restore(&site, &image, &lost, backup).await?)
    })
}

/// The steps that [`run`] would take.
pub fn preview(session: &Session, mut options: Options) -> Result<Preview, CommandError> {
    options
        .backup
        .iter_mut()
        .try_for_each(|it| it.fetch(session))?;
    limits::require_if_known(session, Operation::Restore)?;
    let built = build_missing_image(session, &options)?;
    session.on_site(NOTHING_CHANGED, LockMode::Look, async |site| {
        let image = built.map_or_else(|| boot_image(&site), Ok)?;
        let backup = options.open_backup(&site, &image)?;
        let lost = known_nodes(&site.plan, options.accept_data_loss)?;
        Ok(reconcile::preview_restore(&site, lost, backup.is_some()).await?)
    })
}

/// Completes the cluster's image. It has only the parts for host nodes and for backups that earlier commands needed.
fn build_missing_image(
    session: &Session,
    options: &Options,
) -> Result<Option<NodeImage>, CommandError> {
    let paths = session.own_paths(LockMode::Look)?;
    let plan = Record::read(&paths)?.and_then(|record| {
        let is_partial = |plan: &Plan| {
            options.backup.is_some() || record.image.is_none() || plan.hosts().next().is_some()
        };
        record.plan.clone().filter(is_partial)
    });
    let complete = |plan| session.image_for_up(&paths, &plan, false, options.backup.is_some());
    plan.map(complete).transpose()
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn a_mistyped_backup_path_is_reported_early() {
        let root = TempDir::with(&[("key.txt", "age-encryption.org/v1\n")]);
        let key = root.join("key.txt");
        let check = |from: &Utf8Path, identity: &Utf8Path| {
            let backup = BackupSource::new(from.to_owned(), identity.to_owned());
            backup.check().map_err(|error| error.to_string())
        };
        assert_eq!(check(&key, &key), Ok(()));
        let typo = root.join("typo.age");
        let unreadable = |path: &Utf8Path| Err(format!("cannot read {path}"));
        assert_eq!(check(&typo, &key), unreadable(&typo));
        assert_eq!(check(&key, &typo), unreadable(&typo));
        assert_eq!(check(&root, &key), unreadable(&root));
    }
}
