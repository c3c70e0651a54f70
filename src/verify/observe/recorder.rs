//! Stores observations for the evidence, and emits them as progress events.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use regent_load::DENSE_PERIOD;
use regent_model::event::{Event, Events};

use crate::clock::{Clock, Moment};
use crate::observation::{Observation, Occurrence};

/// The cap on stored observations, so that a flapping cluster cannot exhaust memory. A run has a few hundred.
const MOST: usize = 10_000;

/// Collects the observations of all observers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Recorder {
    pub(crate) clock: Clock,
    events: Events,
    log: Arc<Mutex<Vec<Observation>>>,
    /// The [`Moment`] at which dense polling ends.
    dense_until: Arc<AtomicU64>,
}

impl Recorder {
    pub(crate) fn new(clock: Clock, events: Events) -> Self {
        Self {
            clock,
            events,
            log: Arc::default(),
            dense_until: Arc::default(),
        }
    }

    /// Shortens [`poll_interval`](Self::poll_interval) for the next `length`.
    pub(crate) fn poll_densely(&self, length: Duration) {
        let until = self.clock.now().after(length);
        self.dense_until.store(until.0, Ordering::Relaxed);
    }

    /// Returns the interval until an observer's next poll, which is `usual` except around the fault.
    pub(super) fn poll_interval(&self, usual: Duration) -> Duration {
        match self.clock.now().0 < self.dense_until.load(Ordering::Relaxed) {
            true => usual.min(DENSE_PERIOD),
            false => usual,
        }
    }

    /// Records an event that happened at most `blur` before `at`.
    pub(crate) fn note(&self, at: Moment, blur: Duration, what: Occurrence) {
        self.events.emit(Event::Observed {
            subject: what.subject().to_owned(),
            what: format!("{:.2} s: {what}", at.0 as f64 / 1e6),
        });
        let mut log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        if log.len() < MOST {
            log.push(Observation {
                at,
                blur_ms: u32::try_from(blur.as_millis()).unwrap_or(u32::MAX),
                what,
            });
        }
    }

    /// Records an event that happens now.
    pub(crate) fn now(&self, what: Occurrence) {
        self.note(self.clock.now(), Duration::ZERO, what);
    }

    /// Calls `read` with the observations in the order of their arrival, without copying them.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&[Observation]) -> T) -> T {
        read(&self.log.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns every observation in time order.
    pub(crate) fn all(&self) -> Vec<Observation> {
        let mut all = self.read(<[_]>::to_vec);
        all.sort_by_key(|observation| observation.at);
        all
    }
}

/// The last observed value of each key, so that only changes are recorded.
#[derive(Default)]
pub(super) struct Known<V>(BTreeMap<String, V>);

impl<V: PartialEq + Clone> Known<V> {
    pub(super) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Stores `value`, and returns whether it differs from the last one.
    pub(super) fn update(&mut self, key: &str, value: &V) -> bool {
        if self.0.get(key) == Some(value) {
            return false;
        }
        self.0.insert(key.to_owned(), value.clone());
        true
    }

    /// Forgets and returns the keys that are not in `present`.
    pub(super) fn remove_absent(&mut self, present: &[&str]) -> Vec<(String, V)> {
        let is_gone = |key: &String, _: &mut V| !present.contains(&key.as_str());
        self.0.extract_if(.., is_gone).collect()
    }
}
