//! Hashes and compares file trees.

use std::cmp::Ordering;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};

use super::{Encoding, Sha256, Sha256Writer};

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
    entries: Vec<Entry>,
    bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    path: PathBuf,
    digest: Sha256,
}

impl Tree {
    /// Reads everything at and below `top`.
    pub fn read(top: &Path) -> io::Result<Self> {
        let mut tree = Self {
            entries: Vec::new(),
            bytes: 0,
        };
        walk(top, &mut |path, metadata| {
            let mut encoding = attributes(metadata);
            content(path, metadata, &mut encoding)?;
            extended_attributes(path, &mut encoding)?;
            tree.bytes += size(metadata);
            tree.entries.push(Entry {
                path: below(top, path),
                digest: encoding.hash(),
            });
            Ok(())
        })?;
        Ok(tree)
    }

    /// Returns the hash of the tree.
    pub fn hash(&self) -> Sha256 {
        let mut encoding = Encoding::new("tree/1");
        encoding.list(self.entries.iter(), |encoding, entry| {
            encoding
                .bytes(entry.path.as_os_str().as_bytes())
                .bytes(entry.digest.as_bytes());
        });
        encoding.hash()
    }

    /// Returns the number of entries, the top included.
    pub fn entries(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Returns the bytes in files.
    pub fn bytes(&self) -> u64 {
        self.bytes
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

/// Hashes the `lstat` data of every entry, including modification times.
///
/// It reads no content, so it is cheap enough for every use (12 000 entries take about 40 ms). It detects missing and
/// extra entries. It also detects writes, because everything in a store has the same timestamp.
pub(super) fn fingerprint(top: &Path) -> io::Result<Sha256> {
    let mut encoding = Encoding::new("fingerprint/1");
    walk(top, &mut |path, metadata| {
        encoding.bytes(below(top, path).as_os_str().as_bytes());
        encoding.bytes(attributes(metadata).hash().as_bytes());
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
fn walk(top: &Path, visit: &mut impl FnMut(&Path, &Metadata) -> io::Result<()>) -> io::Result<()> {
    let metadata = fs::symlink_metadata(top)?;
    visit(top, &metadata)?;
    if metadata.is_dir() {
        let mut names = fs::read_dir(top)?
            .map(|entry| Ok(entry?.file_name()))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort_by(|a, b| bytewise(a, b));
        for name in names {
            walk(&top.join(name), visit)?;
        }
    }
    Ok(())
}

fn bytewise(a: &OsStr, b: &OsStr) -> Ordering {
    a.as_bytes().cmp(b.as_bytes())
}

fn below(top: &Path, path: &Path) -> PathBuf {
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

fn attributes(metadata: &Metadata) -> Encoding {
    let kind = metadata.file_type();
    let kind = match () {
        () if kind.is_file() => "file",
        () if kind.is_dir() => "directory",
        () if kind.is_symlink() => "symlink",
        () if kind.is_char_device() => "character device",
        () if kind.is_block_device() => "block device",
        () if kind.is_fifo() => "fifo",
        () => "socket",
    };
    let mut encoding = Encoding::new(kind);
    // A symbolic link has no permissions of its own.
    let mode = if metadata.is_symlink() {
        0
    } else {
        metadata.mode() & 0o7777
    };
    encoding
        .number(mode.into())
        .number(metadata.uid().into())
        .number(metadata.gid().into());
    encoding
}

fn content(path: &Path, metadata: &Metadata, encoding: &mut Encoding) -> io::Result<()> {
    let kind = metadata.file_type();
    if kind.is_file() {
        let mut writer = Sha256Writer::new(io::sink());
        io::copy(&mut File::open(path)?, &mut writer)?;
        let (_, digest, length) = writer.finish();
        encoding.number(length).bytes(digest.as_bytes());
    } else if kind.is_symlink() {
        encoding.bytes(fs::read_link(path)?.as_os_str().as_bytes());
    } else if kind.is_char_device() || kind.is_block_device() {
        encoding.number(metadata.rdev());
    }
    Ok(())
}

fn extended_attributes(path: &Path, encoding: &mut Encoding) -> io::Result<()> {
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
    encoding.number(names.len() as u64);
    for name in names {
        let mut value = vec![0; 65536];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..])?;
        encoding.bytes(name).bytes(&value[..length]);
    }
    Ok(())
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
        let (left, right) = (
            Tree::read(one.path()).unwrap(),
            Tree::read(two.path()).unwrap(),
        );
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
            let (left, right) = (
                Tree::read(one.path()).unwrap(),
                Tree::read(two.path()).unwrap(),
            );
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
