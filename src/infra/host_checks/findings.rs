//! The result of a check.

use serde::Serialize;

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The object of the check.
    pub subject: String,
    /// The outcome.
    #[serde(flatten)]
    pub state: State,
}

/// The outcome of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub enum State {
    /// The check passed.
    Fine {
        /// The observed fact.
        what: String,
    },
    /// A warning: regent works, with limits.
    Doubtful {
        /// The observed fact and its consequence.
        what: String,
        /// The suggested remedy.
        #[serde(rename = "mend")]
        remedy: String,
    },
    /// The check failed.
    Missing {
        /// The observed fact.
        what: String,
        /// The command or action that repairs it.
        #[serde(rename = "mend")]
        remedy: String,
    },
}

pub fn finding(subject: impl Into<String>, state: State) -> Finding {
    Finding {
        subject: subject.into(),
        state,
    }
}

pub fn fine(what: impl Into<String>) -> State {
    State::Fine { what: what.into() }
}

pub fn missing(what: impl Into<String>, remedy: impl Into<String>) -> State {
    State::Missing {
        what: what.into(),
        remedy: remedy.into(),
    }
}

pub fn doubtful(what: impl Into<String>, remedy: impl Into<String>) -> State {
    State::Doubtful {
        what: what.into(),
        remedy: remedy.into(),
    }
}
