//! A matrix as a Markdown table, such as for a pull request.

use std::fmt::Write as _;

use super::{Figures, Matrix};

const HEAD: &str = "\
| fault | target | result | longest outage | P50 | P95 |
|---|---|---|---|---|---|
";

impl Matrix {
    /// A Markdown table with one row per cell.
    pub fn markdown(&self) -> String {
        let mut text = HEAD.to_owned();
        for cell in &self.cells {
            // A `|` in a command would end the column.
            let what = cell.fault_description().replace('|', r"\|");
            let [outage, p50, p95] = cell.figures.map(Figures::words).unwrap_or_default();
            let workloads = cell.workloads.as_deref().map(escape);
            let workloads = workloads.map_or_else(String::new, |text| format!("; {text}"));
            let checks = match cell.checks.is_empty() {
                true => String::new(),
                false => format!("; checks: {}", escape(&cell.check_words())),
            };
            let attempt = match cell.repeated.len() {
                0 => String::new(),
                repeated => format!(" at attempt {}", repeated + 1),
            };
            let _ = writeln!(
                text,
                "| `{what}` | `{}` | {}{attempt}{checks}{workloads} | {outage} | {p50} | {p95} |",
                cell.target,
                cell.word()
            );
        }
        text
    }
}

/// Makes text from a cluster literal in a Markdown table.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for character in regent_model::text::printable(text, 500).chars() {
        if r"\`*_[]<>|&~!#@$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
