//! Budgets: the limits on a run's measurements.

use std::collections::BTreeMap;
use std::time::Duration;

use regent_model::config::{Budgets, Limit};
use serde::{Deserialize, Serialize};

use super::clock::millis;
use super::evidence::RunRecord;
use super::in_cluster_probes::Dependency;
use super::sample::Probe;

/// The wording for an outage that did not end. `never` would read as if there had been no outage.
pub(super) const ENDLESS: &str = "no end";

/// A measurement that has a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Budget {
    /// Outage of new connections.
    NewConnectionOutage,
    /// Outage of the reused connection.
    ReusedConnectionOutage,
    /// Outage of linearizable reads.
    ReadOutage,
    /// Outage of writes.
    WriteOutage,
    /// Longest gap of the watch.
    WatchGap,
    /// The longest duration of a single request.
    HangingRequests,
    /// The longest time in which a probe pod got no good response from the cluster's DNS.
    ClusterDnsSilence,
    /// The longest time in which a probe pod got no good response from the `kubernetes` Service.
    KubernetesServiceSilence,
    /// The longest time in which a probe pod got no good response from a Service with pods on every node.
    PodServiceSilence,
    /// From the loss of a worker until its pods are Ready elsewhere.
    PodsElsewhere,
    /// From the start of a killed node until it is Ready.
    NodeReady,
    /// From the start of a killed node until it serves.
    NodeServing,
    /// The longest staleness of a client-go informer whose API server was not hit.
    InformerStaleness,
    /// The longest staleness of a client-go informer whose API server was hit.
    InformerFailover,
    /// The longest time in which one of the client-go probe's controllers had no leader.
    TimeWithoutLeader,
}

impl Budget {
    /// Returns the budget of a probe.
    pub fn of(probe: Probe) -> Self {
        match probe {
            Probe::NewConnection => Self::NewConnectionOutage,
            Probe::ReusedConnection => Self::ReusedConnectionOutage,
            Probe::Read => Self::ReadOutage,
            Probe::Write => Self::WriteOutage,
            Probe::Watch => Self::WatchGap,
        }
    }

    /// Returns the budget of a dependency of pods.
    pub fn inside(of: Dependency) -> Self {
        match of {
            Dependency::ClusterDns => Self::ClusterDnsSilence,
            Dependency::KubernetesService => Self::KubernetesServiceSilence,
            Dependency::PodService => Self::PodServiceSilence,
        }
    }

    /// Returns the measurement's name in messages and reports.
    pub fn title(self) -> &'static str {
        match self {
            Self::NewConnectionOutage => "outage of new connections",
            Self::ReusedConnectionOutage => "outage of the reused connection",
            Self::ReadOutage => "outage of reads",
            Self::WriteOutage => "outage of writes",
            Self::WatchGap => "longest gap of the watch",
            Self::HangingRequests => "longest hanging request",
            Self::ClusterDnsSilence => "longest gap of cluster DNS",
            Self::KubernetesServiceSilence => "longest gap of the kubernetes Service",
            Self::PodServiceSilence => "longest gap from pod to Service",
            Self::PodsElsewhere => "pods Ready elsewhere",
            Self::NodeReady => "node Ready again",
            Self::NodeServing => "node serves again",
            Self::InformerStaleness => "staleness of an informer",
            Self::InformerFailover => "failover of an informer",
            Self::TimeWithoutLeader => "time without a controller's leader",
        }
    }

    /// Returns the name of its JUnit test case. CI systems track a case by its name, so these never change.
    pub(super) fn junit_name(self) -> &'static str {
        match self {
            Self::ClusterDnsSilence => "silence of cluster DNS",
            Self::KubernetesServiceSilence => "silence of the kubernetes Service",
            Self::PodServiceSilence => "silence from pod to Service",
            _ => self.title(),
        }
    }

    /// Returns the wording for a measurement that did not end.
    pub(super) fn endless(self) -> &'static str {
        match self {
            Self::PodsElsewhere | Self::NodeReady | Self::NodeServing => "never",
            _ => ENDLESS,
        }
    }
}

/// Returns the limits of `budgets` in milliseconds.
pub(super) fn limits(budgets: &Budgets) -> BTreeMap<Budget, u64> {
    let limits = [
        (Budget::NewConnectionOutage, budgets.new_connection_outage),
        (
            Budget::ReusedConnectionOutage,
            budgets.reused_connection_outage,
        ),
        (Budget::ReadOutage, budgets.read_outage),
        (Budget::WriteOutage, budgets.write_outage),
        (Budget::WatchGap, budgets.watch_gap),
        (Budget::HangingRequests, budgets.hanging_requests),
        (Budget::ClusterDnsSilence, budgets.cluster_dns_silence),
        (
            Budget::KubernetesServiceSilence,
            budgets.kubernetes_service_silence,
        ),
        (Budget::PodServiceSilence, budgets.pod_service_silence),
        (Budget::PodsElsewhere, budgets.pods_elsewhere),
        (Budget::NodeReady, budgets.node_ready),
        (Budget::NodeServing, budgets.node_serving),
    ];
    let limits = limits.into_iter().map(|(of, Limit(limit))| (of, ms(limit)));
    limits.chain(limits_of_client_go(budgets)).collect()
}

/// A limit in whole milliseconds, as the evidence stores it.
pub(super) fn ms(limit: Duration) -> u64 {
    u64::try_from(limit.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the limits that the file sets for the client-go probe, in milliseconds. They apply to commands too.
fn limits_of_client_go(budgets: &Budgets) -> impl Iterator<Item = (Budget, u64)> {
    let all = [
        (Budget::InformerStaleness, budgets.informer_staleness),
        (Budget::InformerFailover, budgets.informer_failover),
        (Budget::TimeWithoutLeader, budgets.time_without_leader),
    ];
    all.into_iter()
        .filter_map(|(budget, limit)| Some((budget, limit?.0.as_millis().try_into().ok()?)))
}

/// Returns a run's limits in milliseconds. If the fault leaves half-open connections, two budgets are raised, because
/// no cluster could meet them. A client with nothing to send (a watch, or a fully received request) never learns that
/// its peer is gone. It waits for its own timeout and then reconnects.
pub(super) fn limits_of_run(run: &RunRecord) -> BTreeMap<Budget, u64> {
    let mut limits = run.budgets_ms.clone();
    if run.fault.half_open {
        let connects = limits.get(&Budget::NewConnectionOutage).copied();
        let timeout = u64::from(run.load.timeout_ms) + connects.unwrap_or_default();
        for budget in [Budget::WatchGap, Budget::HangingRequests] {
            let limit = limits.entry(budget).or_default();
            *limit = timeout.max(*limit);
        }
    }
    limits
}

/// The least limit for watches and probe pods. Their responses arrive at intervals even if nothing is disrupted.
const UNNOTICED: Duration = Duration::from_secs(2);

/// Returns the limits, in milliseconds, for a command that may cause an outage of at most `budget`. A single request
/// may hang as long as in a fault: on a busy host one took 7.01 s, about etcd's request timeout. The cause is unknown;
/// it may have been a write sent to a leader that was transferring leadership.
pub(super) fn limits_of_operation(budgets: &Budgets, budget: Duration) -> BTreeMap<Budget, u64> {
    let outages = [
        Budget::NewConnectionOutage,
        Budget::ReusedConnectionOutage,
        Budget::ReadOutage,
        Budget::WriteOutage,
    ];
    let others = [
        Budget::WatchGap,
        Budget::ClusterDnsSilence,
        Budget::KubernetesServiceSilence,
        Budget::PodServiceSilence,
    ];
    let outages = outages.map(|of| (of, ms(budget)));
    let others = others.map(|of| (of, ms(budget.max(UNNOTICED))));
    let hanging = budget.max(budgets.hanging_requests.0);
    let hanging = [(Budget::HangingRequests, ms(hanging))];
    let all = outages.into_iter().chain(others).chain(hanging);
    all.chain(limits_of_client_go(budgets)).collect()
}

/// A budget and what was measured against it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct BudgetCheck {
    /// The measurement.
    pub budget: Budget,
    /// Its limit.
    pub limit_ms: u64,
    /// The measured time; None if it did not end.
    pub measured_ms: Option<f64>,
    /// Whether the measurement is within the limit.
    pub held: bool,
}

/// Compares a measurement with its limit; None if it has no limit.
pub(super) fn check(
    limits: &BTreeMap<Budget, u64>,
    budget: Budget,
    measured: Option<Duration>,
) -> Option<BudgetCheck> {
    let limit_ms = *limits.get(&budget)?;
    Some(BudgetCheck {
        budget,
        limit_ms,
        measured_ms: measured.map(millis),
        held: measured.is_some_and(|measured| measured <= Duration::from_millis(limit_ms)),
    })
}
