//! Runs the cells of a matrix on one cluster, and repairs or restores the cluster when a cell leaves it unhealthy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use camino::Utf8Path;
use jiff::Timestamp;
use regent_infra::fault;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::SnapshotName;
use regent_reconcile::{self as reconcile, UpOptions};
use regent_verify::{self as verify, Matrix, Operation, Ruling, Scenario, Seen};

use crate::verify::{
    Options, Refusal, Result, Run, VerificationError, reach_planned_nodes, run, target,
};
use crate::{LockMode, Opened, Session};

/// The previous run on the same cluster.
struct PreviousRun {
    /// Its cell, for messages.
    label: String,
    /// Its request rate, unless it was void.
    rate_hz: Option<u32>,
    /// Whether it had a `during` command.
    has_command: bool,
}

impl PreviousRun {
    /// Spares the next run its measurement. A command takes CPU time, so the rate is reused only if both runs or neither have one.
    fn pass_on_rate(&self, next: &mut Scenario, has_command: bool) {
        next.rate_hz = self.rate_hz.filter(|_| has_command == self.has_command);
    }
}

/// A matrix in progress.
pub(super) struct Runner<'a> {
    pub(super) matrix: &'a mut Matrix,
    /// Each cell's `during` command, if it has one.
    pub(super) commands: &'a [Option<Operation>],
    pub(super) directory: &'a Utf8Path,
    pub(super) options: &'a Options,
    /// How often each cell has been repeated, by its index.
    pub(super) retries: BTreeMap<usize, u32>,
}

impl Runner<'_> {
    /// Runs the cells at these indices, and saves each result at once. If a cell leaves the cluster unhealthy, the
    /// cluster is repaired, or else the snapshot `restore` is restored.
    pub(super) fn run_cells(
        &mut self,
        session: &Session<'_>,
        mut opened: Opened,
        mut indices: &[usize],
        restore: Option<&SnapshotName>,
    ) -> Result<()> {
        let mut just_started = session.twin;
        loop {
            if indices.iter().any(|&index| self.commands[index].is_some()) {
                reach_planned_nodes(session, &mut opened)?;
            }
            let cells = async |site| {
                self.check_targets(&site, indices, just_started).await?;
                self.run_until_restore_needed(session, site, indices, restore)
                    .await
            };
            let done = crate::on_own_thread(|| session.on_opened(opened, cells))?;
            indices = &indices[done..];
            let Some(snapshot) = restore.filter(|_| !indices.is_empty()) else {
                return Ok(());
            };
            crate::on_own_thread(|| crate::snapshot::restore(session, snapshot))?;
            opened = session.open(LockMode::Change)?;
            just_started = true;
        }
    }

    /// Refuses the matrix if the pod or Lease of any cell has no node. Skipping that cell would hide a typo.
    async fn check_targets(
        &self,
        site: &Site,
        indices: &[usize],
        just_started: bool,
    ) -> Result<()> {
        for &index in indices {
            let scenario = self.matrix.cells[index].scenario();
            let scenario = scenario.map_err(Refusal::InvalidCell)?;
            target::check_located(site, &scenario, just_started).await?;
        }
        Ok(())
    }

    /// Runs cells until the snapshot must be restored, and returns how many it has run.
    async fn run_until_restore_needed(
        &mut self,
        session: &Session<'_>,
        mut site: Site,
        indices: &[usize],
        restore: Option<&SnapshotName>,
    ) -> Result<usize> {
        // Keeps the tunnel to nodes on another host open while `site` is replaced.
        let _entered = Arc::clone(&site.lab);
        let (events, count) = (&session.events, self.matrix.cells.len());
        let mut previous = None;
        for (done, &index) in indices.iter().enumerate() {
            let cell = &mut self.matrix.cells[index];
            cell.adapt_to(&site.plan);
            let label = cell.label();
            events.note(format!("{} of {count}: {label}", index + 1));
            let mut scenario = cell.scenario().map_err(Refusal::InvalidCell)?;
            target::resolve_name(&mut scenario, &site.plan);
            let why = unsupported(&site, &scenario, cell.during.as_deref()).await;
            let unobservable = session.checks()?.unobservable(&site.plan, &scenario);
            if let Some(why) = why.or(unobservable) {
                self.matrix.cells[index].seen = Some(Seen::Missing(why));
                self.save()?;
            } else {
                let mut is_due = true;
                while is_due {
                    if !make_ready(session, &site, previous.as_ref(), restore).await? {
                        return Ok(done);
                    }
                    let run = self
                        .run_cell(session, &site, index, scenario.clone(), &mut previous)
                        .await?;
                    self.save()?;
                    is_due = self.repeats(session, index, &run);
                }
            }
            events.note(format!("{label}: {}", self.matrix.cells[index].word()));
            if self.commands[index].is_some() && done + 1 < indices.len() {
                // The next cell runs on the cluster as the command has left it.
                site = verify::reopen(&site)
                    .await
                    .map_err(|error| VerificationError::Reopen(error.into()))?;
            }
        }
        Ok(indices.len())
    }

    /// Runs one cell, and records its result. The run becomes the `previous` one.
    async fn run_cell(
        &mut self,
        session: &Session<'_>,
        site: &Site,
        index: usize,
        mut scenario: Scenario,
        previous: &mut Option<PreviousRun>,
    ) -> Result<Run> {
        let (begun, during) = (Instant::now(), self.commands[index].as_ref());
        if let Some(previous) = previous {
            previous.pass_on_rate(&mut scenario, during.is_some());
        }
        let mut name = verify::run_name(Timestamp::now(), &site.plan, &scenario);
        if let Some(during) = during {
            name = format!("{name}-{}", during.scenario().slug());
        }
        let out = self.directory.join(name);
        let run = run::healing_on_interrupt(session, site, &scenario, during, out).await?;
        let (cell, verdict) = (&mut self.matrix.cells[index], &run.verdict);
        cell.note(verdict, begun.elapsed());
        if previous.is_none()
            && let Some(risk) = verify::fsync_risk(&verdict.subject.etcd_without_fsync)
        {
            session.events.warn(risk);
        }
        *previous = Some(PreviousRun {
            label: cell.label(),
            rate_hz: (verdict.verdict != Ruling::Void).then_some(verdict.load.rate_hz),
            has_command: during.is_some(),
        });
        Ok(run)
    }

    /// Whether a cell runs again. Its command does not: it has changed the cluster that it was meant for.
    fn repeats(&mut self, session: &Session<'_>, index: usize, run: &Run) -> bool {
        let is_open = self.matrix.cells[index].is_open() && run.verdict.phases.command.is_none();
        is_open
            && run::retries(
                session,
                self.options,
                run,
                self.retries.entry(index).or_default(),
            )
    }

    /// Writes the results so far.
    pub(super) fn save(&self) -> Result<()> {
        let written = self.matrix.write(self.directory);
        written.map_err(|source| VerificationError::WriteMatrix {
            path: self.directory.to_owned(),
            source,
        })
    }
}

/// Gets the cluster ready for a run. Returns false if the snapshot `restore` must be restored first.
///
/// The previous run started on a healthy cluster, so any damage comes from that run.
async fn make_ready(
    session: &Session<'_>,
    site: &Site,
    previous: Option<&PreviousRun>,
    restore: Option<&SnapshotName>,
) -> Result<bool> {
    let unmet = run::await_rest(session, site).await?;
    // Health checks may not notice a fault that could not be reverted.
    if unmet.is_empty() && site.lab.record().faults.is_empty() {
        return Ok(true);
    }
    let Some(PreviousRun { label, .. }) = previous else {
        return Err(VerificationError::Unhealthy(unmet.join("; ")));
    };
    if let Some(snapshot) = restore {
        let note =
            format!("{label} left the cluster unhealthy; restoring the snapshot `{snapshot}`");
        session.events.note(note);
    } else {
        repair(session, site)
            .await
            .map_err(|error| VerificationError::Repair {
                cell: label.clone(),
                source: Box::new(error),
            })?;
    }
    Ok(restore.is_none())
}

/// Why a cell and its command cannot run on this cluster, or `None` if they can.
async fn unsupported(site: &Site, scenario: &Scenario, command: Option<&str>) -> Option<String> {
    let exists = target::check_exists(&site.plan, scenario);
    match exists.and_then(|()| target::check_replaced_node(&site.plan, command.unwrap_or_default()))
    {
        Err(error) => Some(chain(&error)),
        Ok(()) => target::unsupported(site, scenario).await.map(str::to_owned),
    }
}

/// The state after an interrupt during a repair.
const UNREPAIRED: &str = "the repair is incomplete; run `regent up` to finish it";

/// Reverts the remaining faults, and repairs the cluster as `regent up` does.
async fn repair(session: &Session<'_>, site: &Site) -> Result<()> {
    for active in site.lab.record().faults {
        // If the node is gone, so is its fault.
        if let Err(error) = fault::revert(site, &active.node).await {
            session.events.warn(chain(&error));
        }
    }
    let image = crate::boot_image(site)?;
    let options = UpOptions::default();
    let up = reconcile::up(site, &image, &options);
    session.or_interrupt(UNREPAIRED, up).await??;
    match run::await_rest(session, site).await? {
        unmet if unmet.is_empty() => Ok(()),
        unmet => Err(VerificationError::StillUnhealthy(unmet.join("; "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A rate that the machine sustains without a command is too high during one.
    #[test]
    fn the_request_rate_is_reused_only_under_the_same_conditions() {
        let kept = |had_command: bool, now: bool| {
            let previous = PreviousRun {
                label: String::new(),
                rate_hz: Some(20),
                has_command: had_command,
            };
            let mut next = Scenario::default();
            previous.pass_on_rate(&mut next, now);
            assert_eq!(next.baseline, std::time::Duration::from_secs(5));
            next.rate_hz
        };
        assert_eq!([kept(false, false), kept(true, true)], [Some(20); 2]);
        assert_eq!([kept(false, true), kept(true, false)], [None; 2]);
    }
}
