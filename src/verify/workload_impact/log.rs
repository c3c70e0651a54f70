//! Collects the lines of all watches. An update that changes no recorded field adds none.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use jiff::Timestamp;

use super::line::{Kind, Lease, Line, State};
use super::reduce::Object;
use crate::clock::{Clock, Moment};

/// The cap on lines plus endpoints, so that a flapping cluster cannot exhaust memory. 5,000 pods need about 10,000.
const CAPACITY: usize = 500_000;

#[derive(Default)]
pub(super) struct Log {
    lines: Vec<Line>,
    /// The index of each existing object's last line.
    last: HashMap<(Kind, String), usize>,
    /// Each Lease's last `renewTime`.
    renew_times: HashMap<String, Timestamp>,
    /// The start of each gap that has not ended.
    broken: BTreeMap<Kind, Moment>,
    size: usize,
}

impl Log {
    /// Records an object as a list or an event shows it.
    pub(super) fn apply(&mut self, kind: Kind, object: Object, clock: &Clock) {
        let (name, renew_time) = (object.name(), object.renew_time());
        match object.reduce(kind) {
            None => self.delete(kind, name, clock.now()),
            Some(State::Lease(lease)) => {
                let age = renew_time.and_then(|time| elapsed(time, Timestamp::now()));
                self.renew(name, lease, renew_time, age, clock.now());
            }
            Some(state) => self.set(kind, name, state, clock.now()),
        }
    }

    fn set(&mut self, kind: Kind, name: String, state: State, at: Moment) {
        let key = (kind, name);
        if self.state(&key).is_none_or(|known| *known != state) {
            self.add(key, state, at);
        }
    }

    fn state(&mut self, key: &(Kind, String)) -> Option<&mut State> {
        Some(&mut self.lines.get_mut(*self.last.get(key)?)?.state)
    }

    fn add(&mut self, key: (Kind, String), state: State, at: Moment) {
        self.size += match &state {
            State::Slice(slice) => 1 + slice.endpoints.len(),
            _ => 1,
        };
        let name = key.1.clone();
        self.last.insert(key, self.lines.len());
        self.lines.push(Line { at, name, state });
    }

    /// Records a Lease. A timely renewal by the same holder only extends the last line. `age` is the time since
    /// `renew_time` by this host's clock.
    pub(super) fn renew(
        &mut self,
        name: String,
        lease: Lease,
        renew_time: Option<Timestamp>,
        age: Option<Duration>,
        now: Moment,
    ) {
        let before = renew_time.and_then(|time| self.renew_times.insert(name.clone(), time));
        let duration = Duration::from_secs(lease.duration_s.into());
        let key = (Kind::Leases, name);
        let (mut at, mut is_live) = (now, true);
        match self.state(&key) {
            Some(State::Lease(known)) if known.holder == lease.holder => {
                if before == renew_time {
                    return;
                }
                if let Some(last) = known.renewed {
                    // The holder's clock tells a late renewal from a late event.
                    let interval = before.zip(renew_time).and_then(|(a, b)| elapsed(a, b));
                    if let Some(interval) = interval.filter(|_| now.since(last) > duration / 2) {
                        at = now.min(last.after(interval));
                    }
                    if at.since(last) <= duration / 2 && known.duration_s == lease.duration_s {
                        known.renewed = Some(at);
                        return;
                    }
                }
            }
            Some(_) => {}
            None => is_live = renew_time.is_some() && age.is_none_or(|age| age <= duration),
        }
        let renewed = is_live.then_some(at);
        self.add(key, State::Lease(Lease { renewed, ..lease }), at);
    }

    pub(super) fn delete(&mut self, kind: Kind, name: String, at: Moment) {
        let Some(((_, name), _)) = self.last.remove_entry(&(kind, name)) else {
            return;
        };
        if kind == Kind::Leases {
            self.renew_times.remove(&name);
        }
        self.size += 1;
        let state = State::Deleted(kind);
        self.lines.push(Line { at, name, state });
    }

    /// Records the deletion of every object that a complete list lacks.
    pub(super) fn keep_only(&mut self, kind: Kind, listed: &HashSet<String>, at: Moment) {
        let known = self.last.keys().filter(|(of, _)| *of == kind);
        let gone = known.filter(|(_, name)| !listed.contains(name));
        for (_, name) in gone.cloned().collect::<Vec<_>>() {
            self.delete(kind, name, at);
        }
    }

    /// Records a state of the recording itself.
    pub(super) fn note(&mut self, state: State, at: Moment) {
        let name = String::new();
        self.lines.push(Line { at, name, state });
    }

    /// Starts a gap, unless one is open.
    pub(super) fn interrupt(&mut self, kind: Kind, since: Moment) {
        self.broken.entry(kind).or_insert(since);
    }

    /// Ends the gap, if one is open.
    pub(super) fn resume(&mut self, kind: Kind, at: Moment) {
        if let Some(from) = self.broken.remove(&kind) {
            self.note(State::Gap { kind, from }, at);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.size > CAPACITY
    }

    /// Whether the objects of this resource are known, and this is not among them.
    pub(super) fn lacks(&self, kind: Kind, name: &str) -> bool {
        let is_listed = self.lines.iter().any(|it| it.state == State::Listed(kind));
        is_listed && !self.last.contains_key(&(kind, name.to_owned()))
    }

    /// Returns the lines in time order, as if the recording ended `at`.
    pub(super) fn until(&self, at: Moment) -> Vec<Line> {
        let gaps = self.broken.iter();
        let gaps = gaps.map(|(&kind, &from)| State::Gap { kind, from });
        let last = gaps.chain([State::End]).map(|state| Line {
            at,
            name: String::new(),
            state,
        });
        let mut lines: Vec<_> = self.lines.iter().cloned().chain(last).collect();
        lines.sort_by_key(|line| line.at);
        lines
    }
}

/// The time from `earlier` to `later`; None if they are in the wrong order.
fn elapsed(earlier: Timestamp, later: Timestamp) -> Option<Duration> {
    Duration::try_from(later.duration_since(earlier)).ok()
}
