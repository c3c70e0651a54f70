//! The reasons why a run is void, and their wording.

use std::time::Duration;

use regent_model::name::NodeName;

use super::{BadPodRequests, Offset};
use crate::in_cluster_probes::Dependency;
use crate::sample::Probe;

const UNHEALTHY: &str = "the cluster was unhealthy before the fault";
const LOW_LOAD: &str = "the load was too low";

/// Why a run proves nothing.
#[derive(Debug, Clone, PartialEq, derive_more::Display)]
pub(crate) enum Void {
    /// A health check that failed before the fault.
    #[display("{UNHEALTHY}: {_0}")]
    Unhealthy(String),
    #[display("{UNHEALTHY}: {bad} of {all} requests ({}) failed or were slow", probe.title())]
    BadBaseline {
        probe: Probe,
        bad: usize,
        all: usize,
        /// The bad requests that were not merely slow.
        failed: usize,
    },
    #[display("{UNHEALTHY}: {requests}")]
    BadPodBaseline {
        requests: BadPodRequests,
        failed: usize,
    },
    #[display("no fault was injected")]
    NoFault,
    #[display("the fault did not take effect: no proof of it was recorded")]
    NoProof,
    #[display("the fault did not take effect: could not confirm that {_0}")]
    ProofFailed(String),
    #[display("the fault did not last: {node} {change} {at}, before regent reverted it")]
    RevertedEarly {
        node: String,
        change: String,
        at: Offset,
    },
    #[display("something else changed the cluster: {node} {change} {at}")]
    OtherNodeChanged {
        node: String,
        change: String,
        at: Offset,
    },
    #[display("{LOW_LOAD}: {rate_hz} requests per second for each probe, the minimum is {least}")]
    RateTooLow { rate_hz: u32, least: u32 },
    #[display("{LOW_LOAD}: no {} before the fault", _0.title())]
    NoBaselineRequests(Probe),
    #[display("{LOW_LOAD}: only {started} of {scheduled:.0} requests ({}) started", probe.title())]
    TooFewRequests {
        probe: Probe,
        started: usize,
        scheduled: f64,
    },
    #[display("{LOW_LOAD}: {late} of {started} requests ({}) started over {} ms late", probe.title(), limit.as_millis())]
    LateRequests {
        probe: Probe,
        late: usize,
        started: usize,
        limit: Duration,
    },
    #[display("the load generator stalled: no request ({}) started for {:.2} s, from {at}", probe.title(), length.as_secs_f64())]
    Stalled {
        probe: Probe,
        length: Duration,
        at: Offset,
    },
    #[display("no probe pod ran on a node that the fault did not hit")]
    NoProbePod,
    #[display(
        "the probe pod on {node} stopped: {recorded} of {scheduled:.0} requests ({of}) were recorded"
    )]
    ProbePodStopped {
        of: Dependency,
        node: NodeName,
        recorded: usize,
        scheduled: f64,
    },
    #[display("the evidence does not say which API servers had clients")]
    CoverageUnknown,
    /// These API servers had no client of the kind `what`.
    #[display("no {what} on the API server of {servers}")]
    Uncovered { what: &'static str, servers: String },
    /// `others` of `all` writes lack the name of the `run`; `write` and `content` are the first of them.
    #[display(
        "the evidence is from another run: {others} of {all} writes lack the run name {run} ({write} contains `{content}`)"
    )]
    OtherRun {
        run: String,
        others: usize,
        all: usize,
        write: String,
        content: String,
    },
    #[display("the linearizability check of register {_0} reached its search limit")]
    RegisterUndecided(String),
}

/// How much of a run a reason puts in doubt. With any doubt, a run cannot pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Doubt {
    /// Something was not measured. What was measured can still fail the run.
    Incomplete,
    /// The times are uncertain. Only a failure that no stall could explain fails the run.
    Inexact,
    /// The fault may not be the cause of what happened. Only lost data fails the run.
    Invalid,
}

impl Void {
    pub(crate) fn doubt(&self) -> Doubt {
        match self {
            Self::NoProbePod
            | Self::ProbePodStopped { .. }
            | Self::CoverageUnknown
            | Self::Uncovered { .. }
            | Self::RegisterUndecided(_) => Doubt::Incomplete,
            Self::NoProof
            | Self::ProofFailed(_)
            | Self::BadBaseline { failed: 0, .. }
            | Self::BadPodBaseline { failed: 0, .. }
            | Self::RateTooLow { .. }
            | Self::TooFewRequests { .. }
            | Self::LateRequests { .. }
            | Self::Stalled { .. } => Doubt::Inexact,
            Self::Unhealthy(_)
            | Self::BadBaseline { .. }
            | Self::BadPodBaseline { .. }
            | Self::NoBaselineRequests(_)
            | Self::NoFault
            | Self::RevertedEarly { .. }
            | Self::OtherNodeChanged { .. }
            | Self::OtherRun { .. } => Doubt::Invalid,
        }
    }
}
