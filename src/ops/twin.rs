//! Creates a cluster's twin, runs some work in it, and removes it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use regent_infra::lab::{Lab, LabPaths, Record};
use regent_infra::server_checks;
use regent_model::config::{Connect, KubernetesVersion, Limit};
use regent_model::event::Events;
use regent_model::fan_out::on_nodes;
use regent_model::name::ClusterName;
use regent_model::plan::render::node_proxy::PODS_WAY;
use regent_model::plan::{Plan, derive};
use regent_model::wait::Wait;
use regent_reconcile::UpOptions;
use regent_verify::Operation;

use super::verify::{Refusal, VerificationError};
use super::{BackupSource, Session};
use crate::{LockMode, Opened};

type Result<T> = std::result::Result<T, VerificationError>;

/// The variable that directs a `regent` command to the twin.
pub const TWIN_VARIABLE: &str = "REGENT_TWIN";

/// The variable that overrides the Kubernetes version of `cluster.yaml` in the twin.
pub const TWIN_KUBERNETES_VARIABLE: &str = "REGENT_TWIN_KUBERNETES";

/// The state after an interrupt.
pub(super) const UNTOUCHED: &str = "the real cluster was not touched";

/// How long the removal is retried while interrupted work may still be using the twin.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// A twin to create.
pub(super) struct Twin<'a> {
    /// The twin's own plan, from [`twin`](regent_model::plan::derive::twin).
    pub(super) plan: Plan,
    /// The backup that it gets its data from.
    pub(super) backup: Option<&'a BackupSource>,
    /// Whether it stays after the work.
    pub(super) keep: bool,
}

impl Twin<'_> {
    /// Creates the twin, and calls `work` with the twin's session. Refuses if a twin exists, since it may be in use.
    pub(super) fn run<T: Send>(
        self,
        session: &Session<'_>,
        work: impl FnOnce(&Session<'_>, Opened) -> Result<T> + Send,
    ) -> Result<T> {
        let Self {
            mut plan,
            backup,
            keep,
        } = self;
        let paths = session.paths(&plan.cluster);
        let cluster = session.selected_name(session.head()?.name);
        if paths.root().exists() {
            return Err(VerificationError::TwinExists(cluster));
        }
        // A command that escapes from the twin finds the real cluster locked, or finds that it is not root's.
        let _lock = Lab::hold(&session.paths(&cluster))?;
        if pods_bypass_proxies(session, &cluster)? {
            derive::bypass_proxies(&mut plan);
        }
        super::client_go_probe::ensure(session, &session.store, &plan)?;
        let in_twin = session.for_twin();
        let create_and_work = || {
            in_twin.events.note("creating the cluster's twin");
            let defaults = (&UpOptions::default(), Default::default());
            crate::up::apply(&in_twin, &paths, plan, defaults, backup, UNTOUCHED)?;
            work(&in_twin, crate::open(&paths, LockMode::Change)?)
        };
        // A thread cannot leave a lab's network, so the work gets its own. The twin is removed even if it panics.
        let outcome = catch_unwind(AssertUnwindSafe(|| crate::on_own_thread(create_and_work)));
        let outcome = outcome.unwrap_or(Err(VerificationError::TwinPanicked));
        if !keep {
            remove(&paths, &session.events)?;
        }
        outcome.map_err(|error| VerificationError::InTwin(Box::new(error)))
    }
}

/// Asks a cluster on servers whether its own CNI plugin keeps the pods from their node's API proxy. If no server answers, it is
/// taken to, so that the twin promises no more than the cluster.
fn pods_bypass_proxies(session: &Session<'_>, cluster: &ClusterName) -> Result<bool> {
    let record = Record::read(&session.paths_of_original(cluster))?;
    let plan = record.as_ref().and_then(Record::running);
    let Some(plan) = plan.filter(|plan| {
        plan.connect == Connect::Machines && plan.network.cni.is_provided_by_owner()
    }) else {
        return Ok(false);
    };
    let servers = plan.nodes.iter().filter_map(|node| node.machine.as_ref());
    let ways = servers.map(|server| server_checks::run(&server.login, None, PODS_WAY));
    let ways = session.wait(UNTOUCHED, on_nodes(ways))?;
    let ways = Vec::from_iter(ways.iter().flatten().map(|way| way.trim()));
    // A node without pods has no bridge yet.
    let bypass = !ways.contains(&"proxy");
    if bypass {
        let why = match ways.is_empty() {
            true => "no server answers, so regent cannot tell whether the cluster's do",
            false => "the cluster's do not",
        };
        let note = format!("the twin's pods do not use their node's API proxy, because {why}");
        session.events.note(note);
    }
    Ok(bypass)
}

/// Refuses to create a twin in a session that already works on one.
pub(super) fn refuse_nesting(session: &Session<'_>) -> Result<()> {
    match session.twin {
        true => Err(Refusal::TwinOfTwin.into()),
        false => Ok(()),
    }
}

/// Prepares a shell command in which `regent` works on the twin, with this Kubernetes `version` if one is given.
/// `cluster` is how the real cluster is reached.
pub(super) fn command(
    session: &Session<'_>,
    cluster: &Connect,
    command: &str,
    version: Option<KubernetesVersion>,
    limit: Limit,
) -> Result<Operation> {
    if command.split_whitespace().any(|word| word == "sudo") {
        return Err(Refusal::Sudo.into());
    }
    let mut variables = vec![
        (TWIN_VARIABLE, "true".to_owned()),
        // The user's kubeconfig may point to the real cluster. `regent kubectl` uses the twin's.
        ("KUBECONFIG", "/dev/null".to_owned()),
    ];
    variables.extend(version.map(|version| (TWIN_KUBERNETES_VARIABLE, version.to_string())));
    let operation = session.user_command(command, &variables, limit)?;
    Ok(match cluster {
        Connect::Private => operation,
        // From this machine's network, the twin's addresses lead to the real cluster.
        Connect::Uri(_) | Connect::Remote(_) | Connect::Machines => operation.confined(),
    })
}

/// Removes the twin. After an interrupt, leftover work may hold its lock or write to it for a while.
fn remove(paths: &LabPaths, events: &Events) -> Result<()> {
    let wait = Wait::new(REMOVAL_TIMEOUT, Duration::from_millis(200));
    loop {
        let removed = Lab::down(paths, events);
        if (removed.is_ok() && !paths.root().exists()) || !wait.pause_for_retry_blocking() {
            return Ok(removed?);
        }
    }
}
