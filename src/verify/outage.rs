//! Computes outages and latencies from samples.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clock::{Moment, millis};
use super::sample::Sample;

/// A period on a run's time axis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// Its first moment.
    pub from: Moment,
    /// The first moment after it.
    pub to: Moment,
}

impl Window {
    pub(crate) fn new(from: Moment, to: Moment) -> Self {
        Self { from, to }
    }

    /// Returns its length.
    pub fn length(self) -> Duration {
        self.to.since(self.from)
    }

    /// Whether a moment lies in it.
    pub fn contains(self, moment: Moment) -> bool {
        self.from <= moment && moment < self.to
    }
}

/// An outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outage {
    /// From the start of the first bad sample to the end of the first good one after the last bad one.
    pub window: Window,
    /// False if no good sample followed the last bad one; `window` then ends with the recording.
    pub over: bool,
    /// When the last bad sample ended. A request caught in the outage may hang long after the service is back.
    pub cleared: Moment,
}

/// Returns the outage of one probe within `window`, which begins with the fault (or with its healing).
///
/// It lasts from the start of the first bad sample to the end of the first good sample after the last bad one. Samples
/// are ordered by their start, so this is the period in which a new request could fail. A request in flight at the
/// start of the window counts from there.
pub fn outage(samples: &[Sample], window: Window) -> Option<Outage> {
    if window.length().is_zero() {
        return None;
    }
    let bad = || {
        samples
            .iter()
            .filter(|sample| sample.bad() && sample.start < window.to && sample.end >= window.from)
    };
    let first = bad().map(|sample| sample.start).min()?;
    let last = bad().map(|sample| sample.start).max()?;
    let cleared = bad().map(|sample| sample.end).max()?;
    let good = samples
        .iter()
        .filter(|sample| !sample.bad() && sample.start > last)
        .min_by_key(|sample| (sample.start, sample.end));
    let observed = samples.iter().map(|sample| sample.end).max()?;
    Some(Outage {
        window: Window {
            from: first.max(window.from),
            // The only bad sample may have ended exactly at the start of the window.
            to: good.map_or(observed, |sample| sample.end).max(window.from),
        },
        over: good.is_some(),
        cleared,
    })
}

/// Returns the longest time without a completed good sample that touches `window`.
///
/// The time before the first and after the last good sample counts too, up to the edges of the window.
pub fn longest_gap(samples: &[Sample], window: Window) -> Window {
    let good = samples.iter().filter(|sample| !sample.bad());
    longest_between(good.map(|sample| sample.end).collect(), window)
}

/// Returns the longest time between two of these moments that touches `window`, as [`longest_gap`] counts it.
pub(super) fn longest_between(mut ends: Vec<Moment>, window: Window) -> Window {
    ends.sort_unstable();
    let before = ends.iter().rev().find(|end| **end <= window.from);
    let after = ends.iter().find(|end| **end >= window.to);
    let mut last = before.copied().unwrap_or(window.from);
    let mut longest = Window::new(last, last);
    let inside = ends.iter().filter(|end| window.contains(**end));
    for end in inside.chain([after.unwrap_or(&window.to)]) {
        let gap = Window::new(last, *end);
        if gap.length() > longest.length() {
            longest = gap;
        }
        last = *end;
    }
    longest
}

/// Returns the longest duration of any sample, good or bad, that overlaps `window`. A request in flight at the start of
/// the window counts from there.
pub fn longest_hang<'a>(
    samples: impl IntoIterator<Item = &'a Sample>,
    window: Window,
) -> Option<Duration> {
    samples
        .into_iter()
        .filter(|sample| sample.end >= window.from && sample.start < window.to)
        .map(|sample| sample.end.since(sample.scheduled.max(window.from)))
        .max()
}

/// Returns the longest period of `within` in which no sample started, which shows a stall of the load generator.
pub fn longest_pause(samples: &[Sample], within: Window) -> Window {
    let mut starts: Vec<Moment> = samples.iter().map(|sample| sample.start).collect();
    starts.retain(|start| within.contains(*start));
    starts.sort_unstable();
    let edges = [within.from].into_iter().chain(starts.clone());
    let pauses = edges
        .zip(starts.into_iter().chain([within.to]))
        .map(|(from, to)| Window { from, to });
    pauses.max_by_key(|pause| pause.length()).unwrap_or(within)
}

/// The latency of samples in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Latency {
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The maximum.
    pub max_ms: f64,
}

/// Returns the latency of all samples, good and bad. Samples run independently, so a slow one delays no other.
pub fn latency<'a>(samples: impl IntoIterator<Item = &'a Sample>) -> Latency {
    let (p50_ms, p99_ms, max_ms) = quantiles(samples.into_iter().map(Sample::latency));
    Latency {
        p50_ms,
        p99_ms,
        max_ms,
    }
}

/// How late samples started, in milliseconds. Late starts are caused by this host, not the cluster, and blur the
/// measurements by as much.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Lateness {
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The maximum.
    pub max_ms: f64,
    /// The number of samples that started over 50 ms late, which is one interval at 20 Hz.
    pub over50_ms: u64,
}

/// Returns how late samples started.
pub fn lateness<'a>(samples: impl IntoIterator<Item = &'a Sample> + Clone) -> Lateness {
    let late = |sample: &Sample| sample.start.since(sample.scheduled);
    let (p50_ms, p99_ms, max_ms) = quantiles(samples.clone().into_iter().map(late));
    let limit = Duration::from_millis(50);
    let over = samples.into_iter().filter(|sample| late(sample) > limit);
    Lateness {
        p50_ms,
        p99_ms,
        max_ms,
        over50_ms: over.count() as u64,
    }
}

/// Returns median, 99th percentile and maximum in milliseconds; zeros for no spans.
fn quantiles(spans: impl Iterator<Item = Duration>) -> (f64, f64, f64) {
    let mut spans: Vec<Duration> = spans.collect();
    spans.sort_unstable();
    let at = |percent: usize| {
        let rank = (spans.len() * percent).div_ceil(100);
        let longest = spans[..rank].last();
        longest.copied().map_or(0.0, millis)
    };
    (at(50), at(99), at(100))
}

mod answers;
mod degraded;
mod resolution;

pub use answers::{Answers, answers};
pub use degraded::{Degraded, degraded};
pub(super) use resolution::resolution;

#[cfg(test)]
mod tests;
