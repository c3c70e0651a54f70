//! One run: wait until the cluster is at rest, run the scenario, and heal the nodes if a signal interrupts it.

use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use futures::future::join_all;
use jiff::Timestamp;
use regent_infra::fault;
use regent_infra::provider::DomainState;
use regent_infra::site::Site;
use regent_model::config::Limit;
use regent_model::event::chain;
use regent_verify::{self as verify, Operation, Scenario};

use super::{Options, Result, Run, VerificationError, target};
use crate::{CommandError, Session};

/// How long a run waits for its preconditions. After the loss of a worker, its pods take half a minute to move.
const REST_TIMEOUT: Duration = Duration::from_secs(120);

/// How long an interrupted run may take to revert its fault and write its evidence: a node's start, and one last read
/// that times out.
const WIND_UP_TIMEOUT: Duration = Duration::from_secs(120);

/// How long one node may take to be healed and answer. An emulated machine boots for a minute or more.
const HEAL_TIMEOUT: Duration = Duration::from_secs(200);

/// The state after an interrupt that comes before a run.
pub(super) const UNCHANGED: &str = "the cluster was not changed";

/// Runs a command under load. regent does not undo what the command does, even if it is interrupted.
pub(crate) async fn command(
    session: &Session<'_>,
    site: &Site,
    operation: &Operation,
    budget: Limit,
    out: &Utf8Path,
) -> Result<Run> {
    await_rest(session, site).await?;
    let directory = directory(out, site, &operation.scenario());
    let checks = session.checks()?;
    let verdict = verify::run_during_command(site, operation, budget.0, checks, &directory).await?;
    if session.interrupt.is_cancelled() {
        let left = format!("the command was stopped; the evidence so far is in {directory}");
        return Err(CommandError::interrupted(left).into());
    }
    Ok(Run { verdict, directory })
}

/// Injects a fault under load, once.
pub(crate) async fn fault(
    session: &Session<'_>,
    site: &Site,
    scenario: &Scenario,
    out: &Utf8Path,
) -> Result<Run> {
    target::check_located(site, scenario, session.twin).await?;
    target::check_supported(site, scenario).await?;
    await_rest(session, site).await?;
    let directory = directory(out, site, scenario);
    healing_on_interrupt(session, site, scenario, None, directory).await
}

/// Returns whether a void run is to be repeated, and then counts and announces that.
pub(super) fn retries(session: &Session<'_>, options: &Options, run: &Run, used: &mut u32) -> bool {
    if *used >= options.void_retries {
        return false;
    }
    *used += 1;
    if let Err(error) = verify::mark_repeated(&run.verdict, &run.directory) {
        session.events.warn(chain(&error));
    }
    session.events.warn(format!(
        "{}; see {}/report.html; retry {used} of {}",
        verify::headline(&run.verdict),
        run.directory,
        options.void_retries
    ));
    true
}

/// The evidence directory of a run that starts now.
pub(super) fn directory(out: &Utf8Path, site: &Site, scenario: &Scenario) -> Utf8PathBuf {
    out.join(verify::run_name(Timestamp::now(), &site.plan, scenario))
}

/// Waits for a run's preconditions, and returns those that are still unmet at the timeout.
pub(super) async fn await_rest(session: &Session<'_>, site: &Site) -> Result<Vec<String>> {
    let unmet = verify::await_preconditions(site, REST_TIMEOUT);
    Ok(session.or_interrupt(UNCHANGED, unmet).await?)
}

/// Runs a scenario. After a signal, the run reverts its fault and writes its evidence. Then every node that was running
/// before is healed, whether or not the others can be.
pub(super) async fn healing_on_interrupt(
    session: &Session<'_>,
    site: &Site,
    scenario: &Scenario,
    during: Option<&Operation>,
    directory: Utf8PathBuf,
) -> Result<Run> {
    let checks = session.checks()?;
    if let Some(why) = checks.unobservable(&site.plan, scenario) {
        let warning =
            format!("{why}, so this run cannot pass; use `from: host`, or another target");
        session.events.warn(warning);
    }
    let before = site.provider.nodes().await?;
    let overdue = async {
        session.interrupt.cancelled().await;
        node_time::sleep(WIND_UP_TIMEOUT).await;
    };
    let verdict = tokio::select! {
        verdict = verify::run(site, scenario, during, checks, &directory) => Some(verdict),
        () = overdue => None,
    };
    let has_evidence = match verdict {
        Some(verdict) if !session.interrupt.is_cancelled() => {
            return Ok(Run {
                verdict: verdict?,
                directory,
            });
        }
        verdict => matches!(verdict, Some(Ok(_))),
    };
    let running = before
        .into_iter()
        .filter(|(_, state)| *state == DomainState::Running);
    let failures = join_all(running.map(|(node, _)| async move {
        match node_time::timeout(HEAL_TIMEOUT, fault::revert(site, &node)).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some((node, error.to_string())),
            Err(_) => Some((
                node,
                format!("timed out after {} s", HEAL_TIMEOUT.as_secs()),
            )),
        }
    }))
    .await;
    Err(VerificationError::Interrupted {
        evidence: has_evidence.then_some(directory),
        unhealed: failures.into_iter().flatten().collect(),
    })
}
