//! Says why a cluster is unhealthy, and which limit it is about to reach (ADR 71).
//!
//! [`evidence`] asks the nodes. [`rules`] is a table of pure functions over their answers and one observation, so a new
//! cause is one row there and one in its test.

mod differences;
mod edits;
mod evidence;
mod leads;
mod messages;
mod rules;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::{Duration, Instant};

use regent_infra::site::Site;
use regent_model::event::abridged;
use regent_model::fan_out::on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use serde::Serialize;

pub use self::differences::differences;
pub use self::edits::edits;
pub(crate) use self::evidence::Evidence;
pub use self::leads::{Lead, leads};
pub(crate) use self::rules::{OUT_OF_MEMORY, apply};
use crate::{CheckKind, ObserveTimeouts, ObservedState};

/// The advice for a node that answers on SSH, but whose state cannot be read.
pub(crate) fn why_it_may_hang(node: &NodeName) -> String {
    format!(
        "it may be overloaded, or a mount or systemd may hang; see `regent ssh {node} 'ps -eo stat,pcpu,etime,args --sort=-pcpu'`"
    )
}

/// What a finding means for the user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// It makes health checks fail.
    Cause,
    /// It will, or it puts data at risk.
    Warning,
}

/// A cause of failing health checks, or a warning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Diagnosis {
    /// The stable name of the rule that found it.
    pub rule: &'static str,
    pub severity: Severity,
    /// Empty if it concerns the whole cluster.
    pub nodes: Vec<NodeName>,
    /// What is wrong, with the evidence.
    pub problem: String,
    /// What to do. Commands are in backticks.
    pub remedy: String,
    /// Whether it stays until somebody acts.
    #[serde(skip)]
    pub(crate) lasts: bool,
    #[serde(skip)]
    is_certain: bool,
    /// Whether it names only the part that fails, and not why.
    #[serde(skip)]
    is_open: bool,
    #[serde(skip)]
    explains: rules::Explains,
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.summary(), self.remedy)
    }
}

impl Diagnosis {
    /// The nodes and the problem.
    pub fn summary(&self) -> String {
        match &*Vec::from_iter(self.nodes.iter().map(NodeName::to_string)) {
            [] => self.problem.clone(),
            nodes => format!("{}: {}", abridged(nodes, 8), self.problem),
        }
    }

    pub fn is_cause(&self) -> bool {
        self.severity == Severity::Cause
    }

    /// Whether it is a cause that a slow host cannot account for.
    pub(crate) fn is_certain(&self) -> bool {
        self.is_cause() && self.is_certain
    }

    /// Whether the failure of this check may be a mere symptom of it.
    pub(crate) fn explains(&self, plan: &Plan, check: CheckKind) -> bool {
        let is_worker = |name| {
            plan.node(name)
                .is_some_and(|it| it.role == NodeRole::Worker)
        };
        let is_on_workers = !self.nodes.is_empty() && self.nodes.iter().all(is_worker);
        let is_of_control_plane =
            check == CheckKind::ApiServers || CheckKind::CONTROL_PLANE.contains(&check);
        self.is_cause() && self.explains.includes(check) && !(is_on_workers && is_of_control_plane)
    }
}

/// The causes of an observation's failing checks, the deepest first, and then the warnings.
pub async fn diagnose(site: &Site, observed: &ObservedState) -> Vec<Diagnosis> {
    let evidence = Box::pin(Evidence::collect(site, observed)).await;
    apply(&site.plan, observed, &evidence)
}

/// Whether a check fails, and no cause has a known repair.
fn is_unexplained(observed: &ObservedState, diagnoses: &[Diagnosis]) -> bool {
    !observed.healthy() && !diagnoses.iter().any(|it| it.is_cause() && !it.is_open)
}

/// Runs a script on the nodes that were observed, and returns the output of those that answer in time.
async fn ask_nodes<'a>(
    site: &'a Site,
    observed: &ObservedState,
    script: &str,
) -> Vec<(&'a NodePlan, String)> {
    // A missing answer changes which node counts as unusual, so a busy node is worth the wait.
    let limit = 2 * ObserveTimeouts::for_status(&site.plan).node;
    let nodes = site.plan.nodes.iter();
    let answering = nodes.filter(|node| observed.guest(&node.name).is_some());
    let asked = answering.map(async |node| {
        let script = site.node(&node.name)?.script(script.to_owned());
        Some((node, script.deadline(limit).run().await.ok()?))
    });
    on_nodes(asked).await.into_iter().flatten().collect()
}

/// Only the causes.
pub(crate) async fn causes(site: &Site, observed: &ObservedState) -> Vec<Diagnosis> {
    let mut found = diagnose(site, observed).await;
    found.retain(Diagnosis::is_cause);
    found
}

/// Looks for causes while an operation waits for a healthy cluster.
pub(crate) struct Lookout {
    last: Instant,
    /// The lasting causes so far.
    seen: Vec<Diagnosis>,
}

impl Lookout {
    /// Most waits are over sooner.
    const PAUSE: Duration = Duration::from_secs(10);

    pub(crate) fn new() -> Self {
        Self {
            last: Instant::now(),
            seen: Vec::new(),
        }
    }

    /// The causes, once waiting cannot help: one that lasts has been found twice.
    pub(crate) async fn hopeless(
        &mut self,
        site: &Site,
        observed: &ObservedState,
    ) -> Option<Vec<Diagnosis>> {
        if node_time::since(self.last) < Self::PAUSE {
            return None;
        }
        let found = causes(site, observed).await;
        self.last = Instant::now();
        self.is_repeated(&found).then_some(found)
    }

    fn is_repeated(&mut self, found: &[Diagnosis]) -> bool {
        let lasting = || found.iter().filter(|it| it.lasts);
        let was_seen = |it: &Diagnosis| {
            self.seen
                .iter()
                .any(|old| (old.rule, &old.nodes) == (it.rule, &it.nodes))
        };
        let is_repeated = lasting().any(was_seen);
        self.seen.extend(lasting().cloned());
        is_repeated
    }
}
