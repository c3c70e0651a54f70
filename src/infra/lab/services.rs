//! Lab services: the helper processes that connect a private lab to its host.
//!
//! A service is a child of the lab's holder, so it ends with the lab. It keeps the host's network and mount namespaces.
//! Its files are `services/NAME.{pid,ready,conf,log}` in the lab's directory.

pub mod relay;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::file;
use regent_model::program;
use regent_model::sha256::Sha256;
use regent_model::wait::Wait;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::holder::{LEAVE_SESSION, PATH, missing};
use super::instance::private_directory;
use super::{Lab, LabError};
use crate::host::network;
use crate::host::process::{self, ProcessId};

/// The hidden subcommand that runs one of regent's own services: `regent lab-service KIND CONFIG`.
pub const SUBCOMMAND: &str = "lab-service";

/// The line that regent's own services log once they work.
pub(crate) const READY: &str = "the service is ready";

const START_SCRIPT: &str = include_str!("../scripts/start-service.sh");

/// The timeout for a service to become ready, or to exit after SIGKILL. Both take milliseconds on an idle host.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The number of log lines that an error quotes.
const QUOTED_LINES: usize = 5;

/// A service, as it should run. It has no `Debug`, because its environment and configuration may hold secrets.
pub struct Service {
    /// The stem of its file names, unique in the lab.
    pub name: String,
    pub program: Program,
    /// Its whole environment besides `PATH`.
    pub environment: Vec<(String, String)>,
    /// The text of its file `NAME.conf`.
    pub config: Option<String>,
    pub ready: Ready,
}

/// The program of a service. It must stay in the foreground.
#[derive(Debug)]
pub enum Program {
    /// `regent lab-service KIND NAME.conf`.
    Regent(&'static str),
    /// Another program.
    Other {
        path: Utf8PathBuf,
        arguments: Vec<String>,
    },
}

/// The condition under which a started service works.
pub enum Ready {
    /// Its output contains this text.
    Logs(String),
}

impl Service {
    /// One of regent's own services, which gets its configuration from [`read_config`].
    pub(super) fn regent(name: &str, kind: &'static str, config: &impl Serialize) -> Self {
        Self {
            name: name.to_owned(),
            program: Program::Regent(kind),
            environment: Vec::new(),
            config: Some(serde_json::json!(config).to_string()),
            ready: Ready::Logs(READY.to_owned()),
        }
    }
}

/// The services of a running private lab. Only the process that holds the lab's lock may start or stop them.
#[derive(Debug, Clone)]
pub struct Services {
    directory: Utf8PathBuf,
    holder: ProcessId,
}

impl Lab {
    /// The lab's services, or `None` unless the lab is private.
    pub fn services(&self) -> Option<Services> {
        Some(Services {
            directory: self.paths().services(),
            holder: self.place().holder?.0,
        })
    }
}

impl Services {
    /// The path of the lab's network namespace.
    pub fn network(&self) -> Utf8PathBuf {
        format!("/proc/{}/ns/net", self.holder.pid).into()
    }

    /// The path of one of a service's files.
    pub fn file(&self, name: &str, extension: &str) -> Utf8PathBuf {
        self.directory.join(format!("{name}.{extension}"))
    }

    /// The names of the services that were started and not stopped, running or not.
    pub(crate) fn names(&self) -> BTreeSet<String> {
        let files = self.directory.read_dir_utf8().into_iter().flatten();
        let name = |file: &str| Some(file.strip_suffix(".log")?.to_owned());
        files
            .flatten()
            .filter_map(|file| name(file.file_name()))
            .collect()
    }

    /// Whether a service's process exists.
    pub(crate) fn is_running(&self, name: &str) -> bool {
        self.process(name).is_some()
    }

    /// Whether the service runs as described, so that [`ensure`](Self::ensure) would do nothing.
    pub(crate) fn is_current(&self, service: &Service) -> bool {
        let started_with = fs::read_to_string(self.file(&service.name, "ready"));
        self.is_running(&service.name) && started_with.is_ok_and(|it| it == fingerprint(service))
    }

    /// Starts a service unless it already runs as described, and waits until it is ready. Returns whether it was
    /// started. A service that does not become ready is killed, and its log is kept.
    pub fn ensure(&self, service: &Service) -> Result<bool, LabError> {
        if self.is_current(service) {
            return Ok(false);
        }
        let name = &service.name;
        self.stop(name)?;
        self.start(service)?;
        if let Err(error) = self.wait_ready(service) {
            self.kill(name)?;
            return Err(error);
        }
        let ready = self.file(name, "ready");
        fs::write(&ready, fingerprint(service)).map_err(LabError::io("writing", &ready))?;
        Ok(true)
    }

    /// Kills a service and removes its files. Returns whether there was one.
    pub fn stop(&self, name: &str) -> Result<bool, LabError> {
        self.kill(name)?;
        let mut existed = false;
        // The log goes last, because `names` lists it.
        for path in ["ready", "pid", "conf", "log"].map(|extension| self.file(name, extension)) {
            match fs::remove_file(&path) {
                Ok(()) => existed = true,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(LabError::io("removing", &path)(error)),
            }
        }
        Ok(existed)
    }

    fn start(&self, service: &Service) -> Result<(), LabError> {
        let [pid, config, log] = ["pid", "conf", "log"].map(|it| self.file(&service.name, it));
        private_directory(&self.directory)?;
        let output = File::options().create(true).append(true).open(&log);
        let (stdout, stderr) = output
            .and_then(|output| Ok((output.try_clone()?, output)))
            .map_err(LabError::io("creating", &log))?;
        if let Some(text) = &service.config {
            file::write_whole(&config, text.as_bytes(), 0o600)
                .map_err(LabError::io("writing", &config))?;
        }
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--target={}", self.holder.pid))
            .args(["--pid", "--", "setsid", "--fork", "sh", "-c"])
            .arg(format!("{LEAVE_SESSION}{START_SCRIPT}"))
            .args(["sh", pid.as_str()]);
        match &service.program {
            Program::Regent(kind) => {
                let regent = program::regent().ok_or_else(|| LabError::Missing {
                    tool: "the `regent` binary, which runs a lab's services,".to_owned(),
                    package: "regent",
                })?;
                command
                    .arg(regent)
                    .args([SUBCOMMAND, kind, config.as_str()])
            }
            Program::Other { path, arguments } => command.arg(path).args(arguments),
        };
        command
            .current_dir("/")
            .env_clear()
            .env("PATH", PATH)
            .envs(service.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr);
        let status = network::outside(|| command.status());
        match status.map_err(missing("nsenter", "util-linux"))?.success() {
            true => Ok(()),
            false => Err(self.failure(&service.name, "nsenter failed")),
        }
    }

    fn wait_ready(&self, service: &Service) -> Result<(), LabError> {
        let name = &service.name;
        let wait = Wait::new(TIMEOUT, Duration::from_millis(5));
        loop {
            // A complete PID file shows that the process has started.
            let identity = fs::read_to_string(self.file(name, "pid"));
            if identity.is_ok_and(|line| line.ends_with('\n')) {
                let Ready::Logs(text) = &service.ready;
                let is_ready = self.output(name).contains(text);
                if !self.is_running(name) {
                    return Err(self.failure(name, "it exited"));
                }
                if is_ready {
                    return Ok(());
                }
            }
            if !wait.pause_for_retry_blocking() {
                let why = format!("it was not ready after {} s", TIMEOUT.as_secs());
                return Err(self.failure(name, &why));
            }
        }
    }

    /// Kills a service's process group, and waits until its process is gone.
    fn kill(&self, name: &str) -> Result<(), LabError> {
        let Some(process) = self.process(name) else {
            return Ok(());
        };
        let group = i32::try_from(process.pid).ok().and_then(Pid::from_raw);
        let gone = match group.map(|group| kill_process_group(group, Signal::KILL)) {
            Some(Err(error)) if error != Errno::SRCH => Err(error.into()),
            _ => process.wait_gone(TIMEOUT),
        };
        match gone.map_err(LabError::io("stopping", &self.file(name, "pid")))? {
            true => Ok(()),
            false => Err(LabError::Unkillable {
                root: self.directory.clone(),
                pid: process.pid,
            }),
        }
    }

    /// The service's process. A PID file from before a reboot, or from a snapshot, names no process of this lab.
    fn process(&self, name: &str) -> Option<ProcessId> {
        let stat = fs::read_to_string(self.file(name, "pid")).ok()?;
        let process = ProcessId {
            pid: stat.split(' ').next()?.parse().ok()?,
            started: process::started(&stat)?,
        };
        (process.is_alive() && process.descends_from(self.holder.pid)).then_some(process)
    }

    fn output(&self, name: &str) -> String {
        let log = fs::read(self.file(name, "log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    fn failure(&self, name: &str, why: &str) -> LabError {
        let output = self.output(name);
        let lines: Vec<_> = output.lines().filter(|it| !it.trim().is_empty()).collect();
        let quoted = lines[lines.len().saturating_sub(QUOTED_LINES)..].join("; ");
        LabError::Service {
            name: name.to_owned(),
            said: match quoted.is_empty() {
                true => why.to_owned(),
                false => format!("{why}: {quoted}"),
            },
            log: self.file(name, "log"),
        }
    }
}

/// A hash of everything that a running service has read. A new version of regent restarts its own services.
fn fingerprint(service: &Service) -> String {
    let program = match &service.program {
        Program::Regent(kind) => serde_json::json!([env!("CARGO_PKG_VERSION"), kind]),
        Program::Other { path, arguments } => serde_json::json!([path, arguments]),
    };
    let all = serde_json::json!([program, service.environment, service.config]);
    Sha256::of(all.to_string().as_bytes()).to_string()
}

/// Reads the JSON configuration of one of regent's own services.
pub(crate) fn read_config<T: DeserializeOwned>(path: &Utf8Path) -> io::Result<T> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

/// Writes a line to the log of the service that this process is. A full disk must not end the service.
pub fn log(line: impl std::fmt::Display) {
    let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
}

#[cfg(test)]
mod tests;
