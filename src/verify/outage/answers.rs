//! Computes how long clients wait for a successful response, including retries after a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Window;
use crate::clock::{Moment, millis};
use crate::sample::{Outcome, Probe, Sample};

/// The time until a successful response, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Answers {
    /// The median.
    pub p50_ms: f64,
    /// The 95th percentile.
    pub p95_ms: f64,
}

/// Returns the waiting times of all requests scheduled within `window`; None if there were none.
///
/// A failed request waits until a later request of its probe succeeds, or until the recording ends, as a client that
/// retries would. An immediate rejection therefore does not count as a fast response.
pub fn answers(samples: &[Sample], window: Window) -> Option<Answers> {
    let mut lanes: BTreeMap<Probe, Vec<&Sample>> = BTreeMap::new();
    for sample in samples {
        lanes.entry(sample.probe).or_default().push(sample);
    }
    let waited = lanes.values().flat_map(|lane| waits(lane, window));
    let mut waited: Vec<Duration> = waited.collect();
    waited.sort_unstable();
    let at = |percent: usize| {
        let place = (waited.len() * percent).div_ceil(100).checked_sub(1)?;
        waited.get(place).copied().map(millis)
    };
    Some(Answers {
        p50_ms: at(50)?,
        p95_ms: at(95)?,
    })
}

/// The waiting time of each of one probe's requests scheduled within `window`.
fn waits(lane: &[&Sample], window: Window) -> Vec<Duration> {
    let good = lane.iter().filter(|sample| sample.outcome == Outcome::Good);
    let mut answered: Vec<(Moment, Moment)> =
        good.map(|sample| (sample.start, sample.end)).collect();
    answered.sort_unstable();
    let last = lane.iter().map(|sample| sample.end).max();
    let last = last.unwrap_or_default();
    let mut first = last;
    // Replace each end by the earliest end of any request that started then or later.
    for (_, end) in answered.iter_mut().rev() {
        first = first.min(*end);
        *end = first;
    }
    let answer = |sample: &Sample| match sample.outcome {
        Outcome::Good => sample.end,
        _ => {
            let again = answered.partition_point(|(start, _)| *start < sample.end);
            answered.get(again).map_or(last, |(_, end)| *end)
        }
    };
    let requests = lane.iter();
    let requests = requests.filter(|sample| window.contains(sample.scheduled));
    requests
        .map(|sample| answer(sample).since(sample.scheduled))
        .collect()
}
