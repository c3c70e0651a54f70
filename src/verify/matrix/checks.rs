//! The user's checks in a matrix: their grade, their figures in each cell, and whether they changed before a resume.

use std::collections::{BTreeMap, BTreeSet};

use regent_model::text::printable;
use serde::{Deserialize, Serialize};

use super::grade::reaches_revert;
use super::{Cell, Grade, Matrix};
use crate::checks::{CheckReport, text};
use crate::verdict::{Ruling, Verdict};

/// The most characters of one check's name and result.
const LENGTH: usize = 100;

/// One check's result in a cell.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckFigures {
    /// The check's name.
    pub name: String,
    /// Its outage. None if that did not end.
    pub outage_ms: Option<f64>,
    /// The number of acknowledged records that a ledger check lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
    /// Whether it met its limits.
    pub held: bool,
    /// Its name and result, for people.
    pub words: String,
}

impl CheckFigures {
    /// The results of a run's checks; none for a void run.
    pub(super) fn of(verdict: &Verdict) -> Vec<Self> {
        let checks = text::measured(verdict).iter();
        let checks = checks.filter(|_| verdict.verdict != Ruling::Void);
        let figures = |check: &CheckReport| Self {
            name: check.name.clone(),
            outage_ms: check.outage_ms,
            lost: check.ledger.as_ref().map(|ledger| ledger.lost),
            held: check.held,
            words: text::brief(check),
        };
        checks.map(figures).collect()
    }
}

impl Cell {
    /// The checks' results in one line; empty without any.
    pub(super) fn check_words(&self) -> String {
        let words = self.checks.iter().map(|check| {
            let mark = if check.held { "" } else { " (not held)" };
            format!("{}{mark}", printable(&check.words, LENGTH))
        });
        words.collect::<Vec<_>>().join(", ")
    }
}

impl Matrix {
    /// Records the checks that the cells run with, as names with hashes.
    ///
    /// # Errors
    /// If cells already have results from other checks: the names of those that were added, removed or changed.
    pub fn bind_checks(&mut self, now: BTreeMap<String, String>) -> Result<(), Vec<String>> {
        let names = self.checks.keys().chain(now.keys());
        let changed = names.filter(|name| self.checks.get(*name) != now.get(*name));
        let changed: BTreeSet<_> = changed.map(|name| printable(name, LENGTH)).collect();
        if changed.is_empty() {
            return Ok(());
        }
        if self.cells.iter().any(Cell::is_graded) {
            return Err(changed.into_iter().collect());
        }
        // Whether a cell is supported depends on the checks too.
        for cell in &mut self.cells {
            cell.seen = None;
        }
        self.checks = now;
        Ok(())
    }
}

/// The number of a failed run's reasons that are about a check's budget or share of failures.
pub(super) fn exceeded_limits(verdict: &Verdict) -> usize {
    let exceeded = |check: &CheckReport| {
        usize::from(check.is_over_budget()) + usize::from(check.fails_too_often())
    };
    verdict.checks.iter().map(exceeded).sum()
}

/// The worst grade that the checks' outages amount to.
pub(super) fn grade(verdict: &Verdict) -> Grade {
    let healed = verdict.phases.heal_ms();
    let of_outage = |check: &CheckReport| {
        let Some(ms) = check.outage_ms else {
            return Grade::NeedsHelp;
        };
        let (from, to) = (check.outage_at_ms, check.outage_at_ms + ms);
        match healed.is_some_and(|at| from < at) && reaches_revert(to, healed) {
            true => Grade::Returns,
            false => Grade::lasting(ms),
        }
    };
    let checks = || verdict.checks.iter();
    let outages = checks().filter(|it| it.is_over_budget()).map(of_outage);
    // As for the probe pods, a share of 30 s counts as an outage of that length.
    let shares = checks().filter(|check| check.fails_too_often());
    let shares = shares.map(|check| Grade::lasting(check.failed_share * 30_000.0));
    outages.chain(shares).max().unwrap_or(Grade::Survives)
}
