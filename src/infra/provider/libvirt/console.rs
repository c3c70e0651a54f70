//! Reads the end of a node's console log, as plain text.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

use camino::Utf8Path;
use regent_model::event::plain;

/// The number of lines to show.
const LINES: usize = 25;

/// Enough bytes for those lines.
pub(super) const BYTES: u64 = 16 << 10;

/// Returns the end of a console's log.
pub(super) fn end(log: &Utf8Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(BYTES)))?;
    let mut bytes = Vec::new();
    file.take(BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns the last lines of console output, without escape codes.
pub(super) fn plain_tail(output: &[u8]) -> String {
    let text = plain(&String::from_utf8_lossy(output));
    let lines: Vec<_> = text
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.is_empty())
        .collect();
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn the_end_of_a_console_is_read_without_its_colours() {
        let directory = TempDir::new();
        let log = directory.join("log");
        let mut text = "x".repeat(20_000);
        for line in 0..40 {
            text.push_str(&format!(
                "[\u{1b}[0;32m  OK  \u{1b}[0m] line {line}\r\n\r\n"
            ));
        }
        text.push_str("\u{1b}cKernel panic \u{1b}[");
        std::fs::write(&log, text).unwrap();
        let tail = plain_tail(&end(&log).unwrap());
        let lines: Vec<_> = tail.lines().collect();
        assert_eq!(lines.len(), LINES);
        assert_eq!(lines[0], "[  OK  ] line 16");
        assert_eq!(lines[LINES - 1], "Kernel panic");
    }
}
