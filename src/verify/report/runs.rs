//! The page that lists all runs in a directory.

use std::io;

use camino::Utf8Path;
use minijinja::context;
use minijinja::value::{Serde, Value};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use regent_model::event::chain;

use super::page::fill_in;
use crate::summary::{headline, word};
use crate::verdict::Verdict;
use crate::{Cell, Matrix};

const TEMPLATE: &str = include_str!("runs.html");

/// Characters that a renamed directory may contain, and that must be escaped in a link.
const ESCAPED_IN_LINKS: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'#')
    .add(b'%')
    .add(b':')
    .add(b'?')
    .add(b'\\');

/// Returns the page, newest first. A run that has not ended has no verdict, and is left out.
///
/// # Errors
/// When the directory cannot be read.
pub(super) fn runs(directory: &Utf8Path) -> io::Result<String> {
    let mut names = Vec::new();
    // Skip names that are not UTF-8; regent creates none.
    for entry in directory.read_dir_utf8()?.flatten() {
        names.push(entry.file_name().to_owned());
    }
    // Each name starts with the run's time.
    names.sort_by(|one, other| other.cmp(one));
    let runs = names.iter().filter_map(|name| run(directory, name));
    let runs: Vec<_> = runs.collect();
    let words = context! { directory => directory.as_str(), runs };
    fill_in(TEMPLATE, words).map_err(io::Error::other)
}

/// The row of a run or matrix; None for any other directory.
fn run(directory: &Utf8Path, name: &str) -> Option<Value> {
    let at = directory.join(name);
    let link = utf8_percent_encode(name, ESCAPED_IN_LINKS);
    if at.join("matrix.json").exists() {
        let (class, summary) = match Matrix::begun(&at) {
            Ok(matrix) if matrix.is_as_expected() => ("pass", matrix.headline()),
            // An unfinished matrix is void, unless a cell is already worse than expected.
            Ok(matrix) if matrix.cells.iter().all(is_fine_or_open) => ("void", matrix.headline()),
            Ok(matrix) => ("fail", matrix.headline()),
            Err(error) => ("void", chain(&error)),
        };
        // Older matrices have only the Markdown table.
        let drawn = at.join("matrix.html").exists();
        let page = format!("{link}/matrix.{}", if drawn { "html" } else { "md" });
        return Some(context! { class, word => "MATRIX", name, page, summary });
    }
    let text = regent_model::file::read_document(at.join("verdict.json")).ok()?;
    let page = format!("{link}/report.html");
    Some(match serde_json::from_slice::<Verdict>(&text) {
        Ok(verdict) => {
            let (class, word) = (Value::from(Serde(verdict.verdict)), word(verdict.verdict));
            let summary = headline(&verdict);
            let summary = summary.trim_start_matches(word).trim_start();
            context! { class, word, name, page, summary }
        }
        Err(error) => {
            let summary = format!("cannot read verdict.json: {error}");
            context! { class => "void", word => "?", name, page, summary }
        }
    })
}

fn is_fine_or_open(cell: &Cell) -> bool {
    cell.is_as_expected() || cell.is_open()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::pretty;
    use crate::fixture::{TempDir, assert_contains, evidence, matrix_of, seen_grade};
    use crate::judge;

    #[test]
    fn a_run_is_found_whatever_its_directory_is_called() {
        let directory = &TempDir::new();
        let run = directory.join("50% of #12?");
        std::fs::create_dir(&run).unwrap();
        let verdict = pretty(&judge(&evidence()));
        std::fs::write(run.join("verdict.json"), verdict).unwrap();
        let page = runs(directory).unwrap();
        let link = "<a href=\"50%25%20of%20%2312%3F&#x2f;report.html\">50% of #12?</a>";
        assert_contains(&page, link);
    }

    #[test]
    fn a_matrix_that_went_worse_fails_before_its_end() {
        let directory = &TempDir::new();
        let mut matrix = matrix_of("faults: [kill, pause], targets: [m1], expect: survives");
        let at = directory.join("matrix");
        std::fs::create_dir(&at).unwrap();
        for (grade, class) in [("survives", "void"), ("3s", "fail")] {
            matrix.cells[0].seen = Some(seen_grade(grade));
            matrix.write(&at).unwrap();
            let page = runs(directory).unwrap();
            let word = format!("<span class=\"word {class}\">MATRIX</span>");
            assert!(page.contains(&word), "{page}");
        }
    }
}
