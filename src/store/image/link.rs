//! Copies trees with hard links.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use rustix::fs::{XattrFlags, lsetxattr};

use crate::tree::extended_attributes;
use crate::{FileError, at};

/// Copies a tree: directories are created, and everything else is hard-linked. `to` must not exist and must be on the
/// same file system. To change a file in either tree, replace it; never write into it.
///
/// # Errors
/// When a directory or link cannot be created.
pub fn link_tree(from: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<(), FileError> {
    let (from, to) = (from.as_ref(), to.as_ref());
    let metadata = fs::symlink_metadata(from).map_err(at(from))?;
    if !metadata.is_dir() {
        return fs::hard_link(from, to).map_err(at(to));
    }
    make_directory(to, &metadata).map_err(at(to))?;
    copy_overlay_marks(from, to).map_err(at(to))?;
    for entry in fs::read_dir(from).map_err(at(from))? {
        let name = entry.map_err(at(from))?.file_name();
        link_tree(from.join(&name), to.join(&name))?;
    }
    Ok(())
}

fn make_directory(path: &Path, like: &Metadata) -> io::Result<()> {
    fs::create_dir(path)?;
    if (like.uid(), like.gid()) != owner(path)? {
        chown(path, Some(like.uid()), Some(like.gid()))?;
    }
    fs::set_permissions(path, PermissionsExt::from_mode(like.mode() & 0o7777))
}

/// In an unpacked image, an extended attribute marks a directory that hides the lower layers' files.
fn copy_overlay_marks(from: &Path, to: &Path) -> io::Result<()> {
    for (name, value) in extended_attributes(from)? {
        if name.starts_with(b"trusted.overlay.") || name.starts_with(b"user.overlay.") {
            lsetxattr(to, &name[..], &value, XattrFlags::empty())?;
        }
    }
    Ok(())
}

fn owner(path: &Path) -> io::Result<(u32, u32)> {
    fs::symlink_metadata(path).map(|metadata| (metadata.uid(), metadata.gid()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linked_tree_is_equal_and_shares_its_files() {
        let directory = tempfile::tempdir().unwrap();
        let (from, to) = (directory.path().join("from"), directory.path().join("to"));
        fs::create_dir_all(from.join("a/b")).unwrap();
        fs::set_permissions(from.join("a"), PermissionsExt::from_mode(0o1750)).unwrap();
        fs::write(from.join("a/b/file"), "x").unwrap();
        std::os::unix::fs::symlink("nowhere", from.join("a/link")).unwrap();
        link_tree(&from, &to).unwrap();
        assert_eq!(
            crate::Tree::read(&from).unwrap(),
            crate::Tree::read(&to).unwrap()
        );
        let inode = |path: &Path| fs::symlink_metadata(path).unwrap().ino();
        assert_eq!(inode(&from.join("a/b/file")), inode(&to.join("a/b/file")));
        assert_ne!(inode(&from.join("a/b")), inode(&to.join("a/b")));
    }

    #[test]
    fn an_opaque_directory_stays_opaque() {
        let directory = tempfile::tempdir().unwrap();
        let (from, to) = (directory.path().join("from"), directory.path().join("to"));
        fs::create_dir(&from).unwrap();
        let mark = (b"user.overlay.opaque".to_vec(), b"y".to_vec());
        if lsetxattr(&from, &mark.0[..], &mark.1, XattrFlags::empty()).is_err() {
            return regent_testing::skipped::because("needs extended attributes");
        }
        link_tree(&from, &to).unwrap();
        assert!(extended_attributes(&to).unwrap().contains(&mark));
    }
}
