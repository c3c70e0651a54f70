//! Process identities that stay correct when a PID is reused.

use std::fs;
use std::io;
use std::time::{Duration, Instant};

use procfs::process::{Process, Stat, Status};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

/// A process on this host: its PID and its start time. The pair is unique until the next boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    /// The PID as the host sees it.
    pub(crate) pid: u32,
    /// When it started, in clock ticks since boot: field 22 of `/proc/PID/stat`.
    pub(crate) started: u64,
}

impl ProcessId {
    /// Returns the process that has this PID now. Zombies do not count.
    pub(crate) fn of(pid: u32) -> Option<Self> {
        let started = started(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)?;
        Some(Self { pid, started })
    }

    /// Whether the process is still running.
    pub(crate) fn is_alive(self) -> bool {
        Self::of(self.pid) == Some(self)
    }

    /// Sends SIGKILL. Succeeds if the process is already gone.
    pub(crate) fn kill(self) -> io::Result<()> {
        let Some(descriptor) = self.open()? else {
            return Ok(());
        };
        match pidfd_send_signal(descriptor, Signal::KILL) {
            Err(error) if error != Errno::SRCH => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Waits up to `timeout` for the process to exit, without polling. Returns false if it is still running.
    pub(crate) fn wait_gone(self, timeout: Duration) -> io::Result<bool> {
        let Some(descriptor) = self.open()? else {
            return Ok(true);
        };
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        let mut wanted = [PollFd::new(&descriptor, PollFlags::IN)];
        Ok(poll(&mut wanted, Some(&timeout))? > 0)
    }

    /// Waits for a killed process to exit, and calls `release` to remove what blocks it. `release` is repeated, because
    /// the process's children keep running until the signal reaches them.
    pub(crate) fn wait_released(
        self,
        timeout: Duration,
        release: impl Fn() -> io::Result<()>,
    ) -> io::Result<bool> {
        const AGAIN: Duration = Duration::from_millis(500);
        let began = Instant::now();
        loop {
            release()?;
            let gone = self.wait_gone(AGAIN)?;
            if gone || began.elapsed() > timeout {
                return Ok(gone);
            }
        }
    }

    /// Returns an environment variable as it was when the process started.
    pub(crate) fn environment(self, variable: &str) -> Option<String> {
        let mut all = self.entry()?.environ().ok()?;
        all.remove(std::ffi::OsStr::new(variable))?
            .into_string()
            .ok()
    }

    /// Returns its arguments.
    pub(crate) fn arguments(self) -> Vec<String> {
        let all = fs::read(format!("/proc/{}/cmdline", self.pid)).unwrap_or_default();
        let all = all.strip_suffix(b"\0").unwrap_or(&all);
        all.split(|byte| *byte == 0)
            .map(|argument| String::from_utf8_lossy(argument).into_owned())
            .collect()
    }

    /// Returns the process's PIDs, from the host's PID namespace to its own.
    pub(crate) fn numbers(self) -> Vec<u32> {
        let numbers = self.status().and_then(|status| status.nspid);
        numbers
            .into_iter()
            .flatten()
            .map(i32::unsigned_abs)
            .collect()
    }

    /// Returns the real, effective, saved and file system UIDs, as this process's user namespace sees them.
    pub(crate) fn users(self) -> Vec<u32> {
        let users = self.status().map(|it| [it.ruid, it.euid, it.suid, it.fuid]);
        users.into_iter().flatten().collect()
    }

    /// Its directory in `/proc`.
    fn entry(self) -> Option<Process> {
        Process::new(self.pid.try_into().ok()?).ok()
    }

    fn stat(self) -> Option<Stat> {
        self.entry()?.stat().ok()
    }

    fn status(self) -> Option<Status> {
        self.entry()?.status().ok()
    }

    /// Returns the identifier of one of the process's namespaces (`net`, `pid`, `mnt`…).
    pub(crate) fn namespace(self, kind: &str) -> Option<String> {
        let link = fs::read_link(format!("/proc/{}/ns/{kind}", self.pid)).ok()?;
        Some(link.to_string_lossy().into_owned())
    }

    /// Returns the running children.
    pub(crate) fn children(self) -> Vec<Self> {
        all()
            .filter(|child| child.parent() == Some(self.pid))
            .collect()
    }

    /// Whether `ancestor` is the parent of this process, or an earlier ancestor.
    pub(crate) fn descends_from(self, ancestor: u32) -> bool {
        let parents = std::iter::successors(self.parent(), |pid| Self::of(*pid)?.parent());
        // PID 1 reports its parent as 0.
        parents
            .take_while(|pid| *pid != 0)
            .any(|pid| pid == ancestor)
    }

    /// Returns the parent, its parent, and so on.
    pub(crate) fn ancestors(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |process| Self::of(process.parent()?)).skip(1)
    }

    /// Returns the CPU time of all its threads.
    pub(crate) fn cpu_time(self) -> Option<Duration> {
        let stat = self.stat()?;
        let ms = ((stat.utime + stat.stime) * 1000).checked_div(procfs::ticks_per_second())?;
        Some(Duration::from_millis(ms))
    }

    fn parent(self) -> Option<u32> {
        self.stat()?.ppid.try_into().ok()
    }

    fn open(self) -> io::Result<Option<rustix::fd::OwnedFd>> {
        let Some(pid) = i32::try_from(self.pid).ok().and_then(Pid::from_raw) else {
            return Ok(None);
        };
        let descriptor = match pidfd_open(pid, PidfdFlags::empty()) {
            // Depending on the Linux version, the last two mean that only a process group or a session has this ID.
            Err(Errno::SRCH | Errno::INVAL | Errno::NOENT) => return Ok(None),
            other => other?,
        };
        // The PID may have been reused before the descriptor was opened.
        Ok(self.is_alive().then_some(descriptor))
    }
}

/// Returns every running process.
pub(crate) fn all() -> impl Iterator<Item = ProcessId> {
    fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter_map(ProcessId::of)
}

/// Reads the start time from the text of `/proc/PID/stat`; none for a dead process. The text may also be from a PID file or
/// from another host, and procfs panics on a truncated one.
pub(crate) fn started(stat: &str) -> Option<u64> {
    // The second field is the program's name in parentheses and may hold anything, so count from its end.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?;
    // State is field 3, the start time field 22.
    let started = fields.nth(18)?.parse().ok()?;
    (!matches!(state, "Z" | "X")).then_some(started)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Process, eventually};
    use std::process::Command;

    #[test]
    fn a_name_in_parentheses_may_hold_anything() {
        let tail = "1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 4711 20";
        assert_eq!(started(&format!("12 (a) b) S {tail}")), Some(4711));
        assert_eq!(started(&format!("12 (a) Z {tail}")), None);
        assert_eq!(started(""), None);
    }

    #[test]
    fn a_process_is_found_by_its_environment_killed_and_missed() {
        let child = Process::spawn(Command::new("sleep").arg("60").env("REGENT_TEST", "a b"));
        let process = child.id();
        let own = ProcessId::of(std::process::id()).unwrap();
        assert!(own.children().contains(&process));
        assert!(!process.wait_gone(Duration::from_millis(1)).unwrap());
        // `spawn` may return while exec is under way, when a process shows no environment yet.
        let variable = || process.environment("REGENT_TEST");
        eventually("it has an environment", || variable().is_some());
        assert_eq!(variable().as_deref(), Some("a b"));
        assert_eq!(process.arguments(), ["sleep", "60"]);

        let other = ProcessId {
            started: process.started + 1,
            ..process
        };
        other.kill().unwrap();
        assert!(process.is_alive() && !other.is_alive());

        process.kill().unwrap();
        assert!(process.wait_gone(Duration::from_secs(5)).unwrap());
        assert!(!process.is_alive());
        drop(child);
        process.kill().unwrap();
    }
}
