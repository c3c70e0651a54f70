//! Describes the checks' results for people.

use std::ops::Range;

use regent_model::event::abridged;

use super::report::CheckReport;
use crate::budget::ENDLESS;
use crate::evidence::INTERRUPTED;
use crate::summary::{losses, seconds};
use crate::table::{Table, indented};
use crate::verdict::Verdict;

/// The number of checks that a headline names.
const IN_HEADLINE: usize = 3;

/// The checks that were measured: none if there was no fault and no command.
pub(crate) fn measured(verdict: &Verdict) -> &[CheckReport] {
    match verdict.phases.fault {
        Some(_) => &verdict.checks,
        None => &[],
    }
}

/// `API ` if a ledger check makes writes too, so that the API's writes must be told from them. Otherwise empty.
pub(crate) fn api_prefix(verdict: &Verdict) -> &'static str {
    match verdict.checks.iter().any(|check| check.ledger.is_some()) {
        true => "API ",
        false => "",
    }
}

/// A check's outage. One that was only partly observed is a lower bound.
pub(crate) fn outage(check: &CheckReport) -> String {
    match (check.outage_ms, check.unobserved_ms > 0.0) {
        (None, _) => ENDLESS.to_owned(),
        (Some(0.0), true) => "unknown".to_owned(),
        (Some(ms), true) => format!("≥ {}", seconds(ms)),
        (Some(ms), false) => seconds(ms),
    }
}

/// Whether some attempts kept failing while others succeeded, which the outage does not show.
fn failed_beyond_outage(check: &CheckReport) -> bool {
    check.outage_ms.is_some_and(|ms| check.degraded_ms > ms)
}

/// A check's result in a few words: `shop outage 1.20 s`, `db no outage`, `orders no outage with 2 of 90 records lost`.
pub(crate) fn brief(check: &CheckReport) -> String {
    let outage = match check.outage_ms {
        Some(0.0) if check.unobserved_ms == 0.0 => "no outage".to_owned(),
        None => "did not recover".to_owned(),
        Some(_) => format!("outage {}", outage(check)),
    };
    let more = match &check.ledger {
        Some(ledger) if ledger.listed => {
            format!(
                " with {} of {} records lost",
                ledger.lost, ledger.acknowledged
            )
        }
        Some(ledger) => format!(" with {} records not checked", ledger.acknowledged),
        None if check.fails_too_often() || failed_beyond_outage(check) => {
            format!(" with {:.0} % failed", check.failed_share * 100.0)
        }
        None => String::new(),
    };
    format!("{} {outage}{more}", check.name)
}

/// The checks in one line, those that did not hold first. None without checks.
pub(crate) fn overview(verdict: &Verdict) -> Option<String> {
    let mut checks: Vec<_> = measured(verdict).iter().collect();
    checks.sort_by_key(|check| check.held);
    let results: Vec<_> = checks.into_iter().map(brief).collect();
    (!results.is_empty()).then(|| abridged(&results, IN_HEADLINE))
}

/// A table for a terminal, with the notes and an empty line after it. Empty without checks.
pub(crate) fn table(verdict: &Verdict) -> String {
    let checks = measured(verdict);
    let Some(width) = checks.iter().map(|it| it.name.chars().count()).max() else {
        return String::new();
    };
    let budget = |ms: Option<u64>| ms.map_or("none".to_owned(), |ms| seconds(ms as f64));
    let table = Table::of(checks)
        .left("check", width.max(18), |check| &check.name)
        .right_aligned("attempts", 8, |check| check.attempts)
        .right_aligned("failed", 7, |check| check.failed)
        .right_aligned("outage", 9, outage)
        .right_aligned("resolution", 11, |check| seconds(check.resolution_ms))
        .right_aligned("budget", 9, |check| budget(check.budget_ms))
        .left("from", 0, |check| check.from.join(", "));
    table.text() + &indented(notes(verdict)) + "\n"
}

/// What the table cannot show: partial failures, an outage that the revert ended, unobserved time, and the ledgers.
pub(crate) fn notes(verdict: &Verdict) -> Vec<String> {
    let (checks, mut notes) = (measured(verdict), Vec::new());
    let healed = verdict.phases.heal_ms();
    for check in checks {
        let name = &check.name;
        if failed_beyond_outage(check) {
            notes.push(format!(
                "{name}: some attempts failed over {}, {:.0} % in the worst 30 s",
                seconds(check.degraded_ms),
                check.failed_share * 100.0,
            ));
        }
        let from = check.outage_at_ms;
        let outage = from..from + check.outage_ms.unwrap_or_default();
        let spans_revert = healed.is_some_and(|at| outage.contains(&at));
        if check.held && spans_revert && !ended_elsewhere(verdict, &outage) {
            notes.push(format!(
                "{name}: recovered only after the fault was reverted; a longer fault may exceed the budget"
            ));
        }
        if check.reasons.iter().any(|why| why == INTERRUPTED) {
            notes.push(format!("{name}: not judged, because {INTERRUPTED}"));
        } else if check.unobserved_ms > 0.0 {
            let time = seconds(check.unobserved_ms);
            notes.push(format!("{name}: could not run for {time}"));
        }
        if let Some(ledger) = &check.ledger {
            let end = losses(ledger.listed, ledger.indeterminate_stored, ledger.lost);
            notes.push(format!(
                "{name}: in the whole run, {} writes acknowledged, {} indeterminate{end}",
                ledger.acknowledged, ledger.indeterminate
            ));
        }
    }
    let weakness = verdict.fault.weakness.as_deref().unwrap_or_default();
    if weakness.contains("page cache") && checks.iter().any(|check| check.ledger.is_some()) {
        notes.push(
            "note: the node kept its page cache, so this run cannot show a missing fsync"
                .to_owned(),
        );
    }
    notes
}

/// Whether an outage ended without the lost worker, whose hold ends as soon as the test's pods have moved.
///
/// A worker that was off runs no pod until it is Ready. One that was only cut off responds earlier at its own address,
/// but is no Service's endpoint until then.
fn ended_elsewhere(verdict: &Verdict, outage: &Range<f64>) -> bool {
    let phases = verdict.phases;
    let ready = phases.ready.map(|ready| phases.ms(ready));
    let was_off = ["power-cut", "kill", "stop"].contains(&verdict.fault.kind.as_str());
    let services = verdict.workloads.iter().flat_map(|it| &it.services);
    let mut outages = services.filter(|it| !it.system).flat_map(|it| &it.outages);
    verdict.recovery.pods_elsewhere_ms.is_some()
        && ready.is_some_and(|ready| outage.end < ready)
        && (was_off || outages.any(|it| outage.contains(&it.to_ms)))
}

/// The name of a check's outage in series and comparisons.
pub(crate) fn figure_name(check: &str) -> String {
    format!("check {check}: outage")
}
