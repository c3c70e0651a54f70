//! The record in `run.json`: the cluster, the fault, the timing and how far the run got.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use regent_load::Load;
use regent_model::config::FailureShare;
use regent_model::name::{ClusterName, NodeName};
use regent_model::redact::redact;
use serde::{Deserialize, Serialize};

use crate::budget::Budget;
use crate::clock::Moment;
use crate::observation::{Observation, Occurrence};
use crate::operation::OperationRecord;
use crate::sample::SLOW;
use crate::scenario::Scenario;
use crate::timers::NodeTimers;
use crate::workload_impact::WorkloadBudgets;

/// The start of every reason that an interrupt gives. Stored evidence has this text.
pub(crate) const INTERRUPTED: &str = "the run was interrupted";

/// The same for a jump of the wall clock.
pub(crate) const CLOCK_JUMPED: &str = "this host's clock jumped";

/// The same for a probe pod whose requests are missing.
pub(crate) const LOG_UNREAD: &str = "cannot read the log of the probe pod";

/// A run's fault, timing and conditions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct RunRecord {
    /// `regent/run/v5`.
    pub schema: String,
    /// The run's name.
    pub name: String,
    /// The cluster.
    pub cluster: ClusterName,
    /// The wall-clock time of the epoch of every moment in the evidence.
    pub started: Timestamp,
    /// The fault or command.
    pub fault: FaultRecord,
    /// The load.
    pub load: Load,
    /// The command that ran instead of a fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationRecord>,
    /// The result of the command that ran during the fault and, if it failed, of its second attempt after the fault.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub during: Vec<OperationRecord>,
    /// The start of each phase.
    pub phases: Phases,
    /// The health checks that failed before the fault. Any entry makes the run void.
    pub sick: Vec<String>,
    /// The checks that the fault took effect. The run is void if one fails or there are none.
    pub proofs: Vec<Proof>,
    /// Interference from the fault on: changes to the cluster that the fault did not cause, an interrupt, or a clock
    /// jump on this host. With any entry the run cannot pass.
    pub violations: Vec<String>,
    /// Other errors: a fault that could not be injected, a node that did not return, or a failed final read.
    pub trouble: Vec<String>,
    /// The health checks that failed at the end; None if they did not run because the fault was left in place.
    pub after: Option<Vec<String>>,
    /// The test pods whose rescheduling is measured when a worker is lost.
    pub workload: Option<Workload>,
    /// The cluster's timers, if the fault lasts and hits a node with a kubelet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timers: Option<NodeTimers>,
    /// The nodes that have a probe pod.
    pub inside: Vec<NodeName>,
    /// The CPU use of the host and the probes.
    pub tester: Tester,
    /// The budgets in milliseconds.
    pub budgets_ms: BTreeMap<Budget, u64>,
    /// The budget for failed DNS lookups.
    #[serde(default, skip_serializing_if = "FailureShare::is_default")]
    pub cluster_dns_failures: FailureShare,
    /// The budget for failed requests to the `kubernetes` Service, if pods reach the API through their nodes' proxies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes_service_failures: Option<FailureShare>,
    /// The budgets for the user's workloads.
    #[serde(default, skip_serializing_if = "WorkloadBudgets::is_empty")]
    pub workload_budgets: WorkloadBudgets,
    /// The versions and hashes of the cluster under test.
    pub subject: Subject,
}

impl RunRecord {
    /// Records a reason that makes the run void, such as an interrupt. Before the fault it is stored as the reason why
    /// none was injected.
    pub(crate) fn void(&mut self, why: impl Into<String>) {
        let reasons = match self.phases.fault {
            Some(_) => &mut self.violations,
            None => &mut self.trouble,
        };
        reasons.push(why.into());
    }

    /// Removes secrets from the messages, which may quote the API, a webhook or a node.
    pub(crate) fn redact(&mut self) {
        let lists = [&mut self.sick, &mut self.violations, &mut self.trouble];
        for message in lists.into_iter().chain(&mut self.after).flatten() {
            *message = redact(message);
        }
    }

    /// Whether a signal ended the run early.
    pub(crate) fn is_interrupted(&self) -> bool {
        let mut reasons = self.trouble.iter().chain(&self.violations);
        reasons.any(|why| why.starts_with(INTERRUPTED))
    }

    /// Records the chosen fault and its targets. `nothing_moves` means that the target has no test pod, so rescheduling
    /// is not measured.
    pub(crate) fn choose(&mut self, fault: FaultRecord, scenario: &Scenario, nothing_moves: bool) {
        self.fault = fault;
        if nothing_moves {
            self.workload = None;
            let unseen = "no test pod ran on the node, so rescheduling was not measured";
            self.fault.add_limitation(unseen);
        }
        // A lost worker is held until its pods have moved, whatever hold was requested.
        if self.workload.is_none() {
            self.fault.words.push_str(&scenario.length());
        }
    }

    /// The end of the disruption: the command's exit, or the start of healing.
    pub(crate) fn over(&self) -> Moment {
        let over = match self.operation {
            Some(_) => self.phases.applied,
            None => self.phases.heal,
        };
        over.unwrap_or(self.phases.end)
    }

    /// The nodes that are exempt from availability checks: the fault's targets, and nodes that a command started or
    /// stopped.
    pub(crate) fn hit(&self, events: &[Observation]) -> BTreeSet<NodeName> {
        let from = match self.operation {
            Some(_) => self.phases.fault,
            None => self.phases.command,
        };
        let worked_on = events.iter().filter_map(|event| match &event.what {
            Occurrence::Domain { node, .. } if from.is_some_and(|from| event.at >= from) => {
                node.parse().ok()
            }
            _ => None,
        });
        worked_on.chain(self.fault.hit().cloned()).collect()
    }
}

/// The fault or command of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct FaultRecord {
    /// `power-cut`, `kill`, `stop`, `pause`, `restart`…; `during` for a command.
    pub kind: String,
    /// The target as requested.
    pub target: String,
    /// The node that was hit, or the first of several.
    pub node: Option<NodeName>,
    /// The other nodes that were hit at the same time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<NodeName>,
    /// The fault in words: `etcd leader m2 lost power`.
    pub words: String,
    /// The limitations of this run, such as a fault that is weaker with this driver than its name suggests.
    pub weakness: Option<String>,
    /// Whether the fault leaves half-open connections: the node held the endpoint's address, and stopped without
    /// closing them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub half_open: bool,
    /// Whether an API server is frozen on a node that keeps running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stills_api_server: bool,
    /// The pods that a `pod:` target selected on the node, as `namespace/name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<String>,
}

impl FaultRecord {
    /// The record of a scenario before its target is resolved.
    pub(crate) fn of(scenario: &Scenario, words: String) -> Self {
        Self {
            kind: scenario.kind().to_owned(),
            target: scenario.target(),
            node: None,
            others: Vec::new(),
            words,
            weakness: None,
            half_open: false,
            stills_api_server: false,
            pods: Vec::new(),
        }
    }

    /// Adds a limitation of the run.
    pub(crate) fn add_limitation(&mut self, how: &str) {
        self.weakness = Some(match &self.weakness {
            Some(known) => format!("{known}; {how}"),
            None => how.to_owned(),
        });
    }

    /// The nodes that were hit.
    pub fn hit(&self) -> impl Iterator<Item = &NodeName> {
        self.node.iter().chain(&self.others)
    }
}

/// The start of each phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phases {
    /// The load started.
    #[serde(rename = "load_us")]
    pub load: Moment,
    /// The baseline started: the last period of the wait for stable probes. None if it started with the load.
    #[serde(
        rename = "baseline_us",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub baseline: Option<Moment>,
    /// The command that runs during the fault started; None without one.
    #[serde(
        rename = "command_us",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub command: Option<Moment>,
    /// Just before the fault was applied; none if it never was.
    #[serde(rename = "fault_us")]
    pub fault: Option<Moment>,
    /// The fault was applied in full.
    #[serde(rename = "applied_us")]
    pub applied: Option<Moment>,
    /// Just before the fault was reverted; None if it was not.
    #[serde(rename = "heal_us")]
    pub heal: Option<Moment>,
    /// The node was Ready again.
    #[serde(rename = "ready_us")]
    pub ready: Option<Moment>,
    /// All of the node's services worked again. None in older evidence, which has only `ready`.
    #[serde(rename = "serving_us", default)]
    pub serving: Option<Moment>,
    /// The load ended: every sample started before this.
    #[serde(rename = "end_us")]
    pub end: Moment,
}

impl Phases {
    /// The phases of a load during which nothing else has happened.
    pub(crate) const fn between(load: Moment, end: Moment) -> Self {
        Self {
            load,
            baseline: None,
            command: None,
            fault: None,
            applied: None,
            heal: None,
            ready: None,
            serving: None,
            end,
        }
    }

    /// Returns time zero of reports: the fault, or the start of the load if there is none.
    pub(crate) fn origin(&self) -> Moment {
        self.fault.unwrap_or(self.load)
    }

    /// Returns the milliseconds from the [origin](Self::origin).
    pub(crate) fn ms(&self, at: Moment) -> f64 {
        at.millis_from(self.origin())
    }

    /// Returns when the revert began, in milliseconds from the origin.
    pub(crate) fn heal_ms(&self) -> Option<f64> {
        self.heal.map(|heal| self.ms(heal))
    }

    /// Returns when the baseline began.
    pub(crate) fn from(&self) -> Moment {
        self.baseline.unwrap_or(self.load)
    }

    /// Whether a request from `start` to `end` belongs to the baseline, which ends at the fault or at the start of a
    /// concurrent command. A request that had already hung for a second by then is bad in any case, and belongs to it.
    pub(crate) fn in_baseline(&self, start: Moment, end: Moment) -> bool {
        let known = end.min(start.after(SLOW));
        start >= self.from() && known < self.command.or(self.fault).unwrap_or(self.end)
    }
}

/// One check that the fault took effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proof {
    /// The statement that was checked.
    pub what: String,
    /// Whether the statement was true.
    pub holds: bool,
}

/// The test pods whose rescheduling is measured when a worker is lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// The number of replicas.
    pub replicas: u32,
}

/// The CPU use of the host and the probes.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Tester {
    /// The CPU time of the probes' thread over the run's duration; 0.05 is 5 % of one core.
    pub cpu_share: f64,
    /// The share of this host's CPU time that the hypervisor withheld since the baseline started.
    #[serde(default)]
    pub stolen_share: f64,
    /// The share of CPU time that was busy, including a lab's nodes, the probes and other processes. Near 1, requests
    /// wait for a CPU. None if it was not measured.
    #[serde(default)]
    pub busy_share: Option<f64>,
    /// Whether the nodes had priority over this host's other work.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nodes_have_priority: bool,
}

/// The versions and hashes of the cluster under test.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Subject {
    /// The versions of regent and Kubernetes, and those that the nodes report.
    pub versions: BTreeMap<String, String>,
    /// SHA-256 of every file that regent generated, by `NODE:PATH`, and the store path of what the nodes boot.
    pub hashes: BTreeMap<String, String>,
    /// The nodes whose etcd acknowledges writes without syncing them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub etcd_without_fsync: Vec<NodeName>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::evidence;

    /// Both limitations are reported.
    #[test]
    fn a_worker_without_pods_adds_to_the_weakness() {
        let mut run = evidence().run;
        run.workload = Some(Workload { replicas: 2 });
        run.choose(run.fault.clone(), &Scenario::default(), true);
        assert_eq!(run.workload, None);
        let weakness = run.fault.weakness.unwrap();
        assert!(
            weakness.starts_with("the page cache survives; no test pod ran on the node"),
            "{weakness}"
        );
    }
}
