//! Garbage collection of store paths.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::Events;
use serde::{Deserialize, Serialize};

use super::error::{FileError, StoreError};
use super::layout::{names, remove};
use super::registry::write_atomically;
use super::{Sha256, Store, StorePath};

/// The result of a garbage collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Collected {
    /// The removed paths.
    pub removed: Vec<StorePath>,
    /// The bytes in their files. Files that another path shares as hard links stay on the disk.
    pub bytes: u64,
}

/// A garbage collection root: paths that are kept as long as a directory exists.
#[derive(Debug, Serialize, Deserialize)]
struct Root {
    directory: Utf8PathBuf,
    paths: Vec<StorePath>,
}

/// Returns those of `paths` that a process has mounted. Running nodes mount their image, even if their lab's directory
/// was moved or deleted. A mount keeps the directory that the store had when it was made, so only the name counts.
pub(super) fn mounted(
    paths: impl IntoIterator<Item = StorePath>,
) -> impl Iterator<Item = StorePath> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mounts: BTreeSet<String> = processes
        .filter_map(|process| fs::read_to_string(process.path().join("mountinfo")).ok())
        .collect();
    let is_mounted = move |path: &StorePath| mounts.iter().any(|all| all.contains(path.as_str()));
    paths.into_iter().filter(is_mounted)
}

/// Returns the paths of the store at `root` in which a process has a file open, such as a virtual machine's disk.
fn open(root: &Utf8Path) -> BTreeSet<StorePath> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let descriptors = processes.filter_map(|process| fs::read_dir(process.path().join("fd")).ok());
    let descriptors = descriptors.flatten().flatten();
    descriptors
        .filter_map(|descriptor| path_of(root, &descriptor.path()))
        .collect()
}

/// Returns the path that holds a descriptor's file. Every store gives a path the same name, and a process may see this
/// store in another directory, so the file's identity decides.
fn path_of(root: &Utf8Path, descriptor: &Path) -> Option<StorePath> {
    let identity = |file: &Path| fs::metadata(file).ok().map(|it| (it.dev(), it.ino()));
    let file = fs::read_link(descriptor).ok()?;
    file.ancestors().find_map(|output| {
        let path: StorePath = output.file_name()?.to_str()?.parse().ok()?;
        let own = root
            .as_std_path()
            .join(file.strip_prefix(output.parent()?).ok()?);
        (identity(&own)? == identity(descriptor)?).then_some(path)
    })
}

impl Store {
    /// Protects `paths` from collection as long as `directory` exists. Replaces the directory's earlier root.
    ///
    /// # Errors
    /// When the root cannot be written.
    pub fn retain(&self, directory: &Utf8Path, paths: &[StorePath]) -> Result<(), StoreError> {
        let root = Root {
            directory: directory.to_owned(),
            paths: paths.to_vec(),
        };
        let file = self.directory(".roots").join(format!(
            "{}.json",
            Sha256::of(directory.as_str().as_bytes())
        ));
        let text = serde_json::to_vec_pretty(&root)
            .map_err(std::io::Error::from)
            .map_err(super::error::at(&file))?;
        Ok(write_atomically(&file, &text)?)
    }

    /// Removes every path that is not in `keep`, retained or in use. Also removes the builders' caches and the
    /// leftovers of killed builds.
    ///
    /// # Errors
    /// When something cannot be removed.
    pub fn collect(&self, keep: &[StorePath], events: &Events) -> Result<Collected, StoreError> {
        let _exclusive = self.hold(true, events)?;
        // Remove the caches first, because the disk may be full.
        for name in names(&self.directory(".cache"))? {
            remove(&self.directory(".cache").join(name))?;
        }
        self.sweep()?;
        let mut kept: BTreeSet<StorePath> = keep.iter().cloned().collect();
        let mut used = open(self.root());
        used.extend(mounted(self.present()?));
        kept.extend(self.retained(&used)?);
        kept.extend(used);
        let sizes = self.list()?;
        let mut collected = Collected {
            removed: Vec::new(),
            bytes: 0,
        };
        for path in self.present()?.difference(&kept) {
            self.discard(path)?;
            for log in ["log", "check.log"] {
                remove(&self.directory(".logs").join(format!("{path}.{log}")))?;
            }
            let size = sizes.iter().find(|registration| registration.path == *path);
            collected.bytes += size.map_or(0, |registration| registration.bytes);
            collected.removed.push(path.clone());
        }
        Ok(collected)
    }

    /// Returns every path that exists or is registered.
    fn present(&self) -> Result<BTreeSet<StorePath>, FileError> {
        let outputs = names(self.root())?;
        let registered = names(&self.directory(".registry"))?;
        let registered = registered
            .iter()
            .filter_map(|name| name.strip_suffix(".json"));
        Ok(outputs
            .iter()
            .map(String::as_str)
            .chain(registered)
            .filter_map(|name| name.parse().ok())
            .collect())
    }

    /// Returns the paths of roots whose directory exists, and deletes the other roots. A root with a path in `used` is
    /// kept too: it belongs to a running lab that was moved.
    fn retained(&self, used: &BTreeSet<StorePath>) -> Result<Vec<StorePath>, StoreError> {
        let mut paths = Vec::new();
        let names = names(&self.directory(".roots"))?.into_iter();
        // Any other file is a partial write by a killed process.
        for name in names.filter(|name| name.ends_with(".json")) {
            let file = self.directory(".roots").join(name);
            let is_used = |root: &Root| root.paths.iter().any(|path| used.contains(path));
            match regent_model::file::read_json::<Root>(&file)? {
                Some(root) if root.directory.exists() || is_used(&root) => paths.extend(root.paths),
                // The lab is gone, or another collection removed the root first.
                Some(_) => remove(&file)?,
                None => {}
            }
        }
        Ok(paths)
    }
}
