//! Whether a cluster has become worse: what several runs measured against what earlier ones did.

mod calibration;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use serde::{Deserialize, Serialize};

use super::budget::Budget;
use super::summary::seconds;
use super::verdict::{Ruling, Verdict};
use crate::file::format::{Format, VersionField};
use crate::store::write_atomically;
pub use calibration::calibration_ms;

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

/// How often a cluster that has not changed may be called worse: in one comparison of a hundred, however many figures are
/// compared. Of forty comparisons with one baseline, which may itself have been lucky, more than two alarm in two cases of a hundred;
/// with twice this share that would be seven.
const FALSE_ALARMS: f64 = 0.01;

/// How many times as long a machine may take for the same work as another one, for figures of both to be compared. What is near its
/// limits becomes slower out of proportion, and a much faster machine hides what has become worse.
const OTHER_MACHINE: f64 = 1.5;

/// How long a machine that is not as it was for the baseline may take to become so again. A virtual one's speed changes with what its host does.
pub const SETTLING: Duration = Duration::from_secs(120);

/// Of so many calibrations in a row the median shows that it has: a lucky one comes on a busy machine too.
const SETTLED: usize = 5;

/// What several runs of one scenario measured, as it is kept in a file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub struct Baseline {
    schema: Schema,
    /// What was done: the fault, with its amount and its length where they are not the usual ones, and its target.
    scenario: String,
    /// How often clients asked, per second: a gap is seen as long as they pause. None in earlier files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_hz: Option<u32>,
    /// How long the nodes' machine took for a [fixed piece of work](calibration_ms), as the median of all runs. None in earlier files, and
    /// where the nodes were not on this machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    calibration_ms: Option<f64>,
    /// Every figure that has a budget: of each run its milliseconds, null where it never came to an end.
    figures: BTreeMap<Budget, Vec<Option<f64>>>,
}

/// Why a baseline is of no use.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BaselineError {
    /// It cannot be read or written.
    #[error("cannot access the baseline {path}")]
    File {
        /// Where it is.
        path: Utf8PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// It is something else.
    #[error("{path} is not a baseline that this version of regent can read")]
    Format {
        /// Where it is.
        path: Utf8PathBuf,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// Something else was done then.
    #[error("the baseline was recorded for `{before}`, but this run is `{now}`")]
    Scenario {
        /// What the baseline is of.
        before: String,
        /// What is to be compared with it.
        now: String,
    },
    /// So few runs cannot show anything.
    #[error(
        "{now} runs cannot show a regression against a baseline of {before}: use `--times {least}` or more"
    )]
    TooFew {
        /// How many the baseline has.
        before: usize,
        /// How many were to be compared with them.
        now: usize,
        /// How many are needed.
        least: usize,
    },
    /// This machine is another one, or has other things to do.
    #[error(
        "the CPU calibration takes {now_ms:.1} ms on this host and took {before_ms:.1} ms for the baseline, too different to compare: record a new baseline on this host"
    )]
    Machine {
        /// How long it took then.
        before_ms: f64,
        /// How long it takes now.
        now_ms: f64,
    },
}

/// A figure that is worse than it was.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Regression {
    /// Which.
    pub figure: Budget,
    /// The median of the baseline in milliseconds; none if it mostly never came to an end.
    pub before_ms: Option<f64>,
    /// The median now.
    pub now_ms: Option<f64>,
    /// How often figures that have not changed differ by as much.
    pub chance: f64,
}

impl Baseline {
    /// Takes what `verdicts` measured, and the calibrations beside them; runs that showed nothing are left out.
    pub fn of(scenario: String, verdicts: &[Verdict], calibrations: &[f64]) -> Self {
        let mut figures: BTreeMap<Budget, Vec<Option<f64>>> = BTreeMap::new();
        let shows = || verdicts.iter().filter(|one| one.verdict != Ruling::Void);
        for check in shows().flat_map(|verdict| &verdict.budgets) {
            let measured = figures.entry(check.budget).or_default();
            measured.push(check.measured_ms);
        }
        Self {
            schema: Schema::V1,
            scenario,
            rate_hz: shows().next().map(|verdict| verdict.load.rate_hz),
            calibration_ms: median(calibrations.iter().copied()),
            figures,
        }
    }

    /// Writes it, whole or not at all.
    pub fn write(&self, path: &Utf8Path) -> Result<(), BaselineError> {
        let file = |source| BaselineError::File {
            path: path.to_owned(),
            source,
        };
        let text = serde_json::to_string_pretty(self).map_err(|error| file(error.into()))?;
        write_atomically(path, text.as_bytes()).map_err(|error| file(io::Error::other(error)))
    }

    /// Reads one that `runs` runs of `scenario` are to be compared with.
    pub fn read(path: &Utf8Path, scenario: &str, runs: usize) -> Result<Self, BaselineError> {
        let text = std::fs::read_to_string(path).map_err(|source| BaselineError::File {
            path: path.to_owned(),
            source,
        })?;
        let found: Self = FORMAT
            .parse(text.as_bytes())
            .map_err(|error| BaselineError::Format {
                path: path.to_owned(),
                source: error.into(),
            })?;
        // Earlier ones do not name the usual component.
        let earlier = scenario.replacen(" kubelet", "", 1);
        if found.scenario != scenario && found.scenario != earlier {
            return Err(BaselineError::Scenario {
                before: found.scenario,
                now: scenario.to_owned(),
            });
        }
        let before = found.figures.values().map(Vec::len).max().unwrap_or(0);
        let shows = |runs: &usize| chance_of_all_worse(before, *runs) <= found.threshold();
        // Against a single run it takes two hundred for each figure, and there are a dozen.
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

    /// The chance below which any figure is no accident, whatever the others are.
    fn threshold(&self) -> f64 {
        let weights = self.figures.keys().map(|figure| self.weight(*figure));
        FALSE_ALARMS / weights.sum::<f64>().max(1.0)
    }

    /// A figure's part of the false alarms. The outage of writes has as much as all others together: nearly everything that is worse in a control
    /// plane shows there, and etcd's random election timeout spreads it by half a second. With equal parts ten real runs missed elections that
    /// took half a second longer.
    fn weight(&self, figure: Budget) -> f64 {
        match figure {
            Budget::WriteOutage => self.figures.len().saturating_sub(1).max(1) as f64,
            _ => 1.0,
        }
    }

    /// Returns how many times as long as for the baseline this machine takes for the same work, by `calibrations`; 1 if it is no
    /// slower, or if that is not known.
    ///
    /// # Errors
    /// When it is so much slower or faster that nothing can be compared.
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

    /// Returns the calibration that counts for the next run, of those that were `taken` for it in the time `waited`; none if it takes another.
    /// That is the first, unless it is of [another machine](Self::slower). Then the machine has [`SETTLING`] to be as it was.
    pub fn settled(&self, taken: &[f64], waited: Duration) -> Option<f64> {
        let latest = &taken[taken.len().saturating_sub(SETTLED)..];
        let as_before = matches!(latest.len(), 1 | SETTLED) && self.slower(latest).is_ok();
        median(latest.iter().copied()).filter(|_| as_before || waited >= SETTLING)
    }

    /// Returns what is worse in `now`, the most striking first, where the machine is so many times [slower](Self::slower).
    ///
    /// Every figure counts as so much shorter. That is the most that the machine can explain, since timers, which make up most of an
    /// outage, take as long on any machine.
    ///
    /// Each figure is compared by its ranks (Wilcoxon, Mann and Whitney): no distribution is assumed, and one run that went astray
    /// weighs no more than any other. Since many figures are compared, each has to be the more striking (Holm, with weights).
    pub fn worse(&self, now: &Self, slower: f64) -> Vec<Regression> {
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

/// Returns the comparison in words, a line for each figure that is worse, and one where the machine was so many times slower.
pub fn compared(worse: &[Regression], slower: f64) -> String {
    let mut text = match worse {
        [] => "no worse than the baseline\n".to_owned(),
        _ => "worse than the baseline:\n".to_owned(),
    };
    for one in worse {
        let told = |ms: Option<f64>| ms.map_or(one.figure.endless().to_owned(), seconds);
        let _ = writeln!(
            text,
            "  {}: {} → {} (medians; by chance once in {:.0} comparisons)",
            one.figure.title(),
            told(one.before_ms),
            told(one.now_ms),
            1.0 / one.chance,
        );
    }
    let more = 100.0 * (slower - 1.0);
    if more >= 1.0 {
        let _ = writeln!(
            text,
            "  this host is {more:.0} % slower than when the baseline was recorded; the comparison allows for that",
        );
    }
    text
}

/// What never came to an end is longer than everything.
fn lengths(measured: &[Option<f64>]) -> Vec<f64> {
    let length = |ms: &Option<f64>| ms.unwrap_or(f64::INFINITY);
    measured.iter().map(length).collect()
}

/// The middle of some figures, or between the two in the middle; none if there are none, or if it never came to an end.
fn median(figures: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut sorted: Vec<f64> = figures.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().checked_sub(1)?;
    let median = f64::midpoint(*sorted.get(last / 2)?, *sorted.get(last.div_ceil(2))?);
    Some(median).filter(|median| median.is_finite())
}

/// How often a random choice of as many figures as `now` has would be as long as they are, by the sum of their places among all.
fn chance(before: &[f64], now: &[f64]) -> f64 {
    let all = [before, now].concat();
    // The longest has the first place, 0; equal ones share the last of theirs.
    let place = |figure: &f64| all.iter().filter(|other| *other >= figure).count() - 1;
    let places: Vec<usize> = all.iter().map(place).collect();
    let seen = places[before.len()..].iter().sum();
    ways_up_to(&places, now.len(), seen) * chance_of_all_worse(before.len(), now.len())
}

/// The same if each of `now` runs were longer than each of `before`: one of all ways to choose so many.
fn chance_of_all_worse(before: usize, now: usize) -> f64 {
    (1..=now).fold(1.0, |chance, run| {
        chance * run as f64 / (before + run) as f64
    })
}

/// In how many ways `count` of `places` can be chosen so that their sum is at most `most`.
fn ways_up_to(places: &[usize], count: usize, most: usize) -> f64 {
    // How many ways there are to choose so many (first index) with this sum (second).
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
