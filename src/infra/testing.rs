//! Helpers for this crate's tests.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use regent_model::wait;
use regent_store::image::NodeImage;

use crate::host::process::ProcessId;
use crate::lab::holder::first_line;

const TIMEOUT: Duration = Duration::from_secs(10);

/// A child process that is killed on drop. Its standard input stays open until then.
pub(crate) struct Process(Child);

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(command.spawn().unwrap())
    }

    pub(crate) fn unshare(arguments: &[&str]) -> Self {
        Self::spawn(Command::new("unshare").args(arguments))
    }

    pub(crate) fn id(&self) -> ProcessId {
        ProcessId::of(self.0.id()).unwrap()
    }

    pub(crate) fn first_line(&mut self) -> String {
        first_line(self.0.stdout.take().unwrap(), TIMEOUT).unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until `holds` returns true, or fails the test.
pub(crate) fn eventually(what: &str, holds: impl FnMut() -> bool) {
    let pause = Duration::from_millis(1);
    assert!(wait::blocking(TIMEOUT, pause, holds), "never: {what}");
}

/// A shell that runs `script`.
pub(crate) fn sh(script: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", script]);
    shell
}

/// A shell that runs `commands` with the functions of a script whose first argument names a function.
pub(crate) fn eval(script: &str, commands: &str) -> Command {
    let mut shell = sh(script);
    shell.args(["sh", "eval", commands]);
    shell
}

/// Returns a command's standard output, whatever its exit status.
pub(crate) fn stdout(command: &mut Command) -> String {
    String::from_utf8(command.output().unwrap().stdout).unwrap()
}

/// A container image that is not in any store.
pub(crate) fn image(root: &str) -> NodeImage {
    NodeImage {
        root: root.into(),
        containerd: "/store/containerd".into(),
        machine: None,
        parts: Vec::new(),
    }
}
