//! Aligns the probe's clock with the run's.
//!
//! The probe logs its own monotonic clock, because a node's date may be wrong, may jump, and advances in steps in
//! slowed time. The load's writes connect the two clocks: the quickest delivery of a write arrives while that write is
//! in flight. One such delivery before the fault gives the offset, and one at the end of the run gives the rate.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Event, What};
use crate::clock::{Moment, micros};
use crate::evidence::Phases;
use crate::history::{Fate, Write};

/// The last part of the load, whose writes show how far the clocks have drifted apart.
const LAST: Duration = Duration::from_secs(5);

/// The greatest difference between the rates of two real clocks. A greater one means that every informer was stale.
const MAX_DRIFT: f64 = 0.001;

/// The same in slowed time, whose factor is only nominal.
const MAX_SLOWED_DRIFT: f64 = 0.6;

/// A write that an informer delivered, in microseconds.
#[derive(Debug, Clone, Copy)]
struct Delivery {
    /// The write's start, by the run's clock.
    start: f64,
    /// The delivery, by the probe's clock.
    arrival: f64,
}

/// Converts the probe's times to the run's.
#[derive(Debug)]
pub(super) struct Alignment {
    origin: Delivery,
    rate: f64,
    /// The duration of the quickest write before the fault, which limits the precision.
    pub(super) error_us: u64,
}

impl Alignment {
    /// None if no informer delivered a write of the baseline.
    pub(super) fn of(events: &[Event], writes: &[Write], phases: Phases) -> Option<Self> {
        let in_baseline = |write: &&Write| phases.in_baseline(write.start, write.end);
        let is_last = |write: &&Write| phases.end.since(write.start) <= LAST;
        let (before, last) = (
            acknowledged(writes.iter().filter(in_baseline)),
            acknowledged(writes.iter().filter(is_last)),
        );
        let durations = before.values().map(|write| write.end.since(write.start));
        let error_us = micros(durations.min()?);
        let max_drift = match node_time::slowdown() {
            1 => MAX_DRIFT,
            _ => MAX_SLOWED_DRIFT,
        };
        let rate_from = |guess| {
            let (first, last) = (
                quickest(events, &before, guess)?,
                quickest(events, &last, guess)?,
            );
            let rate = (last.start - first.start) / (last.arrival - first.arrival);
            ((rate - 1.0).abs() <= max_drift).then_some(rate)
        };
        // Which delivery is the quickest depends on the rate, so the first result is only an estimate.
        let rate = rate_from(1.0).and_then(rate_from).unwrap_or(1.0);
        Some(Self {
            origin: quickest(events, &before, rate)?,
            rate,
            error_us,
        })
    }

    /// A time before the run's epoch maps to the epoch.
    pub(super) fn convert(&self, at: Moment) -> Moment {
        let since = (at.0 as f64 - self.origin.arrival) * self.rate;
        let in_flight = self.error_us as f64 / 2.0;
        Moment((self.origin.start + in_flight + since).round() as u64)
    }
}

/// The acknowledged writes, by resource version.
fn acknowledged<'a>(writes: impl Iterator<Item = &'a Write>) -> BTreeMap<u64, &'a Write> {
    let version = |write: &'a Write| match write.fate {
        Fate::Acknowledged(version) => Some((version, write)),
        Fate::Rejected(_) | Fate::Indeterminate(_) => None,
    };
    writes.filter_map(version).collect()
}

/// The delivery that came soonest after its write's start, if the run's clock has `rate` times the probe's speed.
fn quickest(events: &[Event], writes: &BTreeMap<u64, &Write>, rate: f64) -> Option<Delivery> {
    let deliveries = events.iter().filter_map(|event| match &event.what {
        What::Seen { version } => Some(Delivery {
            start: writes.get(version)?.start.0 as f64,
            arrival: event.at.0 as f64,
        }),
        _ => None,
    });
    let delay = |it: &Delivery| it.arrival * rate - it.start;
    deliveries.min_by(|a, b| delay(a).total_cmp(&delay(b)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::evidence;

    /// Returns the greatest error in microseconds, if the probe's clock has this `speed` and starts 7 s earlier. Every
    /// delivery arrives with its write's response, except that those from 55 s on are late by `stale_us`.
    fn error(speed: f64, stale_us: u64) -> u64 {
        let evidence = evidence();
        let writes = acknowledged(evidence.history.writes.iter());
        let truth = |write: &Write| write.end.0 + u64::from(write.end.0 > 55_000_000) * stale_us;
        let events = writes.iter().map(|(version, write)| Event {
            at: Moment(((truth(write) + 7_000_000) as f64 * speed) as u64),
            controller: "m1".parse().unwrap(),
            what: What::Seen { version: *version },
        });
        let events: Vec<_> = events.collect();
        let (all, phases) = (&evidence.history.writes, evidence.run.phases);
        let alignment = Alignment::of(&events, all, phases).unwrap();
        let both = events.iter().zip(writes.values());
        let errors =
            both.map(|(event, write)| alignment.convert(event.at).0.abs_diff(truth(write)));
        errors.max().unwrap()
    }

    /// The fixture's quickest write takes 5 ms.
    #[test]
    fn offset_and_drift_are_corrected() {
        assert!(error(1.0, 0) < 5_000);
        assert!(error(1.0005, 0) < 5_000);
        node_time::enter(20);
        let slowed = [error(1.04, 0), error(0.8, 0)];
        node_time::enter(1);
        assert!(slowed.iter().all(|error| *error < 5_000), "{slowed:?}");
    }

    #[test]
    fn informers_that_are_all_stale_at_the_end_are_no_drift() {
        assert!(error(1.0, 400_000) < 5_000);
    }
}
