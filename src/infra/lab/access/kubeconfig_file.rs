//! Reads and replaces a user's kubeconfig, with that user's permissions and under kubectl's lock.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::file::{self, create_private_directory};
use regent_model::wait::Wait;
use serde::{Deserialize, Serialize};

use super::AccessError;
use super::document::Document;
use crate::host::user::User;

/// The largest kubeconfig that regent edits: about 2000 clusters with embedded certificates.
const MAX_BYTES: u64 = 16 << 20;

/// More than the size of a lab's entries, even while it trusts two CAs.
const ENTRY_BYTES: u64 = 16 << 10;

/// kubectl holds its lock for milliseconds.
const LOCK_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });

/// A kubeconfig, and the user on whose behalf regent edits it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KubeconfigFile {
    pub(super) path: Utf8PathBuf,
    pub(super) user: User,
}

impl KubeconfigFile {
    /// Reads the file. A missing file is an empty kubeconfig.
    pub(super) fn read(&self) -> Result<Document, AccessError> {
        self.as_user(|| self.load())
    }

    /// Checks that [`edit`](Self::edit) could add a lab's entries. Leaves nothing behind.
    pub(super) fn check_writable(&self) -> Result<(), AccessError> {
        self.as_user(|| {
            let lock = self.lock_path();
            self.wait_for_lock(|| match fs::symlink_metadata(&lock) {
                Ok(_) => Err(ErrorKind::AlreadyExists.into()),
                Err(_) => Ok(()),
            })?;
            self.try_space().map_err(self.failed())
        })
    }

    pub(super) fn is_world_readable(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|it| it.mode() & 0o004 != 0)
    }

    /// Applies a change atomically, and returns whether there was one. Without a change, nothing is locked or written.
    pub(super) fn edit(&self, change: impl Fn(&mut Document) + Sync) -> Result<bool, AccessError> {
        let changed = || {
            let mut document = self.load()?;
            change(&mut document);
            Ok::<_, AccessError>(document.is_changed().then_some(document))
        };
        self.as_user(|| {
            if changed()?.is_none() {
                return Ok(false);
            }
            let _lock = self.lock()?;
            // Read again: kubectl may have written meanwhile.
            let Some(document) = changed()? else {
                return Ok(false);
            };
            let text = document.text().map_err(|why| self.malformed(why))?;
            self.replace(&text).map_err(self.failed())?;
            Ok(true)
        })
    }

    fn as_user<T: Send>(
        &self,
        work: impl FnOnce() -> Result<T, AccessError> + Send,
    ) -> Result<T, AccessError> {
        self.user.act(work).map_err(self.failed())?
    }

    fn load(&self) -> Result<Document, AccessError> {
        let read = || {
            // Opening a FIFO would block.
            if !fs::metadata(&self.path)?.is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            let mut bytes = Vec::new();
            File::open(&self.path)?
                .take(MAX_BYTES + 1)
                .read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let bytes = match read() {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(self.failed())?,
        };
        if bytes.len() as u64 > MAX_BYTES {
            return Err(self.malformed(format!("it is larger than {} MiB", MAX_BYTES >> 20)));
        }
        let text = regent_model::text::decode(&bytes)
            .map_err(|error| self.malformed(error.to_string()))?;
        Document::parse(text).map_err(|why| self.malformed(why))
    }

    /// client-go creates this file exclusively while it writes (`lockFile` in `tools/clientcmd/loader.go`).
    fn lock_path(&self) -> Utf8PathBuf {
        format!("{}.lock", self.path).into()
    }

    fn lock(&self) -> Result<Lock, AccessError> {
        create_private_directory(parent(&self.path)).map_err(self.failed())?;
        let path = self.lock_path();
        self.wait_for_lock(|| File::create_new(&path).map(drop))?;
        Ok(Lock(path))
    }

    fn wait_for_lock(&self, take: impl Fn() -> io::Result<()>) -> Result<(), AccessError> {
        let wait = Wait::new(LOCK_TIMEOUT, Duration::from_millis(20));
        loop {
            match take() {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                taken => return taken.map_err(self.failed()),
            }
            if !wait.pause_for_retry_blocking() {
                return Err(AccessError::Locked(self.lock_path()));
            }
        }
    }

    /// Writes a nameless file of the needed size, in the directory of the new file and in that of the lock.
    fn try_space(&self) -> io::Result<()> {
        let existing = parent(&self.path).ancestors().find(|it| it.exists());
        let mut file = tempfile::tempfile_in(existing.unwrap_or("/".into()))?;
        let mut size = ENTRY_BYTES;
        if parent(&self.path).exists() {
            let target = file::writable(&self.path)?;
            file = tempfile::tempfile_in(parent(&target))?;
            if let Some(old) = replaceable(&target)? {
                inherit(&file, &old)?;
                size += old.len();
            }
        }
        io::copy(&mut io::repeat(b' ').take(size), &mut file).map(drop)
    }

    /// Replaces the file, or the target of a symbolic link, and keeps its owner and mode.
    fn replace(&self, text: &str) -> io::Result<()> {
        let target = file::writable(&self.path)?;
        let old = replaceable(&target)?;
        let mut new = tempfile::Builder::new()
            .prefix(file::PARTIAL)
            .tempfile_in(parent(&target))?;
        new.as_file_mut().write_all(text.as_bytes())?;
        if let Some(old) = old {
            inherit(new.as_file(), &old)?;
        }
        new.as_file().sync_all()?;
        new.persist(&target).map_err(|error| error.error)?;
        Ok(())
    }

    fn failed(&self) -> impl FnOnce(io::Error) -> AccessError {
        let path = self.path.clone();
        |source| AccessError::Kubeconfig { path, source }
    }

    fn malformed(&self, why: impl ToString) -> AccessError {
        let (path, why) = (self.path.clone(), why.to_string());
        AccessError::Malformed { path, why }
    }
}

fn parent(path: &Utf8Path) -> &Utf8Path {
    path.parent().unwrap_or(path)
}

/// Returns an existing file's metadata. Refuses a read-only file, which a rename would replace all the same.
fn replaceable(path: &Utf8Path) -> io::Result<Option<Metadata>> {
    let old = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        old => old?,
    };
    if old.permissions().readonly() {
        return Err(io::Error::new(
            ErrorKind::PermissionDenied,
            "it is read-only",
        ));
    }
    File::options().write(true).open(path)?;
    Ok(Some(old))
}

/// Gives a new file the owner, group and mode of the old one.
fn inherit(new: &File, old: &Metadata) -> io::Result<()> {
    fchown(new, Some(old.uid()), None)
        .map_err(|error| io::Error::new(error.kind(), "it belongs to another user"))?;
    let mode = match fchown(new, None, Some(old.gid())) {
        Ok(()) => old.mode(),
        // After `sudo chown USER FILE`, the group is still root's. The user's own group must not gain its rights.
        Err(_) => old.mode() & !0o070,
    };
    new.set_permissions(Permissions::from_mode(mode & 0o777))
}

/// kubectl's lock file, which is removed on drop.
struct Lock(Utf8PathBuf);

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
