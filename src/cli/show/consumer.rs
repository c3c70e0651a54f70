//! The thread that shows events, so that whoever emits one never waits for a terminal or a disk.

use std::fmt;
use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use serde::Serialize;

use super::bars::Bars;
use super::line::line;
use super::record::Record;
use crate::cli::failure::led;
use crate::event::{Event, Events};

/// How events look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputFormat {
    /// Bars on standard error, which is a terminal that can have them.
    Bars,
    /// One line an event on standard error.
    Plain,
    /// One JSON object an event on standard output.
    Json,
}

impl OutputFormat {
    /// The face for this process.
    pub fn choose(json: bool) -> Self {
        match (json, Bars::are_shown()) {
            (true, _) => Self::Json,
            (false, true) => Self::Bars,
            (false, false) => Self::Plain,
        }
    }
}

/// An event with the moment when it was emitted, as it stands in JSON.
#[derive(Debug, Serialize)]
pub(super) struct Stamped {
    /// Wall clock.
    pub(super) at: Timestamp,
    /// Since the command began; monotonic.
    #[serde(skip)]
    pub(super) since: Duration,
    #[serde(flatten)]
    pub(super) event: Event,
}

enum Message {
    Event(Stamped),
    Record(Utf8PathBuf),
    /// Answered when everything sent before is shown.
    Flush(Sender<()>),
}

/// Shows events until the process ends.
pub struct Show {
    messages: Sender<Message>,
    begin: Instant,
    /// What commands need to be about the same lab: flags, a blank before them.
    flags: String,
}

impl fmt::Debug for Show {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Show")
    }
}

impl Show {
    /// Starts the thread that shows.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(face: OutputFormat) -> io::Result<Self> {
        let (messages, receiver) = mpsc::channel();
        std::thread::Builder::new()
            .name("show".into())
            .spawn(move || consume(face, &receiver))?;
        Ok(Self {
            messages,
            begin: Instant::now(),
            flags: String::new(),
        })
    }

    /// The same for what is said of the lab that these flags name besides, such as ` --twin`.
    pub(in crate::cli) fn of_lab(&self, flags: &str) -> Self {
        Self {
            messages: self.messages.clone(),
            begin: self.begin,
            flags: format!("{}{flags}", self.flags),
        }
    }

    /// A text in which every command is about that lab.
    pub(in crate::cli) fn led(&self, text: &str) -> String {
        led(text, &self.flags)
    }

    /// Where the library's events go. Commands in notes and warnings are about the lab, too.
    pub fn events(&self) -> Events {
        let (messages, begin, flags) = (self.messages.clone(), self.begin, self.flags.clone());
        Events::new(move |event| {
            // The receiver lives as long as the process.
            let _ = messages.send(Message::Event(Stamped {
                at: Timestamp::now(),
                since: begin.elapsed(),
                event: led_event(event, &flags),
            }));
        })
    }

    /// From now on also appends every event to the file at `path`, the ones before included, as soon as its
    /// directory exists.
    pub fn record(&self, path: &Utf8Path) {
        let _ = self.messages.send(Message::Record(path.to_owned()));
    }

    /// Returns when everything emitted so far is shown, and no bar is in the way of other output.
    pub fn flush(&self) {
        let (done, wait) = mpsc::channel();
        if self.messages.send(Message::Flush(done)).is_ok() {
            let _ = wait.recv();
        }
    }
}

fn led_event(event: Event, flags: &str) -> Event {
    match event {
        Event::Note { text } => Event::Note {
            text: led(&text, flags),
        },
        Event::Warning { text } => Event::Warning {
            text: led(&text, flags),
        },
        other => other,
    }
}

fn consume(face: OutputFormat, messages: &Receiver<Message>) {
    let mut bars = (face == OutputFormat::Bars).then(Bars::new);
    let mut record = Record::default();
    for message in messages {
        match message {
            Message::Event(stamped) => {
                match (&mut bars, face) {
                    (Some(bars), _) => bars.show(&stamped),
                    (None, OutputFormat::Json) => write_json(&stamped),
                    (None, _) => write_plain(&stamped),
                }
                record.append(&stamped);
            }
            Message::Record(path) => record.begin(path),
            Message::Flush(done) => {
                if let Some(bars) = &mut bars {
                    bars.clear();
                }
                let _ = done.send(());
            }
        }
    }
}

/// What cannot be shown is dropped: showing must never break the work.
fn write_json(stamped: &Stamped) {
    if let Ok(json) = serde_json::to_string(stamped) {
        let _ = writeln!(io::stdout(), "{json}");
    }
}

fn write_plain(stamped: &Stamped) {
    if let Some(line) = line(&stamped.event) {
        let _ = writeln!(
            io::stderr(),
            "{:>7.1}s  {line}",
            stamped.since.as_secs_f64()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_a_note_is_about_the_same_lab() {
        let told = |text: &str| {
            let text = text.to_owned();
            [Event::Note { text: text.clone() }, Event::Warning { text }]
        };
        let noted = told("`regent up` brings it there").map(|event| led_event(event, " --twin"));
        assert_eq!(noted, told("`regent --twin up` brings it there"));
    }
}
