//! The lines of `checks.jsonl`.

use regent_model::config::FailureShare;
use regent_model::redact::redact;
use regent_model::text::printable;
use serde::{Deserialize, Serialize};

use crate::clock::Moment;
use crate::sample::SLOW;

/// The outcome of an attempt that succeeded.
pub(super) const GOOD: &str = "good";

/// The outcome of an attempt that says nothing about the application, because its node was lost.
pub(super) const UNOBSERVED: &str = "unobserved";

/// The maximum length of a stored message, in characters.
pub(super) const MAX_DETAIL: usize = 400;

/// One line of `checks.jsonl`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub(crate) enum Line {
    Check(Definition),
    /// The check has succeeded steadily. A failure from here to the fault makes the run void.
    Ready {
        check: String,
        at_us: Moment,
    },
    /// The check did not succeed steadily in the time that a starting application gets.
    NotReady {
        check: String,
        why: String,
    },
    Attempt(Attempt),
    /// Attempts that start from `at_us` on can only end an outage. None started after `until_us`.
    End {
        check: String,
        at_us: Moment,
        until_us: Moment,
    },
    /// The last run of a ledger's `list` command, and the numbers of this run that it printed.
    List {
        attempt: Attempt,
        records: Vec<u64>,
    },
}

/// Returns the attempts of one check, by start.
pub(crate) fn attempts<'a>(lines: &'a [Line], check: &str) -> Vec<&'a Attempt> {
    let attempts = lines.iter().filter_map(|line| match line {
        Line::Attempt(attempt) if attempt.check == check => Some(attempt),
        _ => None,
    });
    let mut attempts: Vec<_> = attempts.collect();
    attempts.sort_by_key(|attempt| attempt.start);
    attempts
}

/// A check as the run used it. It holds no credentials and no arguments.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Definition {
    pub(crate) name: String,
    /// `http`, `tcp`, `exec` or `ledger`.
    pub(crate) kind: String,
    /// The URL, the address or the program.
    pub(crate) target: String,
    pub(crate) every_ms: u64,
    pub(crate) timeout_ms: u64,
    pub(crate) budget_ms: Option<u64>,
    pub(crate) failures: Option<FailureShare>,
}

/// One request, connection or command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    pub(crate) check: String,
    /// The node on which its connections started, or `host`. Empty if there was none.
    pub(crate) from: String,
    #[serde(rename = "start_us")]
    pub(crate) start: Moment,
    #[serde(rename = "end_us")]
    pub(crate) end: Moment,
    /// `good`, `unobserved`, or the cause of the failure: `timeout`, `refused`, `dns`, `http503`, `exit1`…
    pub(crate) outcome: String,
    /// The error message, or the end of a failed command's output.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) detail: String,
    /// The number that a ledger's `write` command was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) number: Option<u64>,
}

impl Attempt {
    pub(crate) fn succeeded(&self) -> bool {
        self.outcome == GOOD
    }

    pub(crate) fn is_observed(&self) -> bool {
        self.outcome != UNOBSERVED
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.is_observed() && !self.succeeded()
    }

    /// Whether it succeeded after more than a second.
    pub(crate) fn is_slow(&self) -> bool {
        self.succeeded() && self.end.since(self.start) > SLOW
    }

    /// The detail, or else the outcome, safe to print.
    pub(crate) fn reason(&self) -> String {
        match self.detail.is_empty() {
            true => printable(&self.outcome, MAX_DETAIL),
            false => printable(&self.detail, MAX_DETAIL),
        }
    }
}

/// Why an attempt did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) outcome: String,
    pub(super) detail: String,
}

impl Failure {
    pub(super) fn new(outcome: impl Into<String>, detail: impl AsRef<str>) -> Self {
        Self {
            outcome: outcome.into(),
            detail: printable(&redact(detail.as_ref()), MAX_DETAIL),
        }
    }

    pub(super) fn is_observed(&self) -> bool {
        self.outcome != UNOBSERVED
    }
}
