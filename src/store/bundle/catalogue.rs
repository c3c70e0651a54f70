//! The table of contents of a bundle, and the checks that make it safe to unpack.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::MAX_BYTES;
use crate::StorePath;
use crate::tree::{self, Content, Entry, Kind};

/// Describes everything in a bundle.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Catalogue {
    /// The version of regent that wrote it.
    pub(super) regent: String,
    /// The text of the lock file that the paths were derived from.
    pub(super) lock: Option<String>,
    /// The store paths, sorted.
    pub(super) paths: Vec<Packed>,
    /// The files of the image cache.
    pub(super) blobs: Vec<Content>,
}

/// One store path.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Packed {
    pub(super) path: StorePath,
    /// The paths that it was built from. They need not be in the bundle.
    pub(super) inputs: Vec<StorePath>,
    /// Its entries, parents first.
    pub(super) entries: Vec<Entry>,
    /// A number for each entry. Equal files with the same number are hard links, also between paths.
    pub(super) inodes: Vec<usize>,
    /// The disk space of its files, without holes and without those that an earlier path has. Only an estimate.
    pub(super) allocated: u64,
}

impl Catalogue {
    /// Returns each content once, in the order of the stream. Ordering by size puts an image archive shortly after the
    /// binary in it, where zstd finds the repetition.
    pub(super) fn contents(&self) -> BTreeSet<Content> {
        let entries = self.paths.iter().flat_map(|packed| &packed.entries);
        let files = entries.filter_map(Entry::content);
        files.chain(self.blobs.iter().copied()).collect()
    }

    /// Checks the limits, and that unpacking writes only below each path. The error is a predicate about the bundle.
    pub(super) fn check(&self) -> Result<(), String> {
        if !self.paths.is_sorted_by(|a, b| a.path < b.path) {
            return Err("lists a store path twice or out of order".to_owned());
        }
        for packed in &self.paths {
            let path = &packed.path;
            packed
                .check()
                .map_err(|why| format!("is unsafe: in {path}, {why}"))?;
        }
        let trees = self.paths.iter().map(|packed| tree::bytes(&packed.entries));
        let sizes = trees.chain(self.blobs.iter().map(|blob| blob.size));
        match sizes.fold(0, u64::saturating_add) {
            ..=MAX_BYTES => Ok(()),
            bytes => Err(format!(
                "claims {} GiB of files; the limit is {} GiB",
                bytes >> 30,
                MAX_BYTES >> 30
            )),
        }
    }
}

impl Packed {
    /// Symlinks below the top may point anywhere, as in any root file system. Unpacking never follows one, because each
    /// entry's parent is a directory that the same tree has created.
    fn check(&self) -> Result<(), String> {
        let Some((top, below)) = self.entries.split_first() else {
            return Err("there is no entry".to_owned());
        };
        if !top.path.as_os_str().is_empty() || !matches!(top.kind, Kind::Directory | Kind::File(_))
        {
            return Err("the top is not a file or a directory".to_owned());
        }
        if self.inodes.len() != self.entries.len() {
            return Err("the hard links do not match the entries".to_owned());
        }
        let is_directory = |entry: &&Entry| entry.kind == Kind::Directory;
        let directories = self.entries.iter().filter(is_directory);
        let directories: BTreeSet<&Path> = directories.map(|entry| &*entry.path).collect();
        for (entry, previous) in below.iter().zip(&self.entries) {
            let (path, parent) = (&entry.path, entry.path.parent());
            let mut names = path.as_os_str().as_bytes().split(|byte| *byte == b'/');
            let wrong = if names.any(|name| matches!(name, b"" | b"." | b"..") || name.contains(&0))
            {
                "leads out of the store path"
            } else if !parent.is_some_and(|parent| directories.contains(parent)) {
                "is below a link or a file, not in a directory"
            } else if previous.path >= *path {
                "is listed twice or out of order"
            } else {
                continue;
            };
            return Err(format!("`{}` {wrong}", path.display()));
        }
        Ok(())
    }
}
