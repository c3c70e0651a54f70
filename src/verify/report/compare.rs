//! Compares the verdicts of two runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use minijinja::context;
use minijinja::value::{Serde, Value};
use serde::Serialize;

use super::page::fill_in;
use crate::Matrix;
use crate::budget::ENDLESS;
use crate::series::figures;
use crate::summary::{headline, seconds};
use crate::table::{Table, distinct};
use crate::verdict::Verdict;

const TEMPLATE: &str = include_str!("compare.html");

/// Two runs side by side.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub struct Comparison {
    /// Each run's name and headline.
    pub runs: [String; 2],
    /// Every measurement that either run has, in report order.
    pub figures: Vec<Beside>,
    /// The differences in fault, versions and hashes.
    pub differences: Vec<Difference>,
}

/// One measurement of two runs.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub struct Beside {
    /// The measurement's name.
    pub what: String,
    /// The values in milliseconds: None if not observed, and infinite if it did not end. JSON shows both as null.
    pub ms: [Option<f64>; 2],
}

/// A property in which two runs differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub struct Difference {
    /// The property's name.
    pub what: String,
    /// Its value in each run; None if the run lacks it.
    pub was: [Option<String>; 2],
}

/// Compares two runs.
pub fn compare(runs: [&Verdict; 2]) -> Comparison {
    let measured = runs.map(figures);
    let order = distinct(measured.iter().flatten().map(|(what, _)| what.as_str()));
    let beside = |what: &str| Beside {
        what: what.to_owned(),
        ms: measured.each_ref().map(|run| {
            let (_, ms) = run.iter().find(|(known, _)| known == what)?;
            Some(ms.unwrap_or(f64::INFINITY))
        }),
    };
    let figures = order.into_iter().map(beside).collect();
    let parts = [
        differing("", runs.map(conditions).each_ref()),
        differing("version of ", runs.map(|run| &run.subject.versions)),
        differing("hash of ", runs.map(|run| &run.subject.hashes)),
    ];
    Comparison {
        runs: runs.map(|run| format!("{}: {}", run.run, headline(run))),
        figures,
        differences: parts.concat(),
    }
}

/// Compares two named matrices, for example of clusters with different tuning, and returns the cells whose results
/// differ.
pub fn compare_matrices(matrices: [(&str, &Matrix); 2]) -> Comparison {
    let results = matrices.map(|(_, matrix)| {
        let cells = matrix.cells.iter();
        cells
            .map(|cell| {
                let broken = cell.checks.iter().filter(|check| !check.held);
                let broken = broken.map(|check| format!("; check {} not held", check.name));
                (cell.words(), cell.word() + &broken.collect::<String>())
            })
            .collect::<BTreeMap<_, _>>()
    });
    Comparison {
        runs: matrices.map(|(name, matrix)| format!("{name}: {}", matrix.headline())),
        figures: Vec::new(),
        differences: differing("", results.each_ref()),
    }
}

/// The run's cluster, fault or command, and load. It has the full command, because two may start with the same words.
fn conditions(run: &Verdict) -> BTreeMap<String, String> {
    let done = match &run.operation {
        Some(operation) => ("command", operation.command.clone()),
        None => ("fault", run.fault.words.clone()),
    };
    let conditions = [
        ("cluster", run.cluster.to_string()),
        done,
        ("samples a second", run.load.rate_hz.to_string()),
    ];
    let mut conditions: BTreeMap<_, _> = conditions.map(|(what, is)| (what.to_owned(), is)).into();
    for check in &run.checks {
        let (name, kind, target) = (&check.name, &check.kind, &check.target);
        let keys = format!("{kind} {target} every {} ms", check.every_ms);
        conditions.insert(format!("check {name}"), keys);
        if check.ledger.is_some() {
            conditions.insert(
                format!("check {name}: records lost"),
                check.lost().to_string(),
            );
        }
    }
    conditions
}

fn differing(kind: &str, runs: [&BTreeMap<String, String>; 2]) -> Vec<Difference> {
    let names: BTreeSet<&String> = runs.into_iter().flat_map(BTreeMap::keys).collect();
    let both = names.into_iter().map(|name| Difference {
        what: format!("{kind}{name}"),
        was: runs.map(|run| run.get(name).cloned()),
    });
    both.filter(|one| one.was[0] != one.was[1]).collect()
}

fn shown(ms: Option<f64>) -> String {
    match ms {
        None => "–".to_owned(),
        Some(ms) if ms.is_infinite() => ENDLESS.to_owned(),
        Some(ms) => seconds(ms),
    }
}

impl Comparison {
    /// Formats the comparison for a terminal.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for run in &self.runs {
            let _ = writeln!(text, "{run}");
        }
        if !self.figures.is_empty() {
            let table = Table::of(&self.figures)
                .left("measurement", 33, |figure| &figure.what)
                .right_aligned("first", 9, |figure| shown(figure.ms[0]))
                .right_aligned("second", 9, |figure| shown(figure.ms[1]));
            let _ = write!(text, "\n{}", table.text());
        }
        text.push('\n');
        for Difference { what, was } in &self.differences {
            let [first, second] = was.each_ref().map(|was| was.as_deref().unwrap_or("–"));
            let _ = writeln!(text, "  {what}: {first} → {second}");
        }
        if self.differences.is_empty() {
            text.push_str("  nothing else differs\n");
        }
        text
    }

    /// Formats the comparison as a self-contained HTML page.
    ///
    /// # Errors
    /// The template cannot be rendered.
    pub fn page(&self) -> Result<String, minijinja::Error> {
        let figures = self.figures.iter();
        let figures =
            figures.map(|one| context! { what => &one.what, ms => one.ms.map(shown).to_vec() });
        let words = context! {
            runs => self.runs.to_vec(),
            figures => figures.collect::<Vec<_>>(),
            differences => Value::from(Serde(&self.differences)),
        };
        fill_in(TEMPLATE, words)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fixture::{assert_contains, evidence, matrix_of, seen_grade};
    use crate::{Probe, Scenario, judge};

    #[test]
    fn what_differs_between_two_runs_is_told() {
        let first = judge(&evidence());
        let same = compare([&first, &first]);
        assert_eq!(same.differences, []);
        assert!(same.text().ends_with("nothing else differs\n"));

        let mut second = first.clone();
        let writes = second.probes.get_mut(&Probe::Write).unwrap();
        writes.recovered = false;
        "m1 was killed".clone_into(&mut second.fault.words);
        let versions = &mut second.subject.versions;
        versions.insert("m9:etcd".to_owned(), "<3.7>".to_owned());
        let other = compare([&first, &second]);
        let text = other.text();
        for line in [
            "  writes: outage                       1.21 s    no end\n",
            "  fault: etcd leader m2 lost power → m1 was killed\n",
            "  version of m9:etcd: – → <3.7>\n",
        ] {
            assert_contains(&text, line);
        }
        let page = other.page().unwrap();
        assert!(
            page.contains("<td>no end") && page.contains("&lt;3.7&gt;"),
            "{page}"
        );
    }

    /// A shorter hold can shorten the outage, so it counts as a difference.
    #[test]
    fn how_long_a_fault_was_held_is_told() {
        let [usual, short] = [30, 12].map(|seconds| {
            let mut evidence = evidence();
            let scenario = Scenario {
                hold: Duration::from_secs(seconds),
                ..Scenario::default()
            };
            let chosen = evidence.run.fault.clone();
            evidence.run.choose(chosen, &scenario, false);
            judge(&evidence)
        });
        let text = compare([&usual, &short]).text();
        let line = "  fault: etcd leader m2 lost power → etcd leader m2 lost power (12s)\n";
        assert_contains(&text, line);
    }

    #[test]
    fn two_matrices_differ_in_what_came_of_their_cells() {
        let fast = matrix_of("faults: [kill, pause], targets: [m1], expect: 12s");
        let mut stock = fast.clone();
        stock.cells[1].seen = Some(seen_grade("10s"));
        let text = compare_matrices([("fast", &fast), ("stock", &stock)]).text();
        let expected = "fast: 0 of 2 as expected\nstock: 1 of 2 as expected\n\n  pause of m1: not run → back after 10.0 s\n";
        assert_eq!(text, expected);
    }
}
