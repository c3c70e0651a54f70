//! Everything that a run recorded, in memory and as files.

mod optional;
mod record;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::host::output;
use regent_model::file;
use regent_model::file::format::{Format, FormatError, VersionField};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::history::History;
use super::in_cluster_probes::Question;
use super::observation::Observation;
use super::sample::Sample;
use super::subject::digest;

pub(super) use optional::OptionalFiles;
pub(super) use record::{CLOCK_JUMPED, INTERRUPTED, LOG_UNREAD};
pub use record::{FaultRecord, Phases, Proof, RunRecord, Subject, Tester, Workload};

/// The format of `run.json`.
pub(super) const RUN_SCHEMA: &str = "regent/run/v5";

/// The versions of `run.json` that can be read. The newest is [`RUN_SCHEMA`].
const FORMAT: Format = Format {
    field: VersionField::Schema {
        pointer: "/run/schema",
        prefix: "regent/run/v",
    },
    oldest: 5,
    migrations: &[],
};

const SAMPLES: &str = "samples.jsonl";
const EVENTS: &str = "events.jsonl";
const HISTORY: &str = "history.jsonl";
const INSIDE: &str = "inside.jsonl";

/// The recording of one run.
#[derive(Debug, Clone, PartialEq)]
pub struct Evidence {
    /// The fault, the timing and the conditions: `run.json`.
    pub run: RunRecord,
    /// Every sample at the regular rate: `samples.jsonl`.
    pub samples: Vec<Sample>,
    /// Every observed event: `events.jsonl`.
    pub events: Vec<Observation>,
    /// Every write and its outcome: `history.jsonl`.
    pub history: History,
    /// The requests of the probe pods, except on nodes that were hit: `inside.jsonl`.
    pub inside: Vec<Question>,
    /// The files that only some runs have.
    pub(super) optional: OptionalFiles,
}

/// The content of `run.json`: the record, and each other file's SHA-256, which detects files from another run.
#[derive(Serialize, Deserialize)]
struct RunFile {
    run: RunRecord,
    files: BTreeMap<String, String>,
}

/// Why evidence could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum EvidenceError {
    /// A file or directory could not be written.
    #[error("cannot write {path}")]
    Write {
        /// The path.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A file could not be read.
    #[error("cannot read {path}")]
    Read {
        /// The path.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A file is from another run, or was modified.
    #[error("{path} does not belong to run.json: it is from another run, or was modified")]
    Foreign {
        /// The path.
        path: Utf8PathBuf,
    },
    /// The evidence is from another version of regent, and this version's rules may not apply to it.
    #[error("{path} has the format `{found}`, but this version of regent reads `{RUN_SCHEMA}`")]
    Schema {
        /// `run.json`.
        path: Utf8PathBuf,
        /// Its format.
        found: String,
    },
    /// A file is malformed.
    #[error("{path}:{line} is not in an evidence format that this version of regent can read")]
    Format {
        /// The path.
        path: Utf8PathBuf,
        /// The line number, from 1.
        line: usize,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
}

impl Evidence {
    /// Returns the regular samples and the extra ones around the fault, in schedule order.
    pub(super) fn all_samples(&self) -> Vec<Sample> {
        let mut all = [&self.samples[..], &self.optional.dense].concat();
        all.sort_by_key(|sample| sample.scheduled);
        all
    }

    /// Writes `run.json`, `samples.jsonl`, `events.jsonl`, `history.jsonl` and `inside.jsonl` into `directory`, and
    /// each optional file that has lines.
    pub fn write(&self, directory: &Utf8Path) -> Result<(), EvidenceError> {
        let mut files = vec![
            (SAMPLES, lines(&self.samples)),
            (EVENTS, lines(&self.events)),
            (HISTORY, lines(self.history.lines())),
            (INSIDE, lines(&self.inside)),
        ];
        for (name, text) in self.optional.texts() {
            if text.is_empty() {
                remove_file(directory, name)?;
            } else {
                files.push((name, text));
            }
        }
        let hashes = files.iter();
        let run = RunFile {
            run: self.run.clone(),
            files: hashes
                .map(|(name, text)| ((*name).to_owned(), digest(text)))
                .collect(),
        };
        write_file(directory, "run.json", &pretty(&run))?;
        for (name, text) in &files {
            write_file(directory, name, text)?;
        }
        Ok(())
    }

    /// Reads the files that [`Evidence::write`] wrote, and checks that they belong to one run.
    pub fn read(directory: &Utf8Path) -> Result<Self, EvidenceError> {
        let path = directory.join("run.json");
        let text = read_file(&path, file::MAX_DOCUMENT)?;
        let RunFile { run, files } =
            FORMAT.parse(text.as_bytes()).map_err(|error| match error {
                FormatError::Newer { found, .. } | FormatError::Unsupported { found } => {
                    EvidenceError::Schema { path, found }
                }
                other => {
                    let source = serde_json::Error::from(other);
                    let line = source.line().max(1);
                    EvidenceError::Format { path, line, source }
                }
            })?;
        let read = |name: &str| {
            let path = directory.join(name);
            let text = read_file(&path, MAX_RECORDING)?;
            match files.get(name) {
                Some(hash) if *hash == digest(&text) => Ok((path, text)),
                _ => Err(EvidenceError::Foreign { path }),
            }
        };
        let optional =
            OptionalFiles::parse(|name| files.contains_key(name).then(|| read(name)).transpose())?;
        let mut history = History::default();
        for line in parse_lines(read(HISTORY)?)? {
            history.add(line);
        }
        Ok(Self {
            run,
            samples: parse_lines(read(SAMPLES)?)?,
            events: parse_lines(read(EVENTS)?)?,
            inside: parse_lines(read(INSIDE)?)?,
            history,
            optional,
        })
    }
}

pub(super) fn make_directory(path: &Utf8Path) -> Result<(), EvidenceError> {
    let path = path.to_owned();
    output::create_directory(&path).map_err(|source| EvidenceError::Write { path, source })
}

/// Writes an evidence file atomically.
pub(super) fn write_file(
    directory: &Utf8Path,
    name: &str,
    text: &str,
) -> Result<(), EvidenceError> {
    let path = directory.join(name);
    output::write_atomically(&path, text).map_err(|source| EvidenceError::Write { path, source })
}

/// Removes a file that an earlier run may have left in the directory.
fn remove_file(directory: &Utf8Path, name: &str) -> Result<(), EvidenceError> {
    let path = directory.join(name);
    let removed = file::ignore_missing(std::fs::remove_file(&path));
    removed.map_err(|source| EvidenceError::Write { path, source })
}

/// The limit for a run's other files. The largest grows by about 1 MB a minute.
const MAX_RECORDING: u64 = 1 << 30;

fn read_file(path: &Utf8Path, limit: u64) -> Result<String, EvidenceError> {
    let text = |bytes| String::from_utf8(bytes).map_err(std::io::Error::other);
    file::read_at_most(path, limit)
        .and_then(text)
        .map_err(|source| EvidenceError::Read {
            path: path.to_owned(),
            source,
        })
}

/// Returns indented JSON with a final newline.
pub(super) fn pretty<T: Serialize>(value: &T) -> String {
    // The evidence's types have string keys and finite numbers only, so this cannot fail.
    serde_json::to_string_pretty(value).unwrap_or_default() + "\n"
}

fn lines<T: Serialize>(values: impl IntoIterator<Item = T>) -> String {
    let mut text = String::new();
    for value in values {
        // As above; writing to a string cannot fail either.
        let line = serde_json::to_string(&value).unwrap_or_default();
        let _ = writeln!(text, "{line}");
    }
    text
}

fn parse_lines<T: DeserializeOwned>(
    (path, text): (Utf8PathBuf, String),
) -> Result<Vec<T>, EvidenceError> {
    let parsed = text.lines().enumerate().map(|(index, line)| {
        serde_json::from_str(line).map_err(|source| EvidenceError::Format {
            path: path.clone(),
            line: index + 1,
            source,
        })
    });
    parsed.collect()
}
