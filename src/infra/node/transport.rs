//! SSH inside SSH: the user's `ssh` logs in to a server and starts the node's SSH server on its standard input and output.

use std::io::{self, Cursor, ErrorKind};
use std::process::Stdio;
use std::time::Duration;

use camino::Utf8Path;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::process::Command;
use tokio::time::timeout;

use super::quoted;
use super::script::{Frame, via_sh};
use crate::host::network;

/// How long to wait for the error message of an `ssh` that has closed its output.
const STDERR_TIMEOUT: Duration = Duration::from_secs(1);

/// A command that carries the connection to a node's SSH server.
pub struct Transport {
    /// The program and its arguments.
    pub(crate) words: Vec<String>,
    /// The connection starts after this frame's start marker.
    pub(crate) frame: Frame,
    /// Sent before the connection starts. May hold keys.
    pub preamble: Vec<u8>,
    /// True if the node's owner, not regent, has chosen root's shell and profile.
    pub(crate) foreign_shell: bool,
}

impl Transport {
    /// Starts the command and skips the login's own output. Dropping the stream closes the command's pipes, which ends it.
    pub(super) async fn connect(
        &self,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + 'static> {
        let (program, arguments) = self.words.split_first().ok_or(ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        command
            .args(arguments)
            // Ctrl-C is for regent.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        // The route to the server need not lead through the lab's network.
        let mut child = network::outside(|| command.spawn())?;
        let (Some(mut stdin), Some(mut stdout), Some(mut stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(ErrorKind::BrokenPipe.into());
        };

        let mut capture = self.frame.capture();
        let (mut out, mut err) = (vec![0; 4096], vec![0; 4096]);
        while !capture.stdout.has_started() {
            tokio::select! {
                length = stdout.read(&mut out) => match length? {
                    0 => break,
                    length => capture.stdout.feed(&out[..length]),
                },
                Ok(length @ 1..) = stderr.read(&mut err) => capture.stderr.feed(&err[..length]),
            }
        }
        if !capture.stdout.has_started() {
            let rest = async {
                while let Ok(length @ 1..) = stderr.read(&mut err).await {
                    capture.stderr.feed(&err[..length]);
                }
            };
            let _ = timeout(STDERR_TIMEOUT, rest).await;
            return Err(io::Error::other(capture.failure()));
        }

        stdin.write_all(&self.preamble).await?;
        tokio::spawn(async move { tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await });
        tokio::spawn(async move { child.wait().await });
        let received = Cursor::new(capture.stdout.bytes().to_vec());
        Ok(tokio::io::join(received.chain(stdout), stdin))
    }

    /// Returns the same connection as a `ProxyCommand`, before `%` is escaped. `preamble` is a file that holds [`Self::preamble`].
    pub fn proxy_command(&self, preamble: Option<&Utf8Path>) -> String {
        let (ssh, start) = (quoted(&self.words), self.frame.start_line());
        let skip = format!(r#"while read -r line; do [ "$line" != '{start}' ] || exec cat; done"#);
        // The marker also comes on standard error, after an empty line. The login's own messages pass.
        let hide = format!(
            r#"while read -r line; do case $line in ''|'{start}') ;; *) printf '%s\n' "$line" ;; esac; done >&2"#
        );
        let ssh = format!("{{ {ssh} 2>&1 >&4 4>&- | {hide}; }} 4>&1");
        // `ssh` runs this with the user's own shell.
        via_sh(&match preamble {
            None => format!("{ssh} | {skip}"),
            // `cat` outlives a failed login. The shell that waits for it must not hold the connection open.
            Some(path) => format!(
                "exec 3<&0; cat {} - <&3 | {ssh} | {skip} & exec >&-; wait",
                quoted([path])
            ),
        })
    }
}
