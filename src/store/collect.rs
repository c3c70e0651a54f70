//! Removing what nothing needs.

use std::collections::BTreeSet;

use camino::{Utf8Path, Utf8PathBuf};
use serde::{Deserialize, Serialize};

use super::error::{FileError, StoreError};
use super::layout::{names, remove};
use super::registry::write_atomically;
use super::{Sha256, Store, StorePath};
use crate::event::Events;

/// What a collection removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Collected {
    /// The paths that went.
    pub removed: Vec<StorePath>,
    /// The bytes in their files. Files that another path shares as hard links stay on the disk.
    pub bytes: u64,
}

/// Paths that a directory needs, for as long as it exists.
#[derive(Debug, Serialize, Deserialize)]
struct Root {
    directory: Utf8PathBuf,
    paths: Vec<StorePath>,
}

/// Those of `paths` that some process has mounted, as running nodes have what they boot: the directory for which they
/// were retained may have been moved, or removed by hand.
pub(super) fn mounted(
    paths: impl IntoIterator<Item = StorePath>,
) -> impl Iterator<Item = StorePath> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let mounts: BTreeSet<String> = processes
        .filter_map(|process| std::fs::read_to_string(process.path().join("mountinfo")).ok())
        .collect();
    let is_mounted = move |path: &StorePath| mounts.iter().any(|all| all.contains(path.as_str()));
    paths.into_iter().filter(is_mounted)
}

/// The paths of which some process has a file open, as virtual machines have their disk.
fn open() -> BTreeSet<StorePath> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let files = processes.filter_map(|process| std::fs::read_dir(process.path().join("fd")).ok());
    let files = files.flatten().flatten();
    let files = files.filter_map(|file| std::fs::read_link(file.path()).ok());
    // The lock of a path has its name.
    let files = files.filter(|file| !file.iter().any(|name| name == ".locks"));
    let paths = files.flat_map(|file| {
        let names = file.iter().filter_map(|name| name.to_str()?.parse().ok());
        names.collect::<Vec<StorePath>>()
    });
    paths.collect()
}

impl Store {
    /// Keeps `paths` from being collected for as long as `directory` exists. Replaces what was kept for it before.
    ///
    /// # Errors
    /// When it cannot be written down.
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

    /// Removes every path that is neither in `keep` nor retained for a directory nor in use, the caches of the builders,
    /// and what killed builds left.
    ///
    /// # Errors
    /// When something cannot be removed.
    pub fn collect(&self, keep: &[StorePath], events: &Events) -> Result<Collected, StoreError> {
        let _exclusive = self.hold(true, events)?;
        // First: the disk may be full.
        for name in names(&self.directory(".cache"))? {
            remove(&self.directory(".cache").join(name))?;
        }
        self.sweep()?;
        let mut kept: BTreeSet<StorePath> = keep.iter().cloned().collect();
        let mut used = open();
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

    /// Every path that is there or is registered.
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

    /// What directories that still exist need; forgets those that do not. One of whose paths some are `used` is a lab's that was moved and runs: it
    /// needs the others, too.
    fn retained(&self, used: &BTreeSet<StorePath>) -> Result<Vec<StorePath>, StoreError> {
        let mut paths = Vec::new();
        let names = names(&self.directory(".roots"))?.into_iter();
        // Whoever wrote another one was killed.
        for name in names.filter(|name| name.ends_with(".json")) {
            let file = self.directory(".roots").join(name);
            let is_used = |root: &Root| root.paths.iter().any(|path| used.contains(path));
            match crate::file::read_json::<Root>(&file)? {
                Some(root) if root.directory.exists() || is_used(&root) => paths.extend(root.paths),
                // Its lab is gone, or another collection was faster.
                Some(_) => remove(&file)?,
                None => {}
            }
        }
        Ok(paths)
    }
}
