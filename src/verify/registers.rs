//! Checks that the calls to each register are linearizable, and that lists of the registers are consistent.

mod lists;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use regent_linearizable::{Finding, Model, Operation, linearize};
use serde::{Deserialize, Serialize};

use super::clock::Moment;
use super::history::{Answer, Ask, Call, History};

/// The search limit, about a second in an optimised build. A run calls a register a few hundred times, and each call
/// takes a few steps.
const MAX_STEPS: u64 = 1_000_000;

/// Each multiple of this many indeterminate calls adds one to the cost of a step, which must scan and track them.
const HEAVY: u64 = 16;

/// The result of checking the registers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct RegistersReport {
    /// The number of calls.
    pub calls: u64,
    /// The number of calls with an unknown outcome.
    pub indeterminate: u64,
    /// For each register that is not linearizable, a few calls that contradict each other.
    pub contradictions: BTreeMap<String, Vec<Call>>,
    /// The registers whose check reached the search limit.
    pub undecided: Vec<String>,
    /// The number of lists of all registers.
    #[serde(default)]
    pub lists: u64,
    /// The lists that are not a consistent snapshot.
    #[serde(default)]
    pub mixed: Vec<String>,
    /// The lists of the latest state that returned an older revision than a client already knew.
    #[serde(default)]
    pub behind: Vec<String>,
}

impl RegistersReport {
    /// Whether every register is linearizable and every list is consistent.
    pub fn is_sound(&self) -> bool {
        self.contradictions.is_empty()
            && self.undecided.is_empty()
            && self.mixed.is_empty()
            && self.behind.is_empty()
    }
}

/// Checks each register separately, and the lists of all registers.
pub fn registers(history: &History) -> RegistersReport {
    let calls = &history.calls;
    let mut report = RegistersReport {
        calls: calls.len() as u64,
        indeterminate: count_open(calls),
        lists: history.lists.len() as u64,
        behind: lists::stale_lists(history),
        ..RegistersReport::default()
    };
    let names: BTreeSet<&str> = calls.iter().map(|call| call.register.as_str()).collect();
    report.mixed = lists::inconsistent_lists(history, &names);
    for name in names {
        let own = calls.iter().filter(|call| call.register == name);
        let own: Vec<Call> = own.filter(|call| constrains_order(call)).cloned().collect();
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

/// Searches for a linearization. An indeterminate call may have had no effect, so an order without some of them is
/// valid for all calls. Trying those subsets first is far cheaper.
fn order(own: &[Call]) -> Finding {
    let observed = without_unseen(own);
    let is_kept = |call: &&Call| !is_open(call) || call.ask != Ask::Delete;
    let fewest: Vec<Call> = observed.iter().filter(is_kept).cloned().collect();
    let mut parts = vec![fewest.as_slice(), observed.as_slice(), own];
    // Each set contains the previous one, so sets of equal length are equal.
    parts.dedup_by_key(|calls| calls.len());
    let mut found = Finding::Undecided;
    for calls in parts {
        let max_steps = MAX_STEPS / (1 + count_open(calls) / HEAVY);
        found = linearize::<Register>(None, &operations(calls), max_steps);
        if matches!(found, Finding::Order(_)) {
            break;
        }
    }
    found
}

/// Whether the call's outcome is unknown.
fn is_open(call: &Call) -> bool {
    matches!(call.answer, Answer::Indeterminate(_))
}

/// The number of calls with an unknown outcome.
fn count_open(calls: &[Call]) -> u64 {
    calls.iter().filter(|call| is_open(call)).count() as u64
}

/// Drops indeterminate calls whose value no client saw; they may have had no effect.
fn without_unseen(calls: &[Call]) -> Vec<Call> {
    let observed = calls.iter().flat_map(|call| {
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
    let observed: BTreeSet<u64> = observed.flatten().collect();
    let counts = |call: &&Call| match (&call.answer, call.ask) {
        (Answer::Indeterminate(_), Ask::Create(value) | Ask::Write(value)) => {
            observed.contains(&value)
        }
        (Answer::Indeterminate(_), Ask::Swap { to, .. }) => observed.contains(&to),
        _ => true,
    };
    calls.iter().filter(counts).cloned().collect()
}

/// Whether a call constrains the order. Rejected calls and unanswered reads do not.
fn constrains_order(call: &Call) -> bool {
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

    /// A conflict, or a delete that finds nothing, may be caused by the call itself: a lower layer retries a request
    /// whose response was lost, and the retry sees the first attempt's effect.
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

/// Minimizes a contradiction: it ends with the unexplained response, starts as late as possible, and has no needless
/// call.
///
/// This takes many searches, which share one step limit.
fn smallest(calls: Vec<Call>) -> Vec<Call> {
    let left = Cell::new(MAX_STEPS);
    let contradicts = |calls: &[Call], anywhere| contradicts(calls, anywhere, &left);
    let mut ends: Vec<Moment> = calls.iter().map(|call| call.end).collect();
    ends.sort_unstable();
    // Every extension of a contradictory prefix is contradictory.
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
        // Go backwards: a swap refers to the value of an earlier write.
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

/// Whether no other call saw this call's effect. Removing it then keeps a linearizable history linearizable.
fn unseen(call: &Call, others: &[Call]) -> bool {
    let named = |value: u64| others.iter().flat_map(values).any(|other| other == value);
    let absence =
        |other: &Call| other.answer == Answer::Absent || matches!(other.ask, Ask::Create(_));
    match call.ask {
        Ask::Read => true,
        Ask::Delete => !others.iter().any(absence),
        // Other calls need the object that it created; a conflict is rarely caused by the call itself.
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
    known.filter(constrains_order).collect()
}

/// Whether no completed call is in flight at `moment`.
fn quiet(calls: &[Call], moment: Moment) -> bool {
    let mut answered = calls.iter().filter(|call| !is_open(call));
    answered.all(|call| call.start >= moment || call.end < moment)
}

/// The calls that started from `start` on, and all indeterminate calls.
fn from(calls: &[Call], start: Moment) -> Vec<Call> {
    let later = |call: &&Call| call.start >= start || is_open(call);
    calls.iter().filter(later).cloned().collect()
}

/// Whether the calls are not linearizable. With `anywhere`, that must hold for every initial value.
fn contradicts(calls: &[Call], anywhere: bool, left: &Cell<u64>) -> bool {
    let mut before = BTreeSet::from([None]);
    if anywhere {
        // Zero stands for every value that no call mentions.
        before.insert(Some(0));
        before.extend(calls.iter().flat_map(values).map(Some));
    }
    let operations = operations(calls);
    // A search does not report its steps, so only one that hits its limit is charged. A valid history takes a few steps
    // per call.
    let each = (MAX_STEPS / 100).max(30 * calls.len() as u64);
    before.into_iter().all(|held| {
        let found = linearize::<Register>(held, &operations, left.get().min(each));
        if found == Finding::Undecided {
            left.set(left.get().saturating_sub(each));
        }
        found == Finding::Contradiction
    })
}

fn values(call: &Call) -> Vec<u64> {
    let requested = match call.ask {
        Ask::Read | Ask::Delete => Vec::new(),
        Ask::Create(value) | Ask::Write(value) => vec![value],
        Ask::Swap { from, to } => vec![from, to],
    };
    let answered = match call.answer {
        Answer::Holds(value) => Some(value),
        _ => None,
    };
    requested.into_iter().chain(answered).collect()
}

#[cfg(test)]
mod tests;
