//! Commands, each waited for within a limit, and what they say.

use std::io::Read as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::harness::lab::Result;
use crate::scenarios::expect;

/// An image is in the store, so nothing that a command does takes longer, also on a machine that others use.
const LIMIT: Duration = Duration::from_secs(900);

/// Waits until a command has ended. One that does not is killed, and that is an error.
pub fn finish(command: Command) -> Result<Output> {
    finish_within(command, LIMIT)
}

/// The same within another time.
pub fn finish_within(mut command: Command, limit: Duration) -> Result<Output> {
    // Whoever it started must not hold its output open: a lab's daemons outlive it.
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

/// Runs a command; its standard output if it ends well.
pub fn says(command: Command) -> Result<String> {
    let words = format!("{command:?}");
    let output = finish(command)?;
    expect(
        output.status.success(),
        format!("{words}: {}", said(&output)),
    )?;
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs a command; what it says if it ends with `code`.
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

/// Waits until a child has ended, for a while; then kills it.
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

/// Has a command run under a umask.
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

/// Whether a command was killed hard, as a failpoint does it.
pub fn killed(output: &Output) -> bool {
    output.status.signal() == Some(9)
}

/// How a command ended, and everything that it said.
pub fn said(output: &Output) -> String {
    let (out, err) = (&output.stdout, &output.stderr);
    let text = [String::from_utf8_lossy(out), String::from_utf8_lossy(err)].concat();
    format!("{}: {text}", output.status)
}
