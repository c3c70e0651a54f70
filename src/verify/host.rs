//! The state of this host's CPUs during a run. The judge uses it to tell a stalled host from a failing cluster.

mod cpu;
mod monitor;

use serde::{Deserialize, Serialize};

use crate::clock::Moment;

pub(crate) use cpu::busy_during;
pub(crate) use monitor::Monitor;

/// The CPU pressure from which the host counts as stalled.
const STALLING_PRESSURE: f64 = 0.75;

/// The share of the CPUs from which other processes count as a cause of that pressure. On an otherwise idle host,
/// they averaged up to 0.16 beside a lab that saturated two cores. Busy loops beside a booting node took at least 0.26.
const STALLING_OTHERS: f64 = 0.2;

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
    /// The share of CPU time that went to anything but the lab's nodes. None if that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) others: Option<f64>,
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
    /// Whether tasks waited for the CPUs, whoever kept them busy.
    pub(crate) fn is_saturated(&self) -> bool {
        self.pressure.is_some_and(|it| it >= STALLING_PRESSURE)
    }

    /// Whether the whole host was held up, which no priority on it prevents.
    pub(crate) fn is_wholly_stalled(&self) -> bool {
        self.stolen >= STALLING_STEAL || self.late >= STALLING_LATENESS
    }

    /// Whether something outside the cluster slowed the host.
    pub(crate) fn is_stalled(&self) -> bool {
        let by_others = self.others.is_none_or(|it| it >= STALLING_OTHERS);
        self.is_wholly_stalled() || (self.is_saturated() && by_others)
    }

    /// The share of CPU time that the lab's nodes used, as far as that is known.
    pub(crate) fn of_nodes(&self) -> f64 {
        self.others.map_or(0.0, |others| self.busy - others)
    }
}

/// Returns the mean of a share over time. None without samples.
pub(crate) fn mean(samples: &[HostSample], share: fn(&HostSample) -> f64) -> Option<f64> {
    let seconds = |sample: &HostSample| sample.end.since(sample.start).as_secs_f64();
    let all: f64 = samples.iter().map(seconds).sum();
    let weighted: f64 = samples.iter().map(|it| share(it) * seconds(it)).sum();
    (all > 0.0).then(|| weighted / all)
}
