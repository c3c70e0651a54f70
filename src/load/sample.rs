//! Samples: one request of one probe, with its timing and outcome.

use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::Moment;

/// A sample that takes longer than this is bad even when it succeeds.
pub const SLOW: Duration = Duration::from_secs(1);

/// A kind of client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// A new TCP connection and a full TLS handshake, then `GET /readyz`.
    NewConnection,
    /// `GET /readyz` on a persistent connection. The API server's `shutdown` check may fail.
    ReusedConnection,
    /// A linearizable `GET` of the newest acknowledged write.
    Read,
    /// A `POST` of a `ConfigMap` with a unique name.
    Write,
    /// A watch of those `ConfigMaps`: one sample for each acknowledged write, from its acknowledgement to its delivery.
    Watch,
}

impl Probe {
    /// All kinds, in the order in which reports show them.
    pub const ALL: [Self; 5] = [
        Self::NewConnection,
        Self::ReusedConnection,
        Self::Read,
        Self::Write,
        Self::Watch,
    ];

    /// Returns the probe's display name.
    pub fn title(self) -> &'static str {
        match self {
            Self::NewConnection => "new connections",
            Self::ReusedConnection => "reused connection",
            Self::Read => "reads",
            Self::Write => "writes",
            Self::Watch => "watch",
        }
    }
}

/// How a sample ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, derive_more::Display)]
#[serde(try_from = "String", into = "String")]
pub enum Outcome {
    /// The expected response arrived. [`Sample::bad`] checks whether it arrived in time.
    #[display("good")]
    Good,
    /// The TCP connection failed. Nothing was sent.
    #[display("connect")]
    Connect,
    /// The TLS handshake failed. No request was sent.
    #[display("tls")]
    Tls,
    /// The connection closed before the response was complete.
    #[display("closed")]
    Closed,
    /// No response arrived within the client's timeout.
    #[display("timeout")]
    Timeout,
    /// The response had an unexpected status.
    #[display("http{_0}")]
    Status(u16),
    /// The response had the expected status but an invalid body.
    #[display("body")]
    Body,
}

impl Outcome {
    /// Returns true if the request certainly did not reach the API server.
    pub fn unsent(self) -> bool {
        matches!(self, Self::Connect | Self::Tls)
    }
}

/// The error for a string that names no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is no outcome of a sample")]
pub struct UnknownOutcome(String);

impl FromStr for Outcome {
    type Err = UnknownOutcome;
    fn from_str(word: &str) -> Result<Self, UnknownOutcome> {
        let unknown = || UnknownOutcome(word.to_owned());
        Ok(match word {
            "good" => Self::Good,
            "connect" => Self::Connect,
            "tls" => Self::Tls,
            "closed" => Self::Closed,
            "timeout" => Self::Timeout,
            "body" => Self::Body,
            other => {
                let code = other.strip_prefix("http").ok_or_else(unknown)?;
                Self::Status(code.parse().map_err(|_| unknown())?)
            }
        })
    }
}

impl TryFrom<String> for Outcome {
    type Error = UnknownOutcome;
    fn try_from(word: String) -> Result<Self, UnknownOutcome> {
        word.parse()
    }
}

impl From<Outcome> for String {
    fn from(outcome: Outcome) -> Self {
        outcome.to_string()
    }
}

/// One request. `scheduled <= start <= end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sample {
    /// The probe that sent the request.
    pub probe: Probe,
    /// When the request was due.
    #[serde(rename = "scheduled_us")]
    pub scheduled: Moment,
    /// When the request started. This is later than `scheduled` if this machine was busy.
    #[serde(rename = "start_us")]
    pub start: Moment,
    /// When the outcome was known.
    #[serde(rename = "end_us")]
    pub end: Moment,
    /// How the request ended.
    pub outcome: Outcome,
    /// The API server that handled the request, as an index into [`History::covered`](crate::History::covered). `None`
    /// if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<usize>,
    /// Whether an API server that was shutting down declined the request, so that it was sent again (ADR 57).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resent: bool,
}

impl Sample {
    /// Returns the time from `scheduled` to `end`. A late start counts as waiting, so a stalled load generator cannot
    /// hide the requests that it missed.
    pub fn latency(&self) -> Duration {
        self.end.since(self.scheduled)
    }

    /// Returns true if the request succeeded but took over a second.
    pub fn slow(&self) -> bool {
        self.outcome == Outcome::Good && self.latency() > SLOW
    }

    /// Returns true if the request failed or took over a second.
    pub fn bad(&self) -> bool {
        self.outcome != Outcome::Good || self.latency() > SLOW
    }
}
