//! Writes store paths into a bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::Events;

use super::catalogue::{Catalogue, Packed};
use super::zstd::Zstd;
use super::{BundleError, MAGIC, MAX_CATALOGUE};
use crate::fetch::Progress;
use crate::tree::{self, Content};
use crate::{FileError, Sha256, Store, StoreError, StorePath, Tree, at};

/// The parts of a bundle that are not store paths.
#[derive(Debug, Default)]
pub struct Extras {
    /// The text of the lock file.
    pub lock: Option<String>,
    /// The files of the image cache, with their hashes.
    pub blobs: Vec<(Sha256, Utf8PathBuf)>,
}

/// A file that has each content.
type Sources = BTreeMap<Content, PathBuf>;

impl Store {
    /// Returns the registered tree hash of each path.
    pub fn tree_hashes<'p>(
        &self,
        paths: impl IntoIterator<Item = &'p StorePath>,
    ) -> Result<BTreeMap<StorePath, Sha256>, BundleError> {
        let hash = |path: &StorePath| match self.registration(path) {
            Some(registration) => Ok((path.clone(), registration.tree)),
            None => Err(BundleError::Damaged(path.clone())),
        };
        paths.into_iter().map(hash).collect()
    }

    /// Writes a bundle, and returns its size. `out` is replaced only by a complete bundle.
    pub fn pack(
        &self,
        paths: &BTreeSet<StorePath>,
        extras: Extras,
        out: &Utf8Path,
        events: &Events,
    ) -> Result<u64, StoreError> {
        let _no_collection = self.hold(false, events)?;
        let (catalogue, sources) = self.catalogue(paths, extras)?;
        let text = serde_json::to_vec(&catalogue).map_err(io::Error::from);
        let text = text.map_err(at(out))?;
        let invalid = |reason| BundleError::invalid(out.as_str(), reason);
        catalogue.check().map_err(invalid)?;
        if text.len() as u64 > MAX_CATALOGUE {
            return Err(invalid("would have too many files".to_owned()).into());
        }
        // A fixed name, so that the next attempt replaces what a killed one has left.
        let part = Utf8PathBuf::from(format!("{out}.part"));
        let _ = fs::remove_file(&part);
        let file = File::create_new(&part).map_err(at(out))?;
        let write = || {
            let mut zstd = Zstd::compress(file.try_clone().map_err(at(out))?)?;
            let head = [&MAGIC[..], &(text.len() as u64).to_le_bytes(), &text].concat();
            zstd.write_all(&head).map_err(at(out))?;
            write_contents(&sources, &mut zstd, out, events)?;
            zstd.finish()
                .and_then(|()| file.sync_all())
                .and_then(|()| fs::rename(&part, out))
                .map_err(at(out))?;
            Ok(file.metadata().map_err(at(out))?.len())
        };
        write().inspect_err(|_| drop(fs::remove_file(&part)))
    }

    fn catalogue(
        &self,
        paths: &BTreeSet<StorePath>,
        extras: Extras,
    ) -> Result<(Catalogue, Sources), StoreError> {
        let (mut sources, mut inodes) = (Sources::new(), BTreeMap::new());
        let mut all = Vec::new();
        for path in paths {
            let (top, damaged) = (self.output(path), || BundleError::Damaged(path.clone()));
            let registration = self.registration(path).ok_or_else(damaged)?;
            let tree = Tree::read(top.as_std_path()).map_err(at(&top))?;
            if tree.hash() != registration.tree {
                return Err(damaged().into());
            }
            let mut packed = Packed {
                path: path.clone(),
                inputs: registration.inputs,
                entries: tree.entries,
                inodes: Vec::new(),
                allocated: 0,
            };
            for entry in &packed.entries {
                let file = tree::join(top.as_std_path(), entry);
                let metadata = fs::symlink_metadata(&file).map_err(at(&file))?;
                let next = inodes.len();
                let inode = *inodes
                    .entry((metadata.dev(), metadata.ino()))
                    .or_insert(next);
                packed.inodes.push(inode);
                if inode == next {
                    packed.allocated += metadata.blocks() * 512;
                }
                sources.extend(entry.content().map(|content| (content, file)));
            }
            all.push(packed);
        }
        link_single_files(&mut all);
        let mut blobs = Vec::new();
        for (sha256, file) in extras.blobs {
            let size = fs::metadata(&file).map_err(at(&file))?.len();
            blobs.push(Content { size, sha256 });
            sources.insert(Content { size, sha256 }, file.into());
        }
        let catalogue = Catalogue {
            regent: env!("CARGO_PKG_VERSION").to_owned(),
            lock: extras.lock,
            paths: all,
            blobs,
        };
        Ok((catalogue, sources))
    }
}

/// Makes a path that is one file a hard link to an equal file in a tree, such as a binary in an unpacked image. Equal
/// files within trees are never linked: a node would see a write to one in the other.
fn link_single_files(all: &mut [Packed]) {
    let is_file = |packed: &&mut Packed| {
        packed
            .entries
            .first()
            .is_some_and(|it| it.content().is_some())
    };
    let (files, trees): (Vec<_>, Vec<_>) = all.iter_mut().partition(is_file);
    for file in files {
        let (Some(own), Some(inode)) = (file.entries.first(), file.inodes.first_mut()) else {
            continue;
        };
        let others = trees
            .iter()
            .flat_map(|it| it.entries.iter().zip(&it.inodes));
        let mut others = others.filter(|(other, _)| other.kind == own.kind);
        let equal = others.find(|(other, _)| other.digest() == own.digest());
        if let Some((_, other)) = equal.filter(|(_, other)| **other != *inode) {
            (*inode, file.allocated) = (*other, 0);
        }
    }
}

fn write_contents(
    sources: &Sources,
    zstd: &mut Zstd,
    out: &Utf8Path,
    events: &Events,
) -> Result<(), FileError> {
    let total = sources.keys().map(|content| content.size).sum();
    let (progress, mut unreported) = (Progress::new("pack the bundle", total, events), 0);
    for (content, path) in sources {
        let file = File::open(path).map_err(at(path))?;
        let mut file = BufReader::with_capacity(content.size.clamp(1, 1 << 20) as usize, file)
            .take(content.size);
        while file.limit() > 0 {
            let bytes = file.fill_buf().map_err(at(path))?;
            let count = bytes.len();
            if count == 0 {
                return Err(at(path)(io::ErrorKind::UnexpectedEof.into()));
            }
            zstd.write_all(bytes).map_err(at(out))?;
            file.consume(count);
            unreported += count as u64;
            if unreported > total / 100 {
                progress.add(std::mem::take(&mut unreported));
            }
        }
    }
    progress.add(unreported);
    Ok(())
}
