//! The user's checks in the report: a lane and a table row for each.

use std::collections::BTreeSet;

use minijinja::context;
use minijinja::value::{Serde, Value};
use regent_model::text::printable;

use super::lanes::{Colour, Lane, State};
use crate::checks::{Attempt, Line, attempts, text};
use crate::evidence::Evidence;
use crate::verdict::Verdict;

/// The number of characters that fit to the left of a lane.
const LABEL: usize = 30;

const LOST: &str = "acknowledged, later lost";

/// One lane for each check. Consecutive attempts with the same outcome form one bar.
pub(super) fn lanes(evidence: &Evidence) -> Vec<Lane> {
    let lines = &evidence.optional.checks;
    let lane = |name: &str| {
        let stored = lines.iter().find_map(|line| match line {
            Line::List { attempt, records } if attempt.check == name && attempt.succeeded() => {
                Some(records.iter().copied().collect::<BTreeSet<u64>>())
            }
            _ => None,
        });
        let bars = bars(evidence, &attempts(lines, name), stored.as_ref());
        Lane::of_states(printable(&format!("check {name}"), LABEL), bars)
    };
    let lanes = lines.iter().filter_map(|line| match line {
        Line::Check(definition) => Some(lane(&definition.name)),
        _ => None,
    });
    lanes.collect()
}

/// `stored` holds the records that a ledger listed at the end.
fn bars(evidence: &Evidence, attempts: &[&Attempt], stored: Option<&BTreeSet<u64>>) -> Vec<State> {
    let (phases, mut bars) = (evidence.run.phases, Vec::<State>::new());
    let is_lost = |attempt: &Attempt| {
        let listed = attempt.number.zip(stored);
        attempt.succeeded() && listed.is_some_and(|(number, stored)| !stored.contains(&number))
    };
    let is_alike = |a: &&Attempt, b: &&Attempt| {
        (&a.outcome, &a.from, a.is_slow(), is_lost(a))
            == (&b.outcome, &b.from, b.is_slow(), is_lost(b))
    };
    for alike in attempts.chunk_by(is_alike) {
        let Some(first) = alike.first() else { continue };
        let (colour, label) = match first {
            _ if is_lost(first) => (Colour::Bad, LOST.to_owned()),
            _ if first.is_slow() => (Colour::Doubtful, "slow".to_owned()),
            _ if first.succeeded() => (Colour::Good, format!("ok from {}", first.from)),
            _ if first.has_failed() => (Colour::Bad, cause(&first.outcome)),
            _ => (Colour::Plain(0), "not observed".to_owned()),
        };
        let at = phases.ms(first.start) / 1e3;
        let why = if is_lost(first) {
            LOST.to_owned()
        } else {
            first.reason()
        };
        let bar = State {
            from: first.start,
            to: phases.end.max(first.start),
            colour,
            label: printable(&label, LABEL),
            title: format!("{at:+.2} s, {} in a row: {why}", alike.len()),
        };
        bar.append_to(&mut bars);
    }
    bars
}

/// An outcome for people: `exit 1` for `exit1`.
fn cause(outcome: &str) -> String {
    match outcome.find(|c: char| c.is_ascii_digit()) {
        Some(at) => format!("{} {}", &outcome[..at], &outcome[at..]),
        None => outcome.to_owned(),
    }
}

/// The values of the page's section on checks.
pub(super) fn section(verdict: &Verdict) -> Value {
    let rows = text::measured(verdict).iter().map(|check| {
        let causes = check.failures.iter();
        let causes: Vec<_> = causes
            .map(|(outcome, count)| format!("{} ({count} times)", cause(outcome)))
            .collect();
        context! {
            r => Value::from(Serde(check)),
            origins => check.from.join(", "),
            outage => text::outage(check),
            share => format!("{:.0} %", check.failed_share * 100.0),
            causes => causes.join(", "),
        }
    });
    context! {
        rows => rows.collect::<Vec<_>>(),
        notes => text::notes(verdict),
    }
}
