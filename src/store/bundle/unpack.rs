//! Reads a bundle into a store. Paths are staged in `.tmp`, and appear only after the whole bundle has been checked.

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::event::Events;
use rustix::fs::{CWD, FileType, Mode, XattrFlags};
use rustix::process::geteuid;

use super::catalogue::{Catalogue, Packed};
use super::zstd::Zstd;
use super::{BundleError, MAGIC, MAX_CATALOGUE};
use crate::fetch::Progress;
use crate::layout::Scratch;
use crate::tree::{self, Content, Entry, Kind};
use crate::{FileError, Registration, Sha256, Sha256Writer, Store, StoreError, StorePath, at};

/// The unit of reading and writing. A block of zeros becomes a hole.
const BLOCK: usize = 1 << 16;

/// The start of [`MAGIC`] in every format.
const ANY_FORMAT: &[u8] = b"regent-bundle/";

/// An open bundle whose catalogue is safe to unpack.
pub struct Bundle {
    origin: String,
    catalogue: Catalogue,
    hashes: BTreeMap<StorePath, Sha256>,
    stream: Zstd,
}

/// A file to create: its place, and for a file of a tree its entry and hard link number.
type Target<'c> = (PathBuf, Option<(&'c Entry, usize)>);

/// The result of unpacking.
pub struct Unpacked {
    /// The paths that the store did not have.
    pub added: Vec<StorePath>,
    /// The files for the image cache. They exist until this value is dropped.
    pub blobs: Vec<(Sha256, Utf8PathBuf)>,
    _scratch: Scratch,
}

impl Bundle {
    /// Reads and checks the catalogue. `origin` names the bundle in errors.
    pub fn open(file: &Utf8Path, origin: &str) -> Result<Self, StoreError> {
        let invalid = |reason: String| BundleError::invalid(origin, reason);
        if file.is_dir() {
            return Err(invalid("is a directory, not a regent bundle".to_owned()).into());
        }
        let mut stream = Zstd::decompress(File::open(file).map_err(at(file))?)?;
        let (mut magic, mut length) = ([0; MAGIC.len()], [0; 8]);
        let foreign = match stream.read_exact(&mut magic) {
            Ok(()) if magic == *MAGIC => None,
            Ok(()) if magic.starts_with(ANY_FORMAT) => {
                Some("is a bundle from a newer regent".to_owned())
            }
            Ok(()) => Some("is not a regent bundle".to_owned()),
            Err(error) => Some(format!("is truncated, or not a regent bundle ({error})")),
        };
        if let Some(reason) = foreign {
            return Err(invalid(reason).into());
        }
        stream.read_exact(&mut length).map_err(broken(origin))?;
        let length = u64::from_le_bytes(length);
        if length > MAX_CATALOGUE {
            let reason = format!("claims a catalogue of {length} bytes; the limit is 64 MiB");
            return Err(invalid(reason).into());
        }
        let mut text = vec![0; length as usize];
        stream.read_exact(&mut text).map_err(broken(origin))?;
        let catalogue: Catalogue = serde_json::from_slice(&text)
            .map_err(|error| invalid(format!("has a malformed catalogue: {error}")))?;
        catalogue.check().map_err(invalid)?;
        let hash = |packed: &Packed| (packed.path.clone(), tree::hash(&packed.entries));
        Ok(Self {
            origin: origin.to_owned(),
            hashes: catalogue.paths.iter().map(hash).collect(),
            catalogue,
            stream,
        })
    }

    /// Fails unless a bundle can be written to `file` without destroying something else, such as `cluster.yaml`.
    pub fn check_replaceable(file: &Utf8Path) -> Result<(), StoreError> {
        let directory = regent_model::file::directory(file);
        tempfile::tempfile_in(directory).map_err(at(file))?;
        if !fs::metadata(file).is_ok_and(|it| it.len() > 0) {
            return Ok(());
        }
        let mut stream = Zstd::decompress(File::open(file).map_err(at(file))?)?;
        let mut magic = [0; MAGIC.len()];
        if stream.read_exact(&mut magic).is_ok() && magic.starts_with(ANY_FORMAT) {
            return Ok(());
        }
        let reason = "exists and is not a bundle; remove it, or choose another name";
        Err(BundleError::invalid(file.as_str(), reason).into())
    }

    /// Returns the version of regent that wrote the bundle.
    pub fn writer(&self) -> &str {
        &self.catalogue.regent
    }

    /// Returns the text of its lock file.
    pub fn lock(&self) -> Option<&str> {
        self.catalogue.lock.as_deref()
    }

    /// Returns its paths.
    pub fn paths(&self) -> BTreeSet<StorePath> {
        self.hashes.keys().cloned().collect()
    }

    /// Returns those of its paths that `pins` vouches for.
    ///
    /// # Errors
    /// When a path differs from its pin.
    pub fn pinned(
        &self,
        pins: &BTreeMap<StorePath, Sha256>,
    ) -> Result<BTreeSet<StorePath>, BundleError> {
        let known = self.hashes.iter();
        let known =
            known.filter_map(|(path, found)| Some((path.clone(), *found, *pins.get(path)?)));
        let check = |(path, found, expected)| match found == expected {
            true => Ok(path),
            false => Err(BundleError::Mismatch {
                origin: self.origin.clone(),
                path,
                expected,
                found,
            }),
        };
        known.map(check).collect()
    }

    /// Adds those of `paths` that the store lacks. After an error in the bundle, the store is as before.
    pub fn unpack(
        mut self,
        store: &Store,
        paths: &BTreeSet<StorePath>,
        events: &Events,
    ) -> Result<Unpacked, StoreError> {
        let _no_collection = store.hold(false, events)?;
        store.sweep()?;
        let scratch = store.scratch("bundle", events)?;
        let catalogue = &self.catalogue;
        let mut staged = Vec::new();
        for packed in catalogue.paths.iter().filter(|it| paths.contains(&it.path)) {
            let lock = store.lock(&packed.path, events)?;
            if !store.has(&packed.path) {
                staged.push((packed, scratch.path().join(packed.path.as_str()), lock));
            }
        }
        let has_other_owner = |entry: &Entry| (entry.uid, entry.gid) != (0, 0);
        let mut all = staged.iter().map(|(packed, ..)| packed);
        if let Some(packed) = all.find(|it| it.entries.iter().any(has_other_owner))
            && !geteuid().is_root()
        {
            let reason = format!(
                "has {}, whose files belong to several users; only root can unpack it",
                packed.path.name()
            );
            return Err(BundleError::invalid(&self.origin, reason).into());
        }
        let sizes = staged.iter().map(|(packed, ..)| packed.allocated);
        let sizes = sizes.chain(catalogue.blobs.iter().map(|blob| blob.size));
        store.require_room(&self.origin, sizes.fold(0, u64::saturating_add))?;

        let mut targets = BTreeMap::<Content, Vec<Target<'_>>>::new();
        for (packed, top, _) in &staged {
            for (entry, inode) in packed.entries.iter().zip(&packed.inodes) {
                let path = tree::join(top.as_std_path(), entry);
                create(&path, entry).map_err(at(&path))?;
                if let Some(content) = entry.content() {
                    let target = (path, Some((entry, *inode)));
                    targets.entry(content).or_default().push(target);
                }
            }
        }
        let mut blobs = Vec::new();
        for (number, blob) in catalogue.blobs.iter().enumerate() {
            let path = scratch.path().join(format!("blob-{number}"));
            blobs.push((blob.sha256, path.clone()));
            targets.entry(*blob).or_default().push((path.into(), None));
        }
        let mut reader = Reader::new(&mut self.stream, &self.origin);
        reader.read_all(&catalogue.contents(), &targets, events)?;

        for (packed, top, _) in &staged {
            tree::normalise(top.as_std_path()).map_err(at(top))?;
            // Directories get their attributes last, so that files do not inherit any.
            let others = packed.entries.iter().rev();
            for entry in others.filter(|entry| entry.content().is_none()) {
                let path = tree::join(top.as_std_path(), entry);
                set_attributes(&path, entry).map_err(at(&path))?;
            }
        }
        crate::realise::persist(scratch.path())?;
        for (packed, top, _) in &staged {
            let registration = Registration {
                path: packed.path.clone(),
                tree: self.hashes[&packed.path],
                fingerprint: tree::fingerprint(top.as_std_path()).map_err(at(top))?,
                entries: packed.entries.len() as u64,
                bytes: tree::bytes(&packed.entries),
                inputs: packed.inputs.clone(),
            };
            store.discard(&packed.path)?;
            store.publish(&registration, top)?;
        }
        Ok(Unpacked {
            added: staged.iter().map(|(it, ..)| it.path.clone()).collect(),
            blobs,
            _scratch: scratch,
        })
    }
}

/// Reads the contents that follow the catalogue.
struct Reader<'a> {
    stream: &'a mut Zstd,
    origin: &'a str,
    buffer: Vec<u8>,
    zeros: Vec<u8>,
}

impl<'a> Reader<'a> {
    fn new(stream: &'a mut Zstd, origin: &'a str) -> Self {
        Self {
            stream,
            origin,
            buffer: vec![0; BLOCK],
            zeros: vec![0; BLOCK],
        }
    }

    fn read_all(
        &mut self,
        contents: &BTreeSet<Content>,
        targets: &BTreeMap<Content, Vec<Target<'_>>>,
        events: &Events,
    ) -> Result<(), StoreError> {
        let total = contents.iter().map(|content| content.size).sum();
        let (progress, mut unreported) = (Progress::new("unpack the bundle", total, events), 0);
        let mut report = |bytes: u64| {
            unreported += bytes;
            if unreported > total / 100 {
                progress.add(std::mem::take(&mut unreported));
            }
        };
        for content in contents {
            let targets = targets.get(content).map_or(&[][..], Vec::as_slice);
            let first = targets.first().map(|(path, _)| path.as_path());
            self.read_one(*content, first, &mut report)?;
            copy_to_other_targets(targets)?;
        }
        progress.add(unreported);
        match self
            .stream
            .read(&mut self.buffer)
            .map_err(broken(self.origin))?
        {
            0 => Ok(()),
            _ => Err(BundleError::invalid(self.origin, "has data after its end").into()),
        }
    }

    /// Checks one content, and writes it to `out` if a path needs it.
    fn read_one(
        &mut self,
        content: Content,
        out: Option<&Path>,
        report: &mut impl FnMut(u64),
    ) -> Result<(), StoreError> {
        let create = |path| Ok::<_, FileError>((File::create_new(path).map_err(at(path))?, path));
        let out = out.map(create).transpose()?;
        let (mut hash, mut offset) = (Sha256Writer::new(io::sink()), 0);
        while offset < content.size {
            let length = (content.size - offset).min(BLOCK as u64) as usize;
            let block = &mut self.buffer[..length];
            self.stream.read_exact(block).map_err(broken(self.origin))?;
            hash.write_all(block).map_err(broken(self.origin))?;
            if let Some((file, path)) = &out
                && *block != self.zeros[..]
            {
                file.write_all_at(block, offset).map_err(at(path))?;
            }
            offset += length as u64;
            report(length as u64);
        }
        let (expected, (_, found, _)) = (content.sha256, hash.finish());
        if found != expected {
            let reason = format!("is damaged: a file has the hash {found}, not {expected}");
            return Err(BundleError::invalid(self.origin, reason).into());
        }
        if let Some((file, path)) = &out {
            file.set_len(content.size).map_err(at(path))?;
        }
        Ok(())
    }
}

fn broken(origin: &str) -> impl FnOnce(io::Error) -> BundleError {
    move |error| BundleError::invalid(origin, format!("is truncated or damaged ({error})"))
}

/// Copies or links the first target, which has the content, to the others, and gives each its attributes.
fn copy_to_other_targets(targets: &[Target<'_>]) -> Result<(), FileError> {
    let mut inodes = BTreeMap::new();
    let mut unique = Vec::new();
    for (path, of_tree) in targets {
        let first = &targets[0].0;
        let key = of_tree.map(|(entry, inode)| (inode, entry.digest()));
        match inodes.entry(key) {
            Slot::Occupied(known) => fs::hard_link(known.get(), path).map_err(at(path))?,
            Slot::Vacant(slot) => {
                if path != first {
                    fs::copy(first, path).map_err(at(path))?;
                }
                slot.insert(path);
                unique.extend(of_tree.map(|(entry, _)| (path, entry)));
            }
        }
    }
    let mut unique = unique.into_iter();
    unique.try_for_each(|(path, entry)| set_attributes(path, entry).map_err(at(path)))
}

/// Creates an entry, unless it is a regular file.
fn create(path: &Path, entry: &Entry) -> io::Result<()> {
    let (kind, device) = match &entry.kind {
        Kind::File(_) => return Ok(()),
        Kind::Directory => return fs::create_dir(path),
        Kind::Symlink(target) => return symlink(target, path),
        Kind::CharacterDevice(number) => (FileType::CharacterDevice, *number),
        Kind::BlockDevice(number) => (FileType::BlockDevice, *number),
        Kind::Fifo => (FileType::Fifo, 0),
        Kind::Socket => (FileType::Socket, 0),
    };
    Ok(rustix::fs::mknodat(CWD, path, kind, Mode::empty(), device)?)
}

/// The owner comes first, because changing it clears setuid bits and file capabilities.
fn set_attributes(path: &Path, entry: &Entry) -> io::Result<()> {
    if geteuid().is_root() {
        lchown(path, Some(entry.uid), Some(entry.gid))?;
    }
    for (name, value) in &entry.xattrs {
        rustix::fs::lsetxattr(path, &name[..], value, XattrFlags::empty())?;
    }
    match entry.kind {
        Kind::Symlink(_) => Ok(()),
        _ => fs::set_permissions(path, Permissions::from_mode(entry.mode)),
    }
}

impl Store {
    /// Fails unless the store's disk has room for `needed` bytes.
    pub(crate) fn require_room(&self, origin: &str, needed: u64) -> Result<(), StoreError> {
        let disk = rustix::fs::statvfs(self.root().as_std_path()).map_err(io::Error::from);
        let disk = disk.map_err(at(self.root()))?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if needed <= free {
            return Ok(());
        }
        let (origin, path) = (origin.to_owned(), self.root().to_owned());
        Err(StoreError::Bundle(BundleError::NoRoom {
            origin,
            path,
            needed,
            free,
        }))
    }
}
