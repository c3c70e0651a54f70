//! `regent backup`: makes a backup through a control-plane node, and writes it to this machine.

use camino::Utf8PathBuf;
use regent_infra::lab::{LabPaths, Record};
use regent_model::config::{Architecture, KubernetesVersion};
use regent_model::event::chain;
use regent_model::file;
use regent_model::name::NodeName;
use regent_model::program;
use regent_reconcile::assembled::{self, Assembled};
use regent_reconcile::{self as reconcile, Backup, Spooled, offsite};
use regent_store::image::HostPart;

use super::{CommandError, LockMode, Opened, Session, on_own_thread};

const INTERRUPTED: &str = "the unfinished backup is not usable; run `regent backup` again";

/// A backup that was written to this host.
#[derive(Debug)]
pub struct Saved {
    pub file: Utf8PathBuf,
    pub bytes: u64,
    /// The node that made the backup.
    pub node: NodeName,
    pub backup: Backup,
    /// Whether that node keeps a copy.
    pub is_kept: bool,
    /// Whether `regent restore` can use it. Otherwise it is for `etcdutl snapshot restore`.
    pub is_restorable: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum BackupFailure {
    #[error("cannot encrypt a backup: the cluster has no `backup.recipient`")]
    NoRecipient,
    #[error("cannot encrypt a backup: age is not installed on this machine")]
    NoAge,
    #[error(
        "cannot ask etcd for a snapshot: the control-plane nodes have neither curl nor etcdctl"
    )]
    NoEtcdClient,
    #[error("wrote {file}, but cannot upload it: {why}")]
    NotUploaded { file: Utf8PathBuf, why: String },
    #[error("wrote {file}, but this regent cannot restore it: {node} runs Kubernetes {version}")]
    NotRestorable {
        file: Utf8PathBuf,
        node: NodeName,
        version: String,
        reason: Unbuildable,
    },
}

/// Why this regent cannot build the Kubernetes version of a backup.
#[derive(Debug, Clone, Copy)]
pub enum Unbuildable {
    NoRecipe(KubernetesVersion),
    NoVersion,
}

/// Makes a backup and writes it to `out`, by default under its own name in the current directory.
pub fn run(session: &Session, out: Option<Utf8PathBuf>) -> Result<Saved, CommandError> {
    let paths = session.own_paths(LockMode::Look)?;
    let record = Record::read(&paths)?;
    let running = record.as_ref().and_then(Record::running);
    match running.is_some_and(assembled::is_assembled) {
        true => assemble(session, &paths, out),
        false => make_on_node(session, session.open(LockMode::Change)?, out),
    }
}

/// Assembles the backup on this machine. That needs neither an `up` nor consent to changes.
fn assemble(
    session: &Session,
    paths: &LabPaths,
    out: Option<Utf8PathBuf>,
) -> Result<Saved, CommandError> {
    let may_write = session.head()?.changes.is_allowed();
    let mut opened = super::open(paths, LockMode::Change)?;
    match session.read_file_alone() {
        Ok(file) => {
            opened.plan.take_command_options(&file.plan);
            opened.plan.backup = file.plan.backup.or(opened.plan.backup.take());
        }
        Err(error) if opened.plan.backup.is_none() => return Err(error),
        Err(error) => session.advise(format!("{error}; using the recorded `backup` section")),
    }
    let plan = opened.plan.backup.clone();
    let plan = plan.ok_or(BackupFailure::NoRecipient)?;
    let age = find_age(session, &mut opened)?;
    let made = on_own_thread(|| {
        session.on_opened(opened.clone(), async |site| {
            let made = session.or_interrupt(INTERRUPTED, assembled::assemble(&site, &plan, &age));
            let Some(made) = made.await?? else {
                return Ok(None);
            };
            let file = write(out.clone(), &made.backup, &made.content)?;
            let copy = async || {
                let kept = assembled::keep_copy(&site, &plan, &made).await;
                let warn = |why| format!("{} keeps no copy: {why}", made.node);
                kept.inspect_err(|error| session.events.warn(warn(chain(error))))
            };
            let left = format!("{file} is complete");
            // A copy that a restore would refuse must not displace older ones.
            let is_kept = may_write
                && made.obstacle.is_none()
                && session.or_interrupt(&left, copy()).await?.is_ok();
            Ok::<_, CommandError>(Some((file, made, is_kept)))
        })
    })?;
    let can_borrow = opened.plan.existing_etcd.is_none() && !opened.plan.kubernetes.is_too_old();
    let (file, made, is_kept) = match made {
        Some(made) => made,
        None if may_write && can_borrow => return make_on_node(session, opened, out),
        None => return Err(BackupFailure::NoEtcdClient.into()),
    };
    if plan.s3.is_some() && made.obstacle.is_none() {
        let (backup, path) = (made.backup.clone(), file.clone());
        let upload = move || offsite::upload(&plan, &path, &backup);
        let uploaded = session.blocking(&format!("{file} is complete"), upload)?;
        uploaded.map_err(|error| not_uploaded_error(&file, &error))?;
    }
    let obstacle = obstacle(&opened, &made);
    match (&obstacle, buildable(&made.backup.kubernetes)) {
        (Some(why), _) => session.events.warn(format!(
            "`regent restore` cannot use {file}: {why}; to restore it by hand, unpack it with `age --decrypt` and tar, and \
             give etcd.db to `etcdutl snapshot restore`"
        )),
        (None, Ok(version)) => warn_of_version(session, (&made.node, &file), version, opened.plan.kubernetes),
        (None, Err(_)) => {}
    }
    Ok(Saved {
        file,
        bytes: made.content.size(),
        node: made.node,
        backup: made.backup,
        is_kept,
        is_restorable: obstacle.is_none(),
    })
}

/// Why `regent restore` would refuse an assembled backup.
fn obstacle(opened: &Opened, made: &Assembled) -> Option<String> {
    let version = &made.backup.kubernetes;
    let is_external = opened.plan.existing_etcd.is_some();
    let external =
        is_external.then(|| "regent does not change an etcd that it did not create".to_owned());
    let unsupported = || {
        buildable(version)
            .err()
            .map(|_| format!("regent cannot install Kubernetes {version}"))
    };
    external
        .or_else(unsupported)
        .or_else(|| made.obstacle.clone())
}

/// This machine's age, or else the store's.
fn find_age(session: &Session, opened: &mut Opened) -> Result<Utf8PathBuf, CommandError> {
    if let Some(age) = program::find("age") {
        return Ok(age);
    }
    session.ensure_parts(opened, &[HostPart::Backup])?;
    let image = opened.record.image.as_ref().ok_or(BackupFailure::NoAge)?;
    Ok(image.program("age", Architecture::Amd64)?)
}

/// Has a node make and keep the backup, with regent's binaries.
fn make_on_node(
    session: &Session,
    mut opened: Opened,
    out: Option<Utf8PathBuf>,
) -> Result<Saved, CommandError> {
    if opened.plan.backup.is_none() {
        return Err(BackupFailure::NoRecipient.into());
    }
    session.ensure_parts(&mut opened, &[HostPart::Backup])?;
    let planned = opened.plan.kubernetes;
    let (node, backup, content, file) = session.on_opened(opened, async |site| {
        let made = session.or_interrupt(INTERRUPTED, reconcile::back_up(&site));
        let (node, backup, content) = made.await??;
        let file = write(out, &backup, &content)?;
        let upload = offsite::upload_from(&site, &node, &backup.path);
        let uploaded = session
            .or_interrupt(&format!("{file} is complete"), upload)
            .await?;
        uploaded.map_err(|error| not_uploaded_error(&file, &error))?;
        Ok::<_, CommandError>((node, backup, content, file))
    })?;
    let version = buildable(&backup.kubernetes).map_err(|reason| BackupFailure::NotRestorable {
        file: file.clone(),
        node: node.clone(),
        version: backup.kubernetes.clone(),
        reason,
    })?;
    warn_of_version(session, (&node, &file), version, planned);
    Ok(Saved {
        file,
        bytes: content.size(),
        node,
        backup,
        is_kept: true,
        is_restorable: true,
    })
}

fn not_uploaded_error(file: &Utf8PathBuf, error: &dyn std::error::Error) -> BackupFailure {
    let (file, why) = (file.clone(), chain(error));
    BackupFailure::NotUploaded { file, why }
}

fn write(
    out: Option<Utf8PathBuf>,
    backup: &Backup,
    content: &Spooled,
) -> Result<Utf8PathBuf, CommandError> {
    let file = out.unwrap_or_else(|| backup.path.file_name().unwrap_or("backup.age").into());
    file::copy_whole(&file, content.reader(), 0o600).map_err(CommandError::cannot_write(&file))?;
    Ok(file)
}

fn warn_of_version(
    session: &Session,
    (node, file): (&NodeName, &Utf8PathBuf),
    version: KubernetesVersion,
    planned: KubernetesVersion,
) {
    if version != planned {
        session.events.warn(format!(
            "{node} runs Kubernetes {version}, not {planned}: restoring {file} needs `kubernetes: {version}` in cluster.yaml"
        ));
    }
}

/// The version that a backup is labelled with, if this regent can build it.
pub fn buildable(label: &str) -> Result<KubernetesVersion, Unbuildable> {
    match KubernetesVersion::any(label) {
        Some(version) if version.is_supported() => Ok(version),
        Some(version) => Err(Unbuildable::NoRecipe(version)),
        None => Err(Unbuildable::NoVersion),
    }
}
