//! The files of a decrypted backup. Its etcd snapshot stays on the disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::process::Command;

use camino::Utf8Path;
use regent_model::file;
use regent_model::plan::render::backup::{ABOUT, FILES_OF_KUBEADM, RECORD, SNAPSHOT, SUMS};
use regent_model::sha256::Sha256;

use super::{BackupError, read_error};
use crate::Spooled;

/// The limit for each file other than the snapshot.
const MAX_FILE: u64 = 256 << 20;

/// A decrypted backup whose files have their checksums.
#[derive(Clone, derive_more::Debug)]
#[debug("Archive(…)")]
pub struct Archive {
    files: BTreeMap<&'static str, Vec<u8>>,
    pub(super) snapshot: Spooled,
}

impl Archive {
    /// Decrypts the backup at `path` with the program `age` and the key in the file `identity`.
    ///
    /// # Errors
    /// When it cannot be decrypted, or is damaged.
    pub fn decrypt(
        path: &Utf8Path,
        identity: &Utf8Path,
        age: &Utf8Path,
    ) -> Result<Self, BackupError> {
        let sealed = File::open(path).map_err(read_error(path))?;
        let decrypted = Spooled::written_by(|decrypted| {
            let mut command = Command::new(age);
            command.args(["--decrypt", "--identity", identity.as_str()]);
            let output = command
                .stdin(sealed)
                .stdout(decrypted.try_clone()?)
                .output()?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            let line = stderr.lines().find(|line| line.starts_with("age: error"));
            match output.status.success() {
                true => Ok(()),
                false => Err(io::Error::other(line.unwrap_or(&stderr).trim())),
            }
        });
        let decrypted = decrypted.map_err(|error| BackupError::Sealed {
            path: path.to_owned(),
            said: match error.kind() {
                io::ErrorKind::Other => error.to_string(),
                _ => format!("{error}, with its output in {}", file::spool_directory()),
            },
        })?;
        Self::read(path, &decrypted)
    }

    /// Reads a tar file, and compares its files with their checksums.
    pub(in crate::operations) fn read(path: &Utf8Path, tar: &Spooled) -> Result<Self, BackupError> {
        Self::check(tar).map_err(|error| BackupError::Damaged {
            path: path.to_owned(),
            what: error.to_string(),
        })
    }

    fn check(tar: &Spooled) -> io::Result<Self> {
        let damaged = io::Error::other::<String>;
        let members = members(tar)?;
        let member = |name: &str| {
            members
                .get(name)
                .ok_or_else(|| damaged(format!("{name} is missing")))
        };
        let content = |name: &str| match member(name)? {
            large if large.size() > MAX_FILE => {
                Err(damaged(format!("{name} is larger than 256 MiB")))
            }
            small => small.to_vec(),
        };
        let sums = content(SUMS)?;
        let mut checked = Vec::new();
        for line in std::str::from_utf8(&sums).unwrap_or_default().lines() {
            let invalid = || damaged(format!("invalid line `{line}` in {SUMS}"));
            let (sum, name) = line.split_once("  ").ok_or_else(invalid)?;
            if member(name)?.sha256()?.to_string() != sum {
                return Err(damaged(format!("{name} does not match {SUMS}")));
            }
            checked.push(name);
        }
        let required = [ABOUT, SNAPSHOT, FILES_OF_KUBEADM];
        if let Some(name) = required.iter().find(|name| !checked.contains(name)) {
            return Err(damaged(format!("{SUMS} has no checksum for {name}")));
        }
        let snapshot = member(SNAPSHOT)?.clone();
        if !has_valid_checksum(&snapshot)? {
            return Err(damaged(format!(
                "{SNAPSHOT} does not match etcd's checksum"
            )));
        }
        let kept = [ABOUT, FILES_OF_KUBEADM, RECORD].into_iter();
        let kept = kept.filter(|name| checked.contains(name));
        let files = kept.map(|name| Ok((name, content(name)?)));
        let files = files.collect::<io::Result<_>>()?;
        Ok(Self { files, snapshot })
    }

    pub(super) fn file(&self, name: &str) -> Option<&[u8]> {
        self.files.get(name).map(Vec::as_slice)
    }

    /// The lab's record at the time of the backup, if the backup has it.
    pub fn record(&self) -> Option<&[u8]> {
        self.file(RECORD).filter(|record| !record.is_empty())
    }
}

/// Where each regular file lies in a tar file.
fn members(tar: &Spooled) -> io::Result<BTreeMap<String, Spooled>> {
    let mut archive = tar::Archive::new(tar.reader());
    let mut members = BTreeMap::new();
    for entry in archive.entries()? {
        let entry = entry?;
        if entry.header().entry_type().is_file() {
            let (_, rest) = tar.split_at(entry.raw_file_position());
            let name = entry.path()?.to_string_lossy().into_owned();
            members.insert(name, rest.split_at(entry.size()).0);
        }
    }
    Ok(members)
}

/// False if a snapshot ends with a SHA-256 that is not that of its database: `etcdutl snapshot restore` would refuse
/// it.
pub(in crate::operations) fn has_valid_checksum(snapshot: &Spooled) -> io::Result<bool> {
    // etcd appends 32 bytes to a database whose size is a multiple of 512.
    if snapshot.size() % 512 != 32 {
        return Ok(true);
    }
    let (database, sum) = snapshot.split_at(snapshot.size() - 32);
    Ok(Sha256::as_bytes(&database.sha256()?)[..] == sum.to_vec()?)
}

/// The regular files of a small tar archive, with their paths.
pub(super) fn unpacked(archive: &[u8]) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut archive = tar::Archive::new(archive);
    let mut files = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_file() {
            let path = entry.path()?.to_string_lossy().into_owned();
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            files.push((path, content));
        }
    }
    Ok(files)
}
