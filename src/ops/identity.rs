//! Whether `cluster.yaml` describes the existing cluster of its name, or only shares that name (ADR 62).

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::time::SystemTime;

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::lab::{LabPaths, Record};
use regent_model::config::MachineAddress;
use regent_model::file;
use regent_model::name::{ClusterName, LabId};
use regent_model::sha256::Sha256;
use serde::{Deserialize, Serialize};

use super::cluster_file::{self, ANY_DRIVER};
use super::{CommandError, Session};

/// The file has the name of a cluster that it does not describe.
#[derive(Debug, thiserror::Error)]
#[error("{file} does not describe the existing cluster `{cluster}`: {mismatch}")]
pub struct OtherCluster {
    file: Utf8PathBuf,
    pub cluster: ClusterName,
    pub mismatch: Mismatch,
    /// The file that was last applied to that cluster.
    pub its_file: Option<Utf8PathBuf>,
    /// The `id` with which a file would describe that cluster.
    pub its_id: Option<LabId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error("that was created from another file")]
    AnotherFile,
    #[error("they have no server in common")]
    NoCommonServer,
    #[error("it reaches the same addresses through other SSH hosts")]
    OtherRoute,
}

/// What a lab remembers of the files that were applied to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct AppliedFiles {
    /// The `id` of the last one.
    id: Option<LabId>,
    /// The hash of its text.
    sha256: String,
    /// Where they were, the last one last.
    places: Vec<Place>,
}

/// Where a file is.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Place {
    path: Utf8PathBuf,
    /// The inode of its directory and that inode's birth time, which stay the same when the directory is moved.
    directory: (u64, Option<SystemTime>),
}

impl Place {
    /// `None` for a pipe.
    fn of(path: &Utf8Path) -> Option<Self> {
        let path = path.canonicalize_utf8().ok().filter(|it| it.is_file())?;
        let directory = fs::metadata(path.parent()?).ok()?;
        let directory = (directory.ino(), directory.created().ok());
        Some(Self { path, directory })
    }

    fn is_beside(&self, other: &Self) -> bool {
        self.directory == other.directory || self.path.parent() == other.path.parent()
    }

    fn is_same(&self, other: &Self) -> bool {
        self.is_beside(other) && self.path.file_name() == other.path.file_name()
    }
}

/// The file of this command.
struct GivenFile {
    id: Option<LabId>,
    sha256: String,
    place: Option<Place>,
    /// Empty for a lab, and `None` if the file is invalid.
    servers: Option<Vec<MachineAddress>>,
}

/// The existing cluster of the same name.
struct Existing {
    /// `None` if the record is damaged.
    lab_id: Option<LabId>,
    servers: Option<Vec<MachineAddress>>,
    /// `None` if no `up` has noted its file.
    applied: Option<AppliedFiles>,
    /// The hashes of the texts that the applied files had, and have now.
    texts: Vec<String>,
}

impl Existing {
    /// `None` if there is nothing yet that a file could harm.
    fn read(paths: &LabPaths) -> Result<Option<Self>, CommandError> {
        let applied = AppliedFiles::read(paths)?;
        let record = Record::read(paths).ok().flatten();
        let has_nodes = |record: &Record| record.plan.is_some() || record.image.is_some();
        if applied.is_none() && !record.as_ref().is_some_and(has_nodes) {
            return Ok(None);
        }
        let places = applied.iter().flat_map(|applied| &applied.places);
        let files = places.filter(|place| place.path.is_file());
        let mut texts: Vec<_> = files.filter_map(|it| hash(&it.path).ok()).collect();
        texts.extend(applied.iter().map(|applied| applied.sha256.clone()));
        let servers =
            |record: &Record| record.nodes().filter_map(|it| it.machine.clone()).collect();
        Ok(Some(Self {
            servers: record.as_ref().map(servers),
            lab_id: record.map(|record| record.id),
            applied,
            texts,
        }))
    }

    /// The `id` of the last applied file.
    fn file_id(&self) -> Option<&LabId> {
        self.applied.as_ref()?.id.as_ref()
    }

    /// Whether the file's place stands in this relation to that of an applied file.
    fn has_place(&self, file: &GivenFile, is_related: fn(&Place, &Place) -> bool) -> bool {
        let mut places = self.applied.iter().flat_map(|applied| &applied.places);
        let place = file.place.as_ref();
        place.is_some_and(|place| places.any(|known| is_related(known, place)))
    }

    /// Why the file does not describe this cluster. The first rule that applies decides.
    fn mismatch(&self, file: &GivenFile) -> Option<Mismatch> {
        let id = file.id.as_ref();
        let has_its_id = id.is_some() && [self.file_id(), self.lab_id.as_ref()].contains(&id);
        if id.is_some() && self.file_id().is_some() && !has_its_id {
            return Some(Mismatch::AnotherFile);
        }
        if self.has_place(file, Place::is_same) {
            return None;
        }
        if let (Some(known), Some(listed)) = (&self.servers, &file.servers)
            && !(known.is_empty() && listed.is_empty())
        {
            return compare_servers(known, listed, has_its_id || self.applied.is_none());
        }
        let is_described = match id.or(self.file_id()) {
            Some(_) => has_its_id,
            None if self.applied.is_none() => true,
            None => self.has_place(file, Place::is_beside) || self.texts.contains(&file.sha256),
        };
        (!is_described).then_some(Mismatch::AnotherFile)
    }
}

/// Two sites may use the same private addresses, so a server in common must also be reached in the same way, unless
/// `any_route` will do.
fn compare_servers(
    known: &[MachineAddress],
    listed: &[MachineAddress],
    any_route: bool,
) -> Option<Mismatch> {
    let common = known.iter().filter_map(|known| {
        let listed = listed.iter().find(|it| it.address == known.address)?;
        Some((&known.login, &listed.login))
    });
    let mut common = common.peekable();
    if common.peek().is_none() {
        return Some(Mismatch::NoCommonServer);
    }
    let same_route = common.any(|(old, new)| old.host == new.host && old.ssh.jump == new.ssh.jump);
    (!any_route && !same_route).then_some(Mismatch::OtherRoute)
}

impl AppliedFiles {
    fn read(paths: &LabPaths) -> Result<Option<Self>, CommandError> {
        // Without root, another user's lab looks absent here, and the command reports why it cannot use it.
        match paths.applied_files().exists() {
            true => Ok(file::read_json(&paths.applied_files())?),
            false => Ok(None),
        }
    }
}

fn hash(path: &Utf8Path) -> Result<String, CommandError> {
    Ok(Sha256::of(&cluster_file::bytes(path)?).to_string())
}

/// The files that were applied to a lab, as far as they can be told.
pub(super) fn applied_paths(paths: &LabPaths) -> impl Iterator<Item = Utf8PathBuf> {
    let applied = AppliedFiles::read(paths).ok().flatten();
    let places = applied.into_iter().flat_map(|applied| applied.places);
    places.map(|place| place.path)
}

/// The hash of the file that this machine applied to a lab last.
pub(super) fn last_applied_hash(paths: &LabPaths) -> Option<String> {
    Some(AppliedFiles::read(paths).ok()??.sha256)
}

impl Session<'_> {
    /// Fails if a cluster of the file's `name` exists, or its twin in a command on the twin, and is not the file's.
    pub(super) fn require_own_cluster(&self, name: &ClusterName) -> Result<(), CommandError> {
        self.require_described(&self.paths_of_original(name))?;
        match self.twin {
            true => self.require_described(&self.paths(&name.twin())),
            false => Ok(()),
        }
    }

    /// Fails if there is a lab at `paths` that the file does not describe.
    pub(super) fn require_described(&self, paths: &LabPaths) -> Result<(), CommandError> {
        let Some(existing) = Existing::read(paths)? else {
            return Ok(());
        };
        let head = self.head()?;
        let parsed = self.parse_alone(|_| Ok(ANY_DRIVER));
        let servers = match parsed {
            // A twin is a lab, whatever its file lists.
            _ if head.name != *paths.cluster() => Some(Vec::new()),
            Ok(file) => Some(Vec::from_iter(
                file.plan.nodes.into_iter().filter_map(|it| it.machine),
            )),
            Err(_) => None,
        };
        let given = GivenFile {
            id: head.id,
            sha256: hash(&self.file)?,
            place: Place::of(&self.file),
            servers,
        };
        let Some(mismatch) = existing.mismatch(&given) else {
            return Ok(());
        };
        Err(CommandError::OtherCluster(Box::new(OtherCluster {
            file: self.file.clone(),
            cluster: paths.cluster().clone(),
            mismatch,
            its_file: applied_paths(paths).last(),
            its_id: existing.file_id().or(existing.lab_id.as_ref()).cloned(),
        })))
    }

    /// Notes in the lab at `paths`, if that exists, that the file describes it.
    pub(super) fn note_applied_file(&self, paths: &LabPaths) -> Result<(), CommandError> {
        if !paths.root().exists() {
            return Ok(());
        }
        let earlier = AppliedFiles::read(paths).ok().flatten();
        let mut places = earlier.map_or_else(Vec::new, |earlier| earlier.places);
        if let Some(place) = Place::of(&self.file) {
            places.retain(|known| known.path.is_file() && !known.is_same(&place));
            places.push(place);
        }
        let applied = AppliedFiles {
            id: self.head()?.id,
            sha256: hash(&self.file)?,
            places,
        };
        let path = paths.applied_files();
        file::write_json(&path, &applied).map_err(CommandError::cannot_write(&path))
    }
}

#[cfg(test)]
mod tests;
