//! Hashes and compares file trees.

use std::fs::{self, File, Metadata};
use std::io::{self, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use serde::{Deserialize, Serialize};

use super::owner::owner;
use super::{Encoding, Sha256};

/// The modification time of everything in a store, in seconds since 1970, and `SOURCE_DATE_EPOCH` of
/// every builder: times are the commonest reason why two builds differ.
pub(super) const EPOCH: u64 = 1_760_000_000;

/// The hashes of a file, symlink or directory tree.
///
/// The hash covers every entry in the byte order of its path: the relative path, type, permission bits, owner, group
/// and extended attributes, and the file content, symlink target or device number. It ignores times, hard links and
/// inode numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    pub(super) entries: Vec<Entry>,
}

/// Everything that the hash covers about one entry. Bundles store this form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    /// The path below the top.
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The names and values of the extended attributes, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The type of an entry, with its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Kind {
    File(Content),
    Directory,
    Symlink(PathBuf),
    CharacterDevice(u64),
    BlockDevice(u64),
    Fifo,
    Socket,
}

/// The size and hash of a file's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Content {
    pub(crate) size: u64,
    pub(crate) sha256: Sha256,
}

impl Tree {
    /// Reads everything at and below `top`.
    pub fn read(top: &Path) -> io::Result<Self> {
        let mut entries = Vec::new();
        walk(top, &mut |path, metadata| {
            let (uid, gid) = owner(metadata);
            entries.push(Entry {
                path: below(top, path),
                kind: Kind::read(path, metadata)?,
                mode: mode(metadata),
                uid,
                gid,
                xattrs: extended_attributes(path)?,
            });
            Ok(())
        })?;
        Ok(Self { entries })
    }

    /// Returns the hash of the tree.
    pub fn hash(&self) -> Sha256 {
        hash(&self.entries)
    }

    /// Returns the number of entries, the top included.
    pub fn entries(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Returns the bytes in files.
    pub fn bytes(&self) -> u64 {
        bytes(&self.entries)
    }

    /// Returns the first path that differs between two trees. An empty path means the top.
    pub fn first_difference(&self, other: &Self) -> Option<PathBuf> {
        let mut left = self.entries.iter();
        let mut right = other.entries.iter();
        loop {
            match (left.next(), right.next()) {
                (None, None) => return None,
                (Some(only), None) | (None, Some(only)) => return Some(only.path.clone()),
                (Some(a), Some(b)) if a == b => {}
                (Some(a), Some(b)) => return Some(a.path.clone().min(b.path.clone())),
            }
        }
    }
}

/// Returns the hash of the tree that has these entries.
pub(super) fn hash(entries: &[Entry]) -> Sha256 {
    let mut encoding = Encoding::new("tree/1");
    encoding.list(entries.iter(), |encoding, entry| {
        encoding
            .bytes(entry.path.as_os_str().as_bytes())
            .bytes(entry.digest().as_bytes());
    });
    encoding.hash()
}

/// Returns the bytes in the files among these entries.
pub(super) fn bytes(entries: &[Entry]) -> u64 {
    let sizes = entries.iter().filter_map(Entry::content).map(|it| it.size);
    sizes.fold(0, u64::saturating_add)
}

impl Entry {
    /// Returns the content of a regular file.
    pub(super) fn content(&self) -> Option<Content> {
        match self.kind {
            Kind::File(content) => Some(content),
            _ => None,
        }
    }

    /// Hashes everything but the path.
    pub(super) fn digest(&self) -> Sha256 {
        let mut encoding = attributes(self.kind.name(), self.mode, self.uid, self.gid);
        match &self.kind {
            Kind::File(file) => _ = encoding.number(file.size).bytes(file.sha256.as_bytes()),
            Kind::Symlink(target) => _ = encoding.bytes(target.as_os_str().as_bytes()),
            Kind::CharacterDevice(number) | Kind::BlockDevice(number) => {
                encoding.number(*number);
            }
            Kind::Directory | Kind::Fifo | Kind::Socket => {}
        }
        encoding.list(self.xattrs.iter(), |encoding, (name, value)| {
            encoding.bytes(name).bytes(value);
        });
        encoding.hash()
    }
}

impl Kind {
    fn read(path: &Path, metadata: &Metadata) -> io::Result<Self> {
        let kind = metadata.file_type();
        Ok(match () {
            () if kind.is_file() => Self::File(Content {
                size: metadata.len(),
                sha256: Sha256::of_all(BufReader::with_capacity(1 << 16, File::open(path)?))?,
            }),
            () if kind.is_dir() => Self::Directory,
            () if kind.is_symlink() => Self::Symlink(fs::read_link(path)?),
            () if kind.is_char_device() => Self::CharacterDevice(metadata.rdev()),
            () if kind.is_block_device() => Self::BlockDevice(metadata.rdev()),
            () if kind.is_fifo() => Self::Fifo,
            () => Self::Socket,
        })
    }

    fn name(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::Directory => "directory",
            Self::Symlink(_) => "symlink",
            Self::CharacterDevice(_) => "character device",
            Self::BlockDevice(_) => "block device",
            Self::Fifo => "fifo",
            Self::Socket => "socket",
        }
    }
}

/// Hashes the `lstat` data of every entry, including modification times.
///
/// It reads no content, so it is cheap enough for every use (12 000 entries take about 40 ms). It detects missing and
/// extra entries. It also detects writes, because everything in a store has the same timestamp.
pub(super) fn fingerprint(top: &Path) -> io::Result<Sha256> {
    let mut encoding = Encoding::new("fingerprint/1");
    walk(top, &mut |path, metadata| {
        encoding.bytes(below(top, path).as_os_str().as_bytes());
        encoding.bytes(attributes_hash(path, metadata)?.as_bytes());
        encoding.number(size(metadata));
        encoding
            .number(metadata.mtime() as u64)
            .number(metadata.mtime_nsec() as u64);
        Ok(())
    })?;
    Ok(encoding.hash())
}

/// Sets every modification time at and below `top` to the store's.
pub fn normalise(top: &Path) -> io::Result<()> {
    let epoch = Timespec {
        tv_sec: EPOCH as i64,
        tv_nsec: 0,
    };
    let times = Timestamps {
        last_access: epoch,
        last_modification: epoch,
    };
    walk(top, &mut |path, _| {
        Ok(rustix::fs::utimensat(
            CWD,
            path,
            &times,
            AtFlags::SYMLINK_NOFOLLOW,
        )?)
    })
}

/// Visits `top` and everything below it, parents first, siblings in byte order of their names.
pub(super) fn walk(
    top: &Path,
    visit: &mut impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let metadata = fs::symlink_metadata(top)?;
    visit(top, &metadata)?;
    if metadata.is_dir() {
        let mut names = fs::read_dir(top)?
            .map(|entry| Ok(entry?.file_name()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        for name in names {
            walk(&top.join(name), visit)?;
        }
    }
    Ok(())
}

/// Returns the location of an entry. Joining the top's empty path would add a slash.
pub(super) fn join(top: &Path, entry: &Entry) -> PathBuf {
    match entry.path.as_os_str().is_empty() {
        true => top.to_owned(),
        false => top.join(&entry.path),
    }
}

pub(super) fn below(top: &Path, path: &Path) -> PathBuf {
    path.strip_prefix(top).unwrap_or(path).to_path_buf()
}

/// Returns the content size. A directory's size is ignored, because it depends on the file system.
fn size(metadata: &Metadata) -> u64 {
    if metadata.is_file() {
        metadata.len()
    } else {
        0
    }
}

/// Returns the permission bits. A symbolic link has none of its own.
fn mode(metadata: &Metadata) -> u32 {
    match metadata.is_symlink() {
        true => 0,
        false => metadata.mode() & 0o7777,
    }
}

fn attributes(kind: &str, mode: u32, uid: u32, gid: u32) -> Encoding {
    let mut encoding = Encoding::new(kind);
    encoding
        .number(mode.into())
        .number(uid.into())
        .number(gid.into());
    encoding
}

/// Hashes the type, mode and owner, without reading a file or a link.
fn attributes_hash(path: &Path, metadata: &Metadata) -> io::Result<Sha256> {
    let kind = match () {
        () if metadata.is_file() => "file",
        () if metadata.is_symlink() => "symlink",
        () => Kind::read(path, metadata)?.name(),
    };
    let (uid, gid) = owner(metadata);
    Ok(attributes(kind, mode(metadata), uid, gid).hash())
}

pub(crate) fn extended_attributes(path: &Path) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    // The kernel's own limits: XATTR_LIST_MAX and XATTR_SIZE_MAX.
    let mut list = vec![0; 65536];
    let length = match rustix::fs::llistxattr(path, &mut list[..]) {
        Err(rustix::io::Errno::NOTSUP) => 0,
        length => length?,
    };
    let mut names: Vec<&[u8]> = list[..length]
        .split(|byte| *byte == 0)
        .filter(|name| !name.is_empty())
        .collect();
    names.sort_unstable();
    let read = |name: &[u8]| {
        let mut value = vec![0; 65536];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..])?;
        Ok((name.to_vec(), value[..length].to_vec()))
    };
    names.into_iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn sample() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path();
        fs::create_dir_all(top.join("a/b")).unwrap();
        fs::write(top.join("a/b/file"), "content").unwrap();
        fs::write(top.join("a.txt"), "").unwrap();
        symlink("a/b", top.join("link")).unwrap();
        normalise(top).unwrap();
        directory
    }

    #[test]
    fn equal_trees_are_equal_whatever_their_times_and_places() {
        let (one, two) = (sample(), sample());
        fs::write(two.path().join("a.txt"), "").unwrap();
        let [left, right] = [&one, &two].map(|top| Tree::read(top.path()).unwrap());
        assert_eq!(left.hash(), right.hash());
        assert_eq!((left.entries(), left.bytes()), (6, 7));
        assert_eq!(left.first_difference(&right), None);
    }

    #[test]
    fn every_change_changes_hash_and_fingerprint() {
        type Change = fn(&Path) -> io::Result<()>;
        let changes: [(&str, Change); 6] = [
            ("a/b/file", |top| fs::write(top.join("a/b/file"), "CONTENT")),
            ("a/b/file", |top| fs::remove_file(top.join("a/b/file"))),
            ("a/new", |top| fs::write(top.join("a/new"), "")),
            ("a.txt", |top| {
                fs::set_permissions(top.join("a.txt"), fs::Permissions::from_mode(0o600))
            }),
            ("link", |top| {
                fs::remove_file(top.join("link")).and_then(|()| symlink("a/c", top.join("link")))
            }),
            ("a", |top| fs::remove_dir_all(top.join("a"))),
        ];
        for (path, change) in changes {
            let (one, two) = (sample(), sample());
            change(two.path()).unwrap();
            let [left, right] = [&one, &two].map(|top| Tree::read(top.path()).unwrap());
            assert_ne!(left.hash(), right.hash(), "{path}");
            assert_eq!(left.first_difference(&right).unwrap(), Path::new(path));
            assert_ne!(
                fingerprint(one.path()).unwrap(),
                fingerprint(two.path()).unwrap(),
                "{path}"
            );
        }
    }

    #[test]
    fn normalising_makes_fingerprints_equal() {
        let (one, two) = (sample(), sample());
        assert_eq!(
            fingerprint(one.path()).unwrap(),
            fingerprint(two.path()).unwrap()
        );
    }
}
