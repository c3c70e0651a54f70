//! What a run's evidence amounts to.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::balancing::Balancing;
use super::budget::{Budget, BudgetCheck};
use super::evidence::{FaultRecord, Phases, Proof, Subject, Tester};
use super::in_cluster_probes::Dependency;
use super::judge::ReasonKind;
use super::ledger::{Ledger, WatchReport};
use super::observation::Observation;
use super::operation::OperationRecord;
use super::outage::{Answers, Latency, Lateness};
use super::recovery::Recovery;
use super::registers::RegistersReport;
use super::sample::Probe;
use super::two_members::TwoMembers;
use crate::name::{ClusterName, NodeName};
use regent_load::Load;

/// How a run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ruling {
    /// The fault bit, the load was high enough, every budget held, and nothing acknowledged is missing.
    Pass,
    /// A budget or an invariant was broken.
    Fail,
    /// The run shows nothing: the fault did not bite, the load was too low, or the cluster was sick before.
    Void,
}

/// A run's verdict, with what it rests on. Its JSON form is `verdict.json`, described in `docs/reference/evidence.md`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Verdict {
    /// `regent/verdict/v1`.
    pub schema: String,
    /// How the run ended.
    pub verdict: Ruling,
    /// Why, where it is not a pass: one sentence each, the weightiest first.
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
    /// What was done.
    pub fault: FaultRecord,
    /// The command that was run, if that is what was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationRecord>,
    /// The command that was under way as the fault struck, and once more if it did not end well then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub during: Vec<OperationRecord>,
    /// What shows that it bit.
    pub proofs: Vec<Proof>,
    /// When the parts of the run began.
    pub phases: Phases,
    /// The load.
    pub load: Load,
    /// What the measuring itself cost.
    pub tester: Tester,
    /// What the clients saw.
    pub probes: BTreeMap<Probe, ProbeReport>,
    /// How long all of them together waited for answers, from the fault until healing, or from a command's beginning; none if neither began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answers: Option<Answers>,
    /// What clients inside the cluster went through, on the node that had the worst of it.
    pub inside: BTreeMap<Dependency, InsideReport>,
    /// What became of the writes.
    pub ledger: Ledger,
    /// What the watch delivered.
    pub watch: WatchReport,
    /// What several clients at once were answered by the same objects.
    #[serde(default)]
    pub registers: RegistersReport,
    /// How long the cluster took to notice and to mend.
    pub recovery: Recovery,
    /// What a load balancer that is not regent's did about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balancing: Option<Balancing>,
    /// The time in which every write needed both of two etcd members, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub two_members: Option<TwoMembers>,
    /// The budgets that apply to this fault.
    pub budgets: Vec<BudgetCheck>,
    /// Everything that was seen to happen.
    pub events: Vec<Observation>,
    /// What was under test.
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

    /// Returns how many nodes became NotReady although the fault did not hit them.
    pub(super) fn bystanders_not_ready(&self) -> usize {
        self.kinds()
            .filter(|kind| *kind == ReasonKind::BystanderNotReady)
            .count()
    }

    /// How long one kind of client was without the cluster, in milliseconds; none if that did not end. That is the outage of the fault, or what broke
    /// the budget, which may have come after the revert.
    pub(super) fn outage_ms(&self, probe: Probe) -> Option<f64> {
        let mut missed = self.budgets.iter().filter(|check| !check.held);
        if let Some(missed) = missed.find(|check| check.budget == Budget::of(probe)) {
            return missed.measured_ms;
        }
        let report = self.probes.get(&probe)?;
        report.recovered.then_some(report.outage_ms)
    }
}

/// What one kind of client saw.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct ProbeReport {
    /// How many samples were begun.
    pub samples: u64,
    /// How many of them failed.
    pub failed: u64,
    /// How many of them succeeded after more than a second.
    pub slow: u64,
    /// From the first bad sample after the fault to the first good one after the last bad one, until healing.
    pub outage_ms: f64,
    /// False if no good sample came any more.
    pub recovered: bool,
    /// From the fault until the last of the outage's bad samples was answered or given up; 0 without an outage. Longer
    /// than the outage where requests hang on that were caught in it.
    pub cleared_ms: f64,
    /// The longest time without a completed good sample, from the fault until healing.
    pub longest_gap_ms: f64,
    /// When that began, from the fault.
    pub longest_gap_at_ms: f64,
    /// Half of the samples from the fault on took at most this.
    pub p50_ms: f64,
    /// 99 of 100 samples from the fault on took at most this.
    pub p99_ms: f64,
    /// The longest from the fault on took this.
    pub max_ms: f64,
    /// How the samples that did not succeed ended: `connect`, `tls`, `closed`, `timeout`, `http503`…
    pub failures: BTreeMap<String, u64>,
    /// The latency before the fault.
    pub baseline: Latency,
    /// The same as above from healing on.
    pub healing: Option<HealingReport>,
    /// How late the samples started: this machine's share in the figures.
    pub late_starts: Lateness,
}

/// What a client inside the cluster saw of one thing that it depends on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct InsideReport {
    /// The node that had the worst of it.
    pub node: NodeName,
    /// How many questions were asked there.
    pub questions: u64,
    /// How many of them had no good answer, or one after more than a second.
    pub failed: u64,
    /// The longest time without a good answer, from the fault on.
    pub silence_ms: f64,
    /// When that began, from the fault.
    pub silence_at_ms: f64,
    /// The share of questions that had no good answer, on whichever node and in whichever half minute of the fault or the command
    /// it was highest.
    pub unanswered_share: f64,
    /// Which node that is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unanswered_on: Option<NodeName>,
    /// False if no good answer came any more on some node.
    pub recovered: bool,
}

impl InsideReport {
    /// The worse of two nodes, figure by figure.
    pub(super) fn worse(self, other: Self) -> Self {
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

/// What one kind of client saw while the node came back.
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
