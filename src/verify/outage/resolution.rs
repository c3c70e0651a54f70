//! The resolution of an outage: how far apart the samples around its edges were.

use std::time::Duration;

use super::Window;
use crate::clock::Moment;
use crate::sample::Sample;

/// Returns the longest interval between two of a probe's samples at the start of `window`, and after the last bad
/// sample in it. The outage's edges may be off by that much. None without samples there.
pub(crate) fn resolution(samples: &[Sample], window: Window) -> Option<Duration> {
    let scheduled = || samples.iter().map(|sample| sample.scheduled);
    let interval_at = |moment: Moment| {
        let before = scheduled().filter(|at| *at <= moment).max()?;
        Some(scheduled().filter(|at| *at > moment).min()?.since(before))
    };
    let bad = || {
        let bad = samples.iter().filter(|sample| sample.bad());
        let bad = bad.map(|sample| sample.scheduled);
        bad.filter(|at| window.contains(*at))
    };
    let just_before = |at: Moment| Moment(at.0.saturating_sub(1));
    let edges = [Some(window.from), bad().min().map(just_before), bad().max()];
    edges.into_iter().flatten().filter_map(interval_at).max()
}
