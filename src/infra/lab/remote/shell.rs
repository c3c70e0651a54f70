//! The script runner: one `ssh` process, with `sh` at its other end. Everything here blocks.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::RemoteError;
use super::login::{Login, as_root};
use crate::host::network;
use crate::host::process::ProcessId;
use crate::node::Output;
use crate::node::log::CommandLog;
use crate::node::script::{Capture, Frame};

/// The output limit of a script. Consoles and lists have a few kilobytes; a compromised host must not fill this host's
/// memory.
const MAX_OUTPUT: usize = 16 << 20;

/// `ConnectTimeout` bounds the first packets only; then come the handshake, the profile and `sudo`.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for the rest of the output once a script has ended. A profile may have redirected standard error, or started a
/// background job that keeps the pipes open.
const GRACE: Duration = Duration::from_secs(2);

/// What `ssh` starts on the host.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Session {
    /// A shell of the account that logs in.
    User,
    /// A shell of root's, through `sudo` if needed.
    Root,
    /// Nothing: a jump host may allow no commands.
    None,
}

/// A running `ssh`. It is killed on drop, and when the thread that started it ends.
pub(crate) struct Shell {
    child: Child,
    input: Option<ChildStdin>,
    /// Standard output and standard error, each until it ends.
    pipes: [Option<File>; 2],
    capture: Capture,
    logged_in: bool,
    host: String,
    attempt: String,
}

impl Shell {
    /// Starts to log in, without waiting.
    pub(crate) fn start(login: &Login, session: Session) -> Result<Self, RemoteError> {
        let frame = Frame::new();
        let shell = frame.open("exec sh");
        let command = match session {
            Session::User => login.command(&shell),
            Session::Root => login.command(&as_root(&shell)),
            Session::None => login.command_without_session(&frame.start_line()),
        };
        Self::spawn(command, login, &frame)
    }

    /// A shell on this machine that stands in for one on `login`'s host.
    #[cfg(test)]
    pub(crate) fn local(login: &Login) -> Self {
        let (frame, mut command) = (Frame::new(), Command::new("sh"));
        command.args(["-c", &frame.open("exec sh")]);
        Self::spawn(command, login, &frame).unwrap()
    }

    fn spawn(mut command: Command, login: &Login, frame: &Frame) -> Result<Self, RemoteError> {
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        // The caller may be in a lab's network, from which no jump host is reachable.
        let spawned = network::outside(|| command.spawn());
        let mut child = spawned.map_err(|source| RemoteError::Program {
            program: command.get_program().to_string_lossy().into_owned(),
            source,
        })?;
        let pipes = [
            child.stdout.take().map(OwnedFd::from),
            child.stderr.take().map(OwnedFd::from),
        ];
        Ok(Self {
            input: child.stdin.take(),
            pipes: pipes.map(|pipe| pipe.map(File::from)),
            child,
            capture: frame.capture(),
            logged_in: false,
            host: login.host().to_owned(),
            attempt: login.attempt(),
        })
    }

    /// The `ssh` process. Killing it interrupts a call on another thread.
    pub(crate) fn process(&self) -> Option<ProcessId> {
        ProcessId::of(self.child.id())
    }

    /// Waits until the login is complete. Nothing is sent before that, because a profile might read it.
    pub(super) fn wait_for_login(&mut self) -> Result<(), RemoteError> {
        if !self.logged_in {
            self.read_until(Some(LOGIN_TIMEOUT), |capture| capture.stdout.has_started())?;
            self.logged_in = true;
        }
        Ok(())
    }

    /// Returns the message of `ssh` if it has ended. Call this regularly between scripts, so that stray output does not fill the pipes.
    pub(super) fn exit_message(&mut self) -> Option<String> {
        let _ = self.read(Some(Duration::ZERO));
        if matches!(self.child.try_wait(), Ok(None)) {
            return None;
        }
        self.read_rest(|_| false);
        Some(self.capture.failure())
    }

    /// Runs a script in a subshell with empty input. Standard error is complete only if the script fails. After an `Err` the shell is unusable.
    ///
    /// The debug log shows `title`, which must hold no secret.
    pub(crate) fn run(
        &mut self,
        title: &str,
        script: &str,
        timeout: Duration,
    ) -> Result<Output, RemoteError> {
        let log = CommandLog::start(&self.host, title);
        let result = self.execute(script, timeout);
        finish(log, result.as_ref());
        result
    }

    fn execute(&mut self, script: &str, timeout: Duration) -> Result<Output, RemoteError> {
        self.wait_for_login()?;
        let frame = Frame::new();
        self.capture = frame.capture();
        let text = frame.wrap(&format!("exec </dev/null\n{script}"));
        if let Some(input) = &mut self.input {
            // If `ssh` has ended, reading finds out why.
            let _ = input.write_all(text.as_bytes());
        }
        self.output(Some(timeout))
    }

    /// Runs a script as root in a login of its own, and lets `input` write its standard input. Returns the results of both.
    ///
    /// This takes as long as the transfer does; `ssh` notices a dead connection.
    pub(crate) fn upload(
        login: &Login,
        title: &str,
        script: &str,
        input: impl FnOnce(ChildStdin) -> io::Result<()>,
    ) -> Result<(Output, io::Result<()>), RemoteError> {
        let log = CommandLog::start(login.host(), title);
        let result = Self::execute_with_input(login, script, input);
        finish(log, result.as_ref().map(|(output, _)| output));
        result
    }

    fn execute_with_input(
        login: &Login,
        script: &str,
        input: impl FnOnce(ChildStdin) -> io::Result<()>,
    ) -> Result<(Output, io::Result<()>), RemoteError> {
        let frame = Frame::new();
        let command = login.command(&as_root(&frame.wrap(script)));
        let mut shell = Self::spawn(command, login, &frame)?;
        shell.wait_for_login()?;
        let stdin = shell.input.take();
        std::thread::scope(|scope| {
            // A script whose output is not read stops reading its input.
            let reader = scope.spawn(move || {
                let output = shell.output(None);
                shell.close();
                output
            });
            let written = stdin.map_or(Ok(()), input);
            let output = reader.join();
            let output = output.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            Ok((output?, written))
        })
    }

    /// Logs out.
    pub(crate) fn close(mut self) {
        self.input = None;
        self.read_rest(|_| false);
    }

    /// Reads the running script's output to its end.
    fn output(&mut self, timeout: Option<Duration>) -> Result<Output, RemoteError> {
        self.read_until(timeout, |capture| capture.stdout.status().is_some())?;
        let status = self.capture.stdout.status().unwrap_or_default();
        if status != 0 {
            self.read_rest(|capture| capture.stderr.status().is_some());
        }
        // Until the next script, all output is noise, of which only the last part is kept.
        let idle = Frame::new().capture();
        Ok(std::mem::replace(&mut self.capture, idle).into_output(status))
    }

    /// Reads until `done`. Fails on timeout, on too much output, and when `ssh` ends.
    fn read_until(
        &mut self,
        timeout: Option<Duration>,
        done: impl Fn(&Capture) -> bool,
    ) -> Result<(), RemoteError> {
        let started = Instant::now();
        while !done(&self.capture) {
            let host = || self.host.clone();
            let left = timeout.map(|timeout| timeout.saturating_sub(started.elapsed()));
            if self.capture.size() > MAX_OUTPUT {
                return Err(RemoteError::Endless { host: host() });
            }
            if let (Some(waited), Some(Duration::ZERO)) = (timeout, left) {
                let host = host();
                return Err(RemoteError::Silent { host, waited });
            }
            if self.pipes[0].is_none() || self.read(left).is_err() {
                return Err(self.ended());
            }
        }
        Ok(())
    }

    /// Reads until `done` or until both pipes end, for [`GRACE`] at most.
    fn read_rest(&mut self, done: impl Fn(&Capture) -> bool) {
        let started = Instant::now();
        while let Some(left) = GRACE.checked_sub(started.elapsed()) {
            let finished = done(&self.capture) || self.pipes.iter().all(Option::is_none);
            if finished || self.capture.size() > MAX_OUTPUT || self.read(Some(left)).is_err() {
                break;
            }
        }
    }

    /// Waits for output on either pipe, and reads once from each pipe that has some.
    fn read(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = timeout.map(Timespec::try_from).transpose();
        let timeout = timeout.map_err(io::Error::other)?;
        let open = self.pipes.iter().flatten();
        let mut polled: Vec<_> = open.map(|pipe| PollFd::new(pipe, PollFlags::IN)).collect();
        match poll(&mut polled, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let ready: Vec<_> = polled.iter().map(|fd| !fd.revents().is_empty()).collect();
        let streams = [&mut self.capture.stdout, &mut self.capture.stderr];
        let pipes = self.pipes.iter_mut().zip(streams);
        let open = pipes.filter(|(pipe, _)| pipe.is_some());
        for ((slot, stream), ready) in open.zip(ready) {
            let Some(pipe) = slot.as_mut().filter(|_| ready) else {
                continue;
            };
            let mut buffer = [0; 16 << 10];
            match pipe.read(&mut buffer)? {
                0 => *slot = None,
                length => stream.feed(&buffer[..length]),
            }
        }
        Ok(())
    }

    /// The error for an `ssh` that has ended, with its message.
    fn ended(&mut self) -> RemoteError {
        self.read_rest(|_| false);
        let (host, said) = (self.host.clone(), self.capture.failure());
        if self.logged_in {
            return RemoteError::Lost { host, said };
        }
        RemoteError::Login {
            host,
            said,
            attempt: self.attempt.clone(),
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Logs a script's result. An error's text is left out, because it may quote the script's standard error.
fn finish(log: CommandLog, result: Result<&Output, &RemoteError>) {
    match result {
        Ok(output) => log.exited(output.status),
        Err(RemoteError::Silent { .. }) => log.failed("timed out"),
        Err(RemoteError::Endless { .. }) => log.failed("printed too much output"),
        Err(RemoteError::Lost { .. }) => log.failed("was interrupted: the SSH connection was lost"),
        Err(_) => log.failed("was not started: no SSH connection"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::log::tests::logged;

    #[tokio::test]
    async fn scripts_are_logged_without_their_text_or_output() {
        let mut shell = Shell::local(&Login::to(&"m1".parse().unwrap(), None));
        let lines = logged(async {
            let failing = "echo secret; echo secret >&2; exit 3";
            shell.run("first", failing, LOGIN_TIMEOUT).unwrap();
            let dying = "echo secret >&2; kill $$";
            shell.run("second", dying, LOGIN_TIMEOUT).unwrap_err();
        });
        assert_eq!(
            lines.await,
            [
                "m1: `first` exited with status 3",
                "m1: `second` was interrupted: the SSH connection was lost"
            ]
        );
    }
}
