//! The lab's `events.jsonl`: the events of the commands that ran on it, one JSON object per line.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use camino::Utf8PathBuf;

use super::consumer::Stamped;

/// The number of events to buffer until the lab's directory exists. A first `up` emits a few hundred.
const MAX_PENDING: usize = 10_000;

/// Appends events to the file. Ignores errors, because they must not break the command.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    path: Option<Utf8PathBuf>,
    file: Option<File>,
    pending: Vec<u8>,
    lines: usize,
}

impl EventLog {
    pub(super) fn begin(&mut self, path: Utf8PathBuf) {
        self.path = Some(path);
    }

    pub(super) fn append(&mut self, stamped: &Stamped) {
        if self.lines < MAX_PENDING && serde_json::to_writer(&mut self.pending, stamped).is_ok() {
            self.pending.push(b'\n');
            self.lines += 1;
        }
        if self.file.is_none()
            && let Some(path) = &self.path
        {
            // Only the lab may create its directory.
            self.file = OpenOptions::new()
                .append(true)
                .create(true)
                .mode(0o600)
                .open(path)
                .ok();
        }
        if let Some(file) = &mut self.file {
            let _ = file.write_all(&self.pending);
            self.pending.clear();
            self.lines = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use regent_model::event::Event;
    use regent_testing::TempDir;

    use super::*;

    fn note(text: &str) -> Stamped {
        Stamped {
            at: jiff::Timestamp::UNIX_EPOCH,
            since: std::time::Duration::ZERO,
            event: Event::Note { text: text.into() },
        }
    }

    #[test]
    fn events_wait_for_the_directory_and_come_in_order() {
        let dir = TempDir::new();
        let lab = dir.join("lab");
        let path = lab.join("events.jsonl");
        let mut record = EventLog::default();
        record.append(&note("one"));
        record.begin(path.clone());
        record.append(&note("two"));
        assert!(
            !lab.exists(),
            "the event log must not create the lab's directory"
        );
        std::fs::create_dir(&lab).unwrap();
        record.append(&note("three"));
        let text = std::fs::read_to_string(path).unwrap();
        let notes: Vec<_> = text.lines().collect();
        assert_eq!(notes.len(), 3);
        assert_eq!(
            notes[0],
            r#"{"at":"1970-01-01T00:00:00Z","event":"note","text":"one"}"#
        );
    }
}
