//! Computes each check's report and reasons from the evidence alone.

use std::collections::BTreeSet;
use std::time::Duration;

use regent_model::config::{FailureShare, MAX_CHECK_NAME};
use regent_model::event::abridged;
use regent_model::text::printable;

use super::record::{Attempt, Definition, Line, MAX_DETAIL, attempts};
use super::report::{CheckLedger, CheckReport};
use crate::clock::{Moment, millis};
use crate::evidence::{INTERRUPTED, Phases};
use crate::outage::Window;
use crate::summary::seconds;
use crate::table::distinct;

/// A check counts as unobserved when its next attempt is this much overdue.
const OVERDUE: Duration = Duration::from_secs(1);

/// A check that was unobserved for longer cannot pass, whatever its budget.
const MAX_UNOBSERVED: Duration = Duration::from_secs(5);

/// The period over which the share of failed attempts is taken.
const SHARE_PERIOD: Duration = Duration::from_secs(30);

/// The number of lost records that a report lists.
const LISTED: usize = 100;

/// The reports of all checks, and their reasons by effect on the verdict.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) reports: Vec<CheckReport>,
    /// Lost records, which fail any run.
    pub(crate) lost: Vec<String>,
    /// Why the run proves nothing.
    pub(crate) void: Vec<String>,
    /// Whether one of those reasons is a check that did not work before the fault.
    pub(crate) failed_before: bool,
    /// Exceeded limits, and ledgers that could not be verified.
    pub(crate) missed: Vec<String>,
}

/// Measures every check that the lines define. An interrupt drops the attempts in flight, so after one a check is held
/// only to lost records and failures before the fault.
pub(crate) fn measure(lines: &[Line], phases: Phases, is_interrupted: bool) -> Findings {
    let mut all = Findings::default();
    for line in lines {
        let Line::Check(definition) = line else {
            continue;
        };
        let check = Recorded::of(definition, lines, phases);
        let (mut report, mut own) = (check.report(), Findings::default());
        check.judge(&report, &mut own);
        if is_interrupted {
            own.void = check.failure_before_the_fault().into_iter().collect();
            own.missed.clear();
        }
        let about = |text: &String| format!("check `{}`{text}", report.name);
        let [lost, void, missed] = [&own.lost, &own.void, &own.missed]
            .map(|reasons| reasons.iter().map(about).collect::<Vec<_>>());
        report.reasons = [lost.as_slice(), void.as_slice(), missed.as_slice()].concat();
        if is_interrupted && report.reasons.is_empty() {
            report.reasons.push(INTERRUPTED.to_owned());
        }
        report.held = report.reasons.is_empty() && phases.fault.is_some();
        all.failed_before |= check.failure_before_the_fault().is_some();
        all.lost.extend(lost);
        all.void.extend(void);
        all.missed.extend(missed);
        all.reports.push(report);
    }
    all
}

/// The lines of one check.
struct Recorded<'a> {
    definition: &'a Definition,
    phases: Phases,
    /// Every attempt, by start.
    attempts: Vec<&'a Attempt>,
    /// The attempts that say something about the application.
    observed: Vec<&'a Attempt>,
    ready: Option<Moment>,
    not_ready: Option<&'a str>,
    list: Option<(&'a Attempt, &'a [u64])>,
    /// From the fault, or from the command that runs during it, to the end. Empty without a fault.
    window: Window,
    /// When the check stopped making attempts.
    until: Moment,
}

/// A client's wait for a success.
#[derive(Clone, Copy)]
struct Wait {
    window: Window,
    ended: bool,
}

impl<'a> Recorded<'a> {
    fn of(definition: &'a Definition, lines: &'a [Line], phases: Phases) -> Self {
        let name = &definition.name;
        let (mut ready, mut not_ready, mut list) = (None, None, None);
        let (mut to, mut until) = (phases.end, phases.end);
        for line in lines {
            match line {
                Line::Ready { check, at_us } if check == name => ready = Some(*at_us),
                Line::NotReady { check, why } if check == name => not_ready = Some(why.as_str()),
                Line::End {
                    check,
                    at_us,
                    until_us,
                } if check == name => (to, until) = (*at_us, *until_us),
                Line::List { attempt, records } if attempt.check == *name => {
                    list = Some((attempt, records.as_slice()));
                }
                _ => {}
            }
        }
        let attempts = attempts(lines, name);
        let observed = attempts.iter().copied().filter(|it| it.is_observed());
        let from = phases.fault.map(|fault| phases.command.unwrap_or(fault));
        Self {
            definition,
            phases,
            observed: observed.collect(),
            attempts,
            ready,
            not_ready,
            list,
            window: Window::new(from.unwrap_or(to), to),
            until,
        }
    }

    fn every(&self) -> Duration {
        Duration::from_millis(self.definition.every_ms)
    }

    /// Whether an attempt is measured. One that is in flight at the fault is.
    fn counts(&self, attempt: &Attempt) -> bool {
        self.phases.fault.is_some()
            && attempt.end >= self.window.from
            && attempt.start < self.window.to
    }

    fn is_unobserved(&self, gap: Window) -> bool {
        gap.length() > self.every() + OVERDUE
    }

    /// The periods between the starts of observed attempts, from the fault on.
    fn gaps(&self) -> impl Iterator<Item = Window> {
        let starts = self.observed.iter().map(|attempt| attempt.start);
        let ends = starts.clone().skip(1).chain([self.until]);
        let gaps = starts.zip(ends).map(|(from, to)| Window { from, to });
        gaps.filter(|gap| self.phases.fault.is_some() && gap.to > self.window.from)
    }

    fn longest_unobserved(&self) -> Option<Window> {
        let unobserved = self.gaps().filter(|gap| self.is_unobserved(*gap));
        unobserved.max_by_key(|gap| gap.length())
    }

    /// The longest wait of a failed or slow attempt for a success among `attempts`. A wait without one is cut short at
    /// the last attempt, and counts as ended if the check was unobserved from there on.
    fn longest_wait(&self, attempts: &[&Attempt]) -> Option<Wait> {
        let last = attempts.last()?.start;
        let is_cut_short = self.is_unobserved(Window::new(last, self.until));
        let (mut success, mut waits) = (None::<Moment>, Vec::new());
        for attempt in attempts.iter().rev() {
            if attempt.succeeded() {
                success = Some(success.map_or(attempt.end, |end| end.min(attempt.end)));
            }
            if self.counts(attempt) && (attempt.has_failed() || attempt.is_slow()) {
                let (from, to) = (attempt.start.max(self.window.from), success.unwrap_or(last));
                waits.push(Wait {
                    window: Window { from, to },
                    ended: success.is_some() || is_cut_short,
                });
            }
        }
        longest(waits)
    }

    /// The longest wait that was observed throughout. Time without a node to run the check is never part of it.
    fn outage(&self) -> Option<Wait> {
        let is_continuous =
            |a: &&Attempt, b: &&Attempt| !self.is_unobserved(Window::new(a.start, b.start));
        let periods = self.observed.chunk_by(is_continuous);
        longest(periods.filter_map(|period| self.longest_wait(period)))
    }

    /// The highest share of attempts that did not succeed in any full period, or in all of them if the run is shorter.
    fn failed_share(&self, counted: &[&Attempt]) -> f64 {
        let (mut worst, mut next, mut failed) = (0.0_f64, 0, 0_usize);
        for (index, first) in counted.iter().enumerate() {
            let end = first.start.after(SHARE_PERIOD);
            if index > 0 && end > self.window.to {
                break;
            }
            while let Some(attempt) = counted.get(next).filter(|attempt| attempt.start < end) {
                failed += usize::from(!attempt.succeeded());
                next += 1;
            }
            worst = worst.max(failed as f64 / next.saturating_sub(index).max(1) as f64);
            failed = failed.saturating_sub(usize::from(!first.succeeded()));
        }
        worst
    }

    fn report(&self) -> CheckReport {
        let definition = self.definition;
        let observed = self.observed.iter().copied();
        let counted: Vec<_> = observed.filter(|attempt| self.counts(attempt)).collect();
        let failed: Vec<_> = counted.iter().filter(|it| it.has_failed()).collect();
        let outage = self.outage();
        let around = outage.map_or(self.window, |outage| outage.window);
        let gaps = self.gaps().filter(|gap| !self.is_unobserved(*gap));
        let gaps = gaps.filter(|gap| gap.to >= around.from && gap.from < around.to);
        let resolution = gaps.map(Window::length).fold(self.every(), Duration::max);
        let mut report = CheckReport {
            name: printable(&definition.name, MAX_CHECK_NAME),
            kind: printable(&definition.kind, MAX_CHECK_NAME),
            target: printable(&definition.target, MAX_DETAIL),
            from: distinct(counted.iter().map(|it| printable(&it.from, MAX_DETAIL))),
            every_ms: definition.every_ms,
            attempts: counted.len() as u64,
            failed: failed.len() as u64,
            outage_ms: match outage {
                Some(outage) => outage.ended.then(|| millis(outage.window.length())),
                None => Some(0.0),
            },
            outage_at_ms: outage.map_or(0.0, |outage| self.phases.ms(outage.window.from)),
            resolution_ms: millis(resolution),
            budget_ms: definition.budget_ms,
            failed_share: self.failed_share(&counted),
            failed_limit: definition.failures.map(FailureShare::share),
            degraded_ms: match (failed.first(), failed.last()) {
                (Some(first), Some(last)) => millis(last.start.since(first.start)),
                _ => 0.0,
            },
            unobserved_ms: self
                .longest_unobserved()
                .map_or(0.0, |gap| millis(gap.length())),
            first_failure: failed.first().map(|attempt| attempt.reason()),
            ledger: (definition.kind == "ledger").then(|| self.ledger()),
            ..CheckReport::default()
        };
        for attempt in failed {
            let cause = printable(&attempt.outcome, MAX_CHECK_NAME);
            *report.failures.entry(cause).or_default() += 1;
        }
        report
    }

    fn ledger(&self) -> CheckLedger {
        let list = self.list.filter(|(attempt, _)| attempt.succeeded());
        let stored: Option<BTreeSet<u64>> =
            list.map(|(_, records)| records.iter().copied().collect());
        let mut ledger = CheckLedger {
            listed: stored.is_some(),
            ..CheckLedger::default()
        };
        for attempt in &self.attempts {
            let Some(number) = attempt.number else {
                continue;
            };
            let is_stored = stored.as_ref().map(|stored| stored.contains(&number));
            ledger.writes += 1;
            if !attempt.succeeded() {
                ledger.indeterminate += 1;
                ledger.indeterminate_stored += u64::from(is_stored == Some(true));
                continue;
            }
            ledger.acknowledged += 1;
            if is_stored == Some(false) {
                ledger.lost += 1;
                if ledger.lost_records.len() < LISTED {
                    ledger.lost_records.push(number);
                }
            }
        }
        ledger
    }

    /// Adds the check's reasons. Each continues a sentence that starts with the check's name.
    fn judge(&self, report: &CheckReport, found: &mut Findings) {
        found.void.extend(self.failure_before_the_fault());
        if self.phases.fault.is_none() {
            return;
        }
        let cause = report.first_failure.as_ref();
        let cause = cause.map_or_else(String::new, |cause| format!("; first failure: {cause}"));
        if report.is_over_budget() {
            let outage = report.outage_ms.map_or_else(
                || "the outage did not end".to_owned(),
                |ms| format!("outage of {}", seconds(ms)),
            );
            let budget = report.budget_ms.map_or_else(String::new, |ms| {
                format!(", the budget is {} s", ms as f64 / 1e3)
            });
            found.missed.push(format!(": {outage}{budget}{cause}"));
        } else {
            let doubt = self.doubt(report).or_else(|| self.doubt_of_share(report));
            found.void.extend(doubt);
        }
        if report.fails_too_often() {
            found.missed.push(format!(
                ": {:.1} % of the attempts failed in the worst 30 s, the limit is {:.0} %{cause}",
                report.failed_share * 100.0,
                report.failed_limit.unwrap_or_default() * 100.0,
            ));
        }
        if let Some(ledger) = &report.ledger {
            self.judge_ledger(ledger, found);
        }
    }

    fn failure_before_the_fault(&self) -> Option<String> {
        if let Some(why) = self.not_ready {
            let why = printable(why, 2 * MAX_DETAIL);
            return Some(format!(" did not succeed before the fault: {why}"));
        }
        let fault = self.phases.command.or(self.phases.fault);
        let is_before = |attempt: &&&Attempt| fault.is_none_or(|fault| attempt.end < fault);
        let before = || self.observed.iter().filter(is_before);
        let ready = self.ready.filter(|_| before().any(|it| it.succeeded()));
        let Some(ready) = ready else {
            let never = || " did not run before the fault".to_owned();
            return self.phases.fault.map(|_| never());
        };
        let failed = before().find(|it| it.start >= ready && it.has_failed())?;
        Some(format!(" failed before the fault: {}", failed.reason()))
    }

    /// Says why a check within its limits still cannot pass: it was unobserved for so long that it may have exceeded them.
    fn doubt(&self, report: &CheckReport) -> Option<String> {
        let gap = self.longest_unobserved()?;
        let across = self.longest_wait(&self.observed);
        let across = across.map_or(0.0, |wait| millis(wait.window.length()));
        let at_most = across.max(report.outage_ms.unwrap_or_default() + report.unobserved_ms);
        let may_exceed = report.budget_ms.is_some_and(|ms| at_most > ms as f64);
        let has_limit = report.budget_ms.is_some() || report.failed_limit.is_some();
        if !may_exceed && (!has_limit || gap.length() <= self.every() + MAX_UNOBSERVED) {
            return None;
        }
        let mut within = self.attempts.iter().filter(|it| gap.contains(it.start));
        let why = within.find(|attempt| !attempt.is_observed()).map_or_else(
            || "no attempt could start".to_owned(),
            |attempt| attempt.reason(),
        );
        Some(format!(
            " could not run for {} from {:+.1} s, so its outage is unknown: {why}",
            seconds(report.unobserved_ms),
            self.phases.ms(gap.from) / 1e3,
        ))
    }

    /// Like [`doubt`](Self::doubt), for the limit on failures. Unobserved attempts between successes leave no gap.
    fn doubt_of_share(&self, report: &CheckReport) -> Option<String> {
        let limit = report.failed_limit.filter(|_| !report.fails_too_often())?;
        let all = self.attempts.iter().copied();
        let counted: Vec<_> = all.filter(|attempt| self.counts(attempt)).collect();
        let unobserved = counted.iter().find(|attempt| !attempt.is_observed())?;
        let at_most = self.failed_share(&counted);
        (at_most > limit).then(|| {
            format!(
                ": {:.1} % of the attempts failed or could not run in the worst 30 s, so the limit of {:.0} % may be exceeded: {}",
                at_most * 100.0,
                limit * 100.0,
                unobserved.reason(),
            )
        })
    }

    fn judge_ledger(&self, ledger: &CheckLedger, found: &mut Findings) {
        let unverified = ": the records could not be listed, so no write is verified";
        match self.list {
            Some((list, _)) if list.succeeded() => {}
            Some((list, _)) if list.has_failed() => {
                found
                    .missed
                    .push(format!("{unverified}: {}", list.reason()));
            }
            Some((list, _)) => found.void.push(format!("{unverified}: {}", list.reason())),
            None => found.missed.push(unverified.to_owned()),
        }
        let Some(first) = ledger.lost_records.first() else {
            return;
        };
        let numbers: Vec<_> = ledger.lost_records.iter().map(u64::to_string).collect();
        let examples = match ledger.lost > LISTED as u64 {
            true => format!("{first} and others"),
            false => abridged(&numbers, 3),
        };
        let write = self.attempts.iter().find(|it| it.number == Some(*first));
        let at = write.map_or(0.0, |write| self.phases.ms(write.end));
        found.lost.push(format!(
            ": {} of {} acknowledged records lost ({examples}); the first was acknowledged at {:+.1} s",
            ledger.lost,
            ledger.acknowledged,
            at / 1e3,
        ));
    }
}

/// The wait that did not end, or else the longest.
fn longest(waits: impl IntoIterator<Item = Wait>) -> Option<Wait> {
    let waits = waits.into_iter();
    waits.max_by_key(|wait| (!wait.ended, wait.window.length()))
}
