//! Runs commands with a timeout and captures their output.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, ExitStatus, Output};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::check::{Result, expect, slowed};

/// The default timeout. The slowest commands are operations under load, which take a few minutes.
const LIMIT: Duration = Duration::from_secs(1200);

/// A running command. It is killed on drop, so that it does not outlive its scenario.
pub struct Background {
    child: Child,
    /// Standard output and standard error. They are files, because a lab's daemons would keep a pipe open.
    output: [File; 2],
}

impl Background {
    pub fn start(mut command: Command) -> Result<Self> {
        let output = [tempfile::tempfile()?, tempfile::tempfile()?];
        let child = command
            .stdout(output[0].try_clone()?)
            .stderr(output[1].try_clone()?)
            .spawn();
        let child = child.map_err(|error| {
            format!("cannot start {}: {error}", command.get_program().display())
        })?;
        Ok(Self { child, output })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    pub fn signal(&self, signal: Signal) -> Result {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Everything that it has printed so far.
    pub fn printed(&self) -> Result<String> {
        let bytes = [read(&self.output[0])?, read(&self.output[1])?].concat();
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Kills it, and fails if it had already ended.
    pub fn kill(mut self) -> Result {
        self.child.kill()?;
        let output = self.finish()?;
        expect(
            is_killed(&output),
            format_args!("a command that still runs, not {}", printed(&output)),
        )
    }

    pub fn finish(self) -> Result<Output> {
        self.finish_within(LIMIT)
    }

    fn finish_within(mut self, limit: Duration) -> Result<Output> {
        let (begun, limit) = (Instant::now(), slowed(limit));
        let status: ExitStatus = loop {
            match self.child.try_wait()? {
                Some(status) => break status,
                None if begun.elapsed() > limit => {
                    return Err(format!("no end after {limit:?}: {}", self.printed()?).into());
                }
                None => std::thread::sleep(Duration::from_millis(10)),
            }
        };
        let (stdout, stderr) = (read(&self.output[0])?, read(&self.output[1])?);
        Ok(Output {
            status,
            stdout,
            stderr,
        })
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // This fails if the child has already exited, which is the normal case.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads a file without moving the offset that the child shares.
fn read(file: &File) -> Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.metadata()?.len())?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Runs a command to completion. On timeout, kills it and returns an error.
pub fn finish(command: Command) -> Result<Output> {
    finish_within(command, LIMIT)
}

/// Like `finish`, with a custom timeout.
pub fn finish_within(command: Command, limit: Duration) -> Result<Output> {
    Background::start(command)?.finish_within(limit)
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub fn succeeds(command: Command) -> Result<String> {
    Ok(String::from_utf8(exits_with(command, 0)?.stdout)?)
}

/// Runs a command that must exit with `code`.
#[track_caller]
pub fn exits_with(command: Command, code: i32) -> Result<Output> {
    let words = format!(
        "{} {:?}",
        command.get_program().display(),
        command.get_args().collect::<Vec<_>>()
    );
    let output = finish(command)?;
    let has_code = output.status.code() == Some(code);
    expect(
        has_code,
        format_args!("code {code} from {words}, not {}", printed(&output)),
    )?;
    Ok(output)
}

/// Returns true if the command died of SIGKILL, which is how a failpoint ends it.
pub fn is_killed(output: &Output) -> bool {
    output.status.signal() == Some(9)
}

/// Formats a command's exit status, standard output and standard error.
pub fn printed(output: &Output) -> String {
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    format!("{}: {stdout}{stderr}", output.status)
}

/// Makes a text one word of a command line.
pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
