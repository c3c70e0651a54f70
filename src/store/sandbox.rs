//! The sandbox for the programs that builders run.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::wait::Wait;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::process::geteuid;

use super::error::{BuildError, FileError, at, tail};
use super::tree::EPOCH;

/// The timeout of one program. The slowest, the kubelet's first compilation, takes 3 minutes on two cores.
const DEADLINE: Duration = Duration::from_secs(30 * 60);

/// The attempts for a program with network access. One dropped request in a thousand fails a whole Go download.
const NETWORK_ATTEMPTS: u32 = 3;

/// The interval between checks for the program's exit. The shortest build takes 0.1 s.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The proxy settings that a program with network access inherits from the user's environment.
const NETWORK_ENVIRONMENT: &[&str] = &[
    "GOPROXY",
    "GOPRIVATE",
    "GONOPROXY",
    "GOSUMDB",
    "GONOSUMDB",
    "GOENV",
    "HOME",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
];

/// A sandboxed command of a builder.
///
/// It runs in private mount, process and network namespaces, without network access unless [`network`](Self::network)
/// is called. Its environment has only `PATH` and a fixed time, locale and umask. When it or regent exits, all its
/// children are killed and its mounts disappear. An ordinary user who may not create a user namespace gets only the
/// environment.
#[derive(Debug)]
#[must_use = "a command does nothing until it is run"]
pub struct Sandboxed<'a> {
    log: &'a Utf8Path,
    directory: Utf8PathBuf,
    program: String,
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
    network: bool,
}

impl<'a> Sandboxed<'a> {
    pub(super) fn new(log: &'a Utf8Path, scratch: &Utf8Path, program: String) -> Self {
        let fixed = [
            ("HOME", scratch.as_str()),
            ("LC_ALL", "C.UTF-8"),
            ("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
            ("SOURCE_DATE_EPOCH", &EPOCH.to_string()),
            ("TMPDIR", scratch.as_str()),
            ("TZ", "UTC"),
        ];
        let environment = fixed
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        Self {
            log,
            directory: scratch.to_owned(),
            program,
            arguments: Vec::new(),
            environment,
            network: false,
        }
    }

    /// Appends an argument.
    pub fn arg(mut self, argument: impl Into<String>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Appends arguments.
    pub fn args<T: Into<String>>(mut self, arguments: impl IntoIterator<Item = T>) -> Self {
        self.arguments.extend(arguments.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: &str, value: impl Into<String>) -> Self {
        self.environment.insert(name.to_owned(), value.into());
        self
    }

    /// Sets the working directory; else it is the builder's scratch directory.
    pub fn directory(mut self, directory: impl Into<Utf8PathBuf>) -> Self {
        self.directory = directory.into();
        self
    }

    /// Gives the program the host's network and the user's proxy settings. Use this only for downloads that are
    /// verified by hash.
    pub fn network(mut self) -> Self {
        self.network = true;
        let given = NETWORK_ENVIRONMENT
            .iter()
            .filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?)));
        self.environment.extend(given);
        self
    }

    /// Runs the program, and writes its output to the log.
    pub fn run(self) -> Result<(), BuildError> {
        self.attempt(|| open_log(self.log))
    }

    /// Runs the program, and returns its standard output.
    pub fn output(self) -> Result<String, BuildError> {
        let path = self.directory.join("stdout");
        self.attempt(|| File::create(&path).map_err(at(&path)))?;
        Ok(std::fs::read_to_string(&path).map_err(at(&path))?)
    }

    /// Runs the program, and retries a failure if it has network access.
    fn attempt(&self, stdout: impl Fn() -> Result<File, FileError>) -> Result<(), BuildError> {
        let attempts = if self.network { NETWORK_ATTEMPTS } else { 1 };
        let mut attempt = 1;
        loop {
            match self.run_once(stdout()?.into()) {
                Err(BuildError::Failed { .. }) if attempt < attempts => attempt += 1,
                end => return end,
            }
        }
    }

    fn run_once(&self, stdout: Stdio) -> Result<(), BuildError> {
        let mut child = self
            .command()
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(open_log(self.log)?)
            .spawn()
            .map_err(|source| BuildError::Start {
                program: self.program.clone(),
                source,
            })?;
        match wait(&mut child, DEADLINE).map_err(at(self.log))? {
            Some(status) if status.success() => Ok(()),
            ended => Err(self.failure(ended)),
        }
    }

    fn command(&self) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]);
        if let Some(options) = unshare_options() {
            command.args(["--", "unshare"]).args(options);
            command.args((!self.network).then_some("--net"));
        }
        command
            .args([
                "--",
                "sh",
                "-c",
                "umask 022; exec \"$@\"",
                "sh",
                &self.program,
            ])
            .args(&self.arguments);
        command
            .env_clear()
            .envs(&self.environment)
            .current_dir(&self.directory);
        command
    }

    fn failure(&self, ended: Option<ExitStatus>) -> BuildError {
        let (program, log, tail) = (self.program.clone(), self.log.to_owned(), tail(self.log));
        // libc and Go capitalise this message differently.
        if tail.to_lowercase().contains("no space left on device") {
            return BuildError::Full {
                path: self.directory.clone(),
            };
        }
        match ended {
            Some(status) => BuildError::Failed {
                program,
                status,
                log,
                tail,
            },
            None => BuildError::Deadline {
                program,
                deadline: DEADLINE,
                log,
                tail,
            },
        }
    }
}

/// The options of `unshare` for this user, or `None` where ordinary users get no user namespace, as on Ubuntu 24.04.
fn unshare_options() -> Option<&'static [&'static str]> {
    const OPTIONS: &[&str] = &[
        "--map-root-user",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child=KILL",
        "--mount-proc",
    ];
    static WORKS_FOR_USER: LazyLock<bool> = LazyLock::new(|| {
        let mut trial = Command::new("unshare");
        let trial = trial.args(OPTIONS).args(["--net", "true"]).output();
        trial.is_ok_and(|trial| trial.status.success())
    });
    match geteuid().is_root() {
        true => OPTIONS.get(1..),
        false => WORKS_FOR_USER.then_some(OPTIONS),
    }
}

/// Whether builders get namespaces of their own, in which they may mount.
pub(super) fn has_namespaces() -> bool {
    unshare_options().is_some()
}

/// The disk space that is reserved for a log: three times the longest one.
const LOG: u64 = 64 << 10;

/// Creates a log and reserves its space, so that a program that fills the disk can still report that.
pub(super) fn begin_log(path: &Utf8Path) -> Result<(), FileError> {
    let log = File::create(path).map_err(at(path))?;
    // Some file systems do not support this, and may then lose the message.
    let _ = fallocate(&log, FallocateFlags::KEEP_SIZE, 0, LOG);
    Ok(())
}

fn open_log(path: &Utf8Path) -> Result<File, FileError> {
    File::options()
        .create(true)
        .append(true)
        .open(path)
        .map_err(at(path))
}

/// Waits for `child`, and kills it and its descendants after `deadline`.
fn wait(child: &mut Child, deadline: Duration) -> std::io::Result<Option<ExitStatus>> {
    let wait = Wait::new(deadline, POLL_INTERVAL);
    loop {
        match child.try_wait() {
            Ok(None) if wait.pause_for_retry_blocking() => {}
            Ok(None) => {
                child.kill()?;
                child.wait()?;
                return Ok(None);
            }
            Ok(Some(status)) => return Ok(Some(status)),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use regent_testing::TempDir;

    use super::*;

    /// A build that fills the disk must not fail with an empty log.
    #[test]
    fn log_space_is_reserved_in_advance() {
        let directory = TempDir::new();
        let path = directory.join("log");
        begin_log(&path).unwrap();
        let log = std::fs::metadata(&path).unwrap();
        assert_eq!(log.len(), 0);
        assert!(log.blocks() * 512 >= LOG);
    }
}
