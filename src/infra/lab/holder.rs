//! The process that holds a private lab: PID 1 of namespaces in which libvirt's daemons and the nodes run.
//!
//! Killing it ends every process of the lab, and the namespaces with their mounts and interfaces go with the
//! last one. It survives regent. In its mount namespace the lab's directory is [`LAB`], the host's root [`HOST`].

mod end;

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::file::ignore_missing;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat2};

pub(super) use self::end::end;
use regent_model::config::Driver;
use regent_model::wait::Wait;

use super::{LabError, LabPaths};
use crate::host::cgroup;
use crate::host::process::{self, ProcessId};

/// The lab's directory, as libvirt and everything else in the lab's mount namespace sees it.
pub(crate) const LAB: &str = "/run/lab";

/// The host's root directory, as seen in the lab's mount namespace.
pub(crate) const HOST: &str = "/run/host";

/// The holder's setup script.
const SCRIPT: (&str, &str) = ("holder.sh", include_str!("holder.sh"));

/// Shell code that leaves the user's login session, whose cgroup is killed at logout.
pub(super) const LEAVE_SESSION: &str = include_str!("../scripts/leave-session.sh");

/// The environment variable that marks a holder, with the lab's directory as its value.
const MARK: &str = "REGENT_LAB";

/// The libvirt drivers that a lab needs, and their Debian packages. Other drivers only slow the start.
const fn parts(driver: Driver) -> [(&'static str, &'static str); 2] {
    let nodes = match driver {
        Driver::Lxc => ("lxc", "libvirt-daemon-driver-lxc"),
        Driver::Qemu => ("qemu", "libvirt-daemon-driver-qemu"),
    };
    // Its own package from Debian 13 on.
    [nodes, ("network", "libvirt-daemon-driver-network")]
}

/// The daemons' configuration, by file below `etc`.
const CONFIGURATION: [(&str, &str); 4] = [
    // Access is limited by the lab's directory, which only root may enter. One command saves the memory of all VMs at
    // once: with the default of 5 requests per client in flight, libvirtd would miss that client's keepalives.
    (
        "libvirtd.conf",
        "auth_unix_rw = \"none\"\nunix_sock_rw_perms = \"0700\"\nunix_sock_ro_perms = \"0700\"\nmax_client_requests = 20\n",
    ),
    // Nodes are privileged containers, which a generic security profile would only break.
    ("lxc.conf", "security_driver = \"none\"\n"),
    // Read from libvirt 10.4 on. The rules for egress could not override those of its nftables backend.
    ("network.conf", "firewall_backend = \"iptables\"\n"),
    ("qemu.conf", include_str!("qemu.conf")),
];

/// The timeout for the holder's mounts, or for a daemon's start. Measured: 30 and 100 ms; the rest is for a busy host.
pub(super) const START: Duration = Duration::from_secs(10);

/// The `PATH` of programs in the lab, independent of the user's.
pub(super) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A running holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Holder(pub(crate) ProcessId);

impl Holder {
    /// Starts a holder for the lab.
    pub(super) fn start(paths: &LabPaths, driver: Driver) -> Result<Self, LabError> {
        let directory = paths.libvirt();
        prepare(&directory, driver)?;
        cgroup::tidy().map_err(LabError::io("removing empty cgroups for", paths.root()))?;
        let log = directory.join("holder.log");
        let stderr = fs::File::create(&log).map_err(LabError::io("creating", &log))?;
        let mut command = Command::new("setsid");
        command
            .args([
                "--fork",
                "unshare",
                "--net",
                "--mount",
                "--pid",
                "--fork",
                "--mount-proc",
            ])
            // Unmounts on the host must reach the lab, or it would keep the user's disks busy.
            .args(["--propagation", "slave", "sh", "-eu"])
            .arg(directory.join(SCRIPT.0))
            .arg(paths.root())
            .current_dir("/")
            .env_clear()
            .env("PATH", PATH)
            .env(MARK, paths.root())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(stderr);
        let mut child = command.spawn().map_err(missing("setsid", "util-linux"))?;
        let answer = child
            .stdout
            .take()
            .map(|output| first_line(output, START))
            .transpose();
        child
            .wait()
            .map_err(LabError::io("starting the holder of", paths.root()))?;
        match answer {
            Ok(Some(line)) if line == "ready" => {}
            _ => return Err(start_error(paths, &log)),
        }
        // The holder is about to `exec`, during which its environment is unreadable. The mark alone is not enough: any
        // container can set it.
        let wait = Wait::new(START, Duration::from_millis(1));
        let holder = |process: &ProcessId| is_holder(process) && holds(*process, paths.root());
        loop {
            if let Some(process) = marked(paths.root()).into_iter().find(holder) {
                return Ok(Self(process));
            }
            if !wait.pause_for_retry_blocking() {
                return Err(start_error(paths, &log));
            }
        }
    }

    /// The directory of libvirt's sockets, as seen from outside. Short, since a socket's path has 107 bytes at most.
    pub(super) fn runtime_directory(self) -> Utf8PathBuf {
        format!("/proc/{}/root/run/libvirt", self.0.pid).into()
    }

    /// Returns a command that runs in all the lab's namespaces.
    pub(crate) fn command(self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--target={}", self.0.pid))
            .args(["--net", "--mount", "--pid", "--", program]);
        command
    }
}

/// Whether a process is PID 1 of its own namespace. That tells the holder from `unshare`, which has the same mark.
fn is_holder(process: &ProcessId) -> bool {
    matches!(process.numbers()[..], [_, 1])
}

/// The error for a holder that failed to start, with its log.
fn start_error(paths: &LabPaths, log: &Utf8Path) -> LabError {
    LabError::Holder {
        root: paths.root().to_owned(),
        log: fs::read_to_string(log)
            .unwrap_or_default()
            .trim()
            .to_owned(),
    }
}

/// Returns the processes that were started to hold this lab, including half-started ones. Any process can set the mark,
/// so it counts only for root in this process's user namespace.
pub(super) fn marked(root: &Utf8Path) -> Vec<ProcessId> {
    let ours = ProcessId::of(std::process::id()).and_then(|process| process.namespace("user"));
    let holds = |process: &ProcessId| {
        let mark = process.environment(MARK);
        mark.is_some_and(|mark| mark == root.as_str() || holds(*process, root))
    };
    process::all()
        .filter(holds)
        .filter(|process| {
            is_trusted_mark(&process.users(), process.namespace("user"), ours.as_deref())
        })
        .collect()
}

/// Whether a running process has this directory mounted as its lab. The path proves less: a directory can be moved or
/// reached by a symbolic link while its lab runs, and a copy has the same record.
pub(super) fn holds(process: ProcessId, root: &Utf8Path) -> bool {
    let identity = |file: io::Result<fs::Metadata>| file.ok().map(|file| (file.dev(), file.ino()));
    let mounted = identity(lab_mount(process));
    process.is_alive() && mounted.is_some() && mounted == identity(fs::metadata(root))
}

/// The directory that a process has at [`LAB`]. Symbolic links are refused: any container image could link to this
/// host's labs, and regent runs a holder's binaries as root.
fn lab_mount(process: ProcessId) -> io::Result<fs::Metadata> {
    let (place, mode) = (OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
    let root = open(format!("/proc/{}/root", process.pid), place, mode)?;
    let itself = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
    let lab = openat2(root, LAB, place, mode, itself)?;
    fs::File::from(lab).metadata()
}

/// Returns the lab's running holder: the recorded one, or else a process that has the directory mounted and has
/// finished its script. The record may be an older copy while the nodes still run.
pub(super) fn find_running(recorded: Option<ProcessId>, root: &Utf8Path) -> Option<Holder> {
    let recorded = recorded.filter(|process| holds(*process, root));
    let only_holds = |process: &ProcessId| {
        // A holder that release 0.1.0 has started runs `sleep infinity`.
        let first = process.arguments().into_iter().nth(1);
        let is_idle = matches!(first.as_deref(), Some("-c" | "infinity"));
        is_holder(process) && holds(*process, root) && is_idle
    };
    let unrecorded = || marked(root).into_iter().find(only_holds);
    recorded.or_else(unrecorded).map(Holder)
}

/// Whether a process's mark can be trusted: all four of its UIDs are root, and it shares our user namespace.
fn is_trusted_mark(users: &[u32], theirs: Option<String>, ours: Option<&str>) -> bool {
    users == [0; 4] && ours.is_some() && theirs.as_deref() == ours
}

/// Writes the daemons' configuration and gathers the drivers that they may load.
fn prepare(directory: &Utf8Path, driver: Driver) -> Result<(), LabError> {
    let (configuration, drivers) = (directory.join("etc"), directory.join("drivers"));
    // libvirt expects a reboot to empty /run. The PIDs in its old state would name other processes of the new holder.
    for stale in [&drivers, &directory.join("run/libvirt")] {
        ignore_missing(fs::remove_dir_all(stale)).map_err(LabError::io("removing", stale))?;
    }
    for directory in [&configuration, &drivers] {
        fs::create_dir_all(directory).map_err(LabError::io("creating", directory))?;
    }
    let files = CONFIGURATION.map(|(name, text)| (configuration.join(name), text));
    for (file, text) in files {
        fs::write(&file, text).map_err(LabError::io("writing", &file))?;
    }
    let script = directory.join(SCRIPT.0);
    fs::write(&script, format!("{LEAVE_SESSION}{}", SCRIPT.1))
        .map_err(LabError::io("writing", &script))?;
    for (driver, package) in parts(driver) {
        let Some(installed) = libvirt_driver(driver)? else {
            return Err(LabError::Missing {
                tool: format!("libvirt's {driver} driver"),
                package,
            });
        };
        let link = drivers.join(installed.file_name().unwrap_or_default());
        std::os::unix::fs::symlink(&installed, &link).map_err(LabError::io("creating", &link))?;
    }
    Ok(())
}

/// Finds an installed libvirt driver: below `/usr/lib/ARCHITECTURE/libvirt` on Debian, `/usr/lib64` elsewhere.
pub(crate) fn libvirt_driver(name: &str) -> Result<Option<Utf8PathBuf>, LabError> {
    let library = Utf8Path::new("/usr/lib");
    let mut places = vec![Utf8PathBuf::from("/usr/lib64"), library.to_owned()];
    for entry in library
        .read_dir_utf8()
        .map_err(LabError::io("reading", library))?
    {
        places.push(entry.map_err(LabError::io("reading", library))?.into_path());
    }
    let file = format!("libvirt/connection-driver/libvirt_driver_{name}.so");
    let mut files = places.iter().map(|place| place.join(&file));
    Ok(files.find(|file| file.exists()))
}

/// Reads one line within `timeout`. Returns a partial line if the other side closes first.
pub(crate) fn first_line(
    mut output: impl io::Read + std::os::fd::AsFd,
    timeout: Duration,
) -> io::Result<String> {
    let deadline = Instant::now() + timeout;
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        let left = deadline.saturating_duration_since(Instant::now());
        let left = Timespec::try_from(left).map_err(io::Error::other)?;
        if poll(&mut [PollFd::new(&output, PollFlags::IN)], Some(&left))? == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let mut byte = [0];
        if output.read(&mut byte)? == 0 {
            break;
        }
        line.extend(byte);
    }
    Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
}

/// Maps a failure to start a program to an error that names its package.
pub(super) fn missing(
    tool: &'static str,
    package: &'static str,
) -> impl FnOnce(io::Error) -> LabError {
    move |error| match error.kind() {
        io::ErrorKind::NotFound => LabError::Missing {
            tool: tool.to_owned(),
            package,
        },
        _ => LabError::io("running", Utf8Path::new(tool))(error),
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::{TempDir, skipped};

    use super::*;
    use crate::testing::{Process, eventually};
    use std::os::unix::process::CommandExt as _;

    #[test]
    fn only_root_s_mark_is_trusted() {
        let own = || Some("user:[1]".to_owned());
        let ours = Some("user:[1]");
        assert!(is_trusted_mark(&[0; 4], own(), ours));
        assert!(!is_trusted_mark(&[1000; 4], own(), ours));
        // A program with the set-user-ID bit keeps its caller's environment.
        assert!(!is_trusted_mark(&[1000, 0, 0, 0], own(), ours));
        // Root of a namespace that an unprivileged user made.
        assert!(!is_trusted_mark(&[0; 4], Some("user:[2]".to_owned()), ours));
        assert!(!is_trusted_mark(&[0; 4], None, ours));
        assert!(!is_trusted_mark(&[0; 4], None, None));
        assert!(!is_trusted_mark(&[], own(), ours));
    }

    #[test]
    fn a_lab_is_known_by_its_directory_whatever_that_is_called() {
        if skipped::without_root() {
            return;
        }
        let scratch = TempDir::new();
        let [old, new, link, copy] = ["old", "new", "link", "copy"].map(|name| scratch.join(name));
        fs::create_dir(&old).unwrap();
        fs::create_dir(&copy).unwrap();
        // The shell must not `exec`, during which its environment is unreadable.
        let script = "mount -t tmpfs lab /run && mkdir /run/lab && mount --bind $0 /run/lab && echo && read -r end";
        let arguments = ["--mount", "sh", "-c", script, old.as_str()];
        let mut child = Process::spawn(Command::new("unshare").args(arguments).env(MARK, &old));
        child.first_line();
        fs::rename(&old, &new).unwrap();
        std::os::unix::fs::symlink(&new, &link).unwrap();
        let process = child.id();
        let held = [&new, &link, &copy, &old].map(|root| holds(process, root));
        let found = [&new, &link, &copy, &old].map(|root| marked(root).contains(&process));
        let taken = [Some(process), None].map(|recorded| find_running(recorded, &new).is_some());
        drop(child);
        assert_eq!(held, [true, true, false, false]);
        // The old name matches too, because a half-started holder has nothing mounted yet.
        assert_eq!(found, [true, true, false, true]);
        // An unrecorded holder must be PID 1 of its namespace, and have finished its script.
        assert_eq!(taken, [true, false]);
        assert!(!holds(process, &new));
    }

    /// A container that runs `sleep` and has a symbolic link at the lab's mount point is not a holder.
    #[test]
    fn a_link_to_a_lab_s_directory_holds_no_lab() {
        if skipped::without_root() {
            return;
        }
        let root = &TempDir::new();
        let script = "mount -t tmpfs other /run && ln -s $0 /run/lab && echo ready && read -r end";
        let mut child = Process::unshare(&["--mount", "sh", "-c", script, root.as_str()]);
        assert_eq!(child.first_line(), "ready");
        assert!(!holds(child.id(), root));
        assert!(!marked(root).contains(&child.id()));
    }

    /// Tests as much as the current user's privileges allow.
    #[test]
    fn another_user_s_mark_is_ignored() {
        let root = Utf8Path::new("/nowhere/case-root-mark");
        let marked_by = |user: Option<u32>| {
            let mut command = Command::new("sleep");
            command.arg("60").env(MARK, root.as_str());
            if let Some(user) = user {
                command.uid(user);
            }
            let mut child = command.spawn().ok()?;
            // A spawn returns a moment before the kernel shows the new program's environment.
            let environment = format!("/proc/{}/environ", child.id());
            let is_empty = || fs::read(&environment).is_ok_and(|text| text.is_empty());
            eventually("it has an environment", || !is_empty());
            let found = marked(root).iter().any(|process| process.pid == child.id());
            child.kill().unwrap();
            child.wait().unwrap();
            Some(found)
        };
        if rustix::process::geteuid().is_root() {
            assert_eq!(marked_by(None), Some(true));
            assert_ne!(marked_by(Some(65534)), Some(true));
        } else {
            assert_eq!(marked_by(None), Some(false));
        }
    }
}
