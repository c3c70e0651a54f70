//! Reads and writes regent's state files. Writes are atomic, and a damaged file is an error, never an empty value.

pub mod format;
pub mod text;

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};

use camino::{Utf8Path, Utf8PathBuf};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::format::{Format, FormatError};

/// An error in reading a state file.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// An I/O error.
    #[error("cannot read {path}")]
    Io {
        /// The file.
        path: Utf8PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The file is truncated or was edited incorrectly.
    #[error("{path} is damaged: {why}")]
    Damaged {
        /// The file.
        path: Utf8PathBuf,
        /// The parser's message.
        why: String,
    },
    /// A newer version of regent wrote the file.
    #[error("{path} has format version {found}, but this regent supports only up to {known}")]
    Later {
        /// The file.
        path: Utf8PathBuf,
        /// The file's format version.
        found: u64,
        /// The version that this regent writes.
        known: u32,
    },
}

impl ReadError {
    /// The file.
    pub fn path(&self) -> &Utf8Path {
        match self {
            Self::Io { path, .. } | Self::Damaged { path, .. } | Self::Later { path, .. } => path,
        }
    }
}

/// A file that is locked with flock(2) until this value is dropped.
///
/// Closing the file is not enough: a child that another thread is spawning holds a copy of the descriptor, and so the
/// lock, until it calls exec.
#[derive(Debug)]
pub struct Locked(pub File);

impl Drop for Locked {
    fn drop(&mut self) {
        // If unlocking fails, closing the file releases the lock.
        let _ = self.0.unlock();
    }
}

/// Reads a JSON state file. Returns `None` if it does not exist.
pub fn read_json<T: DeserializeOwned>(path: &Utf8Path) -> Result<Option<T>, ReadError> {
    let Some(text) = read(path)? else {
        return Ok(None);
    };
    serde_json::from_slice(&text)
        .map(Some)
        .map_err(damaged(path))
}

/// Reads a JSON file of a versioned format and migrates it to the current version. Returns `None` if the file does not
/// exist.
pub fn read_versioned<T: DeserializeOwned>(
    path: &Utf8Path,
    format: &Format,
) -> Result<Option<T>, ReadError> {
    let Some(text) = read(path)? else {
        return Ok(None);
    };
    format.parse(&text).map(Some).map_err(|error| match error {
        FormatError::Newer { version, known, .. } => ReadError::Later {
            path: path.to_owned(),
            found: version,
            known,
        },
        other => damaged(path)(other.into()),
    })
}

/// The limit for a state file. The record of 224 workers has 10 MB for each of its three plans.
pub const MAX_STATE: u64 = 128 << 20;

/// The limit for a file without one of its own, such as a lock file or a verdict. Parsing takes up to 20 times its size.
pub const MAX_DOCUMENT: u64 = 16 << 20;

/// Reads a file or a pipe of at most [`MAX_DOCUMENT`] bytes.
pub fn read_document(path: impl AsRef<std::path::Path>) -> io::Result<Vec<u8>> {
    read_at_most(path, MAX_DOCUMENT)
}

/// Reads a file or a pipe, unless it has more than `limit` bytes.
pub fn read_at_most(path: impl AsRef<std::path::Path>, limit: u64) -> io::Result<Vec<u8>> {
    let (file, mut bytes) = (File::open(path)?, Vec::new());
    if file.metadata()?.len() <= limit
        && file.take(limit + 1).read_to_end(&mut bytes)? as u64 <= limit
    {
        return Ok(bytes);
    }
    let why = format!("it is larger than the limit of {} MiB", limit >> 20);
    Err(io::Error::new(io::ErrorKind::FileTooLarge, why))
}

fn read(path: &Utf8Path) -> Result<Option<Vec<u8>>, ReadError> {
    match read_at_most(path, MAX_STATE) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(ReadError::Io {
            path: path.to_owned(),
            source,
        }),
    }
}

fn damaged(path: &Utf8Path) -> impl FnOnce(serde_json::Error) -> ReadError {
    move |error| ReadError::Damaged {
        path: path.to_owned(),
        why: error.to_string(),
    }
}

/// The name prefix of a partly written file. A kill or a power cut can leave one behind.
pub const PARTIAL: &str = ".regent-";

/// Writes a value as JSON with [`write_whole`], readable only by its owner.
pub fn write_json<T: Serialize>(path: &Utf8Path, value: &T) -> io::Result<()> {
    write_whole(path, &serde_json::to_vec_pretty(value)?, 0o600)
}

/// Writes a file atomically and durably: writes and syncs a temporary file, renames it, and syncs the directory. The
/// mode ignores the umask.
pub fn write_whole(path: &Utf8Path, content: &[u8], mode: u32) -> io::Result<()> {
    copy_whole(path, content, mode)
}

/// Creates a file without a name for more data than fits in memory. `/tmp` may itself be in memory.
pub fn spool() -> io::Result<File> {
    tempfile::tempfile_in(spool_directory())
}

/// The directory of [`spool`].
pub fn spool_directory() -> Utf8PathBuf {
    std::env::var("TMPDIR").map_or_else(|_| "/var/tmp".into(), Into::into)
}

/// [`write_whole`] for a stream.
pub fn copy_whole(path: &Utf8Path, mut content: impl io::Read, mode: u32) -> io::Result<()> {
    let directory = directory(path);
    let mut file = tempfile::Builder::new()
        .prefix(PARTIAL)
        .permissions(Permissions::from_mode(0o600))
        .tempfile_in(directory)?;
    io::copy(&mut content, &mut file)?;
    file.as_file()
        .set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    file.persist(path).map_err(|error| error.error)?;
    File::open(directory)?.sync_all()
}

/// Resolves a user's output path for [`write_whole`]. Follows symlinks, and refuses anything but a regular file,
/// because a rename would replace a device for the whole host.
pub fn writable(path: &Utf8Path) -> io::Result<Utf8PathBuf> {
    let directory = directory(path);
    if !directory.is_dir() {
        return Err(io::Error::other(format!(
            "the directory {directory} does not exist"
        )));
    }
    // This also follows links without a path: `/dev/stdout` may lead to a pipe.
    match fs::metadata(path) {
        Ok(there) if !there.is_file() => Err(io::Error::other("it is not a regular file")),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ if path.as_str().is_empty() => Err(io::Error::other("the path is empty")),
        _ if path.is_symlink() => writable(&directory.join(path.read_link_utf8()?)),
        _ => Ok(path.to_owned()),
    }
}

/// The directory that a file is in.
pub fn directory(path: &Utf8Path) -> &Utf8Path {
    let parent = path.parent().filter(|parent| !parent.as_str().is_empty());
    parent.unwrap_or(Utf8Path::new("."))
}

/// Creates a directory and its missing parents with mode 0700.
pub fn create_private_directory(path: &Utf8Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Removes a directory atomically, so that a kill never leaves half of it. A missing directory is fine. If the path is
/// a symlink, its target is removed too. If it is a mount point, it is only emptied.
pub fn remove_directory(path: &Utf8Path) -> io::Result<()> {
    if path.is_symlink() {
        let target = match path.canonicalize_utf8() {
            // An earlier removal was killed just before it deleted the link.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                directory(path).join(path.read_link_utf8()?)
            }
            target => target?,
        };
        remove_directory(&target)?;
        return fs::remove_file(path);
    }
    remove_remains(path)?;
    match fs::rename(path, remains(path)) {
        Ok(()) => remove_remains(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // Something is mounted there.
        Err(_) => match fs::remove_dir_all(path) {
            Err(_) if fs::read_dir(path).is_ok_and(|mut left| left.next().is_none()) => Ok(()),
            removed => removed,
        },
    }
}

/// Removes the leftovers of an interrupted removal of this directory.
pub fn remove_remains(path: &Utf8Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(remains(path)))
}

/// Lets a removal succeed if the path is already gone.
pub fn ignore_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn remains(path: &Utf8Path) -> Utf8PathBuf {
    format!("{path}.removed").into()
}

/// Makes an SSH key path absolute, relative to `directory`. A leading `~` is left for `ssh` to expand.
pub fn key_path(directory: &Utf8Path, key: &Utf8Path) -> Utf8PathBuf {
    let path = directory.join(key);
    match key.as_str().starts_with('~') {
        true => key.to_owned(),
        false => camino::absolute_utf8(&path).unwrap_or(path),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use regent_testing::{TempDir, assert_fails};
    use serde::Deserialize;

    use super::format::VersionField;
    use super::*;

    #[test]
    fn a_file_or_a_stream_beyond_the_limit_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 20).unwrap();
        assert_eq!(read_at_most(&file, 1 << 20).unwrap().len(), 1 << 20);
        file.as_file().set_len(1 << 40).unwrap();
        for path in [file.path(), "/dev/zero".as_ref()] {
            let error = read_at_most(path, 1 << 20).unwrap_err();
            assert_eq!(error.to_string(), "it is larger than the limit of 1 MiB");
        }
    }

    #[test]
    fn directory_removal_is_atomic_and_cleans_up_leftovers() {
        let scratch: &Utf8Path = &TempDir::new();
        let path = scratch.join("m1");
        for directory in [&path, &remains(&path)] {
            fs::create_dir_all(directory.join("var")).unwrap();
        }
        remove_directory(&path).unwrap();
        assert_eq!(fs::read_dir(scratch).unwrap().count(), 0);
        remove_directory(&path).unwrap();
    }

    /// Removing only the link would leave the data on the other disk.
    #[test]
    fn a_directory_goes_with_the_link_to_it() {
        let scratch: &Utf8Path = &TempDir::new();
        let (link, target) = (scratch.join("m1"), scratch.join("disk"));
        // Both an intact directory and the leftovers of a kill.
        for left in [target.clone(), remains(&target)] {
            fs::create_dir_all(left.join("var")).unwrap();
            symlink("disk", &link).unwrap();
            remove_directory(&link).unwrap();
            assert_eq!(fs::read_dir(scratch).unwrap().count(), 0);
        }
    }

    const FORMAT: Format = Format {
        field: VersionField::Number,
        oldest: 1,
        migrations: &[],
    };

    #[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
    struct Known {
        version: u32,
        word: String,
    }

    #[test]
    fn truncated_or_newer_files_give_an_error_with_the_path() {
        let scratch = TempDir::new();
        let path = scratch.join("x.json");
        assert_eq!(read_versioned::<Known>(&path, &FORMAT).unwrap(), None);
        let value = Known {
            version: 1,
            word: "a".to_owned(),
        };
        write_json(&path, &value).unwrap();
        assert_eq!(read_versioned(&path, &FORMAT).unwrap(), Some(value));
        let whole = fs::read(&path).unwrap();
        for cut in 0..whole.len() {
            fs::write(&path, &whole[..cut]).unwrap();
            let error = read_versioned::<Known>(&path, &FORMAT).unwrap_err();
            assert!(matches!(error, ReadError::Damaged { .. }), "{cut}");
            assert!(error.to_string().contains(path.as_str()));
            read_json::<Known>(&path).unwrap_err();
        }
        fs::write(&path, r#"{"version": 2, "other": 1}"#).unwrap();
        let error = read_versioned::<Known>(&path, &FORMAT).unwrap_err();
        assert!(matches!(
            error,
            ReadError::Later {
                found: 2,
                known: 1,
                ..
            }
        ));
        fs::write(&path, r#"{"word": "a"}"#).unwrap();
        assert_fails(read_versioned::<Known>(&path, &FORMAT), "version");
    }

    /// A child that another thread is spawning must not keep the lock alive.
    #[test]
    fn lock_is_released_despite_a_spawning_child() {
        let scratch = tempfile::tempdir().unwrap();
        let file = File::create(scratch.path().join("lock")).unwrap();
        file.try_lock().unwrap();
        let inherited = file.try_clone().unwrap();
        drop(Locked(file));
        let other = File::open(scratch.path().join("lock")).unwrap();
        other.try_lock().unwrap();
        drop(inherited);
    }

    #[test]
    fn a_file_has_its_mode_and_nothing_is_left_beside_it() {
        let scratch = TempDir::new();
        let path = scratch.join("x");
        for (content, mode) in [("a", 0o644), ("bc", 0o600)] {
            write_whole(&path, content.as_bytes(), mode).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
            let found = fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(found & 0o777, mode);
        }
        assert_eq!(fs::read_dir(&*scratch).unwrap().count(), 1);
    }

    /// `regent backup --out /dev/null` must not replace the device, nor `/dev/stdout`.
    #[test]
    fn devices_and_symlinks_are_not_replaced() {
        let scratch: &Utf8Path = &TempDir::new();
        let socket = scratch.join("socket");
        let _bound = UnixListener::bind(&socket).unwrap();
        let to_socket = scratch.join("to-socket");
        symlink("socket", &to_socket).unwrap();
        for refused in [
            socket.as_path(),
            &to_socket,
            scratch,
            &scratch.join("none/x"),
        ] {
            writable(refused).unwrap_err();
        }
        fs::create_dir(scratch.join("kept")).unwrap();
        let (link, file) = (scratch.join("link"), scratch.join("kept/today"));
        symlink("kept/today", &link).unwrap();
        // The link dangles at first.
        for content in ["a", "bc"] {
            write_whole(&writable(&link).unwrap(), content.as_bytes(), 0o600).unwrap();
            assert!(link.is_symlink() && !file.is_symlink());
            assert_eq!(fs::read_to_string(&file).unwrap(), content);
        }
    }
}
