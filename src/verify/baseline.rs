//! Detects regressions by comparing the measurements of several runs with a saved baseline.

mod calibration;
mod checks;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::host::output;
use regent_model::file::format::{Format, VersionField};
use serde::{Deserialize, Serialize};

use super::budget::Budget;
use super::summary::seconds;
use super::verdict::{Ruling, Verdict};
pub use calibration::calibration_ms;
pub use checks::CheckRegression;

/// The versions of a baseline file that can be read.
const FORMAT: Format = Format {
    field: VersionField::Schema {
        pointer: "/schema",
        prefix: "regent/baseline/v",
    },
    oldest: 1,
    migrations: &[],
};

/// The current version of [`FORMAT`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Schema {
    #[serde(rename = "regent/baseline/v1")]
    V1,
}

/// The accepted rate of false alarms per comparison, however many measurements it covers. With one baseline, which may
/// itself be lucky, 40 comparisons raise more than two alarms in 2 % of cases; at twice this rate, in 7 %.
const FALSE_ALARMS: f64 = 0.01;

/// The largest ratio between the speeds of two hosts whose measurements can be compared. An overloaded host slows down
/// out of proportion, and a much faster one hides regressions.
const OTHER_MACHINE: f64 = 1.5;

/// How long to wait for a host to return to the speed that it had for the baseline. A VM's speed varies with the load
/// on its hypervisor.
pub const SETTLING: Duration = Duration::from_secs(120);

/// The number of consecutive calibrations whose median must match the baseline. A busy host also has single fast ones.
const SETTLED: usize = 5;

/// The measurements of several runs of one scenario, as stored in a baseline file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Baseline {
    schema: Schema,
    /// The fault and its target, with its amount and duration if they are not the defaults.
    scenario: String,
    /// The request rate per second, which sets the smallest measurable gap. None in older files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_hz: Option<u32>,
    /// Whether the runs had extra samples around the fault. Those find outages that fall between regular ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dense: bool,
    /// The median time that the nodes' host took for a [fixed workload](calibration_ms). None in older files, and if
    /// the nodes ran on other hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    calibration_ms: Option<f64>,
    /// For each budget, every run's measurement in milliseconds; null if it did not end.
    figures: BTreeMap<Budget, Vec<Option<f64>>>,
    /// The same for the outage of each of the user's checks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    checks: checks::Outages,
}

/// Why a baseline cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BaselineError {
    /// The file cannot be read or written.
    #[error("cannot access the baseline {path}")]
    File {
        /// The path.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is not a baseline in a known format.
    #[error("{path} is not a baseline that this version of regent can read")]
    Format {
        /// The path.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: serde_json::Error,
    },
    /// The baseline is for another scenario.
    #[error("the baseline was recorded for `{before}`, but this run is `{now}`")]
    Scenario {
        /// The baseline's scenario.
        before: String,
        /// The current scenario.
        now: String,
    },
    /// There are too few runs for a statistically significant result.
    #[error(
        "{now} runs cannot show a regression against a baseline of {before}: use `--times {least}` or more"
    )]
    TooFew {
        /// The number of runs in the baseline.
        before: usize,
        /// The number of runs requested.
        now: usize,
        /// The number of runs needed.
        least: usize,
    },
    /// This host is much slower or faster than the baseline's.
    #[error(
        "the CPU calibration takes {now_ms:.1} ms on this host and took {before_ms:.1} ms for the baseline, so the results cannot be compared"
    )]
    Machine {
        /// The baseline's calibration.
        before_ms: f64,
        /// The current calibration.
        now_ms: f64,
    },
}

/// A measurement that is significantly worse than in the baseline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Regression {
    /// The measurement.
    pub figure: Budget,
    /// The baseline's median in milliseconds; None if it did not end in most runs.
    pub before_ms: Option<f64>,
    /// The median now.
    pub now_ms: Option<f64>,
    /// The p-value: the probability of such a difference on an unchanged cluster.
    pub chance: f64,
}

impl Baseline {
    /// Builds a baseline from verdicts and calibrations. Void runs are left out.
    pub fn of(scenario: String, verdicts: &[Verdict], calibrations: &[f64]) -> Self {
        let mut figures: BTreeMap<Budget, Vec<Option<f64>>> = BTreeMap::new();
        let shows = || verdicts.iter().filter(|one| one.verdict != Ruling::Void);
        for check in shows().flat_map(|verdict| &verdict.budgets) {
            let measured = figures.entry(check.budget).or_default();
            measured.push(check.measured_ms);
        }
        // The time without a leader needs no budget. An informer's staleness does: on a lost API server it mostly
        // measures the hold, and elsewhere the host's noise.
        let leaderless = Budget::TimeWithoutLeader;
        if !figures.contains_key(&leaderless) {
            let reports = shows().filter_map(|verdict| verdict.client_go.as_ref());
            let costs = reports.flat_map(|report| report.costs());
            for (_, ms) in costs.filter(|(budget, _)| *budget == leaderless) {
                figures.entry(leaderless).or_default().push(ms);
            }
        }
        Self {
            schema: Schema::V1,
            scenario,
            rate_hz: shows().next().map(|verdict| verdict.load.rate_hz),
            dense: shows().any(|verdict| verdict.dense_samples > 0),
            calibration_ms: median(calibrations.iter().copied()),
            checks: checks::outages(shows()),
            figures,
        }
    }

    /// Writes the baseline atomically.
    pub fn write(&self, path: &Utf8Path) -> Result<(), BaselineError> {
        let file = |source| BaselineError::File {
            path: path.to_owned(),
            source,
        };
        let text = serde_json::to_string_pretty(self).map_err(|error| file(error.into()))?;
        output::write_atomically(path, text).map_err(file)
    }

    /// Reads a baseline, and checks that `runs` runs of `scenario` can be compared with it.
    pub fn read(path: &Utf8Path, scenario: &str, runs: usize) -> Result<Self, BaselineError> {
        let text =
            regent_model::text::read_to_string(path).map_err(|source| BaselineError::File {
                path: path.to_owned(),
                source,
            })?;
        let found: Self = FORMAT
            .parse(text.as_bytes())
            .map_err(|error| BaselineError::Format {
                path: path.to_owned(),
                source: error.into(),
            })?;
        // Older files do not name the default component.
        let earlier = scenario.replacen(" kubelet", "", 1);
        if found.scenario != scenario && found.scenario != earlier {
            return Err(BaselineError::Scenario {
                before: found.scenario,
                now: scenario.to_owned(),
            });
        }
        let before = found.figures.values().map(Vec::len).max().unwrap_or(0);
        let shows = |runs: &usize| chance_of_all_worse(before, *runs) <= found.threshold();
        // A baseline of one run needs 200 runs for each of about a dozen measurements.
        match (1..4000).find(shows) {
            Some(least) if least <= runs => Ok(found),
            Some(least) => Err(BaselineError::TooFew {
                before,
                now: runs,
                least,
            }),
            None => Err(BaselineError::Format {
                path: path.to_owned(),
                source: serde::de::Error::custom("it contains no runs"),
            }),
        }
    }

    /// The p-value below which any measurement is significant, regardless of the others.
    fn threshold(&self) -> f64 {
        let weights = self.figures.keys().map(|figure| self.weight(*figure));
        FALSE_ALARMS / weights.sum::<f64>().max(self.checks.len().max(1) as f64)
    }

    /// A measurement's share of the false alarm rate. The write outage weighs as much as all others together: nearly
    /// every control plane regression shows there, and etcd's random election timeout spreads it by 0.5 s. With equal
    /// weights, ten real runs missed elections that took 0.5 s longer.
    fn weight(&self, figure: Budget) -> f64 {
        match figure {
            Budget::WriteOutage => self.figures.len().saturating_sub(1).max(1) as f64,
            _ => 1.0,
        }
    }

    /// Returns the factor by which this host is slower than the baseline's, according to `calibrations`. It is 1 if the
    /// host is not slower or a calibration is missing.
    ///
    /// # Errors
    /// The hosts' speeds differ too much for a comparison.
    pub fn slower(&self, calibrations: &[f64]) -> Result<f64, BaselineError> {
        let now = median(calibrations.iter().copied());
        let Some((before_ms, now_ms)) = self.calibration_ms.zip(now) else {
            return Ok(1.0);
        };
        let slower = now_ms / before_ms;
        match (1.0 / OTHER_MACHINE..=OTHER_MACHINE).contains(&slower) {
            true => Ok(slower.max(1.0)),
            false => Err(BaselineError::Machine { before_ms, now_ms }),
        }
    }

    /// Chooses the next run's calibration from those `taken` in the time `waited`; None if another is needed. The first
    /// one counts unless it [differs too much](Self::slower). The host then has [`SETTLING`] to return to its old
    /// speed.
    pub fn settled(&self, taken: &[f64], waited: Duration) -> Option<f64> {
        let latest = &taken[taken.len().saturating_sub(SETTLED)..];
        let as_before = matches!(latest.len(), 1 | SETTLED) && self.slower(latest).is_ok();
        median(latest.iter().copied()).filter(|_| as_before || waited >= SETTLING)
    }

    /// Returns the regressions in `now`, most significant first, on a host that is [slower](Self::slower) by this
    /// factor.
    ///
    /// Every measurement is divided by the factor. That is the most that the host can explain, because timers, which
    /// make up most of an outage, take the same time on any host.
    ///
    /// Each measurement gets a rank-sum test (Wilcoxon-Mann-Whitney), which assumes no distribution and gives an
    /// outlier no extra weight. A weighted Holm correction accounts for the number of tests.
    pub fn regressions(&self, now: &Self, slower: f64) -> Vec<Regression> {
        let both = self.figures.iter().filter_map(|(figure, before)| {
            let (before, now) = (lengths(before), lengths(now.figures.get(figure)?));
            let alike: Vec<f64> = now.iter().map(|length| length / slower).collect();
            Some(Regression {
                figure: *figure,
                chance: chance(&before, &alike),
                before_ms: median(before),
                now_ms: median(now),
            })
        });
        let mut all: Vec<Regression> = both.collect();
        let weighed = |worse: &Regression| worse.chance / self.weight(worse.figure);
        all.sort_by(|a, b| weighed(a).total_cmp(&weighed(b)));
        let mut left: f64 = all.iter().map(|worse| self.weight(worse.figure)).sum();
        let striking = |worse: &Regression| {
            let is_striking = weighed(worse) <= FALSE_ALARMS / left;
            left -= self.weight(worse.figure);
            is_striking
        };
        all.into_iter().take_while(striking).collect()
    }
}

/// Formats a comparison: one line for each regression, and one if the host was slower.
pub fn format_regressions(
    worse: &[Regression],
    worse_checks: &[CheckRegression],
    slower: f64,
) -> String {
    let mut text = match (worse, worse_checks) {
        ([], []) => "no worse than the baseline\n".to_owned(),
        _ => "worse than the baseline:\n".to_owned(),
    };
    for one in worse {
        let (title, endless) = (one.figure.title(), one.figure.endless());
        text += &regression_line(title, [one.before_ms, one.now_ms], endless, one.chance);
    }
    text.push_str(&checks::describe(worse_checks));
    let more = 100.0 * (slower - 1.0);
    if more >= 1.0 {
        let _ = writeln!(
            text,
            "  this host is {more:.0} % slower than when the baseline was recorded; the comparison allows for that",
        );
    }
    text
}

/// Formats one regression. `endless` stands for a median that did not end.
fn regression_line(title: &str, medians: [Option<f64>; 2], endless: &str, chance: f64) -> String {
    let [before, now] = medians.map(|ms| ms.map_or(endless.to_owned(), seconds));
    let once_in = 1.0 / chance;
    format!("  {title}: {before} → {now} (medians; by chance once in {once_in:.0} comparisons)\n")
}

/// Maps a measurement that did not end to infinity.
fn lengths(measured: &[Option<f64>]) -> Vec<f64> {
    let length = |ms: &Option<f64>| ms.unwrap_or(f64::INFINITY);
    measured.iter().map(length).collect()
}

/// The median; None if there are no values or it is infinite.
fn median(figures: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut sorted: Vec<f64> = figures.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().checked_sub(1)?;
    let median = f64::midpoint(*sorted.get(last / 2)?, *sorted.get(last.div_ceil(2))?);
    Some(median).filter(|median| median.is_finite())
}

/// The exact p-value of the rank-sum test that `now` is longer than `before`.
fn chance(before: &[f64], now: &[f64]) -> f64 {
    let all = [before, now].concat();
    // The longest has rank 0. Ties share the last of their ranks.
    let place = |figure: &f64| all.iter().filter(|other| *other >= figure).count() - 1;
    let places: Vec<usize> = all.iter().map(place).collect();
    let observed = places[before.len()..].iter().sum();
    ways_up_to(&places, now.len(), observed) * chance_of_all_worse(before.len(), now.len())
}

/// The p-value if each of `now` runs is longer than each of `before` runs: one over the binomial coefficient.
fn chance_of_all_worse(before: usize, now: usize) -> f64 {
    (1..=now).fold(1.0, |chance, run| {
        chance * run as f64 / (before + run) as f64
    })
}

/// Counts the ways to choose `count` of `places` with a sum of at most `most`.
fn ways_up_to(places: &[usize], count: usize, most: usize) -> f64 {
    // Indexed by the number chosen, then by their sum.
    let mut ways = vec![vec![0.0_f64; most + 1]; count + 1];
    ways[0][0] = 1.0;
    for place in places {
        for chosen in (1..=count).rev() {
            let (fewer, ways) = ways.split_at_mut(chosen);
            let (fewer, ways) = (fewer[chosen - 1].as_slice(), ways[0].as_mut_slice());
            for sum in *place..=most {
                ways[sum] += fewer[sum - place];
            }
        }
    }
    ways[count].iter().sum()
}

#[cfg(test)]
mod tests;
