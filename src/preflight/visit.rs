//! One login for several scripts, which costs more than most of them do.

use std::process::Stdio;
use std::time::Duration;

use camino::Utf8Path;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::LookError;
use crate::lab::{Login, root_shell};
use crate::spec::Destination;

/// The look takes a second; writes to a slow disk, ten.
const PATIENCE: Duration = Duration::from_secs(40);

/// What the shell says behind a script that has ended well.
const DONE: &str = "\nregent: done\n";

/// A shell of root's on a machine. It ends where a script fails, and is killed when it is dropped.
pub(super) struct Visit {
    host: String,
    ssh: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Visit {
    /// Begins to log in; `config` is in the place of the user's `~/.ssh/config`. Whether that went well the first script tells.
    pub(super) fn begin(host: &Destination, config: Option<&Utf8Path>) -> Result<Self, LookError> {
        let command = Login::to(host, config).command(&[], &root_shell(""));
        Self::by(command.into(), &host.to_string())
    }

    fn by(mut command: Command, host: &str) -> Result<Self, LookError> {
        let mut ssh = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let pipes = ssh.stdin.take().zip(ssh.stdout.take());
        let (input, output) = pipes.ok_or_else(|| std::io::Error::other("it has no pipes"))?;
        Ok(Self {
            host: host.to_owned(),
            ssh,
            input,
            output: BufReader::new(output),
        })
    }

    /// Runs a script; what it printed.
    pub(super) async fn run(&mut self, script: &str) -> Result<String, LookError> {
        let late = || Err(format!("no answer within {} s", PATIENCE.as_secs()));
        let answer = timeout(PATIENCE, self.ask(script)).await;
        answer
            .unwrap_or_else(|_| late())
            .map_err(|said| LookError::Refused {
                host: self.host.clone(),
                said,
            })
    }

    /// The same, or else the last complaint.
    async fn ask(&mut self, script: &str) -> Result<String, String> {
        // With nothing to read, or it would eat the next one. Before a `||` its `set -e` would count for nothing.
        let text = format!("(\n{script}\n) </dev/null\n[ $? = 0 ] || exit\nprintf '{DONE}'\n");
        // What refuses to read says why.
        let _ = self.input.write_all(text.as_bytes()).await;
        let mut said = Vec::new();
        while let Ok(1..) = self.output.read_until(b'\n', &mut said).await {
            if let Some(said) = said.strip_suffix(DONE.as_bytes()) {
                return Ok(String::from_utf8_lossy(said).into_owned());
            }
        }
        let mut complaints = Vec::new();
        if let Some(stderr) = &mut self.ssh.stderr {
            let _ = stderr.read_to_end(&mut complaints).await;
        }
        let complaints = String::from_utf8_lossy(&complaints);
        Err(why(&complaints))
    }

    /// Logs out.
    pub(super) async fn end(mut self) {
        drop(self.input);
        let _ = timeout(PATIENCE, self.ssh.wait()).await;
    }
}

/// The last of some complaints, and those before it of which it is only the consequence: a key that is of no use, a jump host that lets nobody through.
fn why(complaints: &str) -> String {
    const CAUSES: [&str; 6] = [
        "Identity file",
        "Load key",
        "Permission denied (",
        "Host key verification",
        "ssh: ",
        "forwarding failed",
    ];
    let mut lines: Vec<_> = complaints.trim().lines().collect();
    let last = lines.pop().unwrap_or("ssh said nothing");
    lines.retain(|line| CAUSES.iter().any(|cause| line.contains(cause)));
    lines.push(last);
    lines.dedup();
    lines.join(" ")
}

/// Runs a script on a machine, as root; what it printed.
///
/// # Errors
/// When the machine cannot be logged in to, or the script fails.
pub(crate) async fn run(
    host: &Destination,
    config: Option<&Utf8Path>,
    script: &str,
) -> Result<String, LookError> {
    let mut visit = Visit::begin(host, config)?;
    let said = visit.run(script).await?;
    visit.end().await;
    Ok(said)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn scripts_have_one_shell_until_one_of_them_fails() {
        let mut visit = Visit::by(Command::new("sh"), "m1").unwrap();
        let shell = visit.run("echo $$").await.unwrap();
        // None ends it, reads the next one, or leaves it something.
        let said = visit.run("left=1; cat; printf a; exit 0").await;
        assert_eq!(said.unwrap(), "a");
        assert_eq!(visit.run("echo $$$left").await.unwrap(), shell);
        let failed = visit
            .run("set -e; echo first >&2; echo why >&2; false; true")
            .await;
        assert_eq!(failed.unwrap_err().to_string(), "m1: why");
        visit.run("true").await.unwrap_err();
    }
}
