//! Dense sampling: extra samples around a fault, so that a low request rate does not blur the outage.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::clock::Moment;

/// The interval between two samples of a probe during a burst.
pub const DENSE_PERIOD: Duration = Duration::from_millis(50);

/// The shortest burst. It covers the injection of a fault and an etcd election with the default timers.
pub const SHORTEST_BURST: Duration = Duration::from_secs(3);

/// A sample without a good response after this long may turn out to be bad.
const OVERDUE: Duration = Duration::from_millis(250);

/// How long after the start of such a sample the burst continues, in order to find the end of the outage.
const AFTERMATH: Duration = Duration::from_millis(1500);

/// Decides when the probes sample densely. The run starts the burst, and the probes' thread follows it.
#[derive(Debug, Default)]
pub(crate) struct Burst(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    from: Moment,
    /// The burst ends here at the latest.
    limit: Moment,
    /// The scheduled times of the burst's samples that have not had a good response.
    unanswered: BTreeSet<Moment>,
}

impl Burst {
    /// Starts a burst that lasts for at most `longest`.
    pub(crate) fn start(&self, from: Moment, longest: Duration) {
        *self.state() = State {
            from,
            limit: from.after(longest),
            unanswered: BTreeSet::new(),
        };
    }

    /// Whether an extra sample is wanted at this moment.
    pub(crate) fn is_on(&self, now: Moment) -> bool {
        let state = self.state();
        let is_recent = |scheduled: &Moment| (OVERDUE..AFTERMATH).contains(&now.since(*scheduled));
        (state.from..state.limit).contains(&now)
            && (now.since(state.from) < SHORTEST_BURST || state.unanswered.iter().any(is_recent))
    }

    /// Records that a sample has started.
    pub(crate) fn sent(&self, scheduled: Moment) {
        let mut state = self.state();
        if scheduled < state.limit {
            state.unanswered.insert(scheduled);
        }
    }

    /// Records that a sample was good.
    pub(crate) fn answered(&self, scheduled: Moment) {
        self.state().unanswered.remove(&scheduled);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns how many samples of a burst fall into one regular `period`, including the regular one.
pub(crate) fn samples_per(period: Duration) -> u32 {
    let count = period.as_micros().div_ceil(DENSE_PERIOD.as_micros());
    u32::try_from(count).unwrap_or(1).max(1)
}
