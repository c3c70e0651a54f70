//! The reasons why a run is void, and their wording.

use std::fmt;
use std::time::Duration;

use regent_model::name::NodeName;

use super::{BadPodRequests, Offset};
use crate::in_cluster_probes::Dependency;
use crate::sample::Probe;

/// Why a run proves nothing.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Void {
    /// A health check that failed before the fault.
    Unhealthy(String),
    BadBaseline {
        probe: Probe,
        bad: usize,
        all: usize,
    },
    BadPodBaseline(BadPodRequests),
    NoFault,
    NoProof,
    ProofFailed(String),
    RevertedEarly {
        node: String,
        change: String,
        at: Offset,
    },
    OtherNodeChanged {
        node: String,
        change: String,
        at: Offset,
    },
    RateTooLow {
        rate_hz: u32,
        least: u32,
    },
    NoBaselineRequests(Probe),
    TooFewRequests {
        probe: Probe,
        started: usize,
        scheduled: f64,
    },
    LateRequests {
        probe: Probe,
        late: usize,
        started: usize,
        limit: Duration,
    },
    Stalled {
        probe: Probe,
        length: Duration,
        at: Offset,
    },
    NoProbePod,
    ProbePodStopped {
        of: Dependency,
        node: NodeName,
        recorded: usize,
        scheduled: f64,
    },
    CoverageUnknown,
    /// These API servers had no client of the kind `what`.
    Uncovered {
        what: &'static str,
        servers: String,
    },
    /// `others` of `all` writes lack the name of the `run`; `write` and `content` are the first of them.
    OtherRun {
        run: String,
        others: usize,
        all: usize,
        write: String,
        content: String,
    },
    RegisterUndecided(String),
}

impl fmt::Display for Void {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNHEALTHY: &str = "the cluster was unhealthy before the fault";
        const LOW_LOAD: &str = "the load was too low";
        match self {
            Self::Unhealthy(check) => write!(f, "{UNHEALTHY}: {check}"),
            Self::BadBaseline { probe, bad, all } => {
                write!(
                    f,
                    "{UNHEALTHY}: {bad} of {all} requests ({}) failed or were slow",
                    probe.title()
                )
            }
            Self::BadPodBaseline(requests) => write!(f, "{UNHEALTHY}: {requests}"),
            Self::NoFault => f.write_str("no fault was injected"),
            Self::NoProof => {
                f.write_str("the fault did not take effect: no proof of it was recorded")
            }
            Self::ProofFailed(what) => write!(
                f,
                "the fault did not take effect: could not confirm that {what}"
            ),
            Self::RevertedEarly { node, change, at } => {
                write!(
                    f,
                    "the fault did not last: {node} {change} {at}, before regent reverted it"
                )
            }
            Self::OtherNodeChanged { node, change, at } => {
                write!(
                    f,
                    "something else changed the cluster: {node} {change} {at}"
                )
            }
            Self::RateTooLow { rate_hz, least } => {
                write!(
                    f,
                    "{LOW_LOAD}: {rate_hz} requests per second for each probe, the minimum is {least}"
                )
            }
            Self::NoBaselineRequests(probe) => {
                write!(f, "{LOW_LOAD}: no {} before the fault", probe.title())
            }
            Self::TooFewRequests {
                probe,
                started,
                scheduled,
            } => {
                write!(
                    f,
                    "{LOW_LOAD}: only {started} of {scheduled:.0} requests ({}) started",
                    probe.title()
                )
            }
            Self::LateRequests {
                probe,
                late,
                started,
                limit,
            } => write!(
                f,
                "{LOW_LOAD}: {late} of {started} requests ({}) started over {} ms late",
                probe.title(),
                limit.as_millis(),
            ),
            Self::Stalled { probe, length, at } => write!(
                f,
                "the load generator stalled: no request ({}) started for {:.2} s, from {at}",
                probe.title(),
                length.as_secs_f64(),
            ),
            Self::NoProbePod => {
                f.write_str("no probe pod ran on a node that the fault did not hit")
            }
            Self::ProbePodStopped {
                of,
                node,
                recorded,
                scheduled,
            } => {
                write!(
                    f,
                    "the probe pod on {node} stopped: {recorded} of {scheduled:.0} requests ({of}) were recorded"
                )
            }
            Self::CoverageUnknown => {
                f.write_str("the evidence does not say which API servers had clients")
            }
            Self::Uncovered { what, servers } => {
                write!(f, "no {what} on the API server of {servers}")
            }
            Self::OtherRun {
                run,
                others,
                all,
                write,
                content,
            } => write!(
                f,
                "the evidence is from another run: {others} of {all} writes lack the run name {run} ({write} contains `{content}`)"
            ),
            Self::RegisterUndecided(name) => {
                write!(
                    f,
                    "the linearizability check of register {name} reached its search limit"
                )
            }
        }
    }
}
