//! One SSH login for several scripts, because a login costs more than most scripts.

use std::time::Duration;

use camino::Utf8Path;
use regent_model::config::Destination;
use tokio::task::spawn_blocking;

use super::InspectionError;
use crate::host::process::ProcessId;
use crate::lab::{Login, RemoteError, Session, Shell};
use crate::node::log;
use crate::node::script::reason;

/// A check takes a second, or ten with a slow disk.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(40);

/// A root [`Shell`] for async callers. It ends when a script fails, and is killed on drop.
pub(super) struct SshSession {
    host: String,
    /// The shell, or why it has ended.
    shell: Result<Shell, String>,
    /// Killed on drop, which also frees the thread that waits for a script.
    ssh: Option<ProcessId>,
}

impl SshSession {
    /// Starts to log in; `config` replaces the user's `~/.ssh/config`. The first script reports a failed login.
    pub(super) fn begin(
        host: &Destination,
        config: Option<&Utf8Path>,
    ) -> Result<Self, InspectionError> {
        let shell = Shell::start(&Login::to(host, config), Session::Root);
        Ok(Self::new(shell.map_err(std::io::Error::other)?, host))
    }

    fn new(shell: Shell, host: &Destination) -> Self {
        Self {
            host: host.to_string(),
            ssh: shell.process(),
            shell: Ok(shell),
        }
    }

    /// Runs a script and returns its standard output.
    pub(super) async fn run(&mut self, script: &str) -> Result<String, InspectionError> {
        let (shell, script) = (self.take(), script.to_owned());
        let result = spawn_blocking(move || run_in(shell?, &script)).await;
        match result.map_err(std::io::Error::other)? {
            Ok((shell, stdout)) => {
                self.shell = Ok(shell);
                Ok(stdout)
            }
            Err(said) => {
                self.shell = Err(said.clone());
                let host = self.host.clone();
                Err(InspectionError::Refused { host, said })
            }
        }
    }

    /// Logs out.
    pub(super) async fn end(mut self) {
        if let Ok(shell) = self.take() {
            let _ = spawn_blocking(move || shell.close()).await;
        }
    }

    fn take(&mut self) -> Result<Shell, String> {
        std::mem::replace(&mut self.shell, Err("a script was interrupted".to_owned()))
    }
}

impl Drop for SshSession {
    fn drop(&mut self) {
        if let Some(ssh) = self.ssh {
            let _ = ssh.kill();
        }
    }
}

/// Runs a script. Returns the shell with the script's standard output, or the reason for a failure.
fn run_in(mut shell: Shell, script: &str) -> Result<(Shell, String), String> {
    let output = shell
        .run(&log::title(script), script, SCRIPT_TIMEOUT)
        .map_err(|error| match error {
            RemoteError::Login { said, .. } | RemoteError::Lost { said, .. } => said,
            RemoteError::Silent { waited, .. } => {
                format!("no answer within {} s", waited.as_secs())
            }
            other => other.to_string(),
        })?;
    match output.status {
        0 => Ok((shell, String::from_utf8_lossy(&output.stdout).into_owned())),
        status => Err(reason(&output.stderr)
            .unwrap_or_else(|| format!("a script exited with status {status}"))),
    }
}

/// Runs a script on a server as root, and returns its standard output.
///
/// # Errors
/// When the login or the script fails.
pub async fn run(
    host: &Destination,
    config: Option<&Utf8Path>,
    script: &str,
) -> Result<String, InspectionError> {
    let mut session = SshSession::begin(host, config)?;
    let stdout = session.run(script).await?;
    session.end().await;
    Ok(stdout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn scripts_have_one_shell_until_one_of_them_fails() {
        let host = "m1".parse().unwrap();
        let mut session = SshSession::new(Shell::local(&Login::to(&host, None)), &host);
        let shell = session.run("echo $$").await.unwrap();
        // A script cannot end the shell, read the next script, or leave variables behind.
        let stdout = session.run("left=1; cat; printf a; exit 0").await;
        assert_eq!(stdout.unwrap(), "a");
        assert_eq!(session.run("echo $$$left").await.unwrap(), shell);
        let failed = session
            .run("set -e; echo first >&2; echo why >&2; false; true")
            .await;
        assert_eq!(failed.unwrap_err().to_string(), "m1: why");
        session.run("true").await.unwrap_err();
    }
}
