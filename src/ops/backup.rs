//! `regent backup`: has a control-plane node make a backup, and copies it to this host.

use camino::Utf8PathBuf;

use super::{CommandError, LockMode, Session};
use crate::config::KubernetesVersion;
use crate::file;
use crate::name::NodeName;
use crate::reconcile::{self, Backup};
use crate::store::image::HostPart;

const INTERRUPTED: &str = "the unfinished backup is not usable; run `regent backup` again";

/// A backup that was written to this host.
#[derive(Debug)]
pub(crate) struct Saved {
    pub(crate) file: Utf8PathBuf,
    pub(crate) bytes: u64,
    /// The node that made the backup and keeps a copy.
    pub(crate) node: NodeName,
    pub(crate) backup: Backup,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupFailure {
    #[error("cannot encrypt a backup: the cluster has no `backup.recipient`")]
    NoRecipient,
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
pub(crate) enum Unbuildable {
    NoRecipe(KubernetesVersion),
    NoVersion,
}

/// Makes a backup and writes it to `out`, by default under its own name in the current directory.
pub(crate) fn run(session: &Session, out: Option<Utf8PathBuf>) -> Result<Saved, CommandError> {
    let mut opened = session.open(LockMode::Change)?;
    if opened.plan.backup.is_none() {
        return Err(BackupFailure::NoRecipient.into());
    }
    session.ensure_parts(&mut opened, &[HostPart::Backup])?;
    let planned = opened.plan.kubernetes;
    let (node, backup, content) = session.on_opened(opened, async |site| {
        let made = session.or_interrupt(INTERRUPTED, reconcile::back_up(&site));
        Ok::<_, CommandError>(made.await??)
    })?;
    let file = out.unwrap_or_else(|| backup.path.file_name().unwrap_or("backup.age").into());
    file::write_whole(&file, &content, 0o600).map_err(CommandError::cannot_write(&file))?;
    let version = buildable(&backup.kubernetes).map_err(|reason| BackupFailure::NotRestorable {
        file: file.clone(),
        node: node.clone(),
        version: backup.kubernetes.clone(),
        reason,
    })?;
    if version != planned {
        session.events.warn(format!(
            "{node} runs Kubernetes {version}, not {planned}: restoring {file} needs `kubernetes: {version}` in cluster.yaml"
        ));
    }
    Ok(Saved {
        file,
        bytes: content.len() as u64,
        node,
        backup,
    })
}

/// The version that a backup is labelled with, if this regent can build it.
pub(crate) fn buildable(label: &str) -> Result<KubernetesVersion, Unbuildable> {
    match KubernetesVersion::any(label) {
        Some(version) if version.is_supported() => Ok(version),
        Some(version) => Err(Unbuildable::NoRecipe(version)),
        None => Err(Unbuildable::NoVersion),
    }
}
