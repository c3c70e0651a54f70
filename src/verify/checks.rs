//! The user's own checks of an application (`checks` in `cluster.yaml`).
//!
//! [`runner`] makes attempts throughout a run and records them as [`Line`]s. [`measure`] is the pure function from those
//! lines to reports and reasons. `docs/reference/checks.md` defines the measurement.

mod attempt;
mod command;
mod dns;
#[cfg(test)]
pub(super) mod fixture;
mod http;
mod measure;
mod record;
mod report;
mod route;
mod runner;
mod surroundings;
#[cfg(test)]
mod tests;
pub(super) mod text;
mod vantage;

use std::collections::BTreeMap;
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{CheckOrigin, CheckSpec, without_credentials};
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::derive::twin_name;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use regent_model::redact::remember;
use rustls::ClientConfig;

use super::scenario::{Scenario, Target};
use super::subject::digest;

pub(super) use measure::measure;
pub(super) use record::{Attempt, Line, attempts};
pub use report::{CheckLedger, CheckReport};
pub(super) use runner::Running;
pub(super) use surroundings::Surroundings;

/// The checks of `cluster.yaml`, with the files that they name found and read.
#[derive(Debug, Clone, Default)]
pub struct Checks {
    items: Vec<Check>,
    /// The directory of `cluster.yaml`; absolute.
    directory: Utf8PathBuf,
    /// Variables for commands.
    environment: Vec<(String, String)>,
    /// Whether the cluster is a twin, whose checks must not reach the real cluster.
    is_twin: bool,
}

#[derive(Debug, Clone)]
struct Check {
    spec: CheckSpec,
    /// Set for an `https` URL.
    tls: Option<Arc<ClientConfig>>,
}

/// A program or file that a check names and that is unusable.
#[derive(Debug, PartialEq, Eq)]
pub struct UnusableFile {
    /// The key's path, such as `checks[0].exec`.
    pub key: String,
    pub message: String,
}

impl Checks {
    /// Finds the checks' programs and reads their CAs. Relative paths start in `directory`.
    pub fn new(specs: Vec<CheckSpec>, directory: &Utf8Path) -> Result<Self, UnusableFile> {
        let mut items = Vec::new();
        for (index, spec) in specs.into_iter().enumerate() {
            remember_secrets(&spec);
            let unusable = |key: &str, message: String| UnusableFile {
                key: format!("checks[{index}].{key}"),
                message: without_credentials(&message),
            };
            for (key, words) in [
                ("exec", &spec.exec),
                ("ledger.write", &spec.ledger.write),
                ("ledger.list", &spec.ledger.list),
            ] {
                if let Some(program) = words.first() {
                    command::require(program, directory).map_err(|why| unusable(key, why))?;
                }
            }
            let ca = spec.ca.as_ref().map(|ca| directory.join(ca));
            let https = spec.http.as_ref().filter(|url| url.is_https());
            let tls = https.map(|_| http::tls(ca.as_deref())).transpose();
            let tls = tls.map_err(|error| unusable("ca", chain(&error)))?;
            items.push(Check { spec, tls });
        }
        Ok(Self {
            items,
            directory: directory.to_owned(),
            ..Self::default()
        })
    }

    /// Returns these checks for a cluster or its twin, with the variables that direct `regent` to it.
    pub fn for_cluster(self, environment: Vec<(String, String)>, is_twin: bool) -> Self {
        Self {
            environment,
            is_twin,
            ..self
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    fn specs(&self) -> impl Iterator<Item = &CheckSpec> {
        self.items.iter().map(|check| &check.spec)
    }

    pub fn names(&self) -> Vec<&str> {
        self.specs().map(|spec| spec.name.as_str()).collect()
    }

    /// Each check's name, with a hash of its keys. Credentials in URLs and the values of headers are left out.
    pub fn fingerprints(&self) -> BTreeMap<String, String> {
        let fingerprint = |spec: &CheckSpec| {
            let mut spec = spec.clone();
            spec.headers.values_mut().for_each(String::clear);
            let commands = [
                &mut spec.exec,
                &mut spec.ledger.write,
                &mut spec.ledger.list,
            ];
            for word in commands.into_iter().flatten() {
                *word = without_credentials(word);
            }
            let keys = serde_json::to_string(&spec).unwrap_or_default();
            (spec.name, digest(&keys))
        };
        self.specs().map(fingerprint).collect()
    }

    /// Describes the first check whose `from` names no node of `plan` that runs pods.
    pub fn unknown_origin(&self, plan: &Plan) -> Option<String> {
        self.specs().find_map(|spec| match &spec.from {
            Some(CheckOrigin::Named(name)) if named(plan, name).is_none() => Some(format!(
                "check `{}` has `from: {name}`, but the cluster has no control-plane node or worker of that name",
                spec.name
            )),
            _ => None,
        })
    }

    /// Describes the first check that cannot be judged, because the scenario hits every node that could run it.
    pub fn unobservable(&self, plan: &Plan, scenario: &Scenario) -> Option<String> {
        let target = scenario.fault.target()?;
        let is_alone = |node: &NodePlan| plan.nodes_with(node.role).count() == 1;
        let is_hit = |node: &NodePlan| match target {
            Target::Host => true,
            Target::Node(name) => node.name == *name,
            Target::ControlPlane => node.role == NodeRole::ControlPlane,
            Target::AnyWorker => node.role == NodeRole::Worker && is_alone(node),
            Target::EtcdLeader | Target::EtcdQuorum => {
                plan.etcd_nodes().map(|it| &it.name).eq([&node.name])
            }
            Target::ControllerManagerLeader | Target::BusiestApiServer => {
                node.role == NodeRole::ControlPlane && is_alone(node)
            }
            _ => false,
        };
        let is_lost = |spec: &CheckSpec| {
            let origins = origins(plan, spec);
            !origins.is_empty() && origins.into_iter().all(is_hit)
        };
        let is_judged = |spec: &&CheckSpec| spec.budget.is_some() || spec.failures.is_some();
        let mut judged = self.specs().filter(is_judged);
        let spec = judged.find(|spec| spec.needs_node() && is_lost(spec))?;
        Some(format!(
            "the fault hits every node that could run the check `{}`",
            spec.name
        ))
    }
}

/// Keeps a check's credentials out of the evidence, also if an application or a node's log repeats them.
fn remember_secrets(spec: &CheckSpec) {
    for command in [&spec.exec, &spec.ledger.write, &spec.ledger.list] {
        remember(&command.join(" "));
    }
    for (name, value) in &spec.headers {
        if !name.eq_ignore_ascii_case("host") {
            remember(&format!("Authorization: {value}"));
        }
    }
    if let Some(url) = &spec.http {
        remember(url.with_credentials());
    }
}

/// The node that a check's `from` names, also by its short name or its name in a twin.
fn named<'p>(plan: &'p Plan, name: &NodeName) -> Option<&'p NodePlan> {
    let mut nodes = plan.nodes.iter().filter(|node| node.joins());
    let in_twin = twin_name(name.as_str()).ok();
    let exact = plan.node(name).filter(|node| node.joins());
    exact.or_else(|| {
        nodes.find(|node| {
            node.alias().as_ref() == Some(name) || in_twin.as_ref() == Some(&node.name)
        })
    })
}

/// The nodes on which a check's connections may start.
fn origins<'p>(plan: &'p Plan, spec: &CheckSpec) -> Vec<&'p NodePlan> {
    match &spec.from {
        Some(CheckOrigin::Named(name)) => named(plan, name).into_iter().collect(),
        _ => plan.nodes.iter().filter(|node| node.joins()).collect(),
    }
}
