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
use super::{Diagnosis, Evidence};
use crate::{CheckKind, ObservedState};

pub(crate) const OUT_OF_MEMORY: &str = "out-of-memory";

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

    /// Whether some API server is unusable. What needs it fails too, and is no cause.
    fn lacks_api_server(&self) -> bool {
        self.fails(CheckKind::ApiServers) || self.fails(CheckKind::LoadBalancer)
    }
}

/// A rule's output.
struct Found {
    problem: String,
    remedy: String,
    lasts: bool,
    is_certain: bool,
    is_open: bool,
}

impl Found {
    /// Something that may pass by itself, or that `up` repairs.
    fn new(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            problem: problem.into(),
            remedy: remedy.into(),
            lasts: false,
            is_certain: true,
            is_open: false,
        }
    }

    /// Only an answer that did not come in time, as on a slow host.
    fn late(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            is_certain: false,
            ..Self::new(problem, remedy)
        }
    }

    /// Marks a finding that names only the part that fails, and not why.
    fn open(self) -> Self {
        Self {
            is_open: true,
            ..self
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

/// The checks that can fail because of what a rule finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Explains {
    /// The rule only warns.
    Nothing,
    /// Those of the system's pods and their network.
    Pods,
    /// Those too that need every Node to be ready. The check of the kubelets asks only those that are.
    Nodes,
    All,
}

impl Explains {
    pub(super) fn includes(self, check: CheckKind) -> bool {
        use CheckKind as Check;
        match check {
            Check::Certificates | Check::Versions => false,
            Check::Dns | Check::KubeProxy | Check::PodNetwork | Check::Services | Check::Addons => {
                self != Nothing
            }
            Check::Nodes | Check::Controllers => matches!(self, Nodes | All),
            Check::Domains
            | Check::LoadBalancer
            | Check::Etcd
            | Check::Api
            | Check::ApiServers
            | Check::Kubelets => self == All,
        }
    }
}

use Explains::{All, Nodes, Nothing, Pods};
use Test::{OfCluster, OfNode};

/// The names are in `docs/reference/diagnosis.md`, and programs read them.
const RULES: &[(&str, Explains, Test)] = &[
    ("fault", All, OfNode(node::fault)),
    ("node-down", All, OfNode(node::down)),
    ("disk-read-only", All, OfNode(resources::read_only_disk)),
    ("disk-full", All, OfNode(resources::full_disk)),
    (OUT_OF_MEMORY, All, OfNode(resources::out_of_memory)),
    ("clock", All, OfNode(resources::wrong_clock)),
    (
        "certificates-expired",
        All,
        OfNode(node::expired_certificates),
    ),
    ("service-down", All, OfNode(programs::stopped_unit)),
    ("balancer-closed", All, OfNode(programs::closed_balancer)),
    ("component-paused", All, OfNode(programs::paused_component)),
    ("component-missing", All, OfNode(programs::missing_manifest)),
    ("component-down", All, OfNode(programs::failed_component)),
    ("etcd-cut-off", All, OfNode(node::cut_off_member)),
    ("etcd-silent", All, OfNode(node::silent_member)),
    ("forwarding-off", Pods, OfNode(node::no_forwarding)),
    ("node-silent", All, OfNode(node::silent)),
    ("etcd-full", All, OfCluster(cluster::full_etcd)),
    ("webhook", All, OfCluster(cluster::dead_webhook)),
    (
        "file-changed",
        All,
        OfNode(node::changed_files_of_failing_node),
    ),
    ("node-pressure", Nodes, OfNode(resources::pressure)),
    ("node-missing", Nodes, OfNode(programs::missing_node)),
    ("node-not-ready", Nodes, OfNode(programs::unready_kubelet)),
    ("pod-refused", Pods, OfCluster(cluster::refused_pod)),
    ("pod-failing", Pods, OfCluster(cluster::failing_pod)),
    ("file-changed", Nothing, OfNode(node::changed_files)),
    (
        "encryption-uneven",
        Nothing,
        OfNode(programs::missing_encryption),
    ),
    ("disk-low", Nothing, OfNode(resources::low_disk)),
    ("memory-low", Nothing, OfNode(resources::low_memory)),
    ("etcd-quota", Nothing, OfCluster(cluster::near_quota)),
    ("etcd-slow", Nothing, OfNode(resources::slow_member)),
    ("backups-stopped", Nothing, OfNode(backups::stopped)),
    ("backups-unmounted", Nothing, OfNode(backups::unmounted)),
    ("backups-old", Nothing, OfCluster(backups::old)),
    ("backups-none", Nothing, OfCluster(backups::none)),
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
    for (rule, explains, test) in RULES {
        let mut found = Vec::new();
        match test {
            OfCluster(test) => found.extend(test(&facts).map(|it| (None, it))),
            OfNode(test) => unexplained.retain(|node| {
                let result = test(node);
                let is_explained = result.is_some() && *explains != Nothing;
                found.extend(result.map(|it| (Some(node.name().clone()), it)));
                !is_explained
            }),
        }
        let severity = if observed.healthy() || *explains == Nothing {
            Warning
        } else {
            Cause
        };
        for (
            node,
            Found {
                problem,
                remedy,
                lasts,
                is_certain,
                is_open,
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
                    is_certain,
                    is_open,
                    explains: *explains,
                }),
            }
        }
    }
    all
}
