//! The cells of a matrix that are done to twins of the cluster: what it cannot become, or would never come back from.

use super::check_names;
use super::runner::Filling;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::restore::FromBackup;
use crate::cli::twin::{self, Twin};
use crate::config::{Machine, Overrides, Severity};
use crate::event::chain;
use crate::ops::cluster_file::{ClusterFile, ClusterFileError};
use crate::plan::Plan;
use crate::plan::derive;
use crate::verify::{Matrix, Seen};

/// A twin, and the places of its cells.
pub(super) type Planned = (Plan, Vec<usize>);

/// Plans the twins that a matrix needs. One that this cluster cannot have is a mistake in a matrix of the user's own; in another one its cells
/// cannot be done.
pub(super) fn planned(
    context: &Context,
    matrix: &mut Matrix,
    is_own: bool,
) -> Result<Vec<Planned>, Failure> {
    let twins = matrix.twins();
    if twins.is_empty() {
        return Ok(Vec::new());
    }
    twin::check_is_none(context)?;
    // What is wrong with the file itself is said with its place.
    context.plan()?;
    let (machine, mut planned) = (Machine::observe(), Vec::new());
    for (overrides, places) in twins {
        match plan(context, &machine, &overrides) {
            Ok(plan) => {
                if is_own {
                    check_names(matrix, &places, &plan)?;
                }
                planned.push((plan, places));
            }
            Err(why) => {
                for place in places {
                    let cell = &mut matrix.cells[place];
                    if is_own {
                        return Err(Failure::usage(format!("{}: {why}", cell.words())));
                    }
                    cell.seen = Some(Seen::Missing(why.clone()));
                }
            }
        }
    }
    Ok(planned)
}

/// The twin of what the cluster's file would say with these values, or why there is none.
fn plan(context: &Context, machine: &Machine, overrides: &Overrides) -> Result<Plan, String> {
    if overrides.contains_key("name") {
        return Err("a twin is named after its cluster".to_owned());
    }
    let auto = |cluster: &_| context.auto(cluster);
    match ClusterFile::overridden(&context.global.file, machine, auto, overrides) {
        Ok(file) => derive::twin(&file.plan).map_err(|error| chain(&error)),
        Err(ClusterFileError::Wrong(diagnostics)) => {
            let errors = diagnostics.iter();
            let errors = errors.filter(|one| one.severity == Severity::Error);
            let said = errors.map(|one| match &one.hint {
                Some(hint) => format!("{} ({hint})", one.message),
                None => one.message.clone(),
            });
            Err(said.collect::<Vec<_>>().join("; "))
        }
        Err(error) => Err(chain(&error)),
    }
}

/// Makes one twin after the other, does its cells, and removes it.
pub(super) fn fill(
    context: &Context,
    filling: &mut Filling<'_>,
    twins: Vec<Planned>,
) -> Result<(), Failure> {
    for (plan, places) in twins {
        context.need_root()?;
        let twin = Twin {
            plan,
            from: &FromBackup::default(),
            keep: false,
        };
        let done = twin.work(context, |context, opened| {
            filling.cells(context, opened, &places, None)
        });
        // The matrix goes on as the cluster's.
        done.map_err(Failure::out_of_lab)?;
    }
    Ok(())
}
