//! A matrix: what happens to whom, and what is expected of the cluster then. Data in, data out; who does the runs fills it in.

mod cell;
mod figures;
mod grade;
mod page;
mod shard;
mod table;

use std::fmt::Write as _;

use camino::{Utf8Path, Utf8PathBuf};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

pub use self::cell::{Cell, Seen};
pub use self::figures::Figures;
pub use self::grade::Grade;
pub use self::shard::Shard;
use super::report;
use super::scenario::Target;
use crate::config::yaml;
use crate::config::{Limit, Overrides};
use crate::file::format::{Format, VersionField};
use crate::file::{self, ReadError};
use crate::name::ClusterName;

/// The matrix that comes with regent.
pub const DEFAULT: &str = include_str!("../../docs/matrix.yaml");

/// The one of other tunings and of what changes a cluster for good, which is done to twins.
pub const TWINS: &str = include_str!("../../docs/matrix-twins.yaml");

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

/// Rows as they are written: every fault is done to every target.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Row {
    faults: Vec<String>,
    targets: Vec<Target>,
    #[serde(deserialize_with = "expected")]
    expect: Grade,
    hold: Option<Limit>,
    #[serde(default, deserialize_with = "command")]
    during: Option<String>,
    after: Option<String>,
    twin: Option<Overrides>,
    #[serde(default, deserialize_with = "crate::config::boolean")]
    short: bool,
}

fn expected<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Grade, D::Error> {
    match Grade::deserialize(deserializer)? {
        Grade::Breaks => Err(D::Error::custom(
            "`breaks` is no expectation: what loses data is never as expected",
        )),
        grade => Ok(grade),
    }
}

fn command<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let command = String::deserialize(deserializer)?;
    match command.trim() {
        "" => Err(D::Error::custom(
            "`during` is a command, such as `regent etcd defrag`",
        )),
        command => Ok(Some(command.to_owned())),
    }
}

/// Why a matrix is of no use.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MatrixError {
    /// It cannot be read.
    #[error("{path}")]
    Yaml {
        /// Where it is.
        path: Utf8PathBuf,
        /// Why.
        #[source]
        source: yaml::Error,
    },
    /// It asks for what there is not.
    #[error("{path}: {why}")]
    Unknown {
        /// Where it is.
        path: Utf8PathBuf,
        /// What is wrong.
        why: String,
    },
    /// What was found out until now cannot be read.
    #[error(transparent)]
    Begun(#[from] ReadError),
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Matrix {
    schema: Schema,
    /// The cluster that it is done to; none before that is known, and in earlier files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
    /// Its cells, in the order in which they are done.
    pub cells: Vec<Cell>,
}

impl Matrix {
    /// Reads what is wanted from the text of the file at `path`.
    ///
    /// # Errors
    /// When it is not one, or asks for a fault that there is not.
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
                fault,
                target,
                expect: row.expect,
                hold: row.hold,
                during: row.during.clone(),
                after: row.after.clone(),
                twin: row.twin.clone(),
                short: row.short,
                seen: None,
                figures: None,
            })
        });
        let cells: Vec<_> = cells.collect();
        let unknown = |why| MatrixError::Unknown {
            path: path.to_owned(),
            why,
        };
        // Nothing would be as expected.
        if cells.is_empty() {
            let row = "- {faults: [kill], targets: [m1], expect: survives}";
            return Err(unknown(format!("it asks for nothing; a row is `{row}`")));
        }
        for (place, cell) in cells.iter().enumerate() {
            cell.scenario().map_err(unknown)?;
            let words = cell.words();
            if cell.after.is_some() && cell.during.is_none() {
                let why = "`after` is what the command of `during` says, and there is none";
                return Err(unknown(format!("{words}: {why}")));
            }
            let mut before = cells[..place].iter();
            if before.any(|cell| cell.words() == words) {
                return Err(unknown(format!("{words} stands there twice")));
            }
        }
        Ok(Self {
            schema: Schema::V1,
            cluster: None,
            cells,
        })
    }

    /// Reads one that was begun, from its directory.
    ///
    /// # Errors
    /// When there is none, or it is damaged.
    pub fn begun(directory: &Utf8Path) -> Result<Self, MatrixError> {
        let path = Self::path(directory);
        let why = match file::read_versioned(&path, &FORMAT) {
            Ok(Some(matrix)) => return Ok(matrix),
            Ok(None) => "there is no such file".to_owned(),
            Err(ReadError::Later { found, .. }) => format!(
                "its format is `{SCHEMA_PREFIX}{found}`: use the regent that wrote it, or a newer one"
            ),
            Err(error) => return Err(error.into()),
        };
        Err(MatrixError::Unknown { path, why })
    }

    /// Writes down how far it is, in its directory.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write(&self, directory: &Utf8Path) -> std::io::Result<()> {
        // As readable as the evidence of the runs.
        let json = serde_json::to_vec_pretty(self)?;
        file::write_whole(&Self::path(directory), &json, 0o644)?;
        let page = page::page(self).map_err(std::io::Error::other)?;
        let junit = report::of_matrix(self).map_err(std::io::Error::other)?;
        std::fs::write(directory.join("matrix.html"), page)?;
        std::fs::write(directory.join("junit.xml"), junit)?;
        std::fs::write(directory.join("matrix.md"), self.markdown())
    }

    fn path(directory: &Utf8Path) -> Utf8PathBuf {
        directory.join("matrix.json")
    }

    /// Keeps the short part of it.
    pub fn shorten(&mut self) {
        self.cells.retain(|cell| cell.short);
    }

    /// Keeps a part of the cells: every so many-th, since neighbours take the same time.
    pub fn keep(&mut self, Shard { part, of }: Shard) {
        let mut place = 0..;
        self.cells
            .retain(|_| place.next().is_some_and(|place| place % of == part - 1));
    }

    /// Returns the places of the open cells that are done to the cluster itself.
    pub fn own(&self) -> Vec<usize> {
        let own = self.open().filter(|(_, cell)| cell.twin.is_none());
        own.map(|(place, _)| place).collect()
    }

    /// Returns the twins that are needed, each with the places of its open cells. Neighbours share one, until a command may have changed it.
    pub fn twins(&self) -> Vec<(Overrides, Vec<usize>)> {
        let mut twins: Vec<(Overrides, Vec<usize>)> = Vec::new();
        let mut is_untouched = false;
        for (place, cell) in self.open() {
            let Some(twin) = &cell.twin else { continue };
            match twins.last_mut() {
                Some((last, places)) if is_untouched && last == twin => places.push(place),
                _ => twins.push((twin.clone(), vec![place])),
            }
            is_untouched = cell.during.is_none();
        }
        twins
    }

    fn open(&self) -> impl Iterator<Item = (usize, &Cell)> {
        let cells = self.cells.iter().enumerate();
        cells.filter(|(_, cell)| cell.is_open())
    }

    /// Returns it as a table for a terminal, with the reasons of what is not as expected.
    pub fn text(&self) -> String {
        let mut text = String::new();
        let wide = self.cells.iter().map(|cell| cell.what().len()).max();
        let wide = wide.unwrap_or(0);
        for cell in &self.cells {
            let (what, target) = (cell.what(), cell.target.to_string());
            let _ = writeln!(text, "{what:<wide$} {target:<18} {}", cell.word());
            for reason in cell.reasons() {
                let _ = writeln!(text, "  {reason}");
            }
        }
        let _ = writeln!(text, "{}", self.headline());
        text
    }

    /// Returns how many of its cells are as expected. What cannot be done has shown nothing of the cluster.
    pub fn headline(&self) -> String {
        let is_missing = |cell: &&Cell| matches!(cell.seen, Some(Seen::Missing(_)));
        let missing = self.cells.iter().filter(is_missing).count();
        let fine = self.cells.iter().filter(|cell| cell.is_fine()).count() - missing;
        let text = format!("{fine} of {} as expected", self.cells.len());
        match missing {
            0 => text,
            _ => format!("{text}, {missing} cannot be done"),
        }
    }

    /// Whether none of them is otherwise than expected, or still to be done. Where nothing can be done nothing is shown, which is not fine either; a
    /// part for one of more machines than there are cells has none.
    pub fn is_fine(&self) -> bool {
        let shows = |cell: &Cell| matches!(cell.seen, Some(Seen::Grade { .. }));
        let is_shown = self.cells.is_empty() || self.cells.iter().any(shows);
        is_shown && self.cells.iter().all(Cell::is_fine)
    }

    /// What happens in it, and its victims, each once.
    fn axes(&self) -> (Vec<String>, Vec<&Target>) {
        let mut all: Vec<String> = Vec::new();
        let mut targets: Vec<&Target> = Vec::new();
        for cell in &self.cells {
            let what = cell.what();
            if !all.contains(&what) {
                all.push(what);
            }
            if !targets.contains(&&cell.target) {
                targets.push(&cell.target);
            }
        }
        (all, targets)
    }

    fn cell(&self, what: &str, target: &Target) -> Option<&Cell> {
        let mut cells = self.cells.iter();
        cells.find(|cell| cell.target == *target && cell.what() == what)
    }
}

#[cfg(test)]
mod tests;
