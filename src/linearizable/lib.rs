//! Checks whether a history of concurrent calls is linearizable: whether each call can be given one instant between its
//! start and its response, such that running the calls in that order explains all responses.
//!
//! The search is Wing and Gong's, with Lowe's cache of visited configurations (G. Lowe, "Testing for linearizability",
//! 2017). A set of linearized calls is stored as a prefix length plus its exceptions, so it takes a few numbers however
//! long the history is.
//!
//! The caller must split a history of several independent objects into one history per object.

use std::hash::Hash;

use rustc_hash::{FxHashMap, FxHashSet};

/// The sequential specification of an object.
pub trait Model {
    /// The object's state.
    type State: Clone + Eq + Hash;
    /// A call with its response. A call without a response is modelled as if it had taken effect.
    type Call;

    /// Returns the state after `call`, or `None` if the response is impossible in `state`.
    fn step(state: &Self::State, call: &Self::Call) -> Option<Self::State>;
}

/// A call as its client saw it. `start <= end`, on one clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<C> {
    /// The request and its response.
    pub call: C,
    /// When the call started.
    pub start: u64,
    /// When the response arrived. `None` if the outcome is unknown: the call may take effect at any time after its
    /// start, or never.
    pub end: Option<u64>,
}

/// The result of the search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// An order that explains every response, as indices into the history. It includes calls without a response only
    /// where they are needed.
    Order(Vec<usize>),
    /// No such order exists.
    Contradiction,
    /// The search reached its step limit.
    Undecided,
}

/// Searches for an order of the calls in `history` that explains their responses, starting from the state `initial`.
/// Gives up after `patience` steps. A linearizable history takes a few steps per call.
pub fn linearize<M: Model>(
    initial: M::State,
    history: &[Operation<M::Call>],
    patience: u64,
) -> Finding {
    // The search sees states and calls as numbers. A generic one would be compiled in the caller's crate, unoptimised.
    let mut states = vec![initial.clone()];
    let mut numbers = FxHashMap::from_iter([(initial, 0)]);
    let mut step = |state: usize, call: usize| {
        let next = M::step(&states[state], &history[call].call)?;
        Some(*numbers.entry(next).or_insert_with_key(|next| {
            states.push(next.clone());
            states.len() - 1
        }))
    };
    let spans = history
        .iter()
        .map(|&Operation { start, end, .. }| Span { start, end });
    Search::new(spans.collect()).run(&mut step, patience)
}

/// A call's index among the answered calls or the open (unanswered) calls, both sorted by start time. Answered calls
/// are tried first: an open call is needed only when no answered call can go next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Answered(usize),
    Open(usize),
}

/// The set of calls that are already linearized.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Done {
    /// The index of the first answered call that is not linearized.
    until: usize,
    /// The linearized answered calls after `until`, sorted.
    beyond: Vec<usize>,
    /// The linearized open calls, sorted.
    open: Vec<usize>,
}

/// When a call started, and when it was answered.
struct Span {
    start: u64,
    end: Option<u64>,
}

struct Search {
    history: Vec<Span>,
    answered: Vec<usize>,
    open: Vec<usize>,
    done: Done,
    state: usize,
}

/// The data needed to undo one step.
struct Step {
    place: Place,
    until: usize,
    state: usize,
}

impl Search {
    fn new(history: Vec<Span>) -> Self {
        let mut places: Vec<usize> = (0..history.len()).collect();
        places.sort_by_key(|&place| history[place].start);
        let (answered, open) = places
            .into_iter()
            .partition(|&place| history[place].end.is_some());
        Self {
            history,
            answered,
            open,
            done: Done::default(),
            state: 0,
        }
    }

    /// `after` returns the state after a call, as [`Model::step`] does.
    fn run(
        mut self,
        after: &mut dyn FnMut(usize, usize) -> Option<usize>,
        patience: u64,
    ) -> Finding {
        let mut tried = FxHashSet::default();
        let mut steps: Vec<Step> = Vec::new();
        let mut last = None;
        for _ in 0..patience {
            if self.done.until == self.answered.len() {
                let order = steps.iter().map(|step| self.number(step.place));
                return Finding::Order(order.collect());
            }
            let Some(place) = self.next(last) else {
                let Some(step) = steps.pop() else {
                    return Finding::Contradiction;
                };
                self.done.take_back(step.place, step.until);
                self.state = step.state;
                last = Some(step.place);
                continue;
            };
            last = Some(place);
            let Some(state) = after(self.state, self.number(place)) else {
                continue;
            };
            // An open call that changes nothing is equivalent to one that never took effect.
            if matches!(place, Place::Open(_)) && state == self.state {
                continue;
            }
            let until = self.done.until;
            self.done.add(place);
            if tried.insert((self.done.clone(), state)) {
                let state = std::mem::replace(&mut self.state, state);
                steps.push(Step {
                    place,
                    until,
                    state,
                });
                last = None;
            } else {
                self.done.take_back(place, until);
            }
        }
        Finding::Undecided
    }

    fn number(&self, place: Place) -> usize {
        match place {
            Place::Answered(place) => self.answered[place],
            Place::Open(place) => self.open[place],
        }
    }

    /// Returns the next candidate after `last`: a call that started before any other remaining call was answered.
    fn next(&self, last: Option<Place>) -> Option<Place> {
        let untried = |place: &Place| last.is_none_or(|last| *place > last);
        let mut earliest = u64::MAX;
        let mut beyond = self.done.beyond.iter().peekable();
        for place in self.done.until..self.answered.len() {
            if beyond.next_if_eq(&&place).is_some() {
                continue;
            }
            let operation = &self.history[self.answered[place]];
            if operation.start > earliest {
                break;
            }
            let place = Place::Answered(place);
            if untried(&place) {
                return Some(place);
            }
            earliest = earliest.min(operation.end.unwrap_or(u64::MAX));
        }
        let begun = |place: &usize| self.history[self.open[*place]].start <= earliest;
        let mut open = (0..self.open.len()).take_while(begun);
        open.find(|place| {
            untried(&Place::Open(*place)) && self.done.open.binary_search(place).is_err()
        })
        .map(Place::Open)
    }
}

impl Done {
    fn add(&mut self, place: Place) {
        match place {
            Place::Answered(place) if place == self.until => {
                let follow = self.beyond.iter().zip(place + 1..);
                let follow = follow.take_while(|(done, next)| **done == *next).count();
                self.beyond.drain(..follow);
                self.until += 1 + follow;
            }
            Place::Answered(place) => insert(&mut self.beyond, place),
            Place::Open(place) => insert(&mut self.open, place),
        }
    }

    /// Undoes [`Self::add`]. `until` is the value that the field had before.
    fn take_back(&mut self, place: Place, until: usize) {
        match place {
            Place::Answered(place) if place == until => {
                self.beyond.splice(..0, place + 1..self.until);
                self.until = until;
            }
            Place::Answered(place) => self.beyond.retain(|done| *done != place),
            Place::Open(place) => self.open.retain(|done| *done != place),
        }
    }
}

fn insert(places: &mut Vec<usize>, place: usize) {
    let at = places.partition_point(|done| *done < place);
    places.insert(at, place);
}
