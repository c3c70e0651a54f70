//! Runs `zstd` as a filter. As a process of its own it uses other cores, and is fast in a debug build too.

use std::fs::File;
use std::io::{self, Read, Write};
use std::process::{Child, Command, Stdio};

use super::BundleError;

/// A window of 256 MiB, which spans a binary and the image archive that repeats it. Both directions need that much
/// memory.
const WINDOW: &str = "--long=28";

/// A running `zstd`. Dropping it ends the process.
pub(super) struct Zstd(Child);

impl Zstd {
    /// Compresses what is written to it into `out`.
    pub(super) fn compress(out: File) -> Result<Self, BundleError> {
        Self::start(&["-3", "-T0"], Stdio::piped(), out.into())
    }

    /// Decompresses `input` for reading.
    pub(super) fn decompress(input: File) -> Result<Self, BundleError> {
        Self::start(&["--decompress"], input.into(), Stdio::piped())
    }

    fn start(options: &[&str], input: Stdio, output: Stdio) -> Result<Self, BundleError> {
        let mut zstd = Command::new("zstd");
        zstd.args(["--quiet", "--stdout", WINDOW]).args(options);
        zstd.env("LC_ALL", "C");
        let child = zstd.stdin(input).stdout(output).stderr(Stdio::piped());
        child.spawn().map(Self).map_err(BundleError::Zstd)
    }

    /// Closes the pipe, and waits for the process. The error has its message.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        drop((self.0.stdin.take(), self.0.stdout.take()));
        let mut stderr = String::new();
        if let Some(mut errors) = self.0.stderr.take() {
            errors.read_to_string(&mut stderr)?;
        }
        match self.0.wait()? {
            status if status.success() => Ok(()),
            _ if stderr.contains("No space left") => Err(io::ErrorKind::StorageFull.into()),
            status => {
                let last = stderr.rsplit(": ").next().map(str::trim);
                let last = last.filter(|last| !last.is_empty());
                let last = last.map_or_else(|| status.to_string(), str::to_owned);
                Err(io::Error::other(format!("zstd: {last}")))
            }
        }
    }
}

impl Read for Zstd {
    /// At the end of the output, fails if `zstd` did.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self
            .0
            .stdout
            .as_mut()
            .map_or(Ok(0), |out| out.read(buffer))?
        {
            0 if !buffer.is_empty() => self.finish().map(|()| 0),
            count => Ok(count),
        }
    }
}

impl Write for Zstd {
    /// If `zstd` has ended, fails with its message.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let input = self.0.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        match input.write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.finish().and(Err(error))
            }
            written => written,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Zstd {
    fn drop(&mut self) {
        // Both fail only if the process has been waited for.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
