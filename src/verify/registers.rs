//! Whether what the registers answered has an order, and lists of them agree with it: pure checks over the history of a run.

mod lists;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use regent_linearizable::{Finding, Model, Operation, linearize};
use serde::{Deserialize, Serialize};

use super::clock::Moment;
use super::history::{Answer, Ask, Call, History};

/// A run asks a register some hundred times and needs a few steps for each; this many take a second in an optimised build.
const PATIENCE: u64 = 1_000_000;

/// With so many calls without an answer a step counts twice, with twice as many three times, and so on: it goes through them, and remembers which of
/// them have happened.
const HEAVY: u64 = 16;

/// What the calls to the registers show.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct RegistersReport {
    /// How many calls there were.
    pub calls: u64,
    /// Of how many nobody knows whether they happened.
    pub indeterminate: u64,
    /// By register whose answers no order explains: a few of its calls that contradict one another.
    pub contradictions: BTreeMap<String, Vec<Call>>,
    /// Registers of which it was not found out.
    pub undecided: Vec<String>,
    /// How many lists of all registers there were.
    #[serde(default)]
    pub lists: u64,
    /// Those that show no single moment.
    #[serde(default)]
    pub mixed: Vec<String>,
    /// Those of the newest state that show an older one than was known before they began.
    #[serde(default)]
    pub behind: Vec<String>,
}

impl RegistersReport {
    /// Whether every register's answers have an order, and every list agrees with it.
    pub fn sound(&self) -> bool {
        self.contradictions.is_empty()
            && self.undecided.is_empty()
            && self.mixed.is_empty()
            && self.behind.is_empty()
    }
}

/// Checks every register for itself, and the lists of all of them.
pub fn registers(history: &History) -> RegistersReport {
    let calls = &history.calls;
    let mut report = RegistersReport {
        calls: calls.len() as u64,
        indeterminate: count_open(calls),
        lists: history.lists.len() as u64,
        behind: lists::behind(history),
        ..RegistersReport::default()
    };
    let names: BTreeSet<&str> = calls.iter().map(|call| call.register.as_str()).collect();
    report.mixed = lists::mixed(history, &names);
    for name in names {
        let own = calls.iter().filter(|call| call.register == name);
        let own: Vec<Call> = own.filter(|call| matters(call)).cloned().collect();
        match order(&own) {
            Finding::Order(_) => {}
            Finding::Undecided => report.undecided.push(name.to_owned()),
            Finding::Contradiction => {
                report.contradictions.insert(name.to_owned(), smallest(own));
            }
        }
    }
    report
}

/// Looks for an order that explains the calls. Who got no answer need not have done anything: an order without some of these calls is one of all, and
/// there is far less to try.
fn order(own: &[Call]) -> Finding {
    let seen = without_unseen(own);
    let is_kept = |call: &&Call| !is_open(call) || call.ask != Ask::Delete;
    let fewest: Vec<Call> = seen.iter().filter(is_kept).cloned().collect();
    let mut parts = vec![fewest.as_slice(), seen.as_slice(), own];
    // Each has all calls of the one before: where it has no more it is the same.
    parts.dedup_by_key(|calls| calls.len());
    let mut found = Finding::Undecided;
    for calls in parts {
        let patience = PATIENCE / (1 + count_open(calls) / HEAVY);
        found = linearize::<Register>(None, &operations(calls), patience);
        if matches!(found, Finding::Order(_)) {
            break;
        }
    }
    found
}

/// Whether nobody knows if it happened.
fn is_open(call: &Call) -> bool {
    matches!(call.answer, Answer::Indeterminate(_))
}

/// Of how many nobody knows that.
fn count_open(calls: &[Call]) -> u64 {
    calls.iter().filter(|call| is_open(call)).count() as u64
}

/// Leaves out what got no answer and would have stored a value that nobody has seen: it need not have happened.
fn without_unseen(calls: &[Call]) -> Vec<Call> {
    let seen = calls.iter().flat_map(|call| {
        let held = match call.answer {
            Answer::Holds(value) => Some(value),
            _ => None,
        };
        let from = match call.ask {
            Ask::Swap { from, .. } => Some(from),
            _ => None,
        };
        [held, from]
    });
    let seen: BTreeSet<u64> = seen.flatten().collect();
    let counts = |call: &&Call| match (&call.answer, call.ask) {
        (Answer::Indeterminate(_), Ask::Create(value) | Ask::Write(value)) => seen.contains(&value),
        (Answer::Indeterminate(_), Ask::Swap { to, .. }) => seen.contains(&to),
        _ => true,
    };
    calls.iter().filter(counts).cloned().collect()
}

/// Whether a call says anything: not if it was refused for a reason of its own, nor if it was a question without an answer.
fn matters(call: &Call) -> bool {
    match call.answer {
        Answer::Rejected(_) => false,
        Answer::Indeterminate(_) => call.ask != Ask::Read,
        _ => true,
    }
}

fn operations(calls: &[Call]) -> Vec<Operation<(Ask, Answer)>> {
    let operation = |call: &Call| Operation {
        call: (call.ask, call.answer.clone()),
        start: call.start.0,
        end: (!is_open(call)).then_some(call.end.0),
    };
    calls.iter().map(operation).collect()
}

/// A `ConfigMap` with one value; none if there is no such object.
struct Register;

impl Model for Register {
    type State = Option<u64>;
    type Call = (Ask, Answer);

    /// A conflict, or an object that is not there to be deleted, may be the work of the same call: a layer below repeats a request
    /// whose answer it did not get, and the second one finds what the first one did.
    fn step(state: &Option<u64>, (ask, answer): &(Ask, Answer)) -> Option<Option<u64>> {
        let held = *state;
        match (*ask, answer) {
            (Ask::Read, Answer::Holds(value)) => (held == Some(*value)).then_some(held),
            (Ask::Read | Ask::Write(_) | Ask::Swap { .. }, Answer::Absent) => {
                held.is_none().then_some(None)
            }
            (Ask::Create(value), Answer::Conflict) => Some(held.or(Some(value))),
            (Ask::Create(value), _) => held.is_none().then_some(Some(value)),
            (Ask::Write(value), _) => held.map(|_| Some(value)),
            (Ask::Swap { from, to }, Answer::Conflict) => {
                Some(if held == Some(from) { Some(to) } else { held })
            }
            (Ask::Swap { from, to }, _) => (held == Some(from)).then_some(Some(to)),
            (Ask::Delete, Answer::Absent) => Some(None),
            (Ask::Delete, _) => held.map(|_| None),
            (Ask::Read, _) => None,
        }
    }
}

/// Makes a contradiction small: it ends with the answer that cannot be explained, begins as late as it may, and has no call that it does
/// not need.
///
/// That takes many searches, of which each may take long: there are so many steps for all of them.
fn smallest(calls: Vec<Call>) -> Vec<Call> {
    let left = Cell::new(PATIENCE);
    let contradicts = |calls: &[Call], anywhere| contradicts(calls, anywhere, &left);
    let mut ends: Vec<Moment> = calls.iter().map(|call| call.end).collect();
    ends.sort_unstable();
    // What contradicts itself goes on to do so.
    let first = ends.partition_point(|end| !contradicts(&until(&calls, *end), false));
    let mut calls = ends
        .get(first)
        .map_or(calls.clone(), |end| until(&calls, *end));

    let starts: Vec<Moment> = calls.iter().map(|call| call.start).collect();
    let quiet = starts.into_iter().filter(|start| quiet(&calls, *start));
    let mut quiet: Vec<Moment> = quiet.collect();
    quiet.sort_unstable();
    let later = quiet.partition_point(|start| contradicts(&from(&calls, *start), true));
    let begins = later.checked_sub(1).map(|last| quiet[last]);
    if let Some(start) = begins {
        calls = from(&calls, start);
    }

    loop {
        let before = calls.len();
        // The last one first: a swap names what a write before it wrote.
        for place in (0..before).rev() {
            let mut fewer = calls.clone();
            let left_out = fewer.remove(place);
            if unseen(&left_out, &fewer) && contradicts(&fewer, begins.is_some()) {
                calls = fewer;
            }
        }
        if calls.len() == before {
            return calls;
        }
    }
}

/// Whether a call did nothing that one of the others saw. Without it these have an order if they had one with it.
fn unseen(call: &Call, others: &[Call]) -> bool {
    let named = |value: u64| others.iter().flat_map(values).any(|other| other == value);
    let absence =
        |other: &Call| other.answer == Answer::Absent || matches!(other.ask, Ask::Create(_));
    match call.ask {
        Ask::Read => true,
        Ask::Delete => !others.iter().any(absence),
        // The others need what it made; that a conflict is its own work is rare.
        Ask::Create(value) => call.answer == Answer::Conflict && !named(value),
        Ask::Write(value) | Ask::Swap { to: value, .. } => !named(value),
    }
}

/// The history as it was known at `end`.
fn until(calls: &[Call], end: Moment) -> Vec<Call> {
    let begun = calls.iter().filter(|call| call.start <= end).cloned();
    let known = begun.map(|mut call| {
        if call.end > end {
            call.answer = Answer::Indeterminate("not yet".to_owned());
        }
        call
    });
    known.filter(matters).collect()
}

/// Whether every call that was answered at all had begun after `moment` or had been answered before.
fn quiet(calls: &[Call], moment: Moment) -> bool {
    let mut answered = calls.iter().filter(|call| !is_open(call));
    answered.all(|call| call.start >= moment || call.end < moment)
}

/// What began after `start`, and what may have happened after it.
fn from(calls: &[Call], start: Moment) -> Vec<Call> {
    let later = |call: &&Call| call.start >= start || is_open(call);
    calls.iter().filter(later).cloned().collect()
}

/// Whether no order explains the calls. With `anywhere`, whatever the register held before.
fn contradicts(calls: &[Call], anywhere: bool, left: &Cell<u64>) -> bool {
    let mut before = BTreeSet::from([None]);
    if anywhere {
        // Any value that nobody names stands for all of them.
        before.insert(Some(0));
        before.extend(calls.iter().flat_map(values).map(Some));
    }
    let operations = operations(calls);
    // No search tells how many steps it took; one that is not given up took a small part. A sound history takes a few for each call.
    let each = (PATIENCE / 100).max(30 * calls.len() as u64);
    before.into_iter().all(|held| {
        let found = linearize::<Register>(held, &operations, left.get().min(each));
        if found == Finding::Undecided {
            left.set(left.get().saturating_sub(each));
        }
        found == Finding::Contradiction
    })
}

fn values(call: &Call) -> Vec<u64> {
    let asked = match call.ask {
        Ask::Read | Ask::Delete => Vec::new(),
        Ask::Create(value) | Ask::Write(value) => vec![value],
        Ask::Swap { from, to } => vec![from, to],
    };
    let answered = match call.answer {
        Answer::Holds(value) => Some(value),
        _ => None,
    };
    asked.into_iter().chain(answered).collect()
}

#[cfg(test)]
mod tests;
