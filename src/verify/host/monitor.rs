//! Samples the host's CPUs on a thread of ordinary priority, which is also the reference timer.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use regent_infra::host::cpu_time::{NodeMeter, NodeTimes};

use super::HostSample;
use super::cpu::{CpuTimes, cpu_times, waiting_time};
use crate::clock::Clock;

/// The length of a sample: an eighth of the strictest default budget.
const INTERVAL: Duration = Duration::from_millis(250);

/// CPUs that are this busy are taken to have tasks waiting. Some kernels do not count pressure. The others average it
/// over the CPUs, which gave as little as 0.6 for four busy loops beside a lab with priority.
const SATURATED: f64 = 0.98;

/// Samples until it is stopped or dropped.
pub(crate) struct Monitor {
    running: mpsc::Sender<()>,
    thread: JoinHandle<Vec<HostSample>>,
}

impl Monitor {
    /// `nodes` measures the nodes, if they slow down when this host's CPUs are overloaded.
    pub(crate) fn start(clock: Clock, nodes: Option<NodeMeter>) -> io::Result<Self> {
        let (running, stopped) = mpsc::channel();
        let sample = move || {
            let (mut before, mut samples) = (Reading::now(nodes.as_ref()), Vec::new());
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let after = Reading::now(nodes.as_ref());
                let mut sample = before.until(&after, &clock);
                sample.pressure = sample.pressure.filter(|_| nodes.is_some());
                samples.push(sample);
                before = after;
            }
            samples
        };
        let thread = thread::Builder::new()
            .name("host".to_owned())
            .spawn(sample)?;
        Ok(Self { running, thread })
    }

    pub(crate) fn stop(self) -> Vec<HostSample> {
        drop(self.running);
        self.thread.join().unwrap_or_default()
    }
}

/// The kernel's counters at one moment.
struct Reading {
    at: Instant,
    cpu: Option<CpuTimes>,
    waiting: Option<Duration>,
    nodes: Option<NodeTimes>,
    /// How long the reading took. That is no lateness of the timer.
    took: Duration,
}

impl Reading {
    fn now(nodes: Option<&NodeMeter>) -> Self {
        let at = Instant::now();
        Self {
            at,
            cpu: cpu_times(),
            waiting: waiting_time(),
            nodes: nodes.and_then(NodeMeter::read),
            took: at.elapsed(),
        }
    }

    fn until(&self, after: &Self, clock: &Clock) -> HostSample {
        let length = after.at.duration_since(self.at).max(INTERVAL);
        let share = |part: Duration| part.div_duration_f64(length).min(1.0);
        let cpu = self.cpu.zip(after.cpu);
        let busy = cpu.map_or(0.0, |(before, after)| before.busy_until(after));
        let stolen = cpu.map_or(0.0, |(before, after)| before.stolen_until(after));
        let pressure = match self.waiting.zip(after.waiting) {
            _ if busy >= SATURATED => 1.0,
            Some((before, after)) => share(after.saturating_sub(before)),
            None => 0.0,
        };
        let nodes = self.nodes.as_ref().zip(after.nodes.as_ref());
        let others = cpu.zip(nodes).map(|((cpu, cpu_after), (before, after))| {
            (busy - cpu.share_of(cpu_after, after.since(before))).max(0.0)
        });
        let rounded = |share: f64| (share * 100.0).round() / 100.0;
        HostSample {
            start: clock.at(self.at),
            end: clock.at(after.at),
            busy: rounded(busy),
            others: others.map(rounded),
            stolen: rounded(stolen),
            pressure: Some(rounded(pressure)),
            late: rounded(share(length.saturating_sub(INTERVAL + self.took))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_tasks_and_a_late_timer_each_show_a_stall() {
        let (clock, start) = (Clock::start(), Instant::now());
        let reading = |at_ms, waiting_ms| Reading {
            at: start + Duration::from_millis(at_ms),
            cpu: None,
            waiting: Some(Duration::from_millis(waiting_ms)),
            nodes: None,
            took: Duration::ZERO,
        };
        let is_stalled = |after| reading(0, 1000).until(&after, &clock).is_stalled();
        assert!(!is_stalled(reading(252, 1050)));
        assert!(is_stalled(reading(252, 1245)));
        assert!(is_stalled(reading(900, 1000)));
    }

    #[test]
    fn the_pressure_of_a_host_without_nodes_is_left_out() {
        let nodes = NodeMeter::of(&regent_model::fixture::planned(|_| {}));
        let monitors = [Some(nodes), None].map(|it| Monitor::start(Clock::start(), it).unwrap());
        thread::sleep(INTERVAL * 8);
        let pressures = monitors.map(|it| it.stop()[0].pressure.is_some());
        assert_eq!(pressures, [true, false]);
    }
}
