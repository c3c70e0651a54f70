//! Maps every error to a kind with its exit code, and to hints for the user.

// A new variant of an error must not compile before it has an exit code and a hint.
#![warn(clippy::wildcard_enum_match_arm)]

mod backup_version;
mod commands;
mod download;
mod lab;
mod load;
mod mapping;
mod ownership;
mod power;
mod servers;

use std::collections::BTreeSet;
use std::error::Error;
use std::io::{self, ErrorKind, Write};

use regent_model::config::Diagnostics;
use regent_model::event::{by_cause, plain};
use serde::Serialize;
use serde_json::json;

use super::show::colours;

/// The result of a command that did not fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Success: exit code 0.
    Done,
    /// A verdict is `fail` or `void`: exit code 1.
    NotPassed,
    /// The exit code of a program that regent ran for the user.
    Program(u8),
}

impl Outcome {
    pub(super) fn of(passed: bool) -> Self {
        if passed { Self::Done } else { Self::NotPassed }
    }
}

/// The kinds of failure; each has its exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// Wrong usage or an invalid `cluster.yaml`: 2.
    Usage,
    /// The host or a server lacks something: 3.
    Machine,
    /// An operation failed: 4.
    Operation,
    /// The user interrupted the command, and it cleaned up: 130.
    Interrupted,
    /// The reader of standard output has exited, which is not an error: 0.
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
    /// The flags to add to suggested commands, with a leading space.
    flags: String,
    /// The errors in `cluster.yaml`, if those are the failure.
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

    /// Wrong usage or an invalid input file.
    pub fn usage(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::new(Kind::Usage, error)
    }

    /// An invalid `cluster.yaml`.
    pub fn wrong_file(diagnostics: Diagnostics) -> Self {
        let errors = diagnostics.errors();
        Self {
            diagnostics: Some(diagnostics.into()),
            ..Self::usage(match errors {
                1 => "the cluster file has an error".to_owned(),
                _ => format!("the cluster file has {errors} errors"),
            })
        }
    }

    /// The host or a server lacks something.
    pub fn machine(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::new(Kind::Machine, error)
    }

    /// An operation failed.
    pub fn operation(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        let failure = Self::new(Kind::Operation, error);
        match disk_is_full(&*failure.error) {
            true => failure.hint(
                "free some disk space, or point REGENT_STATE and REGENT_STORE at another disk",
            ),
            false => failure,
        }
    }

    /// Combines independent failures: each cause once with its nodes, and each hint once.
    pub fn several(failures: impl IntoIterator<Item = Self>) -> Self {
        let (mut lines, mut hints) = (Vec::new(), Vec::new());
        for failure in failures {
            lines.push(failure.summary());
            hints.extend(failure.hints);
        }
        let mut unique = BTreeSet::new();
        hints.retain(|hint| unique.insert(hint.clone()));
        Self::operation(by_cause(lines).join("\n")).with_hints(hints)
    }

    /// The user interrupted the command. `left` describes the state that remains.
    pub fn interrupted(left: impl Into<String>) -> Self {
        Self::new(Kind::Interrupted, "interrupted").hint(left)
    }

    /// Adds a line that says what to do.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }

    /// Adds several hints.
    #[must_use]
    pub(super) fn with_hints(mut self, hints: impl IntoIterator<Item = String>) -> Self {
        self.hints.extend(hints);
        self
    }

    /// Adds flags such as ` --twin` to every suggested command, so that a copied command acts on the same lab.
    #[must_use]
    pub(super) fn of_lab(mut self, flags: &str) -> Self {
        self.flags.insert_str(0, flags);
        self
    }

    /// Applies the flags to the text so far. Hints that are added later do not get them.
    #[must_use]
    pub(super) fn out_of_lab(self) -> Self {
        Self {
            error: self.summary().into(),
            hints: self.hints_with_flags(),
            diagnostics: self.diagnostics_with_flags().map(Box::new),
            flags: String::new(),
            ..self
        }
    }

    /// Adds the failure's flags to every command in `line`.
    fn with_flags(&self, line: &str) -> String {
        add_flags(line, &self.flags)
    }

    /// The hints with the flags added. A hint may be a bare command, without backticks.
    fn hints_with_flags(&self) -> Vec<String> {
        let flagged = |hint: &String| match hint.strip_prefix("regent ") {
            Some(command) => format!("regent{} {command}", self.flags),
            None => self.with_flags(hint),
        };
        self.hints.iter().map(flagged).collect()
    }

    /// The diagnostics with the flags added to their hints.
    fn diagnostics_with_flags(&self) -> Option<Diagnostics> {
        let diagnostics = self.diagnostics.as_deref().cloned()?;
        Some(diagnostics.with_hints(|hint| self.with_flags(hint)))
    }

    /// The failure's kind.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The hints, one per line.
    pub fn hints(&self) -> &[String] {
        &self.hints
    }

    /// The error and its causes on one line.
    pub fn summary(&self) -> String {
        self.chain().join(": ")
    }

    /// The error and its causes, outermost first; a cause that only repeats the line above it is left out.
    fn chain(&self) -> Vec<String> {
        let mut chain = vec![self.with_flags(&self.error.to_string())];
        let mut source = self.error.source();
        while let Some(error) = source {
            let line = self.with_flags(&error.to_string());
            if chain.last().is_some_and(|above| !above.ends_with(&line)) {
                chain.push(line);
            }
            source = error.source();
        }
        chain
    }

    /// Prints the failure on standard error, as text or as one JSON object, and returns the exit code.
    pub fn report(&self, json: bool) -> u8 {
        if self.kind != Kind::BrokenPipe {
            let text = if json { self.json() } else { self.text() };
            // A closed standard error cannot be reported anywhere.
            let _ = io::stderr().write_all(text.as_bytes());
        }
        self.kind.exit_code()
    }

    fn text(&self) -> String {
        let mut chain = self.chain().into_iter().map(|line| plain(&line));
        let mut text = match self.diagnostics_with_flags() {
            Some(diagnostics) => format!("{}\n\n", diagnostics.render(colours())),
            None => String::new(),
        };
        text.push_str(&format!("error: {}\n", chain.next().unwrap_or_default()));
        for cause in chain {
            text.push_str(&format!("caused by: {cause}\n"));
        }
        for hint in self.hints_with_flags() {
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
            "hints": self.hints_with_flags(),
            "kind": self.kind,
            "exitCode": self.kind.exit_code(),
        });
        if let Some(diagnostics) = self.diagnostics_with_flags() {
            object["diagnostics"] = diagnostics.iter().map(|item| json!(item)).collect();
        }
        format!("{object}\n")
    }
}

impl From<io::Error> for Failure {
    /// Standard output could not be written; files have errors of their own that name the path.
    fn from(error: io::Error) -> Self {
        match error.kind() == ErrorKind::BrokenPipe {
            true => Self::new(Kind::BrokenPipe, error),
            false => Self::operation(error),
        }
    }
}

/// Inserts `flags`, which start with a space, into every `regent` command in backticks.
///
/// A command that starts with `-f` already names its lab, as in the output of a command that ran under load.
pub(super) fn add_flags(text: &str, flags: &str) -> String {
    let mut commands = text.split("`regent ");
    let before = commands.next().unwrap_or_default().to_owned();
    commands.fold(before, |text, command| match command.starts_with("-f ") {
        true => text + "`regent " + command,
        false => text + "`regent" + flags + " " + command,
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
