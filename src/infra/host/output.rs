//! Writes the files that the user has asked for, such as evidence. They get the caller's umask, and not the one that
//! regent sets for nodes.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, lchown};

use camino::Utf8Path;
use regent_model::file::{directory, write_whole};

use super::user::User;
use crate::host_checks::within_callers_umask;

/// Writes a file in place, which may also be a device or a pipe.
pub fn write(path: &Utf8Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let mut file = match create_new(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            options().create(true).truncate(true).open(path)?
        }
        created => created?,
    };
    file.write_all(content.as_ref())
}

/// Replaces a regular file atomically.
pub fn write_atomically(path: &Utf8Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    write_whole(path, content.as_ref(), within_callers_umask(0o644))?;
    give_to_caller(path);
    Ok(())
}

/// Creates a file that must not exist.
pub fn create_new(path: &Utf8Path) -> io::Result<File> {
    let file = options().create_new(true).open(path)?;
    give_to_caller(path);
    Ok(file)
}

/// Creates a directory and its missing parents.
pub fn create_directory(path: &Utf8Path) -> io::Result<()> {
    let is_missing = |it: &&Utf8Path| !it.as_str().is_empty() && !it.exists();
    let missing = Vec::from_iter(path.ancestors().take_while(is_missing));
    let mode = within_callers_umask(0o755);
    DirBuilder::new().recursive(true).mode(mode).create(path)?;
    missing.into_iter().rev().for_each(give_to_caller);
    Ok(())
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(within_callers_umask(0o644));
    options
}

/// Under `sudo`, what regent creates in the caller's directory is the caller's, who could not read it with a umask of 077.
fn give_to_caller(path: &Utf8Path) {
    let caller = User::caller();
    let parent = fs::metadata(directory(path)).ok();
    if let Some(parent) = parent.filter(|it| it.uid() == caller.0 && caller != User::current()) {
        // Some file systems have no owners. The file is complete in any case.
        let _ = lchown(path, Some(caller.0), Some(parent.gid()));
    }
}
