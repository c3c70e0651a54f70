//! Snapshots: named copies of a private lab's directory. After a restore, virtual machines resume from their saved
//! memory, and containers start as after a power cut.

use std::fs;
use std::io::{self, ErrorKind};
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use regent_model::config::KubernetesVersion;
use regent_model::event::Events;
use regent_model::file::{self, ReadError};
use regent_model::name::SnapshotName;
use serde::Serialize;

use super::host::Host;
use super::instance::{lock, private_directory, unlock};
use super::record::Record;
use super::{Lab, LabError, LabPaths, down};
use crate::host::mounts;

/// Copies a lab directory. The store's files and the saved memory ([`LabPaths::memory`]) stay hard links.
const COPY: &str = include_str!("../scripts/copy-lab.sh");

/// A summary of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    /// Its name.
    pub name: SnapshotName,
    /// The creation time.
    pub made: Timestamp,
    /// The cluster's version of Kubernetes.
    pub kubernetes: KubernetesVersion,
    /// How many nodes it has.
    pub nodes: usize,
}

/// The directory of a lab's snapshots, which `down` keeps. Each snapshot is a state directory with one lab.
fn directory(lab: &LabPaths) -> Utf8PathBuf {
    lab.state().join("snapshots").join(lab.cluster().as_str())
}

impl Snapshot {
    /// The directory of a snapshot, whether it exists or not.
    pub fn path(lab: &LabPaths, name: &SnapshotName) -> Utf8PathBuf {
        directory(lab).join(name.as_str())
    }

    /// Returns a lab's snapshots, oldest first, and the errors of those that are damaged or from a later regent. The
    /// lab need not exist.
    pub fn all(lab: &LabPaths) -> (Vec<Self>, Vec<LabError>) {
        let names = directory(lab)
            .read_dir_utf8()
            .into_iter()
            .flatten()
            .flatten();
        // An unfinished copy has no valid name.
        let names = names.filter(|entry| entry.path().is_dir());
        let names = names.filter_map(|entry| entry.file_name().parse().ok());
        let (mut all, mut damaged) = (Vec::new(), Vec::new());
        for name in names {
            match Self::read(lab, name) {
                Ok(snapshot) => all.push(snapshot),
                Err(error) => damaged.push(error),
            }
        }
        all.sort_by_key(|snapshot: &Self| snapshot.made);
        (all, damaged)
    }

    /// Reads a snapshot by name.
    ///
    /// # Errors
    /// When there is none, or it is damaged or of a later regent.
    pub fn read(lab: &LabPaths, name: SnapshotName) -> Result<Self, LabError> {
        let paths = LabPaths::new(&Self::path(lab, &name), lab.cluster());
        let damaged = |source| match source {
            LabError::File(ReadError::Later { .. }) => source,
            _ => LabError::Snapshot {
                name: name.clone(),
                source: Box::new(source),
            },
        };
        let record = Record::read(&paths).map_err(damaged)?;
        let Some(plan) = record.and_then(|record| record.plan) else {
            let present = Self::path(lab, &name);
            if !present.exists() {
                return Err(LabError::NoSnapshot(name));
            }
            let missing = paths.record();
            return Err(damaged(LabError::Incomplete { missing, present }));
        };
        let path = paths.record();
        let written = fs::metadata(&path).and_then(|metadata| metadata.modified());
        let written = written.map_err(LabError::io("reading", &path))?;
        Ok(Self {
            name,
            made: Timestamp::try_from(written).unwrap_or(Timestamp::MIN),
            kubernetes: plan.kubernetes,
            nodes: plan.nodes.len(),
        })
    }

    /// Removes a snapshot.
    ///
    /// # Errors
    /// When there is none, or it cannot be removed.
    pub fn remove(lab: &LabPaths, name: &SnapshotName) -> Result<(), LabError> {
        let path = Self::path(lab, name);
        if !path.exists() {
            return Err(LabError::NoSnapshot(name.clone()));
        }
        let gone = || file::remove_directory(&path).map_err(LabError::io("removing", &path));
        // Lock first: another process may be making a copy.
        let lock = match lock(lab) {
            // On a full disk, remove the snapshot first to make room for the lock. No process can hold a lock that does
            // not exist.
            Err(LabError::Io { source, .. }) if is_full(&source) => gone().and_then(|()| lock(lab)),
            taken => taken,
        }?;
        gone()?;
        clear(lab)?;
        unlock(lab, lock)
    }

    /// Checks that a name is unused.
    ///
    /// # Errors
    /// When a snapshot has that name.
    pub fn is_new(lab: &LabPaths, name: &SnapshotName) -> Result<(), LabError> {
        match Self::path(lab, name).exists() {
            true => Err(LabError::SnapshotTaken(name.clone())),
            false => Ok(()),
        }
    }

    /// Copies the files of a lab while its nodes are paused. [`keep`](Self::keep) makes a snapshot of the copy.
    ///
    /// # Errors
    /// When something cannot be copied.
    pub fn copy(lab: &LabPaths) -> Result<(), LabError> {
        let partial = partial(lab);
        // An interrupted `put_back` may have left files that would end up in the snapshot.
        file::remove_directory(&partial).map_err(LabError::io("removing", &partial))?;
        copy(lab.root(), LabPaths::new(&partial, lab.cluster()).root())
    }

    /// Atomically turns the copy into a snapshot.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn keep(lab: &Lab, name: &SnapshotName) -> Result<Self, LabError> {
        let paths = lab.paths();
        let (partial, path) = (partial(paths), Self::path(paths, name));
        let mut record = lab.record();
        // Record the lab as stopped. An unfinished operation stays, so that it can be rolled back.
        record.connection.holder = None;
        record.faults.clear();
        record.write(&LabPaths::new(&partial, paths.cluster()))?;
        sync(&partial)?;
        fs::rename(&partial, &path).map_err(LabError::io("creating", &path))?;
        Self::read(paths, name.clone())
    }

    /// Restores the lab's directory from a snapshot, after taking down the current lab.
    ///
    /// # Errors
    /// When there is no such snapshot, the store has lost its nodes' image, or the lab cannot be taken down, or has its nodes elsewhere.
    pub fn restore_directory(
        lab: &LabPaths,
        name: &SnapshotName,
        events: &Events,
    ) -> Result<(), LabError> {
        Self::read(lab, name.clone())?;
        let kept = LabPaths::new(&Self::path(lab, name), lab.cluster());
        let image = Record::read(&kept)?.and_then(|record| record.image);
        if image.is_some_and(|image| !image.is_in_store()) {
            return Err(LabError::SnapshotImage(name.clone()));
        }
        let partial = restoring(lab);
        // Lock before copying: all copies use the same directory.
        let lock = lock(lab)?;
        let back = refuse_elsewhere(lab)
            .and_then(|()| refuse_mounted(lab))
            .and_then(|()| copy(kept.root(), &partial))
            .and_then(|()| super::access::carry_over(lab, &partial))
            .and_then(|()| sync(&partial))
            .and_then(|()| down::down(lab, &lock, &Host::of(&lab.state()), &[], events))
            .and_then(|()| {
                fs::rename(&partial, lab.root()).map_err(LabError::io("creating", lab.root()))
            });
        back.inspect_err(|_| {
            let _ = file::remove_directory(&partial);
            let _ = unlock(lab, lock);
        })
    }
}

/// Refuses to take down a lab whose nodes run elsewhere, as when `cluster.yaml` has named servers since the snapshot.
fn refuse_elsewhere(lab: &LabPaths) -> Result<(), LabError> {
    // `down` prints the warnings.
    let known = down::known(lab, &Host::of(&lab.state()), &Events::none())?;
    match known.and_then(|(_, connection)| connection.uri) {
        Some(uri) => Err(LabError::SnapshotElsewhere(uri)),
        None => Ok(()),
    }
}

/// Refuses if a disk is mounted at the lab's directory, which then cannot be replaced.
fn refuse_mounted(lab: &LabPaths) -> Result<(), LabError> {
    let root = lab.root();
    let mounts = mounts::all().map_err(LabError::io("replacing", root))?;
    match mounts.iter().any(|mount| mount.point == root) {
        true => Err(LabError::io("replacing", root)(io::Error::other(
            "a disk is mounted there: run `regent down`, unmount the disk, and restore again",
        ))),
        false => Ok(()),
    }
}

/// Whether the disk or the user's quota is full.
fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

/// The directory for a copy in progress, guarded by the lab's lock. Its name is not a valid snapshot name.
fn partial(lab: &LabPaths) -> Utf8PathBuf {
    directory(lab).join(".partial")
}

/// The same for a copy that is to become the lab, whose file system may be another. Its name is not a valid cluster name.
fn restoring(lab: &LabPaths) -> Utf8PathBuf {
    lab.root()
        .with_file_name(format!(".restoring-{}", lab.cluster()))
}

/// Removes interrupted copies, and snapshot directories that are empty.
pub(super) fn clear(lab: &LabPaths) -> Result<(), LabError> {
    let partial = partial(lab);
    for copy in [&partial, &restoring(lab)] {
        file::remove_directory(copy).map_err(LabError::io("removing", copy))?;
    }
    // Fails, as intended, if other snapshots exist.
    for directory in partial.ancestors().skip(1).take(2) {
        let _ = fs::remove_dir(directory);
    }
    Ok(())
}

/// Syncs the copy, so that a named snapshot is complete even after a power cut.
pub(super) fn sync(path: &Utf8Path) -> Result<(), LabError> {
    run("sync", &["--file-system", path.as_str()], path)
}

fn copy(from: &Utf8Path, to: &Utf8Path) -> Result<(), LabError> {
    private_directory(to.parent().unwrap_or(to))?;
    // Remove a failed copy, which may have filled the disk that the nodes need.
    run("sh", &["-c", COPY, "copy", from.as_str(), to.as_str()], to)
        .inspect_err(|_| drop(file::remove_directory(to)))
}

fn run(program: &str, arguments: &[&str], path: &Utf8Path) -> Result<(), LabError> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(LabError::io("copying to", path))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stderr = stderr.lines().last().unwrap_or_default().to_owned();
    Err(LabError::io("copying to", path)(io::Error::other(stderr)))
}

#[cfg(test)]
mod tests;
