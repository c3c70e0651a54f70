//! Statistics over several runs of one scenario, computed from their verdicts.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::budget::{BudgetCheck, ENDLESS};
use super::checks::text;
use super::percentile::{Percentile, percentile};
use super::summary::{length, resolution, seconds};
use super::table::Table;
use super::verdict::{Ruling, Verdict};

/// Several runs of one scenario.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Series {
    /// The number of runs.
    pub runs: usize,
    /// The number of runs that passed.
    pub passed: usize,
    /// The number of void runs, which are left out of the statistics.
    pub void: usize,
    /// Every measurement that at least one run has, in report order.
    pub figures: Vec<Figure>,
    /// The coarsest resolution of the probes' measurements, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolution_ms: Option<f64>,
}

/// One measurement over several runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Figure {
    /// The measurement's name.
    pub what: String,
    /// The number of runs that have it.
    pub runs: usize,
    /// The number of runs in which it did not end.
    pub never: usize,
    /// The minimum in milliseconds; None if it did not end in any run.
    pub min_ms: Option<f64>,
    /// The median of the runs in which it ended. Each percentile is None if there are too few runs.
    pub p50: Option<Percentile>,
    /// The 95th percentile.
    pub p95: Option<Percentile>,
    /// The 99th percentile.
    pub p99: Option<Percentile>,
    /// The maximum in milliseconds.
    pub max_ms: Option<f64>,
}

/// Whether a series of `times` runs continues after `verdicts`. By default it stops at the first run that does not
/// pass. A series that `measures` continues after failures, and repeats up to one void run for every four requested.
pub fn series_continues(verdicts: &[Verdict], times: usize, measures: bool) -> bool {
    let void = count(verdicts, Ruling::Void);
    match measures {
        true => verdicts.len() - void < times && void <= times.div_ceil(4),
        false => verdicts.len() < times && count(verdicts, Ruling::Pass) == verdicts.len(),
    }
}

fn count(verdicts: &[Verdict], ruling: Ruling) -> usize {
    verdicts.iter().filter(|it| it.verdict == ruling).count()
}

/// The runs that are not void.
fn valid(verdicts: &[Verdict]) -> impl Iterator<Item = &Verdict> {
    verdicts.iter().filter(|it| it.verdict != Ruling::Void)
}

/// One in this many measured runs may be [unlucky](is_unlucky).
const UNLUCKY: usize = 5;

/// Whether a measuring series is acceptable: every valid run passed, except that one in five may narrowly exceed a
/// budget. Without that allowance, a gate of ten runs would fail an unchanged cluster up to a quarter of the time.
pub fn series_is_within_budget(verdicts: &[Verdict]) -> bool {
    let failed = || valid(verdicts).filter(|one| one.verdict == Ruling::Fail);
    failed().all(is_unlucky) && failed().count() <= valid(verdicts).count().div_ceil(UNLUCKY)
}

/// Whether a run failed only by exceeding budgets, by at most a factor of two. That happens when two etcd members split
/// the vote and need a second election: in 3 of 105 runs on one cluster, and in none of 140 on another.
fn is_unlucky(verdict: &Verdict) -> bool {
    let missed = || verdict.budgets.iter().filter(|one| !one.held);
    let is_near = |one: &BudgetCheck| {
        one.measured_ms
            .is_some_and(|ms| ms <= 2.0 * one.limit_ms as f64)
    };
    // Each exceeded budget is one reason. The user's checks and budgets for workloads get no allowance.
    missed().count() == verdict.reasons.len() && missed().all(is_near)
}

/// Computes the statistics of several runs.
pub fn series(verdicts: &[Verdict]) -> Series {
    let mut found: Vec<(String, Vec<Option<f64>>)> = Vec::new();
    for (what, measured) in valid(verdicts).flat_map(figures) {
        match found.iter_mut().find(|(known, _)| *known == what) {
            Some((_, runs)) => runs.push(measured),
            None => found.push((what, vec![measured])),
        }
    }
    let probes = valid(verdicts).flat_map(|verdict| verdict.probes.values());
    Series {
        resolution_ms: probes
            .filter_map(|probe| probe.resolution_ms)
            .reduce(f64::max),
        runs: verdicts.len(),
        passed: count(verdicts, Ruling::Pass),
        void: count(verdicts, Ruling::Void),
        figures: found.into_iter().map(figure).collect(),
    }
}

fn figure((what, runs): (String, Vec<Option<f64>>)) -> Figure {
    let mut values: Vec<f64> = runs.iter().flatten().copied().collect();
    values.sort_by(f64::total_cmp);
    Figure {
        what,
        runs: runs.len(),
        never: runs.len() - values.len(),
        min_ms: values.first().copied(),
        p50: percentile(&values, 50),
        p95: percentile(&values, 95),
        p99: percentile(&values, 99),
        max_ms: values.last().copied(),
    }
}

/// The name of the longest outage among the user's Services.
const SERVICES: &str = "your Services: longest outage";

/// Returns a run's measurements, with None for those that did not end. Events that were not observed are left out.
pub(super) fn figures(verdict: &Verdict) -> Vec<(String, Option<f64>)> {
    let mut found = Vec::new();
    for (probe, report) in &verdict.probes {
        let title = probe.title();
        found.push((format!("{title}: outage"), verdict.outage_ms(*probe)));
        found.push((format!("{title}: longest"), Some(report.max_ms)));
        found.push((format!("{title}: longest gap"), Some(report.longest_gap_ms)));
    }
    let checks = text::measured(verdict).iter();
    found.extend(checks.map(|check| (text::figure_name(&check.name), check.outage_ms)));
    let workloads = verdict.workloads.iter();
    let workloads = workloads.filter(|it| it.watched.services > 0);
    found.extend(workloads.map(|it| (SERVICES.to_owned(), it.longest_outage_ms())));
    let observed = verdict.recovery.observed();
    let observed = observed.map(|(what, ms)| (what.to_owned(), Some(ms)));
    found.extend(observed);
    found.extend(super::client_go::figures(verdict));
    found
}

impl Series {
    /// Formats the series as a table for a terminal.
    pub fn text(&self) -> String {
        type Column = (&'static str, fn(&Figure) -> Option<Percentile>);
        let mut text = format!("{} of {} runs passed", self.passed, self.runs);
        if self.void > 0 {
            let _ = write!(text, "; void runs left out: {}", self.void);
        }
        let columns: [Column; 3] = [
            ("P50", |figure| figure.p50),
            ("P95", |figure| figure.p95),
            ("P99", |figure| figure.p99),
        ];
        let known = |(_, of): &Column| self.figures.iter().any(|figure| of(figure).is_some());
        let mut table = Table::of(&self.figures)
            .left("measurement", 33, |figure| &figure.what)
            .right_aligned("runs", 5, |figure| figure.runs)
            .right_aligned("min", 9, |figure| length(figure.min_ms));
        for (title, of) in columns.into_iter().filter(known) {
            table = table.right_aligned(title, 22, |it| of(it).map_or_else(String::new, interval));
        }
        let table = table.right_aligned("max", 9, |figure| match figure.never {
            0 => length(figure.max_ms),
            never => format!("{:>9}  {ENDLESS} in {never}", length(figure.max_ms)),
        });
        let _ = write!(text, "\n\n{}", table.text());
        if self.resolution_ms.is_some() {
            let resolution = resolution(self.resolution_ms);
            let _ = writeln!(text, "  resolution of the probes: {resolution}");
        }
        let percentiles = self
            .figures
            .iter()
            .flat_map(|figure| [figure.p50, figure.p95, figure.p99]);
        let has_interval = percentiles
            .flatten()
            .any(|one| one.low_ms.or(one.high_ms).is_some());
        text.push_str(match has_interval {
            true => {
                "  in brackets: the 95 % confidence interval; a missing bound needs more runs\n"
            }
            false => "  too few runs for a confidence interval\n",
        });
        if self.figures.iter().all(|figure| figure.p99.is_none()) {
            text.push_str("  P95 needs 20 runs, P99 needs 100\n");
        }
        text
    }
}

/// Formats a percentile with the known bounds of its confidence interval, such as `1.30 s (1.10–1.45)`.
fn interval(percentile: Percentile) -> String {
    let value = seconds(percentile.ms);
    match [percentile.low_ms, percentile.high_ms].map(|ms| ms.map(|ms| ms / 1e3)) {
        [Some(low), Some(high)] => format!("{value} ({low:.2}–{high:.2})"),
        [Some(low), None] => format!("{value} (from {low:.2})"),
        [None, Some(high)] => format!("{value} (up to {high:.2})"),
        [None, None] => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{assert_contains, evidence};
    use crate::{Probe, judge};

    /// A run with this write outage.
    fn run(write_outage_ms: f64) -> Verdict {
        let mut verdict = judge(&evidence());
        let writes = verdict.probes.get_mut(&Probe::Write).unwrap();
        writes.outage_ms = write_outage_ms;
        verdict
    }

    fn writes(series: &Series) -> &Figure {
        let mut figures = series.figures.iter();
        figures.find(|f| f.what == "writes: outage").unwrap()
    }

    /// TIMES
    #[test]
    fn a_series_sums_up_every_run() {
        let found = series(&[run(1300.0), run(1100.0), run(1800.0)]);
        assert_eq!((found.runs, found.passed, found.void), (3, 3, 0));
        let outage = writes(&found);
        assert_eq!(outage.p50.unwrap().ms, 1300.0);
        let (p95, p99) = (outage.p95, outage.p99);
        assert_eq!((p95, p99), (None, None));
        let text = found.text();
        assert!(text.starts_with("3 of 3 runs passed\n"), "{text}");
        let line = "  writes: outage                        3    1.10 s                 1.30 s    1.80 s\n";
        assert!(
            text.contains("too few runs for a confidence interval") && !text.contains('?'),
            "{text}"
        );
        assert_contains(&text, line);
        let head = text.lines().nth(2).unwrap();
        assert!(head.ends_with("P50       max"), "{head}");
    }

    /// Neither a failure nor a stalled host ends a measuring series.
    #[test]
    fn a_series_that_measures_goes_on() {
        use Ruling::{Fail, Pass, Void};
        let runs = |rulings: &[Ruling]| -> Vec<Verdict> {
            let run = |ruling: &Ruling| Verdict {
                verdict: *ruling,
                ..run(1.0)
            };
            rulings.iter().map(run).collect()
        };
        for (before, proves, measures) in [
            (&[][..], true, true),
            (&[Pass], true, true),
            (&[Pass, Fail], false, true),
            (&[Void], false, true),
            (&[Void, Void], false, false),
            (&[Void, Pass, Pass, Fail], false, true),
            (&[Pass, Pass, Pass, Pass], false, false),
        ] {
            let runs = runs(before);
            let goes = (
                series_continues(&runs, 4, false),
                series_continues(&runs, 4, true),
            );
            assert_eq!(goes, (proves, measures), "{before:?}");
        }
    }

    /// A repeated etcd election must not fail a gate: without the allowance, 3 of 25 gates failed on an unchanged
    /// cluster.
    #[test]
    fn a_few_runs_may_be_a_little_over_their_budgets() {
        let late = |times: Option<f64>| {
            let mut late = run(1.0);
            let check = &mut late.budgets[0];
            check.measured_ms = times.map(|times| times * check.limit_ms as f64);
            (check.held, late.verdict) = (false, Ruling::Fail);
            late.reasons.push("over its budget".to_owned());
            late
        };
        let mut lost = late(Some(1.1));
        lost.reasons.push("a write is lost".to_owned());
        for (failed, passed, bearable) in [
            (vec![late(Some(2.0))], 2, true),
            (vec![late(Some(1.1)); 2], 8, true),
            (vec![late(Some(1.1)); 2], 3, false),
            (vec![late(Some(1.1)); 3], 7, false),
            (vec![late(Some(2.1))], 9, false),
            (vec![late(None)], 9, false),
            (vec![lost], 9, false),
        ] {
            let all = [failed.clone(), vec![run(1.0); passed]].concat();
            let case = format!("{} and {passed}: {:?}", failed.len(), failed[0].budgets[0]);
            assert_eq!(series_is_within_budget(&all), bearable, "{case}");
        }
    }

    #[test]
    fn what_never_ended_and_what_shows_nothing_is_said() {
        let mut never = run(0.0);
        never.verdict = Ruling::Fail;
        never.probes.get_mut(&Probe::Write).unwrap().recovered = false;
        let mut void = run(9000.0);
        void.verdict = Ruling::Void;
        let endless = series(std::slice::from_ref(&never));
        assert_eq!(writes(&endless).max_ms, None);
        let found = series(&[run(1100.0), never, void]);
        assert_eq!((found.runs, found.passed, found.void), (3, 1, 1));
        let outage = writes(&found);
        assert_eq!((outage.runs, outage.never), (2, 1));
        assert_eq!(outage.max_ms, Some(1100.0));
        assert!(found.text().contains("  no end in 1\n"));
    }

    #[test]
    fn no_run_has_no_figure() {
        assert!(series(&[]).figures.is_empty());
    }

    #[test]
    fn the_outage_of_the_services_counts_also_where_there_was_none() {
        let affected = crate::workload_impact::fixture::affected("");
        let mut out = run(1.0);
        out.workloads = judge(&affected).workloads;
        let mut unharmed = out.clone();
        unharmed.workloads.as_mut().unwrap().services.clear();
        let found = series(&[out, unharmed]);
        let figure = found.figures.iter().find(|it| it.what == SERVICES).unwrap();
        assert_eq!((figure.runs, figure.min_ms), (2, Some(0.0)));
        assert!(figure.max_ms > Some(0.0), "{figure:?}");
    }
}
