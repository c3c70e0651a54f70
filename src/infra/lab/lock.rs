//! Lock files that name their holder and can be removed without a race.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use regent_model::file::Locked;
use regent_model::wait::Wait;

use super::LabError;
use crate::host::process::ProcessId;

/// An exclusive lock, released on drop or when its process exits.
#[derive(Debug)]
pub(super) struct Lock {
    _file: Locked,
    path: Utf8PathBuf,
}

/// Why a lock was not taken.
#[derive(Debug, thiserror::Error)]
pub(super) enum LockError {
    /// Another process holds it: `process 4711 (regent up) since 2026-11-26 11:05:09 UTC`.
    #[error("held by {0}")]
    Held(String),
    /// The file could not be opened, locked or read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl LockError {
    /// Adds the lock file's path.
    pub(super) fn at(self, path: &Utf8Path) -> LabError {
        let path = path.to_owned();
        match self {
            Self::Held(holder) => LabError::Busy { path, holder },
            Self::Io(error) => LabError::io("locking", &path)(error),
        }
    }

    /// Whether an ancestor of this process holds the lock.
    pub(super) fn is_held_by_an_ancestor(&self) -> bool {
        let Self::Held(holder) = self else {
            return false;
        };
        let pid = holder.strip_prefix("process ").and_then(|rest| {
            let (pid, _) = rest.split_once(' ')?;
            pid.parse().ok()
        });
        let own = ProcessId::of(std::process::id());
        pid.zip(own)
            .is_some_and(|(pid, own)| own.descends_from(pid))
    }
}

impl Lock {
    /// Takes the lock, waiting up to `timeout`. The file's directory must exist.
    pub(super) fn take(path: &Utf8Path, timeout: Duration) -> Result<Self, LockError> {
        let wait = Wait::new(timeout, Duration::from_millis(10));
        loop {
            let mut file = OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(path)?;
            match file.try_lock() {
                Ok(()) => {
                    // Its last holder may have removed the file between our open and our lock.
                    if std::fs::metadata(path).is_ok_and(|now| same(&file, &now)) {
                        // Ignore a full disk: the commands that free space need the lock too.
                        let _ = sign(&mut file);
                        return Ok(Self {
                            _file: Locked(file),
                            path: path.to_owned(),
                        });
                    }
                }
                Err(TryLockError::Error(error)) => return Err(error.into()),
                // flock(2) has no timeout.
                Err(TryLockError::WouldBlock) if wait.pause_for_retry_blocking() => {}
                Err(TryLockError::WouldBlock) => {
                    let mut holder = String::new();
                    file.read_to_string(&mut holder)?;
                    if holder.is_empty() {
                        holder.push_str("another process");
                    }
                    return Err(LockError::Held(holder));
                }
            }
        }
    }

    /// Removes the file and releases the lock.
    pub(super) fn remove(self) -> io::Result<()> {
        std::fs::remove_file(&self.path)
    }
}

/// Writes the holder's identity into the lock file, for processes that wait.
fn sign(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    let since = Timestamp::now().strftime("%F %T UTC");
    let text = format!(
        "process {} ({}) since {since}",
        std::process::id(),
        program()
    );
    file.write_all(text.as_bytes())
}

fn same(file: &File, now: &std::fs::Metadata) -> bool {
    file.metadata()
        .is_ok_and(|ours| (ours.dev(), ours.ino()) == (now.dev(), now.ino()))
}

/// The longest command line that is shown.
const COMMAND: usize = 160;

/// Returns this process's command line, such as `regent -f lab.yaml up`. Commands that lock a lab take no secret
/// arguments.
pub(super) fn program() -> String {
    let mut arguments = std::env::args();
    let program = arguments.next().unwrap_or_default();
    let program = program.rsplit('/').next().unwrap_or_default().to_owned();
    let words: Vec<_> = std::iter::once(program).chain(arguments).collect();
    let line = words.join(" ");
    match line.char_indices().nth(COMMAND) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;
    use crate::testing::Process;

    /// The test's parent is an ancestor; its child and the test itself are not.
    #[test]
    fn a_lock_held_by_an_ancestor_is_recognized() {
        let held = |pid: u32| LockError::Held(format!("process {pid} (regent verify) since then"));
        let parent = std::os::unix::process::parent_id();
        assert!(held(parent).is_held_by_an_ancestor());
        let child = Process::spawn(std::process::Command::new("sleep").arg("60"));
        assert!(!held(child.id().pid).is_held_by_an_ancestor());
        assert!(!held(std::process::id()).is_held_by_an_ancestor());
        assert!(!LockError::Held("nobody".to_owned()).is_held_by_an_ancestor());
    }

    #[test]
    fn a_busy_lock_names_its_holder() {
        let directory = TempDir::new();
        let path = directory.join("lock");
        let lock = Lock::take(&path, Duration::ZERO).unwrap();
        let error = Lock::take(&path, Duration::from_millis(20)).unwrap_err();
        let (message, id) = (error.to_string(), std::process::id());
        assert!(message.starts_with(&format!("held by process {id} (")));
        assert!(
            message.contains(") since 20") && message.ends_with(" UTC"),
            "{message}"
        );
        lock.remove().unwrap();
        assert!(!path.exists());
        drop(Lock::take(&path, Duration::ZERO).unwrap());
        Lock::take(&path, Duration::ZERO).unwrap();
    }
}
