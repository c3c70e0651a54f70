//! Tests `regent verify --matrix`: small matrices that are interrupted and resumed, and the built-in matrices.

use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use regent::cli::show::duration;
use regent::store::image::NodeImage;
use regent::verify::{self, Cell, Grade, Matrix, Ruling};
use rustix::process::{Pid, Signal, kill_process};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::long_suite::commit;
use crate::harness::process::{finish_within, said, wait};
use crate::harness::program::{FAILED, Program};
use crate::harness::reports;
use crate::harness::retry::Retries;
use crate::harness::runner::in_full;
use crate::scenarios::commands::Ended;
use crate::scenarios::expect;
use crate::scenarios::operations::file;

/// A small matrix without timing requirements: the cluster must only recover by itself. Pausing m2 breaks the quorum,
/// so the fault is sure to affect the command.
const MATRIX: &str = "\
- {faults: [pause], targets: [m2], hold: 5s, during: regent etcd defrag, expect: returns}
- {faults: [disk-full], targets: [m1], expect: returns}
- {faults: [component-kill kubelet], targets: [w1], hold: 5s, twin: {controlPlane.count: 1}, expect: returns}
";

/// The name of the first cell of `MATRIX`.
const DURING: &str = "pause (5s) of m2 during regent etcd defrag";

/// The timeout for the first run to start. Checking a healthy cluster takes a second or two, and the load's pods must
/// start. On a shared machine this can take minutes.
const BEGUN: Duration = Duration::from_secs(240);

/// The timeout for a matrix. The full one should take an hour, and the rest is for a busy machine.
const WHOLE: Duration = Duration::from_secs(3 * 3600);

/// A matrix of one cell is graded without data loss and written as JUnit. Timing is not judged.
pub fn a_matrix_runs_one_cell(program: &Program) -> Seen {
    program.is_as_planned()?;
    let file = program.directory()?.join("matrix.yaml");
    let cell = "- {faults: [pause], targets: [w1], hold: 5s, expect: returns}\n";
    std::fs::write(&file, cell)?;
    let matrix = filled(program, &["verify", "--matrix", file.as_str()])?;
    let graded = |cell: &Cell| matches!(cell.seen, Some(verify::Seen::Grade { .. }));
    let sound = matches!(&matrix.cells[..], [cell] if graded(cell) && !breaks(cell));
    expect(sound, matrix.text())?;
    let junit = std::fs::read_to_string(newest(program)?.join("junit.xml"))?;
    expect(junit.contains(r#"tests="1""#), junit)?;
    program.is_healthy()?;
    Ok(matrix.headline())
}

/// A matrix that is interrupted in its first run prints the command to resume, and that command works. The first cell's
/// fault hits during a command and must lose no data; the long suite also checks its expectation. The second cell is
/// impossible on containers, and the third runs on a twin. An unknown node is refused up front.
pub fn matrix_resume(program: &Program) -> Seen {
    program.is_as_planned()?;
    let directory = program.directory()?;
    let file = directory.join("matrix.yaml");
    let begin = ["verify", "--matrix", file.as_str()];
    std::fs::write(&file, MATRIX.replace("m1", "w9"))?;
    let refused = program.refuses(&begin, 2)?;
    expect(refused.contains("no node `w9`"), refused)?;

    std::fs::write(&file, MATRIX)?;
    let log = directory.join("matrix.log");
    let out = std::fs::File::create(&log)?;
    let mut command = program.command(&begin)?;
    let mut verify = Ended(command.stdout(out.try_clone()?).stderr(out).spawn()?);
    // After the check, the load runs for another ten seconds before the fault, which leaves time for the signal.
    let since = Instant::now();
    while !std::fs::read_to_string(&log)?.contains("check done") {
        expect(since.elapsed() < BEGUN, "the first run begins")?;
        std::thread::sleep(Duration::from_millis(200));
    }
    kill_process(Pid::from_child(&verify.0), Signal::INT)?;
    let ended = wait(&mut verify.0)?;
    let told = std::fs::read_to_string(&log)?;
    expect(
        ended.code() == Some(130),
        format!("130, not {ended}: {told}"),
    )?;
    let resume = told.split_once("verify --resume ");
    let begun = resume.and_then(|(_, rest)| rest.split('`').next());
    let begun = begun.ok_or_else(|| format!("how it goes on: {told}"))?;

    let matrix = filled(program, &["verify", "--resume", begun])?;
    let well = match in_full() {
        true => matrix.is_fine(),
        false => !matrix
            .cells
            .iter()
            .any(|cell| cell.is_open() || breaks(cell)),
    };
    expect(well, matrix.text())?;
    let junit = std::fs::read_to_string(directory.join(begun).join("junit.xml"))?;
    let told = [r#"tests="3""#, r#"skipped="1""#, DURING];
    let whole = told.iter().all(|told| junit.contains(told));
    expect(whole, format!("{told:?} in {junit}"))?;
    program.has_no_twin()?;
    program.is_healthy()?;
    Ok("one cell done, one impossible, one in a twin".to_owned())
}

/// A matrix whose first cell leaves damage that does not repair itself. Its command is repeated until the fault hits.
/// That run proves nothing, because the in-cluster client is deleted with its Node.
const SCARRING: &str = "\
- {faults: [component-kill kubelet], targets: [m1], hold: 5s, during: regent kubectl delete node w1 --ignore-not-found, expect: needs-help}
- {faults: [component-kill kubelet], targets: [w1], hold: 5s, expect: returns}
";

/// When a cell leaves the cluster unhealthy, `--restore` restores a snapshot before the next cell. An unknown snapshot
/// is refused up front.
pub fn matrix_resume_from_snapshot(program: &Program) -> Seen {
    program.is_as_planned()?;
    let file = program.directory()?.join("matrix.yaml");
    std::fs::write(&file, SCARRING)?;
    let args = ["verify", "--matrix", file.as_str(), "--restore", "whole"];
    let refused = program.refuses(&args, FAILED)?;
    expect(refused.contains("`whole`"), refused)?;

    program.says(&["snapshot", "save", "whole"])?;
    program.note("since")?;
    fill(program, &args)?;
    let matrix = Matrix::begun(&newest(program)?)?;
    let next = matrix.cells.last().filter(|cell| cell.is_fine());
    let next = next.ok_or_else(|| matrix.text())?;
    let stored = program.says(&["kubectl", "get", "configmaps", "--output=name"])?;
    expect(!stored.contains("since"), format!("put back: {stored}"))?;
    program.says(&["snapshot", "rm", "whole"])?;
    program.is_as_planned()?;
    Ok(format!(
        "put back, and then {}: {}",
        next.words(),
        next.word()
    ))
}

/// Runs the full built-in matrix on the default cluster. Writes one report for it and one for its short part.
pub fn the_whole_matrix(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    let write = |all: &Matrix| {
        write_page(all)?;
        let mut short = all.clone();
        short.cells.retain(|cell| cell.short);
        write_short(&short)
    };
    program.down_after(matrix(&program, &["verify", "--matrix", "all"], write))
}

/// Runs the short built-in matrix and writes a report.
pub fn the_short_matrix(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    program.down_after(matrix(&program, &["verify", "--matrix"], write_short))
}

/// Runs the matrix of twins for a cluster that is not running. Writes a report and leaves no lab.
pub fn the_matrix_of_twins(_: &NodeImage) -> Seen {
    let program = Program::with(&file(""))?;
    let seen = as_expected(&program, &["verify", "--matrix", "twins"], write_twins)?;
    program.has_no_twin()?;
    Ok(seen)
}

fn matrix(program: &Program, args: &[&str], write: impl Fn(&Matrix) -> Result) -> Seen {
    program.says(&["up"])?;
    as_expected(program, args, write)
}

fn as_expected(program: &Program, args: &[&str], write: impl Fn(&Matrix) -> Result) -> Seen {
    let matrix = filled(program, args)?;
    write(&matrix)?;
    let (headline, took) = (matrix.headline(), took(&matrix));
    let told = format!("{headline}\n{}", matrix.text());
    expect(matrix.is_fine(), told)?;
    Ok(format!("{headline}, in {took}"))
}

/// Runs the open cells of a matrix. Void cells stay open and are retried; `--resume` never repeats a graded cell.
fn filled(program: &Program, args: &[&str]) -> Result<Matrix> {
    fill(program, args)?;
    let directory = newest(program)?;
    let mut retries = Retries::default();
    loop {
        let matrix = Matrix::begun(&directory)?;
        let void = matrix.cells.iter().any(Cell::is_open);
        if !(void && retries.again(Ruling::Void, matrix.text())) {
            return Ok(matrix);
        }
        fill(program, &["verify", "--resume", directory.as_str()])?;
    }
}

/// Returns true if the cell's run violated a data guarantee.
fn breaks(cell: &Cell) -> bool {
    matches!(
        cell.seen,
        Some(verify::Seen::Grade {
            grade: Grade::Breaks,
            ..
        })
    )
}

/// Runs the open cells of a matrix. The results are in the matrix's directory.
fn fill(program: &Program, args: &[&str]) -> Result {
    let ended = finish_within(program.command(args)?, WHOLE)?;
    expect(matches!(ended.status.code(), Some(0 | 1)), said(&ended))
}

/// Returns the directory of the most recent matrix. Directory names start with a timestamp.
fn newest(program: &Program) -> Result<Utf8PathBuf> {
    let mut all = Vec::new();
    for run in program.directory()?.join("evidence").read_dir_utf8()? {
        all.push(run?.into_path());
    }
    all.retain(|run| run.as_str().ends_with("-omicron-matrix"));
    Ok(all.into_iter().max().ok_or("no matrix was begun")?)
}

/// Returns the total duration of the matrix's runs.
fn took(matrix: &Matrix) -> String {
    let figures = matrix.cells.iter().filter_map(|cell| cell.figures);
    let seconds: f64 = figures.map(|figures| figures.took_s).sum();
    duration(Duration::from_secs_f64(seconds))
}

/// Describes this machine's processors, on which the measured times depend.
fn machine() -> String {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let known = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let mut lines = known.lines().filter_map(|line| line.split_once(": "));
    let model = lines.find(|(what, _)| what.starts_with("model name"));
    let model = model.map_or("of an unknown model", |(_, model)| model);
    format!("{processors} processors ({model})")
}

fn write_page(matrix: &Matrix) -> Result {
    let (day, commit, machine) = (jiff::Zoned::now().date(), commit(), machine());
    let (headline, all) = (matrix.headline(), took(matrix));
    let table = matrix.markdown();
    let page = format!(
        "\
# What happens to whom

Made by `just soak the_whole_matrix` on {day}, of commit {commit}: `regent verify --matrix all` on the cluster of `regent init`, nodes as containers,
{machine}. {headline}; the runs took {all}.

*Survives*: every budget of the cluster's file was held. A time is the longest figure that was over its budget. *Returns*: all was well once the fault
was over. The longest outage is that of any kind of request from outside; a watch may have been silent for longer. Half of the requests (P50) and 95 of 100 (P95) waited at most so long for an
answer while the fault lasted, which is 30 s where no other time stands in brackets, but 10 s for
`restart`, and for a lost worker until its pods are Ready elsewhere. The expectations are in `docs/matrix.yaml`.

{table}"
    );
    reports::write("matrix.md", &page)
}

fn write_twins(matrix: &Matrix) -> Result {
    let (day, commit, machine) = (jiff::Zoned::now().date(), commit(), machine());
    let (headline, all, table) = (matrix.headline(), took(matrix), matrix.markdown());
    let page = format!(
        "\
# What happens to twins

Made by `just soak the_matrix_of_twins` on {day}, of commit {commit}: `regent verify --matrix twins` with the default cluster's file, nodes as containers,
{machine}. {headline}; the runs took {all}, without making the twins.

The columns are those of [the other matrix](matrix.md). The file names no budgets, so a twin has those of its tuning.
What is expected of each is in `docs/matrix-twins.yaml`.

{table}"
    );
    reports::write("matrix-twins.md", &page)
}

fn write_short(matrix: &Matrix) -> Result {
    let (day, machine) = (jiff::Zoned::now().date(), machine());
    let (count, took, table) = (matrix.cells.len(), took(matrix), matrix.markdown());
    let page = format!(
        "\
# The short matrix

`regent verify --matrix` on {day}, {machine}: {count} faults in {took}. The columns are those of [the whole matrix](matrix.md).

{table}"
    );
    reports::write("matrix-short.md", &page)
}
