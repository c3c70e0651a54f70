//! The measurements of one probe, before and after the fault.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock::{Moment, millis};
use crate::evidence::Phases;
use crate::outage::{
    Outage, Window, degraded, latency, lateness, longest_gap, longest_hang, outage, resolution,
};
use crate::sample::{Probe, Sample};
use crate::verdict::{HealingReport, ProbeReport};

/// One probe's samples, divided by the run's phases.
pub(super) struct View<'a> {
    pub(super) probe: Probe,
    samples: &'a [Sample],
    /// The samples without the extra ones around the fault, which would skew percentiles.
    regular: &'a [Sample],
    phases: Phases,
    fault: Window,
    healing: Option<Window>,
    /// Whether the disruption spans the whole window, as a command does. The outage is then the longest time without a
    /// good response, and not the time from the first to the last bad request.
    lasting: bool,
}

impl<'a> View<'a> {
    pub(super) fn new(probe: Probe, samples: &'a [Sample], phases: Phases, lasting: bool) -> Self {
        // Without a fault the window is empty.
        let from = phases.fault.unwrap_or(phases.end);
        let to = phases.heal.unwrap_or(phases.end);
        let healing = phases.heal.map(|from| Window::new(from, phases.end));
        Self {
            probe,
            samples,
            regular: samples,
            phases,
            fault: Window { from, to },
            healing,
            lasting,
        }
    }

    /// Measures outages and counts requests with `samples`, which include the extra ones around the fault.
    pub(super) fn with_all(self, samples: &'a [Sample]) -> Self {
        Self { samples, ..self }
    }

    /// Returns the measurement that the probe's budget limits; None if the outage did not end.
    ///
    /// During the fault that is the outage, or for the watch its longest gap. During healing it is the longest gap for
    /// every probe: a host that boots a node makes scattered requests slow, and the span between them is not an outage.
    pub(super) fn cost(&self) -> Option<Duration> {
        self.total()
            .zip(self.partial())
            .map(|(total, partial)| total.max(partial))
    }

    /// Whether the cost comes from a partial failure that lasted longer than the total outage.
    pub(super) fn is_partial(&self) -> bool {
        self.cost() > self.total()
    }

    /// The length of the total outage.
    fn total(&self) -> Option<Duration> {
        let ends = |window| self.recovers(outage(self.samples, window));
        if !ends(self.fault) || !self.healing.is_none_or(ends) {
            return None;
        }
        let gap = |window| longest_gap(self.samples, window).length();
        let fault = match self.probe {
            Probe::Watch => gap(self.fault),
            _ => self.outage(),
        };
        let healing = self.healing.map_or(Duration::ZERO, gap);
        Some(fault.max(healing))
    }

    /// Whether the probe recovered. A single bad request at the very end does not count against it, because no request
    /// followed.
    fn recovers(&self, outage: Option<Outage>) -> bool {
        let is_last_request = || {
            let good = self.samples.iter().filter(|sample| !sample.bad());
            let last = good.map(|sample| sample.start).max();
            let since = self.samples.iter();
            since.filter(|sample| Some(sample.start) > last).count() <= 1
        };
        outage.is_none_or(|outage| outage.over || is_last_request())
    }

    /// The length of the partial failure, in which only some requests succeeded.
    fn partial(&self) -> Option<Duration> {
        let busy = self.healing.or(self.lasting.then_some(self.fault));
        match busy.and_then(|window| degraded(self.samples, window)) {
            // The watch's samples arrive in bursts, after each interruption.
            _ if self.probe == Probe::Watch => Some(Duration::ZERO),
            None => Some(Duration::ZERO),
            Some(found) => found.over.then_some(found.length),
        }
    }

    /// The length of the outage during the fault.
    fn outage(&self) -> Duration {
        match outage(self.samples, self.fault) {
            Some(_) if self.lasting => longest_gap(self.samples, self.fault).length(),
            outage => length(outage),
        }
    }

    pub(super) fn report(&self) -> ProbeReport {
        let outage = outage(self.samples, self.fault);
        let gap = longest_gap(self.samples, self.fault);
        let since = |from: Moment| {
            self.regular
                .iter()
                .filter(move |sample| sample.start >= from)
        };
        let mut after = latency(since(self.fault.from));
        // Include a request that was in flight at the fault.
        let to = self.samples.iter().map(|sample| sample.start).max();
        let total = Window {
            from: self.fault.from,
            to: to.unwrap_or_default().after(Duration::from_micros(1)),
        };
        let hang = longest_hang(self.samples, total).unwrap_or_default();
        after.max_ms = after.max_ms.max(millis(hang));
        let baseline = self
            .samples
            .iter()
            .filter(|sample| self.phases.in_baseline(sample.start, sample.end));
        let mut failures = BTreeMap::new();
        for sample in self.samples.iter().filter(|s| s.bad() && !s.slow()) {
            *failures.entry(sample.outcome.to_string()).or_default() += 1;
        }
        ProbeReport {
            samples: self.samples.len() as u64,
            failed: failures.values().sum(),
            slow: self.samples.iter().filter(|sample| sample.slow()).count() as u64,
            resent: self.samples.iter().filter(|sample| sample.resent).count() as u64,
            outage_ms: millis(self.outage()),
            // The watch's samples follow the writes; it has no schedule of its own.
            resolution_ms: resolution(self.samples, self.fault)
                .filter(|_| self.probe != Probe::Watch)
                .map(millis),
            recovered: self.recovers(outage),
            cleared_ms: outage.map_or(0.0, |outage| millis(outage.cleared.since(self.fault.from))),
            longest_gap_ms: millis(gap.length()),
            longest_gap_at_ms: gap.from.millis_from(self.fault.from),
            p50_ms: after.p50_ms,
            p99_ms: after.p99_ms,
            max_ms: after.max_ms,
            failures,
            baseline: latency(baseline),
            healing: self.healing.map(|window| self.healing_report(window)),
            late_starts: lateness(self.samples),
        }
    }

    fn healing_report(&self, window: Window) -> HealingReport {
        let outage = outage(self.samples, window);
        HealingReport {
            outage_ms: millis(length(outage)),
            recovered: self.recovers(outage),
            longest_gap_ms: millis(longest_gap(self.samples, window).length()),
        }
    }
}

fn length(outage: Option<Outage>) -> Duration {
    outage.map_or(Duration::ZERO, |outage| outage.window.length())
}
