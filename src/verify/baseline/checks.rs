//! The outages of the user's checks in a baseline. They are tested apart from the cluster's measurements, so that adding
//! a check does not hide a regression of the cluster.

use std::collections::BTreeMap;

use regent_model::config::MAX_CHECK_NAME;
use regent_model::text::printable;
use serde::Serialize;

use super::{Baseline, FALSE_ALARMS, chance, lengths, median, regression_line};
use crate::budget::ENDLESS;
use crate::checks::text::figure_name;
use crate::verdict::Verdict;

/// Each check's outage in every run, in milliseconds; null if it did not end.
pub(super) type Outages = BTreeMap<String, Vec<Option<f64>>>;

/// A check whose outage is significantly longer than in the baseline. It serializes like a [`Regression`](super::Regression).
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "figure", rename = "check")]
pub struct CheckRegression {
    check: String,
    before_ms: Option<f64>,
    now_ms: Option<f64>,
    chance: f64,
}

pub(super) fn outages<'a>(verdicts: impl Iterator<Item = &'a Verdict>) -> Outages {
    let mut outages = Outages::new();
    for check in verdicts.flat_map(|verdict| &verdict.checks) {
        let runs = outages.entry(check.name.clone()).or_default();
        runs.push(check.outage_ms);
    }
    outages
}

impl Baseline {
    /// Describes the checks that cannot be compared, given the names of those in `cluster.yaml`.
    pub fn unmatched_checks(&self, names: &[&str]) -> Vec<String> {
        let recorded = self.checks.keys();
        let gone = recorded.filter(|name| !names.contains(&name.as_str()));
        let gone = gone.map(|name| {
            let name = printable(name, MAX_CHECK_NAME);
            format!("the check `{name}` is in the baseline but no longer in cluster.yaml, so it is not compared")
        });
        let new = names.iter().filter(|it| !self.checks.contains_key(**it));
        let new = new.map(|name| {
            format!("the check `{name}` is not in the baseline, so only its budget applies")
        });
        gone.chain(new).collect()
    }

    /// Like [`worse`](Self::worse), for the checks that both have.
    pub fn worse_checks(&self, now: &Self, slower: f64) -> Vec<CheckRegression> {
        let both = self.checks.iter().filter_map(|(check, before)| {
            let (before, now) = (lengths(before), lengths(now.checks.get(check)?));
            let alike: Vec<f64> = now.iter().map(|length| length / slower).collect();
            Some(CheckRegression {
                check: check.clone(),
                chance: chance(&before, &alike),
                before_ms: median(before),
                now_ms: median(now),
            })
        });
        let mut all: Vec<_> = both.collect();
        all.sort_by(|a, b| a.chance.total_cmp(&b.chance));
        // Holm's correction.
        let left = (1..=all.len()).rev();
        let all = all.into_iter().zip(left);
        let significant = all.take_while(|(one, left)| one.chance <= FALSE_ALARMS / *left as f64);
        significant.map(|(one, _)| one).collect()
    }
}

/// Formats one line for each regression of a check.
pub(super) fn describe(worse: &[CheckRegression]) -> String {
    let mut text = String::new();
    for one in worse {
        let title = figure_name(&one.check);
        text += &regression_line(&title, [one.before_ms, one.now_ms], ENDLESS, one.chance);
    }
    text
}
