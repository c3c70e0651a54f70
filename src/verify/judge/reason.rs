//! The reasons why a run fails or is void, and their wording.

mod void;

use std::fmt;
use std::time::Duration;

use regent_model::name::NodeName;
use serde::{Deserialize, Serialize};

use crate::budget::BudgetCheck;
use crate::in_cluster_probes::Dependency;

pub(crate) use void::{Doubt, Void};

/// The category of one of a verdict's reasons. Programs use it instead of the reason's wording, which may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReasonKind {
    /// Data was lost or altered, or responses contradict each other.
    Integrity,
    /// A watch's resource version expired, and its client had to list again.
    WatchExpired,
    /// A measurement exceeded its budget.
    Budget,
    /// Too many requests from pods failed or were slow.
    PodRequests,
    /// A node that the fault did not hit became NotReady.
    BystanderNotReady,
    /// The host was stalled, by other work or by its hypervisor, and the other reasons may be its effect.
    BusyHost,
    /// One of the user's checks exceeded a limit, failed before the fault, or could not run.
    Check,
    /// A part of a failed run was not measured, or not exactly. Without the failure, the run would be void.
    Unmeasured,
    /// Any other reason.
    #[serde(other)]
    Other,
}

impl ReasonKind {
    /// Classifies a reason in a verdict of release 0.1.0, which stored only its wording. The texts below never change.
    ///
    /// Only the two kinds that cannot be counted from the verdict's other fields are recognized.
    pub(crate) fn of_released(text: &str) -> Self {
        if text.starts_with("this machine's host gave") {
            Self::BusyHost
        } else if text.contains("was not hit and yet not Ready") {
            Self::BystanderNotReady
        } else {
            Self::Other
        }
    }
}

/// One reason why a run did not pass.
#[derive(Debug, Clone, PartialEq, derive_more::Display)]
pub(crate) enum Reason {
    Violation(Violation),
    /// `partial`: some requests succeeded during the measured time.
    #[display("{}", over_budget(check, *partial))]
    OverBudget {
        check: BudgetCheck,
        partial: bool,
    },
    /// An exceeded budget for the user's workloads, in words.
    WorkloadBudget(String),
    /// `period` names the 30 s in which `share` was measured.
    #[display("{of}: {:.0} % of the requests from {node} failed or were slow in {period}, the limit is {:.0} %", share * 100.0, limit * 100.0)]
    PodRequestsFailed {
        of: Dependency,
        node: NodeName,
        share: f64,
        limit: f64,
        period: &'static str,
    },
    #[display("the cluster did not recover: {_0}")]
    PodsNotRecovered(BadPodRequests),
    /// A health check that failed after the revert.
    #[display("the cluster did not recover: {_0}")]
    NotRecovered(String),
    #[display("the cluster's health was not checked after the fault")]
    RecoveryNotChecked,
    #[display("{node} was not hit but became NotReady (Ready={ready} {at})")]
    BystanderNotReady {
        node: String,
        ready: String,
        at: Offset,
    },
    #[display("{node} {change} by itself {at}")]
    NodeStopped {
        node: String,
        change: String,
        at: Offset,
    },
    /// A Service, pod, Lease or client that had not recovered at the end, in words.
    Unrecovered(String),
    #[display("the final quorum read did not complete, so no write is verified")]
    NoFinalRead,
    #[display("etcd was not read directly at the end, so no write is verified")]
    NoEtcdRead,
    #[display("the hypervisor withheld {:.0} % of this host's CPU time (steal), which may be why the run did not pass", stolen_share * 100.0)]
    BusyHost {
        stolen_share: f64,
    },
    /// The host was `stalled` for this part `of` the time from the fault on.
    #[display("this host's CPUs were overloaded for {:.1} of {:.1} s, just when the run missed its budgets", stalled.as_secs_f64(), of.as_secs_f64())]
    StalledHost {
        stalled: Duration,
        of: Duration,
    },
    Void(Void),
    /// What would make a failed run void, had it not failed.
    Unmeasured(Box<Self>),
    /// A ledger check lost acknowledged records.
    LostRecords(String),
    /// Any other finding about one of the user's checks.
    Check(String),
    /// An error or failed command that the run recorded in the evidence as text.
    Recorded(String),
}

/// A broken guarantee about data.
#[derive(Debug, Clone, PartialEq, derive_more::Display)]
pub(crate) enum Violation {
    /// Writes or lists, by name, that have the defect which `what` describes.
    #[display("{what}: {}", count_with_examples(names))]
    Objects {
        what: &'static str,
        names: Vec<String>,
    },
    /// Keys in etcd that contradict the ledger. `member` is `quorum` for the linearizable read.
    #[display("{}: {}", contradicting_keys(member), count_with_examples(names))]
    EtcdData { member: String, names: Vec<String> },
    #[display("linearizable reads that missed an acknowledged write: {_0}")]
    StaleReads(u64),
    #[display(
        "the watch expired (410 Gone); writes that arrived only through a new list: {relisted}"
    )]
    WatchExpired { relisted: u64 },
    #[display("calls are not linearizable on register {register}: {}", calls.join(", "))]
    NotLinearizable {
        register: String,
        calls: Vec<String>,
    },
}

/// How many requests of one probe pod failed or were slow.
#[derive(Debug, Clone, PartialEq, derive_more::Display)]
#[display("{bad} of {all} requests ({of}) from {node} failed or were slow")]
pub(crate) struct BadPodRequests {
    pub(super) of: Dependency,
    pub(super) node: NodeName,
    pub(super) bad: usize,
    pub(super) all: usize,
}

/// Milliseconds from the fault; negative before it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Offset(pub(super) f64);

impl Reason {
    pub(super) fn kind(&self) -> ReasonKind {
        match self {
            Self::Violation(Violation::WatchExpired { .. }) => ReasonKind::WatchExpired,
            Self::Violation(_) | Self::LostRecords(_) => ReasonKind::Integrity,
            Self::Check(_) => ReasonKind::Check,
            Self::OverBudget { .. } | Self::WorkloadBudget(_) => ReasonKind::Budget,
            Self::PodRequestsFailed { .. } => ReasonKind::PodRequests,
            Self::BystanderNotReady { .. } => ReasonKind::BystanderNotReady,
            Self::BusyHost { .. } | Self::StalledHost { .. } => ReasonKind::BusyHost,
            Self::Unmeasured(_) => ReasonKind::Unmeasured,
            Self::PodsNotRecovered(_)
            | Self::NodeStopped { .. }
            | Self::Unrecovered(_)
            | Self::NotRecovered(_)
            | Self::RecoveryNotChecked
            | Self::NoFinalRead
            | Self::NoEtcdRead
            | Self::Void(_)
            | Self::Recorded(_) => ReasonKind::Other,
        }
    }
}

fn over_budget(check: &BudgetCheck, partial: bool) -> String {
    let mut measured = match check.measured_ms {
        Some(ms) => format!("{:.2} s", ms / 1e3),
        None => check.budget.endless().to_owned(),
    };
    if partial {
        measured.push_str(" in which more than 1 request in 20 failed or was slow");
    }
    let (title, limit) = (check.budget.title(), check.limit_ms as f64 / 1e3);
    format!("{title}: {measured}, the budget is {limit} s")
}

fn contradicting_keys(member: &str) -> String {
    match member {
        "quorum" => "keys in etcd that contradict the API's responses".to_owned(),
        _ => format!(
            "keys on etcd member {member} that contradict the API's responses or the quorum"
        ),
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.0 < 0.0 { "before" } else { "after" };
        write!(f, "{:.1} s {side} the fault", self.0.abs() / 1e3)
    }
}

/// Returns the number of names and the first three, which is enough to start a search.
fn count_with_examples(names: &[String]) -> String {
    let first = names.iter().take(3).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(3) {
        0 => format!("{} ({first})", names.len()),
        more => format!("{} ({first} and {more} more)", names.len()),
    }
}

/// Returns the wording of each reason.
pub(crate) fn texts(reasons: &[impl fmt::Display]) -> Vec<String> {
    reasons.iter().map(ToString::to_string).collect()
}
