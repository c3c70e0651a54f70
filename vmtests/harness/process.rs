//! Runs commands with a timeout and captures their output.

use std::io::Read as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::harness::lab::Result;
use crate::scenarios::expect;

/// The default timeout. The node image is already in the store, so no command takes longer, even on a shared machine.
const LIMIT: Duration = Duration::from_secs(900);

/// Runs a command to completion. On timeout, kills it and returns an error.
pub fn finish(command: Command) -> Result<Output> {
    finish_within(command, LIMIT)
}

/// Like `finish`, with a custom timeout.
pub fn finish_within(mut command: Command, limit: Duration) -> Result<Output> {
    // The command's children must not keep its output open, because a lab's daemons outlive it.
    let (mut reader, writer) = std::io::pipe()?;
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(writer.try_clone()?)
        .spawn()?;
    drop((command, writer));
    let mut stdout = child.stdout.take().ok_or("no standard output")?;
    let out = std::thread::spawn(move || {
        let mut text = Vec::new();
        stdout.read_to_end(&mut text).map(|_| text)
    });
    let err = std::thread::spawn(move || {
        let mut text = Vec::new();
        reader.read_to_end(&mut text).map(|_| text)
    });
    let status = wait_within(&mut child, limit)?;
    let text = |thread: std::thread::JoinHandle<std::io::Result<Vec<u8>>>| {
        thread.join().map_err(|_| "a reader panicked")
    };
    Ok(Output {
        status,
        stdout: text(out)??,
        stderr: text(err)??,
    })
}

/// Runs a command that must succeed, and returns its standard output.
pub fn says(command: Command) -> Result<String> {
    let words = format!("{command:?}");
    let output = finish(command)?;
    expect(
        output.status.success(),
        format!("{words}: {}", said(&output)),
    )?;
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs a command that must exit with `code`, and returns its status and all its output.
pub fn refuses(command: Command, code: i32) -> Result<String> {
    let words = format!("{command:?}");
    let output = finish(command)?;
    let refused = output.status.code() == Some(code);
    expect(
        refused,
        format!("{words} ends with {code}, not {}", said(&output)),
    )?;
    Ok(said(&output))
}

/// Waits for a child process to exit, and kills it on timeout.
pub fn wait(child: &mut Child) -> Result<std::process::ExitStatus> {
    wait_within(child, LIMIT)
}

fn wait_within(child: &mut Child, limit: Duration) -> Result<std::process::ExitStatus> {
    let begun = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        if begun.elapsed() > limit {
            child.kill()?;
            child.wait()?;
            return Err(format!("a command has not ended after {limit:?}").into());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Sets the umask that a command will run with.
pub fn under_umask(command: &mut Command, umask: u32) {
    let set = move || {
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(umask));
        Ok(())
    };
    #[expect(unsafe_code, reason = "the standard library has no umask")]
    // SAFETY: umask(2) is async-signal-safe, and nothing else is called between fork and exec.
    unsafe {
        command.pre_exec(set);
    }
}

/// Returns true if the command died of SIGKILL, which is how a failpoint ends it.
pub fn killed(output: &Output) -> bool {
    output.status.signal() == Some(9)
}

/// Formats a command's exit status, standard output and standard error.
pub fn said(output: &Output) -> String {
    let (out, err) = (&output.stdout, &output.stderr);
    let text = [String::from_utf8_lossy(out), String::from_utf8_lossy(err)].concat();
    format!("{}: {text}", output.status)
}
