//! Limits the request rate to what this host can sustain, so that overload is not reported as an outage.

use std::time::Duration;

use regent_load::Load;

/// The length of one CPU measurement. The lowest of several counts, because a new cluster has bursts of activity.
const CPU_SAMPLE: Duration = Duration::from_secs(1);

const CPU_SAMPLES: usize = 3;

/// Requests per second for each probe, with the highest CPU use without load that allows the rate. Measured on two CPUs
/// that six idle nodes kept a third busy: 20 per second took another half, and a returning node needs the rest.
const RATES: [(u32, f64); 2] = [(20, 0.2), (10, 0.25)];

/// The rates during a command, which needs CPU time too. During an upgrade of five nodes on two CPUs, 10 per second
/// succeeded; at 20 per second many requests failed for 44 s.
const RATES_DURING_COMMAND: [(u32, f64); 2] = [(20, 0.1), (10, 0.25)];

/// The rate on a host that is too busy for any of [`RATES`].
const SLOWEST: u32 = 5;

/// The highest CPU use under load; a returning node or a command needs the rest. Idle use predicts this poorly: two
/// CPUs that were idle enough for 20 per second never caught up after a node returned.
const MAX_BUSY_UNDER_LOAD: f64 = 0.5;

/// The factor by which CPU use grows when a control plane goes from one node to three: from 25 % to 55 % under load.
const GROWTH_FACTOR: f64 = 2.2;

/// Work that needs CPU time in addition to the cluster and the probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExtraWork {
    Nothing,
    Command,
    /// A command that may make a control plane of one node highly available.
    Growth,
}

impl ExtraWork {
    /// Predicts the CPU use from the current one.
    fn expected(self, busy: f64) -> f64 {
        match self {
            Self::Growth => busy * GROWTH_FACTOR,
            Self::Nothing | Self::Command => busy,
        }
    }
}

/// Returns the next lower rate, if the CPUs were too busy at this one and there is a lower one.
pub(super) fn lower(rate_hz: u32, busy: f64, extra_work: ExtraWork) -> Option<u32> {
    let mut rates = RATES.iter().map(|(rate, _)| *rate).chain([SLOWEST]);
    rates.find(|lower| *lower < rate_hz && extra_work.expected(busy) > MAX_BUSY_UNDER_LOAD)
}

/// Returns the load that this host can sustain, and its CPU use without load.
pub(super) async fn fitting(extra_work: ExtraWork) -> (Load, f64) {
    let mut calmest = 1.0_f64;
    for _ in 0..CPU_SAMPLES {
        let before = cpu_times();
        tokio::time::sleep(CPU_SAMPLE).await;
        // Without `/proc/stat`, use the default load.
        let taken = before.zip(cpu_times());
        calmest = calmest.min(taken.map_or(0.0, |(before, after)| before.busy_until(after)));
    }
    (first(calmest, extra_work), calmest)
}

/// Returns the request rate for a baseline and every run compared with it. It leaves as much headroom as during a
/// command. Two CPUs that barely allowed 20 per second were over 90 % busy at that rate, and 3 of 20 runs exceeded a
/// budget; at 5 per second none of 20 did.
pub async fn lasting_rate_hz() -> u32 {
    fitting(ExtraWork::Command).await.0.rate_hz
}

fn first(busy: f64, extra_work: ExtraWork) -> Load {
    let rates = match extra_work {
        ExtraWork::Command | ExtraWork::Growth => RATES_DURING_COMMAND,
        ExtraWork::Nothing => RATES,
    };
    let rate = rates
        .into_iter()
        .find(|(_, most)| extra_work.expected(busy) < *most);
    Load {
        rate_hz: rate.map_or(SLOWEST, |(rate, _)| rate),
        ..Load::default()
    }
}

/// The summed times of all CPUs since boot, in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CpuTimes {
    all: u64,
    idle: u64,
    /// Time that the hypervisor withheld from this VM while it had work.
    stolen: u64,
}

pub(super) fn cpu_times() -> Option<CpuTimes> {
    parse(&std::fs::read_to_string("/proc/stat").ok()?)
}

/// Reads the text of `/proc/stat` (proc_stat(5)): user, nice, system, idle, iowait, irq, softirq, steal.
fn parse(text: &str) -> Option<CpuTimes> {
    let words = text.lines().next()?.strip_prefix("cpu ")?;
    let times: Vec<u64> = words
        .split_whitespace()
        .take(8)
        .map_while(|word| word.parse().ok())
        .collect();
    Some(CpuTimes {
        all: times.iter().sum(),
        idle: times.get(3)? + times.get(4)?,
        // Kernels before 2.6.11 have none.
        stolen: times.get(7).copied().unwrap_or(0),
    })
}

impl CpuTimes {
    /// The share of CPU time that was not idle.
    pub(super) fn busy_until(self, after: Self) -> f64 {
        1.0 - self.share(after, |times| times.idle)
    }

    /// The share of CPU time that the hypervisor withheld.
    pub(super) fn stolen_until(self, after: Self) -> f64 {
        self.share(after, |times| times.stolen)
    }

    fn share(self, after: Self, of: impl Fn(&Self) -> u64) -> f64 {
        let all = after.all.saturating_sub(self.all).max(1);
        let part = of(&after).saturating_sub(of(&self)).min(all);
        part as f64 / all as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_host_gets_a_lower_rate() {
        let rates =
            |extra_work| [0.0, 0.19, 0.24, 0.3, 1.0].map(|busy| first(busy, extra_work).rate_hz);
        assert_eq!(rates(ExtraWork::Nothing), [20, 20, 10, 5, 5]);
        assert_eq!(rates(ExtraWork::Command), [20, 10, 10, 5, 5]);
    }

    #[test]
    fn a_load_that_leaves_too_little_is_lowered_step_by_step() {
        let at = |busy| [20, 10, 5].map(|rate_hz| lower(rate_hz, busy, ExtraWork::Command));
        assert_eq!(at(0.5), [None; 3]);
        assert_eq!(at(0.51), [Some(10), Some(5), None]);
    }

    /// A rate of 10 per second that one node sustained caused an 84 s outage once there were three.
    #[test]
    fn room_is_left_for_nodes_that_may_come() {
        assert_eq!(first(0.08, ExtraWork::Growth).rate_hz, 10);
        assert_eq!(lower(10, 0.2, ExtraWork::Growth), None);
        assert_eq!(lower(10, 0.3, ExtraWork::Growth), Some(5));
    }

    #[test]
    fn stolen_time_is_not_idle_time() {
        let at = |idle, steal| parse(&format!("cpu  10 0 10 {idle} 5 0 0 {steal} 0 0\ncpu0 1\n"));
        let (before, after) = (at(100, 0).unwrap(), at(160, 40).unwrap());
        assert_eq!(before.busy_until(after), 0.4);
        assert_eq!(before.stolen_until(after), 0.4);
        assert_eq!(before.busy_until(before), 1.0);
        assert_eq!(parse("intr 1"), None);
    }
}
