//! What `run.json` says of a run: what was done to which cluster, when, and how far that went.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::name::{ClusterName, NodeName};
use crate::verify::budget::Budget;
use crate::verify::clock::Moment;
use crate::verify::observation::{Observation, Occurrence};
use crate::verify::operation::OperationRecord;
use crate::verify::sample::SLOW;
use crate::verify::scenario::Scenario;
use regent_load::Load;

/// What was done, when, and under which conditions.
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
    /// What was done.
    pub fault: FaultRecord,
    /// The load.
    pub load: Load,
    /// The command that was run, if that is what was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationRecord>,
    /// The command that was under way as the fault struck: how it ended, and, if that was not well, how it ended when it was run again after the
    /// fault.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub during: Vec<OperationRecord>,
    /// When the parts of the run began.
    pub phases: Phases,
    /// What was wrong with the cluster before the fault. Not empty: the run is void.
    pub sick: Vec<String>,
    /// What shows that the fault bit. One that does not hold, or none at all: the run is void.
    pub proofs: Vec<Proof>,
    /// What happened to the cluster between fault and revert, or to its nodes, that the fault did not do; also an interrupt,
    /// or that this machine's clock was set. Not empty: the run is void.
    pub violations: Vec<String>,
    /// What went wrong otherwise: what kept the fault from being injected, a node that did not come back, a final read that failed.
    pub trouble: Vec<String>,
    /// Which preconditions did not hold again at the end; none if nobody looked, since the fault was left in place.
    pub after: Option<Vec<String>>,
    /// The pods whose move is measured when a worker is lost.
    pub workload: Option<Workload>,
    /// The nodes that have a client inside the cluster.
    pub inside: Vec<NodeName>,
    /// What the measuring itself cost.
    pub tester: Tester,
    /// What the run may cost, in milliseconds.
    pub budgets_ms: BTreeMap<Budget, u64>,
    /// What was under test.
    pub subject: Subject,
}

impl RunRecord {
    /// Notes why the run shows nothing, such as that somebody ended it early: from the fault on that makes it void, and before it there is none.
    pub(in crate::verify) fn void(&mut self, why: impl Into<String>) {
        let told = match self.phases.fault {
            Some(_) => &mut self.violations,
            None => &mut self.trouble,
        };
        told.push(why.into());
    }

    /// Notes what a scenario does to whom. With `nothing_moves` no pod of the test is there, and the run says nothing of how pods move.
    pub(in crate::verify) fn choose(
        &mut self,
        fault: FaultRecord,
        scenario: &Scenario,
        nothing_moves: bool,
    ) {
        self.fault = fault;
        if nothing_moves {
            self.workload = None;
            let unseen = "no test pod ran on the node, so rescheduling was not measured";
            self.fault.weaken(unseen);
        }
        // A lost worker is held until its pods are elsewhere, whatever was asked for.
        if self.workload.is_none() {
            self.fault.words.push_str(&scenario.length());
        }
    }

    /// When what was done was over: the command's end, or the fault's healing.
    pub(in crate::verify) fn over(&self) -> Moment {
        let over = match self.operation {
            Some(_) => self.phases.applied,
            None => self.phases.heal,
        };
        over.unwrap_or(self.phases.end)
    }

    /// The nodes that what was done is about, of which nothing is promised meanwhile: the one that a fault hit, and those whose
    /// domains a command started or ended.
    pub(in crate::verify) fn hit(&self, events: &[Observation]) -> BTreeSet<NodeName> {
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

/// What was done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct FaultRecord {
    /// `power-cut`, `kill`, `stop`, `pause`, `restart`…; `during` for a command.
    pub kind: String,
    /// The target as it was asked for.
    pub target: String,
    /// The node that it was, the first of several.
    pub node: Option<NodeName>,
    /// The others, at the same moment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<NodeName>,
    /// The fault in words: `etcd leader m2 lost power`.
    pub words: String,
    /// Where the fault is weaker with this driver than its name says.
    pub weakness: Option<String>,
    /// Whether it leaves half-open connections: clients were connected to the node itself, which had the endpoint's address and
    /// ended without a word.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub half_open: bool,
    /// Whether an API server stands still, on a node that goes on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stills_api_server: bool,
}

impl FaultRecord {
    /// What a scenario does, in words, to no node as far as is known.
    pub(in crate::verify) fn of(scenario: &Scenario, words: String) -> Self {
        Self {
            kind: scenario.kind().to_owned(),
            target: scenario.target(),
            node: None,
            others: Vec::new(),
            words,
            weakness: None,
            half_open: false,
            stills_api_server: false,
        }
    }

    /// Adds something that a run with it does not show.
    pub(in crate::verify) fn weaken(&mut self, how: &str) {
        self.weakness = Some(match &self.weakness {
            Some(known) => format!("{known}; {how}"),
            None => how.to_owned(),
        });
    }

    /// Whom it hit.
    pub fn hit(&self) -> impl Iterator<Item = &NodeName> {
        self.node.iter().chain(&self.others)
    }
}

/// When the parts of a run began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phases {
    /// The load began to flow.
    #[serde(rename = "load_us")]
    pub load: Moment,
    /// The baseline began: from here on clients were served well, as far as the wait for that went. None: with the load.
    #[serde(
        rename = "baseline_us",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub baseline: Option<Moment>,
    /// The command began that was under way as the fault struck; none without one.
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
    /// Just before the fault was undone; none if it was not.
    #[serde(rename = "heal_us")]
    pub heal: Option<Moment>,
    /// The node was Ready again.
    #[serde(rename = "ready_us")]
    pub ready: Option<Moment>,
    /// All that the node is there for worked again. None in evidence from before it was told from `ready`.
    #[serde(rename = "serving_us", default)]
    pub serving: Option<Moment>,
    /// The last sample was begun before this.
    #[serde(rename = "end_us")]
    pub end: Moment,
}

impl Phases {
    /// Returns the moment from which reports count: the fault, or without one the load's beginning.
    pub(in crate::verify) fn origin(&self) -> Moment {
        self.fault.unwrap_or(self.load)
    }

    /// Returns when the baseline began.
    pub(in crate::verify) fn from(&self) -> Moment {
        self.baseline.unwrap_or(self.load)
    }

    /// Returns whether something that lasted from `start` to `end` belongs to the baseline, which ends with the fault, or with the beginning of a
    /// command that it was to strike. What hung for a second before that is bad whatever came of it, and belongs there too.
    pub(in crate::verify) fn in_baseline(&self, start: Moment, end: Moment) -> bool {
        let known = end.min(start.after(SLOW));
        start >= self.from() && known < self.command.or(self.fault).unwrap_or(self.end)
    }
}

/// Something that shows, or fails to show, that the fault bit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proof {
    /// What was looked at.
    pub what: String,
    /// Whether it shows that the fault bit.
    pub holds: bool,
}

/// The pods whose move is measured when a worker is lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// How many there are to be.
    pub replicas: u32,
}

/// What the measuring itself cost.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Tester {
    /// Processor time of the probes' thread over the run's time; 0.05 is 5 % of one core.
    pub cpu_share: f64,
    /// The share of this machine's processors that its host gave to others since the baseline began.
    #[serde(default)]
    pub stolen_share: f64,
    /// The share of them that was busy meanwhile: a lab's nodes, the probes, and whatever else runs. Near 1 requests wait for a processor.
    /// None where that was not measured.
    #[serde(default)]
    pub busy_share: Option<f64>,
}

/// What was under test: names, versions, hashes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Subject {
    /// Versions: regent, kubernetes, and what the nodes say of themselves.
    pub versions: BTreeMap<String, String>,
    /// SHA-256 of every file that regent generated, by `NODE:PATH`, and the store path of what the nodes boot.
    pub hashes: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::fixture::evidence;

    /// The one says nothing of the other.
    #[test]
    fn a_worker_without_pods_is_told_beside_a_weakness() {
        let mut run = evidence().run;
        run.workload = Some(Workload { replicas: 2 });
        run.choose(run.fault.clone(), &Scenario::default(), true);
        assert_eq!(run.workload, None);
        let told = run.fault.weakness.unwrap();
        assert!(
            told.starts_with("the page cache survives; no test pod ran on the node"),
            "{told}"
        );
    }
}
