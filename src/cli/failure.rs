//! What can go wrong, seen from the outside: every library error mapped to a kind, hints and an exit code.

mod lab;
mod mapping;
mod servers;

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, ErrorKind, Write};

use serde::Serialize;
use serde_json::json;

use super::show::colours;
use crate::config::Diagnostics;
use crate::event::plain;

/// How a command ended that did not fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Done what was asked: exit code 0.
    Done,
    /// A verdict is `fail` or `void`: exit code 1.
    NotPassed,
    /// A program that was run in place of this one ended with this exit code.
    Program(u8),
}

/// The kinds of failure; each has its exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// A wrong command line or a wrong `cluster.yaml`: 2.
    Usage,
    /// The machine lacks something: 3.
    Machine,
    /// An operation failed: 4.
    Operation,
    /// The user interrupted it, and it was cleaned up: 130.
    Interrupted,
    /// Whoever read our output has gone. That is no failure: 0.
    BrokenPipe,
}

impl Kind {
    /// The process's exit code.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::BrokenPipe => 0,
            Self::Usage => 2,
            Self::Machine => 3,
            Self::Operation => 4,
            Self::Interrupted => 130,
        }
    }
}

/// A failed command: what, why, and what to do about it.
#[derive(Debug)]
pub struct Failure {
    kind: Kind,
    error: Box<dyn Error + Send + Sync>,
    hints: Vec<String>,
    /// What commands need to be about the same lab: flags, a blank before them.
    flags: String,
    /// What is wrong with `cluster.yaml`, where that is the failure; it shows itself.
    diagnostics: Option<Box<Diagnostics>>,
}

impl Failure {
    /// A failure of `kind`; `error` and its sources are shown.
    pub fn new(kind: Kind, error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self {
            kind,
            error: error.into(),
            hints: Vec::new(),
            flags: String::new(),
            diagnostics: None,
        }
    }

    /// A wrong command line or file.
    pub fn usage(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::new(Kind::Usage, error)
    }

    /// A wrong `cluster.yaml`.
    pub fn wrong_file(diagnostics: Diagnostics) -> Self {
        let errors = diagnostics.errors();
        Self {
            diagnostics: Some(diagnostics.into()),
            ..Self::usage(match errors {
                1 => "the cluster's file has a mistake".to_owned(),
                _ => format!("the cluster's file has {errors} mistakes"),
            })
        }
    }

    /// The machine lacks something.
    pub fn machine(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::new(Kind::Machine, error)
    }

    /// An operation failed.
    pub fn operation(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        let failure = Self::new(Kind::Operation, error);
        match disk_is_full(&*failure.error) {
            true => failure.hint("make room, or set REGENT_STATE and REGENT_STORE to another disk"),
            false => failure,
        }
    }

    /// Several operations failed, each on its own: all of them in order, and every hint once.
    pub fn several(failures: impl IntoIterator<Item = Self>) -> Self {
        let (mut lines, mut hints) = (Vec::new(), Vec::new());
        for failure in failures {
            lines.push(failure.summary());
            hints.extend(failure.hints);
        }
        let mut seen = BTreeSet::new();
        hints.retain(|hint| seen.insert(hint.clone()));
        let failure = Self::operation(lines.join("\n"));
        hints.into_iter().fold(failure, Self::hint)
    }

    /// The user interrupted it; `left` says what the world looks like now.
    pub fn interrupted(left: impl Into<String>) -> Self {
        Self::new(Kind::Interrupted, "interrupted").hint(left)
    }

    /// Adds a line that says what to do.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    /// It as a failure of the lab that these flags name, such as ` --twin`: whoever copies a command from it would do that to another
    /// one otherwise.
    #[must_use]
    pub(super) fn of_lab(mut self, flags: &str) -> Self {
        self.flags.insert_str(0, flags);
        self
    }

    /// It with those flags in what it says so far, and in no hint that it gets from now on.
    #[must_use]
    pub(super) fn out_of_lab(self) -> Self {
        Self {
            error: self.summary().into(),
            hints: self.led_hints(),
            diagnostics: self.led_diagnostics().map(Box::new),
            flags: String::new(),
            ..self
        }
    }

    /// A line in which every command has the failure's flags.
    fn led(&self, line: &str) -> String {
        led(line, &self.flags)
    }

    /// The hints, likewise; one may be nothing but a command.
    fn led_hints(&self) -> Vec<String> {
        let led = |hint: &String| match hint.strip_prefix("regent ") {
            Some(command) => format!("regent{} {command}", self.flags),
            None => self.led(hint),
        };
        self.hints.iter().map(led).collect()
    }

    /// What is wrong with the file, likewise.
    fn led_diagnostics(&self) -> Option<Diagnostics> {
        let diagnostics = self.diagnostics.as_deref().cloned()?;
        Some(diagnostics.with_hints(|hint| self.led(hint)))
    }

    /// Its kind.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// What to do about it, line by line.
    pub fn hints(&self) -> &[String] {
        &self.hints
    }

    /// The error and its causes on one line.
    pub fn summary(&self) -> String {
        self.chain().join(": ")
    }

    /// The error and its causes, outermost first; a cause that only repeats the line above it is left out.
    fn chain(&self) -> Vec<String> {
        let mut chain = vec![self.led(&self.error.to_string())];
        let mut source = self.error.source();
        while let Some(error) = source {
            let line = self.led(&error.to_string());
            if chain.last().is_some_and(|above| !above.ends_with(&line)) {
                chain.push(line);
            }
            source = error.source();
        }
        chain
    }

    /// Shows it on standard error, as text or as one JSON object, and returns the exit code.
    pub fn report(&self, json: bool) -> u8 {
        if self.kind != Kind::BrokenPipe {
            let text = if json { self.json() } else { self.text() };
            // Nobody is left to tell when standard error is closed.
            let _ = io::stderr().write_all(text.as_bytes());
        }
        self.kind.exit_code()
    }

    fn text(&self) -> String {
        let mut chain = self.chain().into_iter().map(|line| plain(&line));
        let mut text = match self.led_diagnostics() {
            Some(diagnostics) => format!("{}\n\n", diagnostics.render(colours())),
            None => String::new(),
        };
        text.push_str(&format!("error: {}\n", chain.next().unwrap_or_default()));
        for cause in chain {
            text.push_str(&format!("caused by: {cause}\n"));
        }
        for hint in self.led_hints() {
            text.push_str(&format!("hint: {}\n", plain(&hint)));
        }
        text
    }

    fn json(&self) -> String {
        let mut chain = self.chain();
        let error = chain.remove(0);
        let mut object = json!({
            "error": error,
            "causes": chain,
            "hints": self.led_hints(),
            "kind": self.kind,
            "exitCode": self.kind.exit_code(),
        });
        if let Some(diagnostics) = self.led_diagnostics() {
            object["diagnostics"] = diagnostics.iter().map(|item| json!(item)).collect();
        }
        format!("{object}\n")
    }
}

impl From<io::Error> for Failure {
    /// Standard output could not be written; files have errors of their own that name the path.
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::BrokenPipe => Self::new(Kind::BrokenPipe, error),
            _ => Self::operation(error),
        }
    }
}

/// A text in which every command has these flags, a blank before them. One that names its file is another regent's, such as of a command under
/// load, and has its own.
pub(super) fn led(text: &str, flags: &str) -> String {
    let mut commands = text.split("`regent ");
    let before = commands.next().unwrap_or_default().to_owned();
    commands.fold(before, |led, command| match command.starts_with("-f ") {
        true => led + "`regent " + command,
        false => led + "`regent" + flags + " " + command,
    })
}

/// Whether a full disk is among an error's causes.
fn disk_is_full(error: &(dyn Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    causes.any(|cause| {
        let io = cause.downcast_ref::<io::Error>();
        io.is_some_and(|error| error.kind() == ErrorKind::StorageFull)
    })
}

#[cfg(test)]
mod tests;
