//! The table of rules. A rule that stands higher may be the reason for what a lower one would find.

mod backups;
mod cluster;
mod node;
mod programs;
mod resources;

use std::collections::HashMap;

use regent_clients::kubernetes::NodeStatus;
use regent_model::plan::Plan;

use self::node::NodeFacts;
use super::Severity::{Cause, Warning};
use super::{Diagnosis, Evidence, Severity};
use crate::{CheckKind, ObservedState};

pub(crate) const OUT_OF_MEMORY: &str = "out-of-memory";
const NODE_SILENT: &str = "node-silent";
const ETCD_SILENT: &str = "etcd-silent";
/// The rules whose evidence is only an answer that did not come in time.
pub(super) const UNCERTAIN: [&str; 2] = [NODE_SILENT, ETCD_SILENT];
pub(super) const POD_FAILING: &str = "pod-failing";

/// A rule's input.
struct Facts<'a> {
    plan: &'a Plan,
    observed: &'a ObservedState,
    evidence: &'a Evidence,
    api_nodes: HashMap<&'a str, &'a NodeStatus>,
}

impl Facts<'_> {
    fn fails(&self, kind: CheckKind) -> bool {
        let mut checks = self.observed.checks.iter();
        checks.any(|it| it.kind == kind && !it.ok())
    }
}

/// A rule's output.
struct Found {
    problem: String,
    remedy: String,
    lasts: bool,
}

impl Found {
    /// Something that may pass by itself, or that `up` repairs.
    fn new(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            problem: problem.into(),
            remedy: remedy.into(),
            lasts: false,
        }
    }

    /// Something for which no operation should wait.
    fn lasting(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            lasts: true,
            ..Self::new(problem, remedy)
        }
    }
}

enum Test {
    OfNode(fn(&NodeFacts<'_>) -> Option<Found>),
    OfCluster(fn(&Facts<'_>) -> Option<Found>),
}

use Test::{OfCluster, OfNode};

/// The names are in `docs/reference/diagnosis.md`, and programs read them.
const RULES: &[(&str, Severity, Test)] = &[
    ("fault", Cause, OfNode(node::fault)),
    ("node-down", Cause, OfNode(node::down)),
    ("disk-read-only", Cause, OfNode(resources::read_only_disk)),
    ("disk-full", Cause, OfNode(resources::full_disk)),
    (OUT_OF_MEMORY, Cause, OfNode(resources::out_of_memory)),
    ("clock", Cause, OfNode(resources::wrong_clock)),
    (
        "certificates-expired",
        Cause,
        OfNode(node::expired_certificates),
    ),
    ("service-down", Cause, OfNode(programs::stopped_unit)),
    (
        "component-paused",
        Cause,
        OfNode(programs::paused_component),
    ),
    (
        "component-missing",
        Cause,
        OfNode(programs::missing_manifest),
    ),
    ("component-down", Cause, OfNode(programs::failed_component)),
    ("etcd-cut-off", Cause, OfNode(node::cut_off_member)),
    (ETCD_SILENT, Cause, OfNode(node::silent_member)),
    ("forwarding-off", Cause, OfNode(node::no_forwarding)),
    (NODE_SILENT, Cause, OfNode(node::silent)),
    ("etcd-full", Cause, OfCluster(cluster::full_etcd)),
    ("webhook", Cause, OfCluster(cluster::dead_webhook)),
    (
        "file-changed",
        Cause,
        OfNode(node::changed_files_of_failing_node),
    ),
    ("node-pressure", Cause, OfNode(resources::pressure)),
    ("node-not-ready", Cause, OfNode(programs::unready_kubelet)),
    (POD_FAILING, Cause, OfCluster(cluster::failing_pod)),
    ("file-changed", Warning, OfNode(node::changed_files)),
    ("disk-low", Warning, OfNode(resources::low_disk)),
    ("memory-low", Warning, OfNode(resources::low_memory)),
    ("etcd-quota", Warning, OfCluster(cluster::near_quota)),
    ("etcd-slow", Warning, OfNode(resources::slow_member)),
    ("backups-stopped", Warning, OfNode(backups::stopped)),
    ("backups-unmounted", Warning, OfNode(backups::unmounted)),
    ("backups-old", Warning, OfCluster(backups::old)),
    ("backups-none", Warning, OfCluster(backups::none)),
];

#[cfg(test)]
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    RULES.iter().map(|rule| rule.0)
}

/// Runs every rule. A node has at most one cause, and then no warning. While every check passes, a cause is a warning.
pub(crate) fn apply(plan: &Plan, observed: &ObservedState, evidence: &Evidence) -> Vec<Diagnosis> {
    let facts = Facts {
        plan,
        observed,
        evidence,
        api_nodes: observed.api_nodes(),
    };
    let mut unexplained = Vec::from_iter(plan.nodes.iter().map(|node| NodeFacts::of(&facts, node)));
    let mut all: Vec<Diagnosis> = Vec::new();
    for (rule, severity, test) in RULES {
        let mut found = Vec::new();
        match test {
            OfCluster(test) => found.extend(test(&facts).map(|it| (None, it))),
            OfNode(test) => unexplained.retain(|node| {
                let result = test(node);
                let is_explained = result.is_some() && *severity == Cause;
                found.extend(result.map(|it| (Some(node.name().clone()), it)));
                !is_explained
            }),
        }
        let severity = if observed.healthy() {
            Warning
        } else {
            *severity
        };
        for (
            node,
            Found {
                problem,
                remedy,
                lasts,
            },
        ) in found
        {
            // Nodes that share a disk have one problem, and the first one's remedy stands for all.
            match all.iter_mut().find(|it| {
                it.rule == *rule
                    && it.problem == problem
                    && (severity == Warning || it.remedy == remedy)
            }) {
                Some(same) => same.nodes.extend(node),
                None => all.push(Diagnosis {
                    rule,
                    severity,
                    nodes: Vec::from_iter(node),
                    problem,
                    remedy,
                    lasts,
                }),
            }
        }
    }
    all
}
