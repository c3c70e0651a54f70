//! The client-go probe: what a controller inside the cluster goes through.
//!
//! A pod (`images/go/client-go-probe`) runs one controller for each API server, so every run shows a controller that was
//! connected to the lost server and others that were not. A controller is named after that server's node.

mod alignment;
#[cfg(test)]
pub(super) mod fixture;
mod log;
mod measure;
mod objects;
mod pods;
mod text;

use std::time::Duration;

use regent_model::name::NodeName;
use serde::{Deserialize, Serialize};

use super::budget::{self, Budget, BudgetCheck};
use super::clock::Moment;
use super::evidence::RunRecord;

pub(super) use measure::{Measured, measure, report};
pub(super) use objects::NAME;
pub(super) use pods::{ClientGoError, Pods, placement};
pub(super) use text::{advice, figures, length, missing, rows, sentence, table};

/// The budgets that need the probe.
const BUDGETS: [Budget; 3] = [
    Budget::InformerStaleness,
    Budget::InformerFailover,
    Budget::TimeWithoutLeader,
];

/// client-go drops a silent connection after 45 s, and must then list again.
const PATIENCE_MS: f64 = 50_000.0;

/// The longest explanation for a missing measurement, which may quote the cluster.
pub(super) const MAX_REASON: usize = 800;

/// A line of `client-go.jsonl`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub(super) enum Record {
    /// The probe did not run, or its log was unusable. There are no other records.
    Unavailable {
        why: String,
    },
    /// The pod whose events follow.
    Probe {
        node: NodeName,
        controllers: Vec<NodeName>,
        /// The log has every event up to this time.
        #[serde(rename = "until_us")]
        until: Moment,
        /// How far the events' times may be from the run's clock.
        clock_error_us: u64,
    },
    Event(Event),
}

impl Record {
    fn event(&self) -> Option<&Event> {
        match self {
            Self::Event(event) => Some(event),
            _ => None,
        }
    }
}

/// Something that one controller did or saw.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Event {
    #[serde(rename = "at_us")]
    pub(super) at: Moment,
    pub(super) controller: NodeName,
    #[serde(flatten)]
    pub(super) what: What,
}

/// The kinds of event. Replica 0 leads first, and shares its connection with the informer. Replica 1 stands by. Later
/// ones replace a replica that lost the Lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum What {
    /// A replica got its first response from this API server; None if its certificate was not recognized.
    Connect {
        replica: u32,
        server: Option<NodeName>,
    },
    /// The informer delivered a new `ConfigMap`.
    Seen { version: u64 },
    /// A replica acquired or renewed the Lease.
    Renew { replica: u32 },
    /// A replica missed its renewal deadline, and stopped leading.
    Resign { replica: u32 },
}

/// The measurements of the client-go probe.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct ClientGoReport {
    /// Why nothing was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
    /// The node of the probe's pod.
    pub node: Option<NodeName>,
    /// For each informer, the longest time that an acknowledged write was missing from its cache.
    pub informers: Vec<ClientGoFigure>,
    /// For each controller, the longest time without a leader.
    pub elections: Vec<ClientGoFigure>,
}

/// The worst period of one informer or one leader election, from the fault on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct ClientGoFigure {
    /// The API server that the informer or the leader was connected to at the fault.
    pub server: NodeName,
    /// Whether that server's node was hit.
    pub hit: bool,
    /// The period's length. A lower bound if it has not `ended`.
    pub length_ms: f64,
    /// Its start, from the fault.
    pub at_ms: f64,
    /// The precision of the pod's times or, if greater, the interval between writes when an informer became stale.
    pub resolution_ms: f64,
    /// False if it lasted until the end of the run.
    pub ended: bool,
    /// Whether it lasted until the fault was reverted, so that a longer fault may lengthen it.
    pub outlasted_fault: bool,
    /// The API server of the informer or the leader afterwards, if that is another one.
    pub moved_to: Option<NodeName>,
}

impl ClientGoFigure {
    /// The length in milliseconds; None if the period did not end.
    pub(super) fn measured_ms(&self) -> Option<f64> {
        self.ended.then_some(self.length_ms)
    }

    /// Orders figures from the best to the worst.
    pub(super) fn order(&self, other: &Self) -> std::cmp::Ordering {
        let by_length = self.length_ms.total_cmp(&other.length_ms);
        other.ended.cmp(&self.ended).then(by_length)
    }
}

/// Returns the worst figure of the clients whose API server was `hit`, or was not.
fn worst(figures: &[ClientGoFigure], hit: bool) -> Option<&ClientGoFigure> {
    let group = figures.iter().filter(|figure| figure.hit == hit);
    group.max_by(|a, b| a.order(b))
}

impl ClientGoReport {
    /// Returns the worst figure for each budget that applies to the fault.
    pub(super) fn worst_figures(&self) -> impl Iterator<Item = (Budget, &ClientGoFigure)> {
        let figures = [
            worst(&self.informers, false),
            worst(&self.informers, true),
            self.elections.iter().max_by(|a, b| a.order(b)),
        ];
        let both = BUDGETS.into_iter().zip(figures);
        both.filter_map(|(budget, figure)| Some((budget, figure?)))
    }

    /// Returns the measurement in milliseconds for each budget that applies to the fault; None if it did not end.
    pub(super) fn costs(&self) -> impl Iterator<Item = (Budget, Option<f64>)> {
        let figures = self.worst_figures();
        figures.map(|(budget, figure)| (budget, figure.measured_ms()))
    }

    /// Whether a client has not recovered, and client-go's timers have yet to run out.
    pub(super) fn is_recovering(&self) -> bool {
        let mut figures = self.informers.iter().chain(&self.elections);
        figures.any(|figure| !figure.ended && figure.length_ms <= PATIENCE_MS)
    }

    /// Describes the clients without a budget that had not recovered at the end, although client-go's timers had run out.
    pub(super) fn unrecovered(&self, run: &RunRecord) -> Vec<String> {
        let stuck = self.worst_figures().filter(|(budget, figure)| {
            !run.budgets_ms.contains_key(budget) && !figure.ended && figure.length_ms > PATIENCE_MS
        });
        let words = |(budget, figure): (Budget, &ClientGoFigure)| {
            let (client, state) = match budget {
                Budget::TimeWithoutLeader => ("controller", "without a leader"),
                _ => ("informer", "stale"),
            };
            let (server, length) = (&figure.server, length(figure));
            format!("the client-go {client} on {server} did not recover: {state} for {length}")
        };
        stuck.map(words).collect()
    }

    /// Compares the measurements with the budgets that the run has.
    pub(super) fn checks(&self, run: &RunRecord) -> Vec<BudgetCheck> {
        let check = |(budget, ms): (Budget, Option<f64>)| {
            let measured = ms.and_then(|ms| Duration::try_from_secs_f64(ms / 1e3).ok());
            budget::check(&run.budgets_ms, budget, measured)
        };
        self.costs().filter_map(check).collect()
    }
}

/// Whether one of the run's budgets needs the probe.
pub(super) fn is_needed(run: &RunRecord) -> bool {
    BUDGETS.iter().any(|it| run.budgets_ms.contains_key(it))
}

/// Says why the run is void, if a budget needs the probe and the fault was injected without it.
pub(super) fn unmeasured(run: &RunRecord, report: Option<&ClientGoReport>) -> Option<String> {
    let why = match report {
        _ if run.phases.fault.is_none() || !is_needed(run) => return None,
        Some(report) => report.unavailable.as_deref()?,
        None => "the evidence has no client-go.jsonl",
    };
    Some(format!(
        "a budget needs the client-go probe, which measured nothing: {why}"
    ))
}
