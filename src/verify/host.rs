//! The state of this host's CPUs during a run. The judge uses it to tell a stalled host from a failing cluster.

mod cpu;
mod monitor;

use serde::{Deserialize, Serialize};

use crate::clock::Moment;
use crate::spans::Spans;

pub(crate) use cpu::busy_during;
pub(crate) use monitor::Monitor;

/// The CPU pressure from which the host counts as stalled.
const STALLING_PRESSURE: f64 = 0.75;

/// The stolen share that stalls it. A shared host that is half idle often shows 20 %, and its cluster does not suffer.
const STALLING_STEAL: f64 = 0.4;

/// The share of an interval by which the reference timer is late on a stalled host: about 60 ms.
const STALLING_LATENESS: f64 = 0.2;

/// One interval's measurements: a line of `host.jsonl`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct HostSample {
    #[serde(rename = "start_us")]
    pub(crate) start: Moment,
    #[serde(rename = "end_us")]
    pub(crate) end: Moment,
    /// The share of CPU time that was not idle.
    pub(crate) busy: f64,
    /// The share of CPU time that the hypervisor withheld.
    pub(crate) stolen: f64,
    /// The share of the time in which tasks waited for a CPU. None if the nodes do not depend on this host's speed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pressure: Option<f64>,
    /// The share of the interval by which the reference timer was late. It also shows what the kernel does not count,
    /// such as a paused machine or a container's CPU quota.
    pub(crate) late: f64,
}

impl HostSample {
    pub(crate) fn is_stalled(&self) -> bool {
        self.pressure.is_some_and(|it| it >= STALLING_PRESSURE)
            || self.stolen >= STALLING_STEAL
            || self.late >= STALLING_LATENESS
    }
}

/// Returns the times at which the host was stalled.
pub(crate) fn stalls(samples: &[HostSample]) -> Spans {
    let stalled = samples.iter().filter(|sample| sample.is_stalled());
    stalled.map(|sample| (sample.start, sample.end)).collect()
}

/// Returns the mean of a share over time. None without samples.
pub(crate) fn mean(samples: &[HostSample], share: fn(&HostSample) -> f64) -> Option<f64> {
    let seconds = |sample: &HostSample| sample.end.since(sample.start).as_secs_f64();
    let all: f64 = samples.iter().map(seconds).sum();
    let weighted: f64 = samples.iter().map(|it| share(it) * seconds(it)).sum();
    (all > 0.0).then(|| weighted / all)
}
