//! `regent verify --matrix`: small matrices that are interrupted and resumed, and the built-in matrices.

use camino::Utf8PathBuf;
use regent_verify::{Cell, Grade, Matrix, Ruling, Seen};
use rustix::process::Signal;

use crate::harness::prelude::*;
use crate::harness::process::finish_within;
use crate::harness::retry::Retries;

/// The cell is graded without data loss and written as JUnit.
pub fn a_matrix_runs_one_cell(lab: &Lab) -> Result {
    lab.put(
        "matrix.yaml",
        "- {faults: [pause], targets: [w1], hold: 5s, expect: returns}\n",
    )?;
    let matrix = complete(lab, "verify --matrix matrix.yaml")?;
    let is_sound =
        matches!(&matrix.cells[..], [cell] if grade(cell).is_some_and(|it| it != Grade::Breaks));
    expect(is_sound, matrix.text())?;
    contains(
        fs::read_to_string(newest(lab)?.join("junit.xml"))?,
        r#"tests="1""#,
    )
}

/// A matrix that is interrupted in its first run prints the command to resume, and that command works. The first cell's
/// fault breaks the quorum during a command. The second cell is impossible on containers, and the third runs on a twin.
/// An unknown node is refused up front.
pub fn an_interrupted_matrix_resumes(lab: &Lab) -> Result {
    const MATRIX: &str = "\
- {faults: [pause], targets: [m2], hold: 5s, during: regent etcd defrag, expect: returns}
- {faults: [disk-full], targets: [m1], expect: returns}
- {faults: [component-kill kubelet], targets: [w1], hold: 5s, twin: {controlPlane.count: 1}, expect: returns}
";
    lab.put("matrix.yaml", MATRIX.replace("m1", "w9"))?;
    lab.refuses("verify --matrix matrix.yaml", USAGE, &["no node `w9`"])?;
    lab.put("matrix.yaml", MATRIX)?;
    let verify = Background::start(lab.command("verify --matrix matrix.yaml")?)?;
    // After the check, the load runs for another ten seconds before the fault, which leaves time for the signal.
    eventually_within(Duration::from_secs(240), || {
        contains(verify.printed()?, "check done")
    })?;
    verify.signal(Signal::INT)?;
    let interrupted = verify.finish()?;
    let output = printed(&interrupted);
    expect(interrupted.status.code() == Some(130), &output)?;
    let directory = output
        .split_once("verify --resume ")
        .and_then(|(_, rest)| rest.split('`').next());
    let directory = directory.ok_or_else(|| format!("expected how to resume in {output}"))?;

    let matrix = complete(lab, &format!("verify --resume {directory}"))?;
    let fine = Vec::from_iter(matrix.cells.iter().map(Cell::is_as_expected));
    expect(fine == [true, false, true], matrix.text())?;
    let cells = [
        r#"failures="1""#,
        "pause (5s) of m2 during regent etcd defrag",
    ];
    contains_all(
        fs::read_to_string(lab.directory().join(directory).join("junit.xml"))?,
        &cells,
    )?;
    lab.has_no_twin()
}

/// When a cell leaves the cluster unhealthy, `--restore` restores a snapshot before the next cell. An unknown snapshot
/// is refused up front.
pub fn a_matrix_goes_on_from_a_snapshot(lab: &Lab) -> Result {
    /// A matrix whose first cell leaves damage that does not repair itself. Its command is repeated until the fault hits.
    /// That run proves nothing, because the in-cluster client is deleted with its Node.
    const SCARRING: &str = "\
- {faults: [component-kill kubelet], targets: [m1], hold: 5s, during: regent kubectl delete node w1 --ignore-not-found, expect: needs-help}
- {faults: [component-kill kubelet], targets: [w1], hold: 5s, expect: returns}
";
    const VERIFY: &str = "verify --matrix matrix.yaml --restore whole";
    lab.put("matrix.yaml", SCARRING)?;
    lab.refuses(VERIFY, FAILED, &["`whole`"])?;
    lab.run("snapshot save whole")?;
    lab.store("since")?;
    let matrix = run_open_cells(lab, VERIFY)?;
    expect(
        matrix.cells.last().is_some_and(Cell::is_as_expected),
        matrix.text(),
    )?;
    lacks(lab.run("kubectl get configmaps")?, "since")?;
    lab.run("snapshot rm whole").map(drop)
}

pub fn the_short_matrix_is_as_expected(lab: &Lab) -> Result {
    is_as_expected(lab, "verify --matrix")
}

pub fn the_whole_matrix_is_as_expected(lab: &Lab) -> Result {
    is_as_expected(lab, "verify --matrix all")
}

/// The cluster itself does not run.
pub fn the_matrix_of_twins_is_as_expected(lab: &Lab) -> Result {
    is_as_expected(lab, "verify --matrix twins")?;
    lab.has_no_twin()
}

fn is_as_expected(lab: &Lab, line: &str) -> Result {
    let matrix = complete(lab, line)?;
    println!("{}\n{}", matrix.headline(), matrix.markdown());
    expect(matrix.is_as_expected(), matrix.text())
}

fn grade(cell: &Cell) -> Option<Grade> {
    match cell.seen {
        Some(Seen::Grade { grade, .. }) => Some(grade),
        _ => None,
    }
}

/// Runs a matrix. Void cells stay open and are retried; `--resume` never repeats a graded cell.
fn complete(lab: &Lab, line: &str) -> Result<Matrix> {
    let (mut matrix, mut retries) = (run_open_cells(lab, line)?, Retries::default());
    while matrix.cells.iter().any(Cell::is_open) && retries.again(Ruling::Void, matrix.text()) {
        matrix = run_open_cells(lab, &format!("verify --resume {}", newest(lab)?))?;
    }
    Ok(matrix)
}

fn run_open_cells(lab: &Lab, line: &str) -> Result<Matrix> {
    // The whole matrix takes an hour.
    let output = finish_within(lab.command(line)?, Duration::from_secs(3 * 3600))?;
    expect(
        matches!(output.status.code(), Some(0 | 1)),
        printed(&output),
    )?;
    Ok(Matrix::begun(&newest(lab)?)?)
}

/// Returns the directory of the most recent matrix. Directory names start with a timestamp.
fn newest(lab: &Lab) -> Result<Utf8PathBuf> {
    let runs = lab
        .directory()
        .join("evidence")
        .read_dir_utf8()?
        .flatten()
        .map(|run| run.into_path());
    Ok(runs
        .filter(|run| run.as_str().ends_with("-matrix"))
        .max()
        .ok_or("no matrix was begun")?)
}
