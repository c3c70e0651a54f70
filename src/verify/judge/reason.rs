//! The reasons why a run fails or is void, and their wording.

mod void;

use std::fmt;
use std::time::Duration;

use regent_model::name::NodeName;
use serde::{Deserialize, Serialize};

use crate::budget::BudgetCheck;
use crate::in_cluster_probes::Dependency;

pub(crate) use void::Void;

/// The category of one of a verdict's reasons. Programs use it instead of the reason's wording, which may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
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
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Reason {
    Violation(Violation),
    /// `partial`: some requests succeeded during the measured time.
    OverBudget {
        check: BudgetCheck,
        partial: bool,
    },
    /// An exceeded budget for the user's workloads, in words.
    WorkloadBudget(String),
    /// `period` names the 30 s in which `share` was measured.
    PodRequestsFailed {
        of: Dependency,
        node: NodeName,
        share: f64,
        limit: f64,
        period: &'static str,
    },
    PodsNotRecovered(BadPodRequests),
    /// A health check that failed after the revert.
    NotRecovered(String),
    RecoveryNotChecked,
    BystanderNotReady {
        node: String,
        ready: String,
        at: Offset,
    },
    NoFinalRead,
    NoEtcdRead,
    BusyHost {
        stolen_share: f64,
    },
    /// The host was `stalled` for this part `of` the time from the fault on.
    StalledHost {
        stalled: Duration,
        of: Duration,
    },
    Void(Void),
    /// A ledger check lost acknowledged records.
    LostRecords(String),
    /// Any other finding about one of the user's checks.
    Check(String),
    /// An error or failed command that the run recorded in the evidence as text.
    Recorded(String),
}

/// A broken guarantee about data.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Violation {
    /// Writes or lists, by name, that have the defect which `what` describes.
    Objects {
        what: &'static str,
        names: Vec<String>,
    },
    /// Keys in etcd that contradict the ledger. `member` is `quorum` for the linearizable read.
    EtcdData {
        member: String,
        names: Vec<String>,
    },
    StaleReads(u64),
    WatchExpired {
        relisted: u64,
    },
    NotLinearizable {
        register: String,
        calls: Vec<String>,
    },
}

/// How many requests of one probe pod failed or were slow.
#[derive(Debug, Clone, PartialEq)]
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
            Self::PodsNotRecovered(_)
            | Self::NotRecovered(_)
            | Self::RecoveryNotChecked
            | Self::NoFinalRead
            | Self::NoEtcdRead
            | Self::Void(_)
            | Self::Recorded(_) => ReasonKind::Other,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violation(violation) => violation.fmt(f),
            Self::OverBudget { check, partial } => {
                write!(f, "{}: ", check.budget.title())?;
                match check.measured_ms {
                    Some(ms) => write!(f, "{:.2} s", ms / 1e3)?,
                    None => f.write_str(check.budget.endless())?,
                }
                if *partial {
                    f.write_str(" in which more than 1 request in 20 failed or was slow")?;
                }
                write!(f, ", the budget is {} s", check.limit_ms as f64 / 1e3)
            }
            Self::PodRequestsFailed {
                of,
                node,
                share,
                limit,
                period,
            } => write!(
                f,
                "{of}: {:.0} % of the requests from {node} failed or were slow in {period}, the limit is {:.0} %",
                share * 100.0,
                limit * 100.0,
            ),
            Self::PodsNotRecovered(requests) => {
                write!(f, "the cluster did not recover: {requests}")
            }
            Self::NotRecovered(check) => write!(f, "the cluster did not recover: {check}"),
            Self::RecoveryNotChecked => {
                f.write_str("the cluster's health was not checked after the fault")
            }
            Self::BystanderNotReady { node, ready, at } => {
                write!(
                    f,
                    "{node} was not hit but became NotReady (Ready={ready} {at})"
                )
            }
            Self::NoFinalRead => {
                f.write_str("the final quorum read did not complete, so no write is verified")
            }
            Self::NoEtcdRead => {
                f.write_str("etcd was not read directly at the end, so no write is verified")
            }
            Self::BusyHost { stolen_share } => write!(
                f,
                "the hypervisor withheld {:.0} % of this host's CPU time (steal), which may be why the run did not pass",
                stolen_share * 100.0,
            ),
            Self::StalledHost { stalled, of } => write!(
                f,
                "this host's CPUs were overloaded for {:.1} of {:.1} s, just when the run missed its budgets",
                stalled.as_secs_f64(),
                of.as_secs_f64(),
            ),
            Self::Void(void) => void.fmt(f),
            Self::Recorded(text)
            | Self::WorkloadBudget(text)
            | Self::LostRecords(text)
            | Self::Check(text) => f.write_str(text),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Objects { what, names } => write!(f, "{what}: {}", count_with_examples(names)),
            Self::EtcdData { member, names } => {
                match member.as_str() {
                    "quorum" => f.write_str("keys in etcd that contradict the API's responses")?,
                    member => write!(
                        f,
                        "keys on etcd member {member} that contradict the API's responses or the quorum"
                    )?,
                }
                write!(f, ": {}", count_with_examples(names))
            }
            Self::StaleReads(count) => write!(
                f,
                "linearizable reads that missed an acknowledged write: {count}"
            ),
            Self::WatchExpired { relisted } => write!(
                f,
                "the watch expired (410 Gone); writes that arrived only through a new list: {relisted}"
            ),
            Self::NotLinearizable { register, calls } => {
                write!(
                    f,
                    "calls are not linearizable on register {register}: {}",
                    calls.join(", ")
                )
            }
        }
    }
}

impl fmt::Display for BadPodRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { of, node, bad, all } = self;
        write!(
            f,
            "{bad} of {all} requests ({of}) from {node} failed or were slow"
        )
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
