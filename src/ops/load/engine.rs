//! Reads images from Docker and Podman through their command lines.

use std::fmt;
use std::io::{self, Read as _, Seek as _};
use std::process::{ChildStdout, Command, ExitStatus, Stdio};

use camino::Utf8PathBuf;
use regent_infra::host::user::User;
use regent_model::event::plain;
use regent_model::program;
use rustix::process::geteuid;

use super::LoadError;

/// The timeouts for looking up an image and for saving it, as `timeout` takes them.
const FIND_TIMEOUT: &str = "30s";
const SAVE_TIMEOUT: &str = "1h";

/// The variables by which an engine finds the caller's images. `sudo` removes them.
const ENGINE_VARIABLES: [&str; 6] = [
    "XDG_RUNTIME_DIR",
    "XDG_CONFIG_HOME",
    "XDG_DATA_HOME",
    "DOCKER_HOST",
    "DOCKER_CONTEXT",
    "DOCKER_CONFIG",
];

/// The exit status of `timeout` when the time is up.
const TIMED_OUT: i32 = 124;

/// A container engine, as one user sees it.
#[derive(Debug)]
pub(super) struct Engine {
    name: &'static str,
    program: Utf8PathBuf,
    /// The user and group IDs of the user who called `sudo`, or `None` for this process's user.
    caller: Option<(u32, u32)>,
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.caller {
            Some((user, _)) => write!(f, "{} (as user {user})", self.name),
            None => f.write_str(self.name),
        }
    }
}

impl Engine {
    /// The engine of the user who called `sudo`, which has its own images if it is rootless, and then root's. Empty if
    /// the program is not installed.
    pub(super) fn all(name: &'static str) -> Vec<Self> {
        let Some(program) = program::find(name) else {
            return Vec::new();
        };
        let user = Some(User::caller().0).filter(|user| *user != geteuid().as_raw());
        let group = std::env::var("SUDO_GID")
            .ok()
            .and_then(|id| id.parse().ok());
        let caller = user.zip(group);
        let engine = |caller| Self {
            name,
            program: program.clone(),
            caller,
        };
        let callers = caller.map(Some).into_iter().chain([None]);
        callers.map(engine).collect()
    }

    /// Checks that the engine has an image. If the engine ran, the error is its own answer.
    pub(super) fn find(&self, image: &str) -> io::Result<()> {
        let mut command = self.command(FIND_TIMEOUT);
        let output = command.args(["image", "inspect", "--", image]).output()?;
        match output.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(answer(output.status, &output.stderr))),
        }
    }

    /// Passes the image's archive to `read`.
    pub(super) fn save<T>(
        &self,
        image: &str,
        read: impl FnOnce(ChildStdout) -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        let from = format!("{image} from {self}");
        let unreadable = LoadError::cannot_read(&from);
        let mut log = tempfile::tempfile().map_err(unreadable)?;
        let mut command = self.command(SAVE_TIMEOUT);
        command.args(["save", "--", image]).stdout(Stdio::piped());
        command.stderr(log.try_clone().map_err(unreadable)?);
        let mut child = command.spawn().map_err(unreadable)?;
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe.into());
        // Closing the pipe ends an engine whose archive was refused.
        let result = read(output.map_err(unreadable)?);
        let status = child.wait().map_err(unreadable)?;
        if status.success() || matches!(result, Err(LoadError::Save(_))) {
            return result;
        }
        let mut stderr = Vec::new();
        let read = log.rewind().and_then(|()| log.read_to_end(&mut stderr));
        read.map_err(unreadable)?;
        let why = answer(status, &stderr);
        Err(LoadError::Unusable { from, why })
    }

    fn command(&self, timeout: &str) -> Command {
        let mut command = Command::new("timeout");
        command.args(["--foreground", "--kill-after=5s", timeout]);
        if let Some((user, group)) = self.caller {
            command
                .args(["setpriv", "--init-groups", "--reset-env"])
                .args([format!("--reuid={user}"), format!("--regid={group}")]);
            command.arg("env");
            for name in ENGINE_VARIABLES {
                let value = User(user).variable(name);
                let value = value.as_ref().and_then(|value| value.to_str());
                command.args(value.map(|value| format!("{name}={value}")));
            }
        }
        // The caller may not be allowed to enter the current directory.
        command.arg(&self.program).current_dir("/");
        command.stdin(Stdio::null());
        command
    }
}

/// The last line that a failed engine printed, or else how it ended.
fn answer(status: ExitStatus, stderr: &[u8]) -> String {
    let text = String::from_utf8_lossy(stderr);
    match text.lines().rfind(|line| !line.trim().is_empty()) {
        _ if status.code() == Some(TIMED_OUT) => "it did not finish in time".to_owned(),
        Some(line) => plain(line.trim()),
        None => status.to_string(),
    }
}
