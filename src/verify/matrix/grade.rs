//! Grades how well a cluster recovered from a fault.

use std::str::FromStr;
use std::time::Duration;

use derive_more::Display;
use regent_model::config::Limit;
use serde::{Deserialize, Serialize};

use super::checks;
use crate::budget::Budget;
use crate::clock::millis;
use crate::judge::{ReasonKind, over, without};
use crate::verdict::{Ruling, Verdict};

/// An outage that ends this close to the revert counts as lasting until it. Requests that fail at once leave a gap.
const REVERT_MARGIN: Duration = Duration::from_secs(1);

/// Whether an outage that ended at `to_ms` lasted until the revert, if there was one.
pub(super) fn reaches_revert(to_ms: f64, heal_ms: Option<f64>) -> bool {
    heal_ms.is_some_and(|heal_ms| to_ms + millis(REVERT_MARGIN) >= heal_ms)
}

/// How well a cluster recovers from a fault. Smaller is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub enum Grade {
    /// Every budget is met. Written `survives`.
    #[display("survives")]
    Survives,
    /// The outage lasts at most this long, and ends while the fault is still active. Written as a time, such as `12s`.
    Outage(Limit),
    /// The cluster recovers by itself after the revert. Written `returns`.
    #[display("returns")]
    Returns,
    /// The cluster does not recover by itself. Written `needs-help`.
    #[display("needs-help")]
    NeedsHelp,
    /// An acknowledged write is lost, or answers are inconsistent. A matrix cannot expect this.
    #[display("breaks")]
    Breaks,
}

impl Grade {
    pub(super) fn lasting(ms: f64) -> Self {
        Self::Outage(Limit(Duration::from_millis(ms as u64)))
    }

    /// For an [`Outage`](Self::Outage), the hold that is needed to tell it from [`Self::Returns`].
    pub(super) fn shown_after(self) -> Option<Duration> {
        match self {
            Self::Outage(Limit(longest)) => Some(longest.saturating_add(REVERT_MARGIN)),
            _ => None,
        }
    }

    /// The grade of a run. `None` for a void run.
    pub(super) fn of(verdict: &Verdict) -> Option<Self> {
        match verdict.checks.iter().any(|check| check.lost() > 0) {
            true => Some(Self::Breaks),
            false => Some(Self::of_cluster(verdict)?.max(checks::grade(verdict))),
        }
    }

    /// The grade without the outages of the user's checks.
    fn of_cluster(verdict: &Verdict) -> Option<Self> {
        let Verdict { probes, inside, .. } = verdict;
        if verdict.violates_integrity() {
            return Some(Self::Breaks);
        }
        match verdict.verdict {
            Ruling::Void => return None,
            Ruling::Pass => return Some(Self::Survives),
            Ruling::Fail => {}
        }
        let missed: Vec<_> = verdict.budgets.iter().filter(|one| !one.held).collect();
        let suffered = verdict.count(ReasonKind::BystanderNotReady);
        let relisted = usize::from(verdict.watch.relisted > 0);
        let of_workloads = Self::of_workloads(verdict);
        // A reason that is not about a duration means lasting damage.
        if verdict.reasons.len()
            > missed.len()
                + checks::exceeded_limits(verdict)
                + over(inside)
                + suffered
                + relisted
                + of_workloads.len()
                + verdict.count(ReasonKind::Unmeasured)
        {
            return Some(Self::NeedsHelp);
        }
        let healed = verdict.phases.fault.and(verdict.phases.heal_ms());
        let is_missed = |budget: Budget| missed.iter().any(|one| one.budget == budget);
        let outside = probes.iter().any(|(probe, report)| {
            is_missed(Budget::of(*probe)) && reaches_revert(report.cleared_ms, healed)
        });
        let within = inside.iter().any(|(of, report)| {
            // An in-cluster outage that starts after the revert has its own duration.
            let before = healed.is_some_and(|healed| report.silence_at_ms < healed);
            let to_ms = report.silence_at_ms + report.silence_ms;
            is_missed(Budget::inside(*of)) && before && reaches_revert(to_ms, healed)
        });
        let lasted = outside || within;
        let measured: Option<Vec<f64>> = missed.iter().map(|one| one.measured_ms).collect();
        let worst = measured.filter(|_| !lasted);
        let worst = worst.map(|missed| missed.into_iter().fold(millis(without(inside)), f64::max));
        let returned = probes.iter().filter(|(_, probe)| {
            let healing = probe.healing.map(|healing| healing.recovered);
            healing.unwrap_or(probe.recovered)
        });
        let returned = returned.map(|(probe, _)| Budget::of(*probe));
        // Pods that could not be rescheduled have their node back.
        let returned: Vec<_> = returned.chain([Budget::PodsElsewhere]).collect();
        let mut endless = missed.iter().filter(|one| one.measured_ms.is_none());
        let grade = match worst {
            Some(ms) => Self::lasting(ms),
            None if endless.all(|one| returned.contains(&one.budget)) => Self::Returns,
            None => Self::NeedsHelp,
        };
        Some(of_workloads.into_iter().fold(grade, Self::max))
    }

    /// The grade of each exceeded budget for workloads.
    fn of_workloads(verdict: &Verdict) -> Vec<Self> {
        let Some(impact) = &verdict.workloads else {
            return Vec::new();
        };
        let healed = verdict.phases.heal_ms();
        let grades = impact.exceeded().map(|check| {
            let cleared = impact.cleared_ms(check);
            let lasted = cleared.is_some_and(|to_ms| reaches_revert(to_ms, healed));
            match check.measured_ms() {
                Some(ms) if !lasted => Self::lasting(ms),
                _ if check.measured.is_some() => Self::Returns,
                _ => Self::NeedsHelp,
            }
        });
        grades.collect()
    }
}

impl FromStr for Grade {
    type Err = String;
    fn from_str(word: &str) -> Result<Self, String> {
        Ok(match word {
            "survives" => Self::Survives,
            "returns" => Self::Returns,
            "needs-help" => Self::NeedsHelp,
            "breaks" => Self::Breaks,
            time => Self::Outage(time.parse().map_err(|_| {
                format!("unknown expectation `{time}`: use `survives`, `returns`, `needs-help`, or the longest outage, such as `12s`")
            })?),
        })
    }
}

regent_model::string_conversions!(Grade);

#[cfg(test)]
mod tests;
