//! The verdict: a run's result and its measurements.

use std::collections::BTreeMap;

use jiff::Timestamp;
use regent_load::Load;
use regent_model::name::{ClusterName, NodeName};
use serde::{Deserialize, Serialize};

use super::balancing::Balancing;
use super::budget::{Budget, BudgetCheck};
use super::checks::CheckReport;
use super::client_go::ClientGoReport;
use super::evidence::{FaultRecord, Phases, Proof, Subject, Tester};
use super::in_cluster_probes::Dependency;
use super::judge::{ReasonKind, integrity_violations};
use super::ledger::{Ledger, WatchReport};
use super::observation::Observation;
use super::operation::OperationRecord;
use super::outage::{Answers, Latency, Lateness};
use super::recovery::Recovery;
use super::registers::RegistersReport;
use super::sample::Probe;
use super::timers::UnreachedTimers;
use super::two_members::TwoMembers;
use super::workload_impact::WorkloadImpact;

/// A run's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ruling {
    /// The fault took effect under enough load, every budget was met, and no acknowledged write was lost.
    Pass,
    /// A budget or an invariant was broken.
    Fail,
    /// The run proves nothing: the fault did not take effect, the load was too low, or the cluster was already
    /// unhealthy.
    Void,
}

/// A run's result and the measurements behind it. Its JSON form is `verdict.json`; see `docs/reference/evidence.md`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Verdict {
    /// `regent/verdict/v1`.
    pub schema: String,
    /// The run's result.
    pub verdict: Ruling,
    /// Why the run did not pass: one sentence each, most important first.
    pub reasons: Vec<String>,
    /// The category of each reason, in the same order. Empty in verdicts of release 0.1.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reason_kinds: Vec<ReasonKind>,
    /// The run's name.
    pub run: String,
    /// The cluster.
    pub cluster: ClusterName,
    /// When the run began.
    pub started: Timestamp,
    /// The fault or command.
    pub fault: FaultRecord,
    /// The command that ran instead of a fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationRecord>,
    /// The command that ran during the fault and, if it failed, its second attempt.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub during: Vec<OperationRecord>,
    /// The checks that the fault took effect.
    pub proofs: Vec<Proof>,
    /// The start of each phase.
    pub phases: Phases,
    /// The load.
    pub load: Load,
    /// The number of extra samples around the fault.
    #[serde(default)]
    pub dense_samples: usize,
    /// The CPU use of the host and the probes.
    pub tester: Tester,
    /// Each probe's measurements.
    pub probes: BTreeMap<Probe, ProbeReport>,
    /// The waiting times of all probes, from the fault until healing or from a command's start. None without either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answers: Option<Answers>,
    /// The probe pods' measurements on the worst affected node.
    pub inside: BTreeMap<Dependency, InsideReport>,
    /// What controllers inside the cluster went through. None without a fault or command, and in older verdicts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_go: Option<ClientGoReport>,
    /// What happened to the cluster's workloads. None if nothing was injected, and in older evidence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workloads: Option<WorkloadImpact>,
    /// The outcome of the writes.
    pub ledger: Ledger,
    /// What the watch delivered.
    pub watch: WatchReport,
    /// The result of the linearizability check.
    #[serde(default)]
    pub registers: RegistersReport,
    /// The cluster's detection and recovery times.
    pub recovery: Recovery,
    /// The cluster's timers that the fault did not outlast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreached: Option<UnreachedTimers>,
    /// The reaction of an external load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancing: Option<Balancing>,
    /// The time in which every write needed both of two etcd members, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub two_members: Option<TwoMembers>,
    /// The user's checks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckReport>,
    /// The budgets that apply to this fault.
    pub budgets: Vec<BudgetCheck>,
    /// If this host was stalled, and the run missed nothing else: the longest outage that exceeds its budget even without
    /// the requests that the stall explains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage_without_stalls_ms: Option<f64>,
    /// Every observed event.
    pub events: Vec<Observation>,
    /// The versions and hashes of the cluster under test.
    pub subject: Subject,
}

impl Verdict {
    /// Returns the category of each reason, also for a verdict that release 0.1.0 wrote.
    pub(super) fn kinds(&self) -> impl Iterator<Item = ReasonKind> {
        self.reasons.iter().enumerate().map(|(index, text)| {
            let stored = self.reason_kinds.get(index).copied();
            stored.unwrap_or_else(|| ReasonKind::of_released(text))
        })
    }

    /// Returns the number of reasons in a category.
    pub(super) fn count(&self, kind: ReasonKind) -> usize {
        self.kinds().filter(|it| *it == kind).count()
    }

    /// The resolution of a probe's figures in milliseconds.
    pub(super) fn resolution_ms(&self, probe: Probe) -> Option<f64> {
        resolution_ms(&self.probes, probe)
    }

    /// The resolution of a [recovery time](Recovery) in milliseconds: how much earlier its event may have happened.
    /// None if the time is exact or belongs to no event.
    pub(super) fn recovery_resolution_ms(&self, ms: f64) -> Option<f64> {
        let fault = self.phases.fault?;
        let events = self.events.iter();
        let then = events.filter(|event| event.at.millis_from(fault).total_cmp(&ms).is_eq());
        let blur_ms = then.map(|event| event.blur_ms).max()?;
        (blur_ms > 0).then(|| blur_ms.into())
    }

    /// A probe's outage in milliseconds; None if it did not end. If the probe exceeded its budget, this is the time that
    /// exceeded it, which may have come after the revert.
    pub(super) fn outage_ms(&self, probe: Probe) -> Option<f64> {
        let mut missed = self.budgets.iter().filter(|check| !check.held);
        if let Some(missed) = missed.find(|check| check.budget == Budget::of(probe)) {
            return missed.measured_ms;
        }
        let report = self.probes.get(&probe)?;
        report.recovered.then_some(report.outage_ms)
    }

    /// The longest [outage](Self::outage_ms) of the probes that `counts` accepts; None if one did not end.
    pub(super) fn longest_outage_ms(&self, counts: fn(&Probe) -> bool) -> Option<f64> {
        let mut probes = self.probes.keys().copied().filter(counts);
        probes.try_fold(0.0, |ms, probe| Some(f64::max(ms, self.outage_ms(probe)?)))
    }

    /// Whether the cluster lost data, or returned inconsistent data.
    pub(super) fn violates_integrity(&self) -> bool {
        !integrity_violations(&self.ledger, &self.watch.in_place(), &self.registers).is_empty()
    }
}

/// The resolution of a probe's figures in milliseconds. That of the watch is that of the writes.
pub(super) fn resolution_ms(probes: &BTreeMap<Probe, ProbeReport>, probe: Probe) -> Option<f64> {
    let scheduled = match probe {
        Probe::Watch => Probe::Write,
        probe => probe,
    };
    probes.get(&scheduled)?.resolution_ms
}

/// The measurements of one probe.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct ProbeReport {
    /// The number of requests started.
    pub samples: u64,
    /// The number of requests that failed.
    pub failed: u64,
    /// The number of requests that succeeded after more than a second.
    pub slow: u64,
    /// The number of requests that an API server declined during its shutdown, and that were sent again.
    #[serde(default)]
    pub resent: u64,
    /// From the first bad sample after the fault to the first good one after the last bad one, until healing.
    pub outage_ms: f64,
    /// The interval between samples at the outage's edges. None for the watch, which follows the writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution_ms: Option<f64>,
    /// False if no good sample followed the last bad one.
    pub recovered: bool,
    /// From the fault until the outage's last bad request ended; 0 without an outage. It exceeds the outage if requests
    /// caught in it kept hanging.
    pub cleared_ms: f64,
    /// The longest time without a completed good sample, from the fault until healing.
    pub longest_gap_ms: f64,
    /// The start of the longest gap, from the fault.
    pub longest_gap_at_ms: f64,
    /// The median latency from the fault on.
    pub p50_ms: f64,
    /// The 99th percentile of the latency from the fault on.
    pub p99_ms: f64,
    /// The maximum latency from the fault on.
    pub max_ms: f64,
    /// The number of failures by outcome: `connect`, `tls`, `closed`, `timeout`, `http503`…
    pub failures: BTreeMap<String, u64>,
    /// The latency before the fault.
    pub baseline: Latency,
    /// The measurements from the start of healing.
    pub healing: Option<HealingReport>,
    /// How late the requests started, which is this host's share in the measurements.
    pub late_starts: Lateness,
}

/// The probe pods' measurements of one dependency.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct InsideReport {
    /// The node with the longest gap.
    pub node: NodeName,
    /// The number of requests from that node.
    pub questions: u64,
    /// The number of those requests that failed or took over a second.
    pub failed: u64,
    /// The longest time without a good response, from the fault on.
    pub silence_ms: f64,
    /// The start of that gap, from the fault.
    pub silence_at_ms: f64,
    /// The highest share of bad requests on any node in any 30 s of the fault or command.
    pub unanswered_share: f64,
    /// The node with that share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unanswered_on: Option<NodeName>,
    /// The limit on that share, if `cluster.yaml` or the nodes' proxies set one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unanswered_limit: Option<f64>,
    /// False if the pod on some node did not recover.
    pub recovered: bool,
}

impl InsideReport {
    /// Combines two nodes' reports, taking the worse of each measurement.
    pub(super) fn worst_of(self, other: Self) -> Self {
        let (share, on) = match other.unanswered_share > self.unanswered_share {
            true => (other.unanswered_share, other.unanswered_on.clone()),
            false => (self.unanswered_share, self.unanswered_on.clone()),
        };
        let recovered = self.recovered && other.recovered;
        let worse = if other.silence_ms > self.silence_ms {
            other
        } else {
            self
        };
        Self {
            unanswered_share: share,
            unanswered_on: on,
            recovered,
            ..worse
        }
    }
}

/// The measurements of one probe during healing.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct HealingReport {
    /// As [`ProbeReport::outage_ms`].
    pub outage_ms: f64,
    /// As [`ProbeReport::recovered`].
    pub recovered: bool,
    /// As [`ProbeReport::longest_gap_ms`].
    pub longest_gap_ms: f64,
}
