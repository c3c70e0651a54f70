//! The share of requests that failed or were slow, for each interval of the timeline.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock::Moment;
use crate::outage::Window;
use crate::sample::Sample;

/// An interval holds at least this many requests of a probe, so that one failure does not fill it.
const LEAST_REQUESTS: u32 = 5;

/// The most intervals in a drawing: each is then about 7 pixels wide.
const MOST_INTERVALS: u64 = 130;

/// Interval lengths are multiples of this, in microseconds.
const UNIT_US: u64 = 500_000;

/// The requests that started in one interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Interval {
    pub(super) window: Window,
    pub(super) requests: u32,
    pub(super) failed: u32,
    /// Requests that succeeded after more than a second.
    pub(super) slow: u32,
}

/// Counts the samples of each interval that touches `window`. Intervals are aligned with `origin`, the time of the
/// fault. `period` is the time between two requests of a probe.
pub(super) fn intervals(
    samples: &[Sample],
    window: Window,
    origin: Moment,
    period: Duration,
) -> Vec<Interval> {
    let for_width = window.to.0.saturating_sub(window.from.0) / MOST_INTERVALS;
    let for_count = u64::try_from((period * LEAST_REQUESTS).as_micros()).unwrap_or(UNIT_US);
    let length = for_width.max(for_count).div_ceil(UNIT_US).max(1) * UNIT_US;
    let shift = length - origin.0 % length;
    let mut intervals = BTreeMap::new();
    for sample in samples {
        let into = (sample.start.0 % length + shift) % length;
        let own = Window {
            from: Moment(sample.start.0.saturating_sub(into)),
            to: Moment(sample.start.0.saturating_add(length - into)),
        };
        if own.to <= window.from || own.from >= window.to {
            continue;
        }
        let interval = intervals.entry(own.to).or_insert(Interval {
            window: own,
            requests: 0,
            failed: 0,
            slow: 0,
        });
        interval.requests += 1;
        interval.slow += u32::from(sample.slow());
        interval.failed += u32::from(sample.bad() && !sample.slow());
    }
    intervals.into_values().collect()
}
