//! The user who called regent, and file access with that user's permissions.

mod connections;

use std::env;
use std::ffi::OsString;
use std::io;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use rustix::process::{DumpableBehavior, Gid, Uid, geteuid, set_dumpable_behavior};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use serde::{Deserialize, Serialize};

pub use self::connections::PrivateListener;
use super::process::ProcessId;

/// A user of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct User(pub u32);

impl User {
    /// The user who ran `sudo`, or else this process's user.
    pub fn caller() -> Self {
        let own = geteuid();
        let sudo = env::var("SUDO_UID").ok().and_then(|uid| uid.parse().ok());
        // To setresuid(2), the highest value means "keep the current user".
        let sudo = sudo.filter(|uid| own.is_root() && *uid != u32::MAX);
        Self(sudo.unwrap_or(own.as_raw()))
    }

    /// This process's user.
    pub fn current() -> Self {
        Self(geteuid().as_raw())
    }

    pub fn is_root(self) -> bool {
        self.0 == 0
    }

    fn is_current(self) -> bool {
        self.0 == geteuid().as_raw()
    }

    /// The caller's value of an environment variable. `sudo` removes most variables, but its own process has them.
    pub fn variable(self, name: &str) -> Option<OsString> {
        let before_sudo = || {
            let is_sudo = |process: &ProcessId| {
                let program = process.arguments().into_iter().next().unwrap_or_default();
                Utf8Path::new(&program).file_name() == Some("sudo")
            };
            let sudo = ProcessId::of(std::process::id())?
                .ancestors()
                .find(is_sudo)?;
            sudo.environment(name).map(OsString::from)
        };
        env::var_os(name).or_else(|| (!self.is_current()).then(before_sudo)?)
    }

    /// The caller's home directory.
    pub(crate) fn home(self) -> io::Result<Utf8PathBuf> {
        let own = env::var("HOME").ok().filter(|_| self.is_current());
        let home = match own.filter(|home| home.starts_with('/')) {
            Some(home) => home,
            None => {
                let entry = self.look_up("getent", "passwd")?;
                entry.split(':').nth(5).unwrap_or_default().to_owned()
            }
        };
        match home.starts_with('/') {
            true => Ok(home.into()),
            false => Err(io::Error::other(format!(
                "user {} has no home directory",
                self.0
            ))),
        }
    }

    /// Runs `work` on a thread that has this user's permissions and none of root's. The kernel then checks every path,
    /// so no symbolic link can lead `work` to a file that the user could not write.
    pub(crate) fn act<T: Send>(self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        if self.is_current() {
            return Ok(work());
        }
        // The primary group comes first.
        let groups = self.look_up("id", "-G")?;
        let groups = groups
            .split_whitespace()
            .map(|id| id.parse().map(Gid::from_raw));
        let groups: Vec<_> = groups.collect::<Result<_, _>>().map_err(io::Error::other)?;
        let primary = *groups.first().ok_or(io::ErrorKind::InvalidData)?;
        let as_user = || -> io::Result<T> {
            set_thread_groups(&groups)?;
            set_thread_res_gid(None, primary, None)?;
            set_thread_res_uid(None, Uid::from_raw(self.0), None)?;
            Ok(work())
        };
        let done = std::thread::scope(|scope| scope.spawn(as_user).join());
        // A change of user makes the whole process non-dumpable, which restricts its entries in /proc.
        let _ = set_dumpable_behavior(DumpableBehavior::Dumpable);
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// Asks the name service about this user, who may come from LDAP.
    fn look_up(self, program: &str, query: &str) -> io::Result<String> {
        let mut command = Command::new(program);
        command.args([query, &self.0.to_string()]);
        let output = super::network::outside(|| command.output())?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
            false => Err(io::Error::other(format!(
                "this host has no user {}",
                self.0
            ))),
        }
    }
}
