//! A matrix: faults, targets, expected results and actual results. `ops::verify::matrix` runs it.

mod cell;
mod checks;
mod figures;
mod grade;
mod page;
mod secrets;
mod shard;
mod table;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use camino::{Utf8Path, Utf8PathBuf};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

pub use self::cell::{Cell, Seen};
pub use self::checks::CheckFigures;
pub use self::figures::Figures;
pub use self::grade::Grade;
pub use self::shard::Shard;
use regent_infra::host::output;
use regent_model::config::yaml;
use regent_model::config::{Limit, Overrides};
use regent_model::file::format::{Format, VersionField};
use regent_model::file::{self, ReadError};
use regent_model::name::ClusterName;
use regent_model::redact::redact;

use super::report;
use super::scenario::{RESTART, RESTART_STORED, Target};
use super::table::{distinct, indented};

/// The built-in matrix.
pub const DEFAULT: &str = include_str!("embedded/matrix.yaml");

/// The built-in matrix for twins: other tunings, and faults during permanent changes.
pub const TWINS: &str = include_str!("embedded/matrix-twins.yaml");

/// The text before the version number in `matrix.json`.
const SCHEMA_PREFIX: &str = "regent/matrix/v";

/// The versions of `matrix.json` that can be read.
const FORMAT: Format = Format {
    field: VersionField::Schema {
        pointer: "/schema",
        prefix: SCHEMA_PREFIX,
    },
    oldest: 1,
    migrations: &[],
};

/// The current version of [`FORMAT`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Schema {
    #[serde(rename = "regent/matrix/v1")]
    V1,
}

/// A row of a matrix file. Each of its faults is injected into each of its targets.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Row {
    faults: Vec<String>,
    targets: Vec<Target>,
    #[serde(deserialize_with = "expected")]
    expect: Grade,
    #[serde(default, deserialize_with = "expected_if_given")]
    with_standby: Option<Grade>,
    hold: Option<Limit>,
    #[serde(default, deserialize_with = "command")]
    during: Option<String>,
    after: Option<String>,
    twin: Option<Overrides>,
    #[serde(default, deserialize_with = "regent_model::config::boolean")]
    short: bool,
}

fn expected<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Grade, D::Error> {
    match Grade::deserialize(deserializer)? {
        Grade::Breaks => Err(D::Error::custom(
            "`breaks` cannot be expected: losing data is never acceptable",
        )),
        grade => Ok(grade),
    }
}

fn expected_if_given<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Grade>, D::Error> {
    expected(deserializer).map(Some)
}

fn command<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let command = String::deserialize(deserializer)?;
    match command.trim() {
        "" => Err(D::Error::custom(
            "`during` must be a command, such as `regent etcd defrag`",
        )),
        command => Ok(Some(command.to_owned())),
    }
}

/// Why a matrix cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum MatrixError {
    /// The YAML is invalid.
    #[error("{path}")]
    Yaml {
        /// The file.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: yaml::Error,
    },
    /// The content is invalid, such as an unknown fault.
    #[error("{path}: {why}")]
    Unknown {
        /// The file.
        path: Utf8PathBuf,
        /// What is wrong.
        why: String,
    },
    /// There are more shards than cells.
    #[error("shard {part} has no cell, so it would test nothing: the matrix has only {cells}")]
    EmptyShard {
        /// The shard's number.
        part: usize,
        /// The number of cells in the whole matrix.
        cells: usize,
    },
    /// The results so far cannot be read.
    #[error(transparent)]
    Begun(#[from] ReadError),
}

/// The cells of a matrix, with their results so far.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Matrix {
    schema: Schema,
    /// The cluster that it runs on. `None` before the first run, and in older files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
    /// The names of the user's checks that the cells run with, and a hash of each.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    checks: BTreeMap<String, String>,
    /// The cells, in the order in which they run.
    pub cells: Vec<Cell>,
}

impl Matrix {
    /// Parses the text of the matrix file at `path`.
    ///
    /// # Errors
    /// If the text is not a valid matrix.
    pub fn wanted(text: &str, path: &Utf8Path) -> Result<Self, MatrixError> {
        let rows: Option<Vec<Row>> =
            yaml::from_user_file(text).map_err(|source| MatrixError::Yaml {
                path: path.to_owned(),
                source,
            })?;
        let cells = rows.into_iter().flatten().flat_map(|row| {
            let pairs = row.faults.into_iter().flat_map(move |fault| {
                let targets = row.targets.clone().into_iter();
                targets.map(move |target| (fault.clone(), target))
            });
            pairs.map(move |(fault, target)| Cell {
                fault: if fault == RESTART {
                    RESTART_STORED.to_owned()
                } else {
                    fault
                },
                target,
                expect: row.expect,
                with_standby: row.with_standby,
                hold: row.hold,
                during: row.during.clone(),
                after: row.after.clone(),
                twin: row.twin.clone(),
                original: None,
                short: row.short,
                required: false,
                seen: None,
                repeated: Vec::new(),
                figures: None,
                checks: Vec::new(),
                workloads: None,
            })
        });
        let cells: Vec<_> = cells.collect();
        let unknown = |why| MatrixError::Unknown {
            path: path.to_owned(),
            why,
        };
        // An empty matrix would always pass.
        if cells.is_empty() {
            let row = "- {faults: [kill], targets: [m1], expect: survives}";
            return Err(unknown(format!(
                "the matrix is empty; a row looks like `{row}`"
            )));
        }
        for (index, cell) in cells.iter().enumerate() {
            cell.scenario().map_err(unknown)?;
            let label = cell.label();
            let words = redact(&label);
            if cell.after.is_some() && cell.during.is_none() {
                let why =
                    "`after` waits for output of the `during` command, but the row has no command";
                return Err(unknown(format!("{words}: {why}")));
            }
            let mut before = cells[..index].iter();
            if before.any(|cell| cell.label() == label) {
                return Err(unknown(format!("{words} is listed twice")));
            }
        }
        Ok(Self {
            schema: Schema::V1,
            cluster: None,
            checks: BTreeMap::new(),
            cells,
        })
    }

    /// Reads a started matrix from its directory.
    ///
    /// # Errors
    /// If the directory has no `matrix.json`, or it is damaged.
    pub fn begun(directory: &Utf8Path) -> Result<Self, MatrixError> {
        let path = Self::path(directory);
        let why = match file::read_versioned(&path, &FORMAT) {
            Ok(Some(matrix)) => return Ok(matrix),
            Ok(None) => "no such file".to_owned(),
            Err(ReadError::Later { found, .. }) => format!(
                "its format is `{SCHEMA_PREFIX}{found}`: use the regent that wrote it, or a newer one"
            ),
            Err(error) => return Err(error.into()),
        };
        Err(MatrixError::Unknown { path, why })
    }

    /// Writes the results so far to the matrix's directory, as JSON, HTML, JUnit XML and Markdown.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn write(&self, directory: &Utf8Path) -> std::io::Result<()> {
        output::create_directory(directory)?;
        output::write_atomically(&Self::path(directory), serde_json::to_vec_pretty(self)?)?;
        let page = page::page(self).map_err(std::io::Error::other)?;
        let junit = report::of_matrix(self).map_err(std::io::Error::other)?;
        output::write(&directory.join("matrix.html"), page)?;
        output::write(&directory.join("junit.xml"), junit)?;
        output::write(&directory.join("matrix.md"), self.markdown())
    }

    fn path(directory: &Utf8Path) -> Utf8PathBuf {
        directory.join("matrix.json")
    }

    /// Keeps only the cells marked `short`.
    pub fn shorten(&mut self) {
        self.cells.retain(|cell| cell.short);
    }

    /// Keeps one shard. Cells are dealt out in turn, because neighbouring cells take a similar time.
    ///
    /// # Errors
    /// If the shard has no cell.
    pub fn keep(&mut self, Shard { part, of }: Shard) -> Result<(), MatrixError> {
        let cells = self.cells.len();
        if part > cells {
            return Err(MatrixError::EmptyShard { part, cells });
        }
        let mut index = 0..;
        self.cells
            .retain(|_| index.next().is_some_and(|index| index % of == part - 1));
        Ok(())
    }

    /// The indices of the open cells that run on the cluster itself.
    pub fn own(&self) -> Vec<usize> {
        let own = self.open().filter(|(_, cell)| cell.twin.is_none());
        own.map(|(index, _)| index).collect()
    }

    /// The twins that are needed, each with the indices of its open cells. Consecutive cells with the same overrides
    /// share a twin, until a command may have changed it.
    pub fn twins(&self) -> Vec<(Overrides, Vec<usize>)> {
        let mut twins: Vec<(Overrides, Vec<usize>)> = Vec::new();
        let mut is_untouched = false;
        for (index, cell) in self.open() {
            let Some(twin) = &cell.as_written().twin else {
                continue;
            };
            match twins.last_mut() {
                Some((last, indices)) if is_untouched && last == twin => indices.push(index),
                _ => twins.push((twin.clone(), vec![index])),
            }
            is_untouched = cell.during.is_none();
        }
        twins
    }

    fn open(&self) -> impl Iterator<Item = (usize, &Cell)> {
        let cells = self.cells.iter().enumerate();
        cells.filter(|(_, cell)| cell.is_open())
    }

    /// A table for a terminal, with the reasons for every unexpected result.
    pub fn text(&self) -> String {
        let mut text = String::new();
        let wide = self
            .cells
            .iter()
            .map(|cell| cell.fault_description().len())
            .max();
        let wide = wide.unwrap_or(0);
        let targets = self.cells.iter().map(|cell| cell.target.to_string().len());
        let column = targets.fold(18, usize::max);
        for cell in &self.cells {
            let (what, target) = (cell.fault_description(), cell.target.to_string());
            let _ = writeln!(text, "{what:<wide$} {target:<column$} {}", cell.word());
            if !cell.checks.is_empty() {
                let _ = writeln!(text, "  checks: {}", cell.check_words());
            }
            text += &indented(cell.reasons());
        }
        let _ = writeln!(text, "{}", self.headline());
        text
    }

    /// Says how many cells are as expected. Unsupported cells are counted separately, because they prove nothing.
    pub fn headline(&self) -> String {
        let missing = self.cells.iter().filter(|cell| cell.is_skipped()).count();
        let fine = self
            .cells
            .iter()
            .filter(|cell| cell.is_as_expected())
            .count()
            - missing;
        let text = format!("{fine} of {} as expected", self.cells.len());
        match missing {
            0 => text,
            _ => format!("{text}, {missing} unsupported"),
        }
    }

    /// Whether every cell is as expected or skipped, and at least one has a result.
    pub fn is_as_expected(&self) -> bool {
        self.cells.iter().any(Cell::is_graded) && self.cells.iter().all(Cell::is_as_expected)
    }

    /// The distinct faults and targets: the rows and columns of the page.
    fn axes(&self) -> (Vec<String>, Vec<&Target>) {
        let faults = distinct(self.cells.iter().map(Cell::fault_description));
        let targets = distinct(self.cells.iter().map(|cell| &cell.target));
        (faults, targets)
    }

    fn cell(&self, what: &str, target: &Target) -> Option<&Cell> {
        let mut cells = self.cells.iter();
        cells.find(|cell| cell.target == *target && cell.fault_description() == what)
    }
}

#[cfg(test)]
mod tests;
