//! The protocol by which regent runs a script behind a login that it does not control.
//!
//! An SSH server passes every command to the account's login shell. That shell need not be a POSIX shell, and its profile may print
//! anything. So [`for_login_shell`] hands the script over to `sh`, a [`Frame`] prints markers around the script's output, and a
//! [`Capture`] keeps only the output between them. This module does no I/O.

use std::hash::{BuildHasher as _, RandomState};
use std::io::BufRead as _;

use regent_model::event::plain;

use super::Output;

/// Runs before every script. A profile may leave the system directories out of `PATH`, or set a umask that would make a node's files
/// unreadable for its services. regent's tools on a host node come last, so the server's own take precedence,
/// except for nft: Debian 12's crashes on kube-proxy's tables.
const PRELUDE: &str = "set --; umask 022; PATH=/opt/regent/libexec/first:$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/regent/bin";

/// How many bytes of a login's own output are kept for error messages.
const NOISE_KEPT: usize = 16 << 10;

/// Starts the error of a login that reached a server without the expected address.
pub(crate) const WRONG_SERVER: &str = "this is a different server";

const ALLOW_SUDO: &str = r#"log in there, and run `echo "$USER ALL=(ALL) NOPASSWD: ALL" | sudo tee /etc/sudoers.d/regent`"#;

/// Returns the command that makes any login shell run a POSIX script. `exec` also skips the profile's exit traps.
pub(crate) fn for_login_shell(script: &str) -> String {
    format!("exec {}", via_sh(&format!("{PRELUDE}\n{script}")))
}

/// Returns one line that runs a POSIX script, and means the same to sh, bash, zsh, fish and csh.
///
/// These shells agree on single quotes except for `'`, `\`, `!` and line breaks, so those become octal escapes for `printf`.
pub(super) fn via_sh(script: &str) -> String {
    let mut escaped = String::with_capacity(script.len());
    for byte in script.bytes() {
        if (b' '..=b'~').contains(&byte) && !br"'\!".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("\\0{byte:03o}"));
        }
    }
    format!(r#"/bin/sh -c 'eval "$(printf %b "$1")"' sh '{escaped}'"#)
}

/// The markers around one script's output. They are random, so neither a profile nor a file that the script prints contains them.
#[derive(Debug, Clone)]
pub(crate) struct Frame {
    marker: String,
}

impl Frame {
    pub(crate) fn new() -> Self {
        let marker = format!("regent-{:016x}", RandomState::new().hash_one(()));
        Self { marker }
    }

    /// The line after which the script's output starts.
    pub(crate) fn start_line(&self) -> String {
        format!("{} start", self.marker)
    }

    /// Returns a script that prints the start marker and then runs `script`, which may `exec` a server.
    pub(crate) fn open(&self, script: &str) -> String {
        // The leading line break ends a profile's unfinished line.
        let print = format!("printf '\\n%s\\n' '{}'", self.start_line());
        format!("{print} >&2; {print}\n{script}")
    }

    /// Returns a script that runs `script` in a subshell between both markers. The end marker carries the exit status.
    pub(crate) fn wrap(&self, script: &str) -> String {
        let print = format!("printf '\\n%s end %s\\n' {} $regent_status", self.marker);
        self.open(&format!(
            "(\n{script}\n)\nregent_status=$?; {print}; {print} >&2\n"
        ))
    }

    /// Starts to collect the output of a script from [`Self::open`] or [`Self::wrap`].
    pub(crate) fn capture(&self) -> Capture {
        let stream = || Stream {
            marker: Some(self.marker.clone()),
            ..Stream::default()
        };
        Capture {
            stdout: stream(),
            stderr: stream(),
        }
    }
}

/// A script's output so far. The default value expects no markers and keeps everything.
#[derive(Default)]
pub(crate) struct Capture {
    pub(crate) stdout: Stream,
    pub(crate) stderr: Stream,
}

impl Capture {
    /// The number of bytes kept.
    pub(crate) fn size(&self) -> usize {
        self.stdout.bytes.len() + self.stderr.bytes.len()
    }

    pub(crate) fn into_output(self, status: u32) -> Output {
        Output {
            status,
            stdout: self.stdout.bytes,
            stderr: self.stderr.bytes,
        }
    }

    /// Explains in one line why a login or a script failed. A restricted account prints its reason on standard output.
    pub(crate) fn failure(&self) -> String {
        // A script's own output may hold secrets.
        let noise = || reason(&self.stdout.bytes).filter(|_| !self.stdout.started);
        let reason = reason(&self.stderr.bytes).or_else(noise);
        reason.unwrap_or_else(|| "ssh printed no error".to_owned())
    }
}

/// One output stream of a script.
#[derive(Default)]
pub(crate) struct Stream {
    marker: Option<String>,
    /// The script's output; before the start marker, the last part of the login's output.
    bytes: Vec<u8>,
    /// Where the unfinished line starts in `bytes`.
    line: usize,
    started: bool,
    status: Option<u32>,
}

impl Stream {
    /// Adds received bytes. Everything after the end marker is dropped.
    pub(crate) fn feed(&mut self, mut chunk: &[u8]) {
        let Some(marker) = &self.marker else {
            return self.bytes.extend_from_slice(chunk);
        };
        while self.status.is_none() && matches!(chunk.read_until(b'\n', &mut self.bytes), Ok(1..)) {
            let Some(line) = self.bytes[self.line..].strip_suffix(b"\n") else {
                break;
            };
            let rest = line.strip_prefix(marker.as_bytes());
            let rest = rest.and_then(|rest| std::str::from_utf8(rest).ok());
            let status = rest.and_then(|rest| rest.strip_prefix(" end ")?.parse().ok());
            if rest == Some(" start") {
                self.started = true;
                self.bytes.clear();
            } else if self.started && status.is_some() {
                self.status = status;
                // The line break before the marker belongs to the marker.
                self.bytes.truncate(self.line.saturating_sub(1));
            }
            self.line = self.bytes.len();
        }
        if !self.started {
            let excess = self.bytes.len().saturating_sub(NOISE_KEPT);
            self.bytes.drain(..excess);
            self.line = self.line.saturating_sub(excess);
        }
    }

    /// Removes the script's output so far, except for a rest in which the end marker may have begun.
    pub(crate) fn take_settled(&mut self) -> Vec<u8> {
        const REST: usize = 256;
        let is_output = self.started || self.marker.is_none();
        let settled = self.bytes.len().saturating_sub(REST) * usize::from(is_output);
        self.line = self.line.saturating_sub(settled);
        let rest = self.bytes.split_off(settled);
        std::mem::replace(&mut self.bytes, rest)
    }

    /// Whether the start marker has arrived.
    pub(crate) fn has_started(&self) -> bool {
        self.started
    }

    /// The script's exit status, once the end marker has arrived.
    pub(crate) fn status(&self) -> Option<u32> {
        self.status
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// Returns the last line of an error stream, after any earlier lines that name its cause, such as an unreadable key or a jump host's refusal.
pub(crate) fn reason(stream: &[u8]) -> Option<String> {
    const CAUSES: [&str; 9] = [
        "Identity file",
        "Load key",
        "Permission denied (",
        "Host key verification",
        "Bad configuration option",
        "ssh: ",
        "sudo: ",
        "forwarding failed",
        WRONG_SERVER,
    ];
    let text = String::from_utf8_lossy(stream);
    let lines = text.lines().map(|line| plain(line).trim().to_owned());
    let mut lines: Vec<_> = lines.filter(|line| !line.is_empty()).collect();
    let last = lines.pop()?;
    lines.retain(|line| CAUSES.iter().any(|cause| line.contains(cause)));
    lines.push(last);
    lines.dedup();
    let reason = lines.join(" ");
    // The words of sudo, and of sudo-rs.
    let asks = [
        "a password is required",
        "interactive authentication is required",
    ];
    Some(match asks.iter().any(|words| reason.contains(words)) {
        true => format!("{reason}; {ALLOW_SUDO}"),
        false => reason,
    })
}

#[cfg(test)]
mod tests;
