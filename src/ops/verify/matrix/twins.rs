//! The cells of a matrix that run on twins: other configurations, and changes that the cluster could not undo.

use regent_model::config::{Machine, Overrides, Severity};
use regent_model::event::chain;
use regent_model::plan::Plan;
use regent_model::plan::derive;
use regent_verify::{Matrix, Seen};

use super::check_node_names;
use super::runner::Runner;
use crate::cluster_file::{ClusterFile, ClusterFileError};
use crate::twin::{self, Twin};
use crate::verify::{Refusal, Result};
use crate::{CommandError, Session};

/// A twin's plan, and the indices of its cells.
pub(super) type PlannedTwin = (Plan, Vec<usize>);

/// Plans the twins that a matrix needs. An impossible twin is an error in the user's own file. In a built-in matrix its
/// cells are marked as unsupported.
pub(super) fn plan_all(
    session: &Session<'_>,
    matrix: &mut Matrix,
    is_user_file: bool,
) -> Result<Vec<PlannedTwin>> {
    let twins = matrix.twins();
    if twins.is_empty() {
        return Ok(Vec::new());
    }
    twin::refuse_nesting(session)?;
    // This reports errors in cluster.yaml itself with their positions.
    session.plan()?;
    let (machine, mut planned) = (Machine::observe(), Vec::new());
    for (overrides, indices) in twins {
        let twin = match overrides.contains_key("name") {
            true => {
                Err("`name` cannot be overridden: a twin is named after its cluster".to_owned())
            }
            false => plan(session, &machine, &overrides).map_err(|error| describe(&error)),
        };
        match twin {
            Ok(plan) => {
                if is_user_file {
                    check_node_names(matrix, &indices, &plan)?;
                }
                planned.push((plan, indices));
            }
            Err(why) => {
                for index in indices {
                    let cell = &mut matrix.cells[index];
                    if is_user_file {
                        return Err(Refusal::InvalidCell(format!("{}: {why}", cell.label())).into());
                    }
                    cell.seen = Some(Seen::Missing(why.clone()));
                }
            }
        }
    }
    Ok(planned)
}

/// Plans the twin of `cluster.yaml` with these overrides.
fn plan(session: &Session, machine: &Machine, overrides: &Overrides) -> Result<Plan, CommandError> {
    let auto = |cluster: &_| session.auto_driver(cluster);
    let existing = session.existing_cluster(&session.head()?.name);
    let mut file = ClusterFile::overridden(&session.file, machine, auto, overrides, &existing)?;
    session.choose_patch(&mut file)?;
    session.name_servers(&mut file, Default::default())?;
    let twin = derive::twin(&file.plan)?;
    for note in derive::twin_notes(&file.plan, &twin) {
        session.events.note(note);
    }
    Ok(twin)
}

/// Says in one line why a twin is impossible.
fn describe(error: &CommandError) -> String {
    if let CommandError::ClusterFile(error) = error
        && let ClusterFileError::Wrong(diagnostics) = &**error
    {
        let errors = diagnostics.iter();
        let errors = errors.filter(|one| one.severity == Severity::Error);
        let messages = errors.map(|one| match &one.hint {
            Some(hint) => format!("{} ({hint})", one.message),
            None => one.message.clone(),
        });
        return messages.collect::<Vec<_>>().join("; ");
    }
    chain(error)
}

/// Creates each twin in turn, runs its cells, and removes it.
pub(super) fn run_all(
    session: &Session<'_>,
    runner: &mut Runner<'_>,
    twins: Vec<PlannedTwin>,
) -> Result<()> {
    for (plan, indices) in twins {
        session.require_root()?;
        let twin = Twin {
            plan,
            backup: None,
            keep: false,
        };
        twin.run(session, |session, opened| {
            runner.run_cells(session, opened, &indices, None)
        })?;
    }
    Ok(())
}
