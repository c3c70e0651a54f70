//! Progress events. Operations emit them, and the terminal, JSON output and reports display them.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use crate::name::NodeName;

/// A progress event. Events never contain secrets.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(
    tag = "event",
    rename_all = "camelCase",
    rename_all_fields = "camelCase"
)]
pub enum Event {
    /// A derivation is being built or fetched.
    BuildStarted {
        /// The derivation's name, such as `kubelet-1.35.4`.
        derivation: String,
    },
    /// A derivation's output is in the store.
    BuildFinished {
        /// The derivation's name.
        derivation: String,
        /// The duration.
        #[serde(serialize_with = "seconds", rename = "seconds")]
        elapsed: Duration,
    },
    /// Bytes or parts of a long operation that are done.
    Progress {
        /// The operation's label. It is the same in every report.
        what: String,
        /// The completed amount.
        done: u64,
        /// The total amount, in the same unit as `done`.
        total: u64,
    },
    /// A step began.
    StepStarted {
        /// The step's name, such as `init` or `join`.
        step: String,
        /// The node it works on; none for a step of the whole cluster.
        node: Option<NodeName>,
    },
    /// A step succeeded.
    StepFinished {
        /// The step's name.
        step: String,
        /// The node it worked on.
        node: Option<NodeName>,
        /// The duration.
        #[serde(serialize_with = "seconds", rename = "seconds")]
        elapsed: Duration,
    },
    /// A step was found already done.
    StepUnchanged {
        /// The step's name.
        step: String,
        /// The node it is about.
        node: Option<NodeName>,
    },
    /// A domain changed its state, as libvirt reports it.
    Domain {
        /// The node.
        node: NodeName,
        /// libvirt's name for the change: `started`, `stopped`, `suspended`, `resumed`…
        change: String,
    },
    /// An observation during a verification, such as an injected fault, a leader election or a server marked down.
    Observed {
        /// The category, such as `fault`, `etcd`, `loadBalancer`, `lease` or `node`.
        subject: String,
        /// The observation, in one line.
        what: String,
    },
    /// Information that needs no action.
    Note {
        /// One line.
        text: String,
    },
    /// A problem that the user should review.
    Warning {
        /// One line.
        text: String,
    },
}

/// Returns an error with its causes, in one line.
pub fn chain(error: &dyn Error) -> String {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    let causes: Vec<_> = causes.map(ToString::to_string).collect();
    causes.join(": ")
}

/// Removes terminal control sequences. Many messages contain output from nodes, which may be compromised.
pub fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        match c {
            // `ESC [ parameters letter` sets a colour or moves the cursor. Other sequences are `ESC letter`.
            '\u{1b}' => {
                if rest.next() == Some('[') {
                    rest.by_ref().find(|c| ('@'..='~').contains(c));
                }
            }
            '\n' | '\t' => plain.push(c),
            c if c.is_control() => {}
            c => plain.push(c),
        }
    }
    plain
}

fn seconds<S: serde::Serializer>(elapsed: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64((elapsed.as_secs_f64() * 1e3).round() / 1e3)
}

/// An amount of bytes as people read it: `12.3 MiB`.
pub fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1u32 << 20))
}

/// The first `limit` names, and how many more there are: `a, b and 3 more`.
pub fn abridged(names: &[String], limit: usize) -> String {
    match names.split_at_checked(limit) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Merges messages of the form `NODE: CAUSE` that have the same cause into `NODE, NODE: CAUSE`, and drops repetitions.
/// Keeps their order.
pub fn by_cause(messages: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut causes: Vec<(Vec<String>, String)> = Vec::new();
    for message in messages {
        let of_node = message.split_once(": ");
        let (node, cause) = match of_node.filter(|(node, _)| node.parse::<NodeName>().is_ok()) {
            Some((node, cause)) => (Some(node.to_owned()), cause.to_owned()),
            None => (None, message),
        };
        let mut known = causes.iter_mut();
        match known.find(|(nodes, it)| *it == cause && nodes.is_empty() == node.is_none()) {
            Some((nodes, _)) => {
                let new = node.filter(|node| !nodes.contains(node));
                nodes.extend(new);
            }
            None => causes.push((Vec::from_iter(node), cause)),
        }
    }
    let merged = causes
        .into_iter()
        .map(|(nodes, cause)| match nodes.is_empty() {
            true => cause,
            false => format!("{}: {cause}", nodes.join(", ")),
        });
    merged.collect()
}

/// A sink for events. It is cheap to clone, and callable from any thread.
#[derive(Clone, derive_more::Debug)]
#[debug("Events")]
pub struct Events(Arc<dyn Fn(Event) + Send + Sync>);

impl Events {
    /// Sends every event to `sink`, on the thread that emits it: the sink must not block.
    pub fn new(sink: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Self(Arc::new(sink))
    }

    /// Drops every event.
    pub fn none() -> Self {
        Self::new(drop)
    }

    /// Emits one event.
    pub fn emit(&self, event: Event) {
        (self.0)(event);
    }

    /// Emits a [`Event::Note`].
    pub fn note(&self, text: impl Into<String>) {
        self.emit(Event::Note { text: text.into() });
    }

    /// Emits a [`Event::Warning`].
    pub fn warn(&self, text: impl Into<String>) {
        self.emit(Event::Warning { text: text.into() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_the_same_cause_share_one_message() {
        let messages = [
            "m2: cannot pull a: timeout",
            "the disk is full: /var",
            "m3: cannot pull a: timeout",
            "w1: cannot pull b: timeout",
            "m2: cannot pull a: timeout",
            "the disk is full: /var",
        ];
        let expected = [
            "m2, m3: cannot pull a: timeout",
            "the disk is full: /var",
            "w1: cannot pull b: timeout",
        ];
        assert_eq!(by_cause(messages.map(str::to_owned)), expected);
    }
}
