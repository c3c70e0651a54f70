//! `regent verify --matrix`

mod runner;
mod twins;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;

use self::runner::Filling;
use super::{Verify, target};
use crate::cli::context::Context;
use crate::cli::failure::{Failure, Outcome};
use crate::cli::twin;
use crate::infra::lab::Snapshot;
use crate::name::ClusterName;
use crate::ops::{LockMode, Opened};
use crate::plan::Plan;
use crate::verify::{Cell, DEFAULT_MATRIX, Fault, Matrix, Operation, TWINS_MATRIX, Target};

/// In place of a file: all of the matrix that comes with regent.
const ALL: &str = "all";

/// And the one that is done to twins.
const TWINS: &str = "twins";

impl Verify {
    /// The matrix that was asked for, and the directory that it is in.
    pub(super) fn matrix(&self) -> Result<Option<Matrix>, Failure> {
        if let Some(directory) = &self.resume {
            return Ok(Some(Matrix::begun(directory)?));
        }
        let Some(asked) = &self.matrix else {
            return Ok(None);
        };
        let mut matrix = match self.own_matrix() {
            Some(path) => {
                let text = std::fs::read_to_string(path);
                let text =
                    text.map_err(|error| Failure::usage(format!("cannot read {path}: {error}")))?;
                Matrix::wanted(&text, path)?
            }
            None => {
                let text = match asked {
                    Some(name) if name == TWINS => TWINS_MATRIX,
                    _ => DEFAULT_MATRIX,
                };
                Matrix::wanted(text, Utf8Path::new("the matrix of regent"))?
            }
        };
        if asked.is_none() {
            matrix.shorten();
        }
        if let Some(shard) = self.shard {
            matrix.keep(shard);
        }
        Ok(Some(matrix))
    }

    /// The file of a matrix that does not come with regent.
    fn own_matrix(&self) -> Option<&Utf8PathBuf> {
        let asked = self.matrix.as_ref()?.as_ref();
        asked.filter(|path| *path != ALL && *path != TWINS)
    }

    /// Does what is left of a matrix, and writes down each cell as soon as it is known: first those of the cluster itself, which has to run only
    /// for them.
    pub(super) fn fill(&self, context: &Context, mut matrix: Matrix) -> Result<Outcome, Failure> {
        // Their threads must not be in a lab's network.
        let during = matrix.cells.iter().map(|cell| self.command(context, cell));
        let during = during.collect::<Result<Vec<_>, _>>()?;
        let cluster = context.name(LockMode::Look)?;
        is_of(&mut matrix, &cluster)?;
        let twins = twins::planned(context, &mut matrix, self.own_matrix().is_some())?;
        let own = matrix.own();
        let opened = (!own.is_empty()).then(|| self.open_for(context, &matrix));
        let opened = opened.transpose()?;
        let directory = self.resume.clone().unwrap_or_else(|| {
            let at = Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
            self.out.join(format!("{at}-{cluster}-matrix"))
        });
        let mut filling = Filling {
            matrix: &mut matrix,
            during: &during,
            directory: &directory,
        };
        filling.write()?;
        let all = || {
            if let Some(opened) = opened {
                filling.cells(context, opened, &own, self.restore.as_ref())?;
            }
            twins::fill(context, &mut filling, twins)
        };
        let mut resume = format!("regent verify --resume {directory}");
        if let Some(snapshot) = &self.restore {
            resume = format!("{resume} --restore {snapshot}");
        }
        all().map_err(|failure| failure.hint(format!("`{resume}` goes on")))?;
        context.print(&matrix.text(), &matrix)?;
        // What this part cannot show another one may.
        let is_part = self.shard.is_some() && matrix.cells.iter().all(Cell::is_fine);
        Ok(match is_part || matrix.is_fine() {
            true => Outcome::Done,
            false => Outcome::NotPassed,
        })
    }

    /// The command of a cell, where it has one.
    fn command(&self, context: &Context, cell: &Cell) -> Result<Option<Operation>, Failure> {
        let Some(command) = &cell.during else {
            return Ok(None);
        };
        let operation = match cell.twin {
            Some(_) => {
                let cluster = context.file_alone()?.plan.connect;
                twin::operation(context, &cluster, command, None, self.timeout)?
            }
            None => context.operation(command, &[], self.timeout)?,
        };
        Ok(Some(operation.with_cue(cell.after.clone())))
    }

    /// Takes the cluster, unless the matrix names what that does not have.
    fn open_for(&self, context: &Context, matrix: &Matrix) -> Result<Opened, Failure> {
        let mut opened = context.opened(LockMode::Change)?;
        self.begin(context, &mut opened, Some(matrix))?;
        if self.own_matrix().is_some() {
            check_names(matrix, &matrix.own(), &opened.plan)?;
        }
        if let Some(name) = &self.restore {
            Snapshot::read(opened.lab.paths(), name.clone())?;
        }
        Ok(opened)
    }
}

/// Has a matrix be of this cluster, unless it was begun with another one: what came of its cells says nothing of this one.
fn is_of(matrix: &mut Matrix, cluster: &ClusterName) -> Result<(), Failure> {
    let own = matrix.cluster.get_or_insert_with(|| cluster.clone());
    if own == cluster {
        return Ok(());
    }
    let other = format!("the matrix was begun with the cluster `{own}`, and this is `{cluster}`");
    Err(Failure::usage(other).hint(format!(
        "say with `-f` which file is that of `{own}`; `regent verify --matrix` begins one of `{cluster}`"
    )))
}

/// Refuses a matrix with a node that there is not: a name is a mistake. Whatever else a cluster of another shape lacks is listed.
fn check_names(matrix: &Matrix, places: &[usize], plan: &Plan) -> Result<(), Failure> {
    for &place in places {
        let scenario = matrix.cells[place].scenario().map_err(Failure::usage)?;
        let named = matches!(
            &scenario.fault,
            Fault::Node {
                target: Target::Node(_),
                ..
            }
        );
        if let Some(failure) = target::nobody(plan, &scenario).filter(|_| named) {
            return Err(failure);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_matrix_goes_on_with_its_own_cluster_only() {
        let mut matrix = Matrix::wanted(DEFAULT_MATRIX, "m.yaml".into()).unwrap();
        let [own, other] = ["edge", "demo"].map(|name| name.parse().unwrap());
        for _ in 0..2 {
            assert!(is_of(&mut matrix, &own).is_ok());
        }
        let refused = is_of(&mut matrix, &other).unwrap_err();
        let told = "the matrix was begun with the cluster `edge`, and this is `demo`";
        assert_eq!(refused.summary(), told);
        assert!(refused.hints()[0].contains("`-f`"), "{refused:?}");
    }
}
