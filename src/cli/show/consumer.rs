//! The display thread. Code that emits an event never waits for the terminal or the disk.

use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use regent_model::event::{Event, Events, plain};
use serde::Serialize;

use super::bars::Bars;
use super::line::line;
use super::log;
use super::phases::Phases;
use super::record::EventLog;
use crate::failure::add_flags;

/// How events are displayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputFormat {
    /// Progress bars on standard error, which is a terminal.
    Bars,
    /// One line per event on standard error.
    Plain,
    /// One JSON object per event on standard output.
    Json,
}

impl OutputFormat {
    /// The format for this process's options and terminal.
    pub fn choose(json: bool) -> Self {
        match (json, Bars::are_shown()) {
            (true, _) => Self::Json,
            (false, true) => Self::Bars,
            (false, false) => Self::Plain,
        }
    }
}

/// An event with its time, as written in JSON.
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

pub(super) enum Message {
    Event(Stamped),
    Record(Utf8PathBuf),
    /// A `tracing` record, and its time since the command began.
    Log(Duration, String),
    GroupIntoPhases,
    HideObservations,
    /// Answered when everything sent before is shown.
    Flush(Sender<()>),
}

/// A handle to the display thread, which runs until the process exits.
#[derive(derive_more::Debug)]
#[debug("Show")]
pub struct Show {
    messages: Sender<Message>,
    begin: Instant,
    /// The flags to add to suggested commands, with a leading space.
    flags: String,
}

impl Show {
    /// Starts the display thread.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(format: OutputFormat) -> io::Result<Self> {
        let (messages, receiver) = mpsc::channel();
        std::thread::Builder::new()
            .name("show".into())
            .spawn(move || consume(format, &receiver))?;
        Ok(Self {
            messages,
            begin: Instant::now(),
            flags: String::new(),
        })
    }

    /// A handle that adds more flags, such as ` --twin`, to suggested commands.
    pub(crate) fn of_lab(&self, flags: &str) -> Self {
        Self {
            messages: self.messages.clone(),
            begin: self.begin,
            flags: format!("{}{flags}", self.flags),
        }
    }

    /// Adds the lab's flags to every `regent` command in `text`.
    pub(crate) fn add_flags(&self, text: &str) -> String {
        add_flags(text, &self.flags)
    }

    /// From now on shows phases instead of single steps. JSON output and the event log are not affected.
    pub(crate) fn group_into_phases(&self) {
        let _ = self.messages.send(Message::GroupIntoPhases);
    }

    /// From now on leaves out a verification's observations. JSON output and the event log are not affected.
    pub(crate) fn hide_observations(&self) {
        let _ = self.messages.send(Message::HideObservations);
    }

    /// Shows `tracing` records on standard error, as selected by `REGENT_LOG` or else by `verbose`.
    pub(crate) fn capture_logs(&self, verbose: bool) {
        log::install(self.messages.clone(), self.begin, verbose);
    }

    /// The sink for the library's events. It adds the lab's flags to commands in notes and warnings.
    pub fn events(&self) -> Events {
        let (messages, begin, flags) = (self.messages.clone(), self.begin, self.flags.clone());
        Events::new(move |event| {
            // The receiver lives as long as the process.
            let _ = messages.send(Message::Event(Stamped {
                at: Timestamp::now(),
                since: begin.elapsed(),
                event: with_lab_flags(event, &flags),
            }));
        })
    }

    /// Appends all events, earlier ones included, to the file at `path` as soon as its directory exists.
    pub fn record(&self, path: &Utf8Path) {
        let _ = self.messages.send(Message::Record(path.to_owned()));
    }

    /// Returns when everything emitted so far is shown, and the progress bars are cleared.
    pub fn flush(&self) {
        let (done, wait) = mpsc::channel();
        if self.messages.send(Message::Flush(done)).is_ok() {
            let _ = wait.recv();
        }
    }
}

fn with_lab_flags(mut event: Event, flags: &str) -> Event {
    if let Event::Note { text } | Event::Warning { text } = &mut event {
        *text = add_flags(text, flags);
    }
    event
}

fn consume(format: OutputFormat, messages: &Receiver<Message>) {
    let mut display = Display {
        bars: (format == OutputFormat::Bars).then(Bars::new),
        phases: None,
        hides_observations: false,
    };
    let (mut event_log, mut latest) = (EventLog::default(), Duration::ZERO);
    for message in messages {
        match message {
            Message::Event(stamped) => {
                match format {
                    OutputFormat::Json => write_json(&stamped),
                    OutputFormat::Bars | OutputFormat::Plain => display.event(&stamped),
                }
                event_log.append(&stamped);
                latest = stamped.since;
            }
            Message::Record(path) => event_log.begin(path),
            Message::Log(since, text) => display.print(since, &text),
            Message::GroupIntoPhases => display.phases = Some(Phases::new(display.bars.is_some())),
            Message::HideObservations => display.hides_observations = true,
            Message::Flush(done) => {
                display.clear(latest);
                let _ = done.send(());
            }
        }
    }
}

/// The text on standard error. Write errors are ignored: the display must never break the work.
struct Display {
    bars: Option<Bars>,
    /// Present if steps are grouped into phases.
    phases: Option<Phases>,
    hides_observations: bool,
}

impl Display {
    fn event(&mut self, Stamped { since, event, .. }: &Stamped) {
        if self.hides_observations && matches!(event, Event::Observed { .. }) {
            return;
        }
        let is_start = matches!(
            event,
            Event::BuildStarted { .. } | Event::StepStarted { .. }
        );
        let lines = match &mut self.phases {
            Some(phases) => phases.take(event, *since),
            // A spinner shows the start.
            None if is_start && self.bars.is_some() => Vec::new(),
            None => line(event).into_iter().collect(),
        };
        if let Some(bars) = &mut self.bars {
            match &self.phases {
                Some(phases) if !matches!(event, Event::Progress { .. }) => {
                    bars.set_phases(phases.spinners());
                }
                _ => bars.update(event),
            }
        }
        for line in lines {
            self.print(*since, &line);
        }
    }

    fn print(&self, since: Duration, text: &str) {
        let line = format!("{:>7.1}s  {}", since.as_secs_f64(), plain(text));
        match &self.bars {
            Some(bars) => bars.print(&line),
            None => drop(writeln!(io::stderr(), "{line}")),
        }
    }

    /// Ends the open phases and removes the bars.
    fn clear(&mut self, since: Duration) {
        for line in self.phases.as_mut().map(Phases::close).unwrap_or_default() {
            self.print(since, &line);
        }
        if let Some(bars) = &mut self.bars {
            bars.clear();
        }
    }
}

fn write_json(stamped: &Stamped) {
    if let Ok(json) = serde_json::to_string(stamped) {
        let _ = writeln!(io::stdout(), "{json}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_in_notes_get_the_lab_s_flags() {
        let events = |text: &str| {
            let text = text.to_owned();
            [Event::Note { text: text.clone() }, Event::Warning { text }]
        };
        let noted =
            events("`regent up` brings it there").map(|event| with_lab_flags(event, " --twin"));
        assert_eq!(noted, events("`regent --twin up` brings it there"));
    }
}
