//! Snapshots: a lab's directory as it was at one moment, kept under a name. Virtual machines go on from there with the memory that is in it, containers
//! start as after a power cut. Only of labs whose nodes are here and in a libvirt of their own.

use std::fs;
use std::io::{self, ErrorKind};
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use serde::Serialize;

use super::host::Host;
use super::instance::{lock, private_directory, unlock};
use super::record::Record;
use super::{Lab, LabError, LabPaths, down};
use crate::config::KubernetesVersion;
use crate::event::Events;
use crate::file::{self, ReadError};
use crate::infra::host::mounts;
use crate::name::SnapshotName;

/// Copies a directory into a new one. What containerd has from the store, by hard links, is never written to, and is shared again, and so is the
/// machines' memory ([`LabPaths::memory`]), which is only read and removed; everything else becomes another file: the first copy has linked it, so
/// that it has two names.
const COPY: &str = include_str!("../scripts/copy-lab.sh");

/// What is kept of a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Snapshot {
    /// Its name.
    pub name: SnapshotName,
    /// When it was made.
    pub made: Timestamp,
    /// The cluster's version of Kubernetes.
    pub kubernetes: KubernetesVersion,
    /// How many nodes it has.
    pub nodes: usize,
}

/// Where a lab's snapshots are; `down` leaves them. Each is a state directory with one lab.
fn directory(lab: &LabPaths) -> Utf8PathBuf {
    lab.state().join("snapshots").join(lab.cluster().as_str())
}

impl Snapshot {
    /// The directory of a snapshot, whether it exists or not.
    pub fn path(lab: &LabPaths, name: &SnapshotName) -> Utf8PathBuf {
        directory(lab).join(name.as_str())
    }

    /// Every snapshot of a lab, whether that exists or not, the oldest first; and what is wrong with those that are damaged or of a later
    /// regent.
    pub fn all(lab: &LabPaths) -> (Vec<Self>, Vec<LabError>) {
        let names = directory(lab)
            .read_dir_utf8()
            .into_iter()
            .flatten()
            .flatten();
        // What was not finished has no name.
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

    /// The snapshot of a name.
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
        // Somebody may be making a copy, which is to stay.
        let lock = match lock(lab) {
            // Nobody has a lock for which there is no room; then there is.
            Err(LabError::Io { source, .. }) if is_full(&source) => gone().and_then(|()| lock(lab)),
            taken => taken,
        }?;
        gone()?;
        clear(lab)?;
        unlock(lab, lock)
    }

    /// Makes sure that a name is free.
    ///
    /// # Errors
    /// When it is not.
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
        // The copy of a `put_back` that was killed lies elsewhere in it, and would be kept, too.
        file::remove_directory(&partial).map_err(LabError::io("removing", &partial))?;
        copy(lab.root(), LabPaths::new(&partial, lab.cluster()).root())
    }

    /// Makes a snapshot of what was copied: at every moment it is whole, or there is none.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn keep(lab: &Lab, name: &SnapshotName) -> Result<Self, LabError> {
        let paths = lab.paths();
        let (partial, path) = (partial(paths), Self::path(paths, name));
        let mut record = lab.record();
        // Of a lab that is down. What was under way stays on record, and with it the way back.
        record.connection.holder = None;
        record.faults.clear();
        record.write(&LabPaths::new(&partial, paths.cluster()))?;
        sync(&partial)?;
        fs::rename(&partial, &path).map_err(LabError::io("creating", &path))?;
        Self::read(paths, name.clone())
    }

    /// Has the lab's directory be as it was, in the place of the one that may be there, whose lab is taken down.
    ///
    /// # Errors
    /// When there is no such snapshot, the store has lost its nodes' image, or the lab cannot be taken down, or has its nodes elsewhere.
    pub fn put_back(lab: &LabPaths, name: &SnapshotName, events: &Events) -> Result<(), LabError> {
        Self::read(lab, name.clone())?;
        let kept = LabPaths::new(&Self::path(lab, name), lab.cluster());
        let image = Record::read(&kept)?.and_then(|record| record.image);
        if image.is_some_and(|image| !image.is_there()) {
            return Err(LabError::SnapshotImage(name.clone()));
        }
        let partial = partial(lab);
        // Before the copy: there is one place for all of them.
        let lock = lock(lab)?;
        let back = refuse_elsewhere(lab)
            .and_then(|()| refuse_mounted(lab))
            .and_then(|()| copy(kept.root(), &partial))
            .and_then(|()| sync(&partial))
            .and_then(|()| down::down(lab, &lock, &Host::new(), &[], events))
            .and_then(|()| {
                fs::rename(&partial, lab.root()).map_err(LabError::io("creating", lab.root()))
            });
        back.inspect_err(|_| {
            let _ = file::remove_directory(&partial);
            let _ = unlock(lab, lock);
        })
    }
}

/// Refuses to take down a lab whose nodes are not in a libvirt of its own. A snapshot is of another kind of lab: the file has named servers since.
fn refuse_elsewhere(lab: &LabPaths) -> Result<(), LabError> {
    // What it cannot find out `down` says.
    let known = down::known(lab, &Host::new(), &Events::none())?;
    match known.and_then(|(_, connection)| connection.uri) {
        Some(uri) => Err(LabError::SnapshotElsewhere(uri)),
        None => Ok(()),
    }
}

/// Refuses where a disk is mounted at the lab's directory: it stays there, and nothing can be put in its place.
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

/// Whether there was no room on the disk, or no more for this user.
fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}

/// Where copies are made, by whoever has the lab's lock. A snapshot cannot have that name.
fn partial(lab: &LabPaths) -> Utf8PathBuf {
    directory(lab).join(".partial")
}

/// Removes what copies that were killed have left, and directories without a snapshot.
pub(super) fn clear(lab: &LabPaths) -> Result<(), LabError> {
    let partial = partial(lab);
    file::remove_directory(&partial).map_err(LabError::io("removing", &partial))?;
    // Refused, as it should be, where there are others.
    for directory in partial.ancestors().skip(1).take(2) {
        let _ = fs::remove_dir(directory);
    }
    Ok(())
}

/// What has its name then is whole, even where the machine loses its power.
fn sync(path: &Utf8Path) -> Result<(), LabError> {
    run("sync", &["--file-system", path.as_str()], path)
}

fn copy(from: &Utf8Path, to: &Utf8Path) -> Result<(), LabError> {
    private_directory(to.parent().unwrap_or(to))?;
    // What is there of one that did not fit would leave no room for the nodes either.
    run("sh", &["-c", COPY, "copy", from.as_str(), to.as_str()], to)
        .inspect_err(|_| drop(file::remove_directory(to)))
}

fn run(program: &str, arguments: &[&str], path: &Utf8Path) -> Result<(), LabError> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(LabError::io("copying to", path))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let said = said.lines().last().unwrap_or_default().to_owned();
    Err(LabError::io("copying to", path)(io::Error::other(said)))
}

#[cfg(test)]
mod tests;
