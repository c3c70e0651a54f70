//! Runs a matrix: first the cells on the cluster itself, which must run only for those, then the cells on twins.

mod runner;
mod twins;

use std::collections::BTreeMap;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use regent_infra::lab::Snapshot;
use regent_model::name::{ClusterName, SnapshotName};
use regent_model::plan::Plan;
use regent_verify::{Cell, DEFAULT_MATRIX, Matrix, Operation, Shard, TWINS_MATRIX};

use self::runner::Runner;
use super::consent::Planned;
use super::{Options, Refusal, Result, VerificationError, prepare, target};
use crate::{LockMode, Opened, Session, twin};

/// Where a matrix comes from.
#[derive(Debug)]
pub enum Source {
    /// The rows of the built-in matrix that are marked `short`.
    Short,
    /// The whole built-in matrix.
    All,
    /// The built-in matrix for twins.
    Twins,
    /// The user's own file.
    File(Utf8PathBuf),
    /// The directory of a matrix that stopped early.
    Resume(Utf8PathBuf),
}

/// Which matrix to run, and how.
#[derive(Debug)]
pub struct Request {
    pub source: Source,
    /// The part to run.
    pub shard: Option<Shard>,
    /// The snapshot to restore, instead of a repair, when a cell leaves the cluster unhealthy.
    pub restore: Option<SnapshotName>,
}

/// Runs the open cells, and saves each result at once. Returns the matrix, and whether it passed.
pub fn run(session: &Session<'_>, options: &Options, request: &Request) -> Result<(Matrix, bool)> {
    let mut matrix = request.read()?;
    let checks = session.checks()?;
    // The commands' threads must start before this one enters a lab's network.
    let commands = matrix
        .cells
        .iter()
        .map(|cell| command(session, options, cell));
    let commands = commands.collect::<Result<Vec<_>>>()?;
    let cluster = session.cluster_name(LockMode::Look)?;
    bind_to(&mut matrix, &cluster)?;
    let bound = matrix.bind_checks(checks.fingerprints());
    bound.map_err(Refusal::OtherChecks)?;
    let twins = twins::plan_all(session, &mut matrix, request.is_user_file())?;
    let own = matrix.own();
    let opened = (!own.is_empty()).then(|| request.open(session, options, &matrix));
    let opened = opened.transpose()?;
    let directory = match &request.source {
        Source::Resume(directory) => directory.clone(),
        _ => {
            let at = Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
            options.out.join(format!("{at}-{cluster}-matrix"))
        }
    };
    let mut runner = Runner {
        matrix: &mut matrix,
        commands: &commands,
        directory: &directory,
        options,
        retries: BTreeMap::new(),
    };
    runner.save()?;
    let run_all = || {
        if let Some(opened) = opened {
            runner.run_cells(session, opened, &own, request.restore.as_ref())?;
        }
        twins::run_all(session, &mut runner, twins)
    };
    if let Err(error) = run_all() {
        let (restore, source) = (request.restore.clone(), Box::new(error));
        return Err(VerificationError::MatrixStopped {
            directory,
            restore,
            source,
        });
    }
    let passed = matrix.is_as_expected();
    Ok((matrix, passed))
}

impl Request {
    fn read(&self) -> Result<Matrix> {
        let built_in = |text| Matrix::wanted(text, Utf8Path::new("the built-in matrix"));
        let mut matrix = match &self.source {
            Source::Resume(directory) => return Ok(Matrix::to_resume(directory)?),
            Source::Short | Source::All => built_in(DEFAULT_MATRIX)?,
            Source::Twins => built_in(TWINS_MATRIX)?,
            Source::File(path) => {
                let text = regent_model::text::read_to_string(path).map_err(|source| {
                    VerificationError::ReadMatrix {
                        path: path.clone(),
                        source,
                    }
                })?;
                Matrix::of_user(&text, path)?
            }
        };
        if matches!(self.source, Source::Short) {
            matrix.shorten();
        }
        if let Some(shard) = self.shard {
            matrix.keep(shard)?;
        }
        Ok(matrix)
    }

    fn is_user_file(&self) -> bool {
        matches!(self.source, Source::File(_))
    }

    /// Locks the cluster, and checks that it has the nodes and the snapshot that the request names.
    fn open(&self, session: &Session<'_>, options: &Options, matrix: &Matrix) -> Result<Opened> {
        let mut opened = session.open(LockMode::Change)?;
        prepare(session, options, &mut opened, Planned::Matrix(matrix))?;
        if self.is_user_file() {
            check_node_names(matrix, &matrix.own(), &opened.plan)?;
        }
        if let Some(name) = &self.restore {
            Snapshot::read(opened.lab.paths(), name.clone())?;
        }
        Ok(opened)
    }
}

/// Prepares a cell's `during` command, if it has one.
fn command(session: &Session<'_>, options: &Options, cell: &Cell) -> Result<Option<Operation>> {
    let cell = cell.as_written();
    let Some(command) = &cell.during else {
        return Ok(None);
    };
    let operation = match cell.twin {
        Some(_) => {
            let connect = session.read_file_alone()?.plan.connect;
            twin::command(session, &connect, command, None, options.timeout)?
        }
        None => session.user_command(command, &[], options.timeout)?,
    };
    Ok(Some(operation.with_cue(cell.after.clone())))
}

/// Records the matrix's cluster. Refuses a matrix that was started on another, whose results say nothing about this one.
fn bind_to(matrix: &mut Matrix, cluster: &ClusterName) -> Result<(), Refusal> {
    let started_on = matrix.cluster.get_or_insert_with(|| cluster.clone());
    match started_on == cluster {
        true => Ok(()),
        false => Err(Refusal::OtherCluster {
            started_on: started_on.clone(),
            cluster: cluster.clone(),
        }),
    }
}

/// Refuses a cell that names an unknown node, which is likely a typo. A cell whose role is missing fails in its turn.
fn check_node_names(matrix: &Matrix, indices: &[usize], plan: &Plan) -> Result<()> {
    for &index in indices {
        let mut scenario = matrix.cells[index]
            .scenario()
            .map_err(Refusal::InvalidCell)?;
        target::resolve_name(&mut scenario, plan);
        if target::named_node(&mut scenario).is_some() {
            target::check_exists(plan, &scenario)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_matrix_resumes_only_on_its_own_cluster() {
        let mut matrix = Matrix::wanted(DEFAULT_MATRIX, "m.yaml".into()).unwrap();
        let [started_on, cluster] = ["edge", "demo"].map(|name| name.parse().unwrap());
        for _ in 0..2 {
            assert_eq!(bind_to(&mut matrix, &started_on), Ok(()));
        }
        let refused = bind_to(&mut matrix, &cluster).unwrap_err();
        let message = "the matrix was started on the cluster `edge`, but this is `demo`";
        assert_eq!(refused.to_string(), message);
        assert_eq!(
            refused,
            Refusal::OtherCluster {
                started_on,
                cluster
            }
        );
    }
}
