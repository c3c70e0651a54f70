//! Reads the kernel's counters of CPU time and CPU pressure.

use std::time::Duration;

use procfs::CurrentSI as _;

/// The summed times of all CPUs since boot, in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CpuTimes {
    all: u64,
    idle: u64,
    /// Time that the hypervisor withheld from this VM while it had work.
    stolen: u64,
}

/// Returns the result of `work`, and the share of CPU time that was not idle meanwhile. That is 0 without `/proc/stat`.
pub(crate) async fn busy_during<T>(work: impl Future<Output = T>) -> (T, f64) {
    let before = cpu_times();
    let result = work.await;
    let times = before.zip(cpu_times());
    (
        result,
        times.map_or(0.0, |(before, after)| before.busy_until(after)),
    )
}

pub(super) fn cpu_times() -> Option<CpuTimes> {
    let total = procfs::KernelStats::current().ok()?.total;
    let [waiting, stolen] = [total.iowait, total.steal].map(Option::unwrap_or_default);
    let interrupts = total.irq.unwrap_or_default() + total.softirq.unwrap_or_default();
    let idle = total.idle + waiting;
    Some(CpuTimes {
        all: total.user + total.nice + total.system + interrupts + idle + stolen,
        idle,
        stolen,
    })
}

impl CpuTimes {
    /// The share of CPU time that was not idle.
    pub(crate) fn busy_until(self, after: Self) -> f64 {
        1.0 - self.share(after, |times| times.idle)
    }

    /// The share of CPU time that the hypervisor withheld.
    pub(crate) fn stolen_until(self, after: Self) -> f64 {
        self.share(after, |times| times.stolen)
    }

    /// The share of CPU time that `used` is.
    pub(super) fn share_of(self, after: Self, used: Duration) -> f64 {
        let ticks = used.as_secs_f64() * rustix::param::clock_ticks_per_second() as f64;
        ticks / after.all.saturating_sub(self.all).max(1) as f64
    }

    fn share(self, after: Self, of: impl Fn(&Self) -> u64) -> f64 {
        let all = after.all.saturating_sub(self.all).max(1);
        let part = of(&after).saturating_sub(of(&self)).min(all);
        part as f64 / all as f64
    }
}

/// Returns how long tasks have waited for a CPU since boot. None if the kernel does not count that.
pub(super) fn waiting_time() -> Option<Duration> {
    parse_pressure(&std::fs::read_to_string("/proc/pressure/cpu").ok()?)
}

/// Reads the microseconds in the line `some` (`Documentation/accounting/psi.rst`). procfs needs the line `full`
/// too, which Linux has only since 5.13.
fn parse_pressure(text: &str) -> Option<Duration> {
    let line = text.lines().find(|line| line.starts_with("some "))?;
    let total = line
        .split(' ')
        .find_map(|word| word.strip_prefix("total="))?;
    total.parse().ok().map(Duration::from_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_counts_the_time_in_which_any_task_waited() {
        let text = "some avg10=3.84 avg60=4.48 avg300=6.64 total=8832\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=7\n";
        assert_eq!(parse_pressure(text), Some(Duration::from_micros(8832)));
        assert_eq!(parse_pressure("some total=\n"), None);
    }

    #[test]
    fn stolen_time_is_not_idle_time() {
        let at = |idle, stolen| CpuTimes {
            all: 20 + idle + stolen,
            idle,
            stolen,
        };
        let (before, after) = (at(100, 0), at(160, 40));
        assert_eq!(before.busy_until(after), 0.4);
        assert_eq!(before.stolen_until(after), 0.4);
        assert_eq!(before.busy_until(before), 1.0);
        assert!(cpu_times().is_some_and(|now| now.all > now.idle));
    }
}
