//! The record of what the load did to the cluster's data: every write, every watch event, and the result of the final
//! quorum read. Stored as `history.jsonl`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::clock::Moment;
pub use crate::register::{Answer, Ask, Call, Listing};
use crate::sample::Outcome;

/// The complete history of a run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct History {
    /// Each API server's share of the connections when the load started.
    pub covered: Vec<Covered>,
    /// Every write that was started, in schedule order.
    pub writes: Vec<Write>,
    /// Every delivery of a watch, in the order of arrival.
    pub deliveries: Vec<Delivery>,
    /// Every interruption of a watch, in time order.
    pub interruptions: Vec<Interruption>,
    /// Every call to a register, sorted by start time.
    pub calls: Vec<Call>,
    /// Every completed list of the registers, sorted by start time.
    pub lists: Vec<Listing>,
    /// The result of a quorum read after healing. `None` if the read failed.
    pub stored: Option<Vec<Stored>>,
    /// The contents of etcd at that time: a quorum read, and each member's local data at the same revision. Empty if
    /// etcd could not be read.
    pub kept: Vec<Kept>,
}

/// One API server's share of the connections when the load started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Covered {
    /// The server's node. This also names the watch that started on the server, even after it reconnects elsewhere.
    pub server: String,
    /// The number of persistent connections to the server.
    pub kept: usize,
    /// Whether a watch started on the server.
    pub watched: bool,
}

/// One write: a `POST` of a `ConfigMap` with a unique name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Write {
    /// The `ConfigMap`'s name.
    pub name: String,
    /// The `ConfigMap`'s content.
    pub content: String,
    /// When the write started.
    #[serde(rename = "start_us")]
    pub start: Moment,
    /// When the client got the response or gave up.
    #[serde(rename = "end_us")]
    pub end: Moment,
    /// The outcome, as far as the client knows.
    pub fate: Fate,
}

/// The outcome of a write, as far as the client knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    /// The API server confirmed the write, at this resource version.
    Acknowledged(u64),
    /// The write was certainly not stored: the API server rejected it, or it was never sent.
    Rejected(String),
    /// The write may or may not have been stored: there was no response, or an inconclusive one.
    Indeterminate(String),
}

/// Classifies a write by its response.
///
/// A 4xx status is a rejection, except for 408 and 409. The first is a timeout. The second means that a lower layer
/// repeated the request, because each name is used only once. A request that was never sent also counts as rejected.
/// Any other failed write may have been stored.
pub fn fate(outcome: Outcome, version: Option<u64>) -> Fate {
    match (outcome, version) {
        (Outcome::Good, Some(version)) => Fate::Acknowledged(version),
        (Outcome::Status(400..=407 | 410..=499), _) => Fate::Rejected(outcome.to_string()),
        _ if outcome.unsent() => Fate::Rejected(outcome.to_string()),
        _ => Fate::Indeterminate(outcome.to_string()),
    }
}

/// An object that a watch delivered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delivery {
    /// The watch, named after the API server that it started on.
    pub watch: String,
    /// When the object arrived.
    #[serde(rename = "at_us")]
    pub at: Moment,
    /// The kind of event that carried the object.
    pub how: How,
    /// The `ConfigMap`'s name.
    pub name: String,
    /// Its resource version.
    pub version: u64,
    /// The `ConfigMap`'s content.
    pub content: String,
}

/// How an object reached the watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum How {
    /// In an `ADDED` event.
    Added,
    /// In a `MODIFIED` event. The load never modifies a write.
    Modified,
    /// In a `DELETED` event. The load never deletes a write.
    Deleted,
    /// In a list, because the watch's resource version had expired (410 Gone).
    Relisted,
}

/// The loss of a watch's connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Interruption {
    /// The watch, named after the API server that it started on.
    pub watch: String,
    /// When the watcher noticed the loss.
    #[serde(rename = "at_us")]
    pub at: Moment,
    /// When the watch was established again. `None` if it never was.
    #[serde(rename = "resumed_us")]
    pub resumed: Option<Moment>,
    /// The resource version from which the watch resumed.
    pub from: u64,
    /// Why the connection ended.
    pub why: String,
}

/// A `ConfigMap` as returned by the quorum read or by a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stored {
    /// Its name.
    pub name: String,
    /// Its resource version.
    pub version: u64,
    /// Its content.
    pub content: String,
}

/// The keys that etcd held in the load's namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kept {
    /// The node of the member whose local data was read. `None` for a quorum read.
    pub member: Option<String>,
    /// The revision that was read.
    pub revision: u64,
    /// Each object's name and the revision of its last write, which equals its resource version.
    pub keys: BTreeMap<String, u64>,
}

/// A line of `history.jsonl`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub enum Line {
    /// An API server's share of the connections when the load started.
    Covered(Covered),
    /// A write.
    Write(Write),
    /// A delivery of a watch.
    Delivery(Delivery),
    /// The loss of a watch's connection.
    Interruption(Interruption),
    /// A call to a register.
    Call(Call),
    /// A list of the registers.
    List(Listing),
    /// A `ConfigMap` that the quorum read returned.
    Stored(Stored),
    /// The keys that etcd held.
    Kept(Kept),
    /// Marks that the quorum read succeeded. Its results are the `stored` lines.
    Read {
        /// The number of `stored` lines.
        count: usize,
    },
}

impl History {
    /// Returns the lines of `history.jsonl`.
    pub fn lines(&self) -> impl Iterator<Item = Line> {
        let stored = self.stored.iter().flatten().cloned().map(Line::Stored);
        let read = self
            .stored
            .as_ref()
            .map(|all| Line::Read { count: all.len() });
        let writes = self.writes.iter().cloned().map(Line::Write);
        let deliveries = self.deliveries.iter().cloned().map(Line::Delivery);
        let interruptions = self.interruptions.iter().cloned().map(Line::Interruption);
        let covered = self.covered.iter().cloned().map(Line::Covered);
        covered
            .chain(writes)
            .chain(deliveries)
            .chain(interruptions)
            .chain(self.calls.iter().cloned().map(Line::Call))
            .chain(self.lists.iter().cloned().map(Line::List))
            .chain(stored)
            .chain(read)
            .chain(self.kept.iter().cloned().map(Line::Kept))
    }

    /// Adds a line that was read from `history.jsonl`.
    pub fn add(&mut self, line: Line) {
        match line {
            Line::Covered(covered) => self.covered.push(covered),
            Line::Write(write) => self.writes.push(write),
            Line::Delivery(delivery) => self.deliveries.push(delivery),
            Line::Interruption(interruption) => self.interruptions.push(interruption),
            Line::Call(call) => self.calls.push(call),
            Line::List(list) => self.lists.push(list),
            Line::Stored(stored) => self.stored.get_or_insert_default().push(stored),
            Line::Kept(kept) => self.kept.push(kept),
            Line::Read { .. } => {
                self.stored.get_or_insert_default();
            }
        }
    }
}
