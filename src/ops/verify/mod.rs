//! The use cases of `regent verify`: one fault or a [`series`] of runs, a command under load, and a [`matrix`].
//!
//! Each locks the cluster from start to end, because any other change to it would show in the verdict.

mod consent;
mod error;
pub mod matrix;
pub(super) mod run;
pub mod series;
pub(super) mod target;

use camino::Utf8PathBuf;

use self::consent::Planned;
pub use self::error::{Refusal, VerificationError};
use regent_adopt::limits::Operation;
use regent_clients::kubernetes::check_admin_kubeconfig;
use regent_model::config::Limit;
use regent_model::name::ClusterName;
use regent_store::image::{HostPart, NodeImage};
use regent_verify::Verdict;

use super::{LockMode, Opened, Session, client_go_probe, limits};

type Result<T, E = VerificationError> = std::result::Result<T, E>;

/// The options that every kind of verification takes.
#[derive(Debug)]
pub struct Options {
    /// The directory in which each run gets its own.
    pub out: Utf8PathBuf,
    /// The cluster that the user named with `--i-know-this-is`.
    pub confirmed: Option<ClusterName>,
    /// How long a command under load may take.
    pub timeout: Limit,
    /// How often a void run of a fault is repeated.
    pub void_retries: u32,
}

/// A finished run.
#[derive(Debug)]
pub struct Run {
    pub verdict: Verdict,
    /// The directory of its evidence and report.
    pub directory: Utf8PathBuf,
}

/// Runs a shell command under load, and judges its outage against `budget`.
pub fn command(
    session: &Session<'_>,
    options: &Options,
    command: &str,
    budget: Limit,
) -> Result<Run> {
    session.checks()?;
    // The command's thread must start before this one enters the lab's network.
    let operation = session.user_command(command, &[], options.timeout)?;
    let mut opened = session.open(LockMode::Change)?;
    prepare(session, options, &mut opened, Planned::Command)?;
    reach_planned_nodes(session, &mut opened)?;
    session.on_opened(opened, async |site| {
        run::command(session, &site, &operation, budget, &options.out).await
    })
}

/// Checks that a verification may start on the opened cluster, and begins to record its events.
fn prepare(
    session: &Session<'_>,
    options: &Options,
    opened: &mut Opened,
    planned: Planned<'_>,
) -> Result<()> {
    limits::require_if_known(session, Operation::Verify)?;
    if let Some(unknown) = session.checks()?.unknown_origin(&opened.plan) {
        return Err(Refusal::UnknownOrigin(unknown).into());
    }
    consent::check(session, &opened.plan, planned, options.confirmed.as_ref())?;
    if let Some(active) = opened.record.faults.first() {
        return Err(VerificationError::FaultActive(Box::new(active.clone())));
    }
    check_admin_kubeconfig(&opened.lab.paths().kubeconfig())?;
    session.ensure_parts(opened, &[HostPart::Probe])?;
    let store = opened.record.image.as_ref().and_then(NodeImage::store);
    client_go_probe::ensure(session, store.unwrap_or(&session.store), &opened.plan)?;
    session.frontend.record_events(&opened.lab.paths().events());
    Ok(())
}

/// Makes the nodes reachable that a command may add. An invalid `cluster.yaml` is left for that command to report.
fn reach_planned_nodes(session: &Session<'_>, opened: &mut Opened) -> Result<()> {
    if let Ok(wanted) = session.plan() {
        opened.reach(&wanted)?;
    }
    Ok(())
}
