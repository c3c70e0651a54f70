//! Partial failure: a service that answers some requests and not others.

use std::time::Duration;

use super::Window;
use crate::clock::Moment;
use crate::sample::Sample;

/// The length of the sliding window: long enough for a meaningful share at 20 samples per second.
const SPAN: Duration = Duration::from_secs(5);

/// Above this share of bad samples in a window, the service is degraded. A window has 100 samples, and a node that
/// boots on a busy host makes a few of them slow.
const SHARE: f64 = 0.05;

/// The fewest samples in a window, which lengthens it at low rates. Of 25 samples, two slow ones would be too many.
const ENOUGH: usize = 100;

/// The final period that shows whether the failure is over. A single bad sample in it is ignored.
const TAIL: Duration = Duration::from_secs(1);

/// A service that answers some requests and not others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Degraded {
    /// The total length of all degraded periods, each from its first bad sample to the first good one after its last.
    pub length: Duration,
    /// False if the last second was still degraded.
    pub over: bool,
}

/// Returns how long within `window` more than one in twenty requests failed. It slides a window of five seconds, or at
/// least 100 samples, over every sample.
pub fn degraded(samples: &[Sample], window: Window) -> Option<Degraded> {
    let mut inside: Vec<Sample> = samples
        .iter()
        .filter(|sample| window.contains(sample.start))
        .copied()
        .collect();
    inside.sort_by_key(|sample| (sample.start, sample.end));
    let mut found: Option<Degraded> = None;
    let mut counted = window.from;
    let mut end = 0;
    for begin in 0..inside.len() {
        let from = inside[begin].start;
        while let Some(sample) = inside.get(end)
            && (sample.start.since(from) < SPAN || end - begin < ENOUGH)
        {
            end += 1;
        }
        let last = end == inside.len();
        let stretch = &inside[begin..end];
        let bad = stretch.iter().filter(|sample| sample.bad()).count();
        if bad as f64 > SHARE * stretch.len() as f64 {
            let (first, next) = bounds(stretch, &inside[end..], window.to);
            let from = first.max(counted);
            let so_far = found.map_or(Duration::ZERO, |found| found.length);
            found = Some(Degraded {
                length: so_far + next.since(from),
                over: true,
            });
            counted = counted.max(next);
        }
        if last {
            break;
        }
    }
    let tail = |sample: &&Sample| window.to.since(sample.start) < TAIL;
    let all = inside.iter().filter(tail).count();
    let bad = inside.iter().filter(tail).filter(|s| s.bad()).count();
    found.map(|found| Degraded {
        over: bad <= 1 || bad as f64 <= SHARE * all as f64,
        ..found
    })
}

/// Returns the starts of the first bad sample, and of the first good one after the last bad one.
fn bounds(stretch: &[Sample], rest: &[Sample], to: Moment) -> (Moment, Moment) {
    let first = stretch.iter().find(|sample| sample.bad());
    let last = stretch.iter().rposition(Sample::bad).unwrap_or(0);
    let next = stretch[last..]
        .iter()
        .skip(1)
        .chain(rest)
        .find(|sample| !sample.bad());
    (
        first.map_or(to, |sample| sample.start),
        next.map_or(to, |sample| sample.start),
    )
}
