//! Computes each informer's staleness and each controller's time without a leader from the evidence.

use std::collections::BTreeSet;
use std::time::Duration;

use regent_model::name::NodeName;
use regent_model::text::printable;

use super::{ClientGoFigure, ClientGoReport, Event, MAX_REASON, Record, What};
use crate::clock::{Moment, millis};
use crate::evidence::Evidence;
use crate::history::{Fate, Write};
use crate::outage::Window;
use crate::sample::{Probe, SLOW};
use crate::spans::Spans;

/// A leader renews its Lease every 2 s. One that has missed two renewals when the log ends counts as lost.
const OVERDUE: Duration = Duration::from_secs(5);

/// One informer or election: its figure, and every period in which it was stale or had no leader.
#[derive(Debug)]
pub(crate) struct Measured {
    pub(crate) figure: ClientGoFigure,
    pub(crate) periods: Spans,
}

/// The measurements of a probe that ran throughout.
#[derive(Debug)]
pub(crate) struct Measurements {
    node: NodeName,
    pub(crate) informers: Vec<Measured>,
    pub(crate) elections: Vec<Measured>,
}

/// Returns the verdict's report. None if the run had no fault or command, or is from a release without the probe.
pub(crate) fn report(evidence: &Evidence) -> Option<ClientGoReport> {
    let figures = |all: Vec<Measured>| all.into_iter().map(|it| it.figure).collect();
    Some(match measure(evidence)? {
        Ok(measured) => ClientGoReport {
            unavailable: None,
            node: Some(measured.node),
            informers: figures(measured.informers),
            elections: figures(measured.elections),
        },
        Err(why) => ClientGoReport {
            unavailable: Some(printable(&why, MAX_REASON)),
            ..ClientGoReport::default()
        },
    })
}

/// Like [`report`], with every period. The error says why nothing was measured.
pub(crate) fn measure(evidence: &Evidence) -> Option<Result<Measurements, String>> {
    let (records, phases) = (&evidence.optional.client_go, evidence.run.phases);
    let fault = phases.fault?;
    let (node, controllers, until, clock_error_us) = match records.first()? {
        Record::Unavailable { why } => return Some(Err(why.clone())),
        Record::Event(_) => return Some(Err("its evidence names no pod".to_owned())),
        Record::Probe {
            node,
            controllers,
            until,
            clock_error_us,
        } => (node, controllers, *until, *clock_error_us),
    };
    if until < phases.end || controllers.is_empty() {
        return Some(Err(format!(
            "its pod on {node} stopped before the run ended"
        )));
    }
    let hit = evidence.run.hit(&evidence.events);
    let samples = evidence.samples.iter().chain(&evidence.optional.dense);
    let writes = samples.filter(|sample| sample.probe == Probe::Write);
    let mut schedule: Vec<_> = writes.map(|sample| sample.scheduled).collect();
    schedule.sort_unstable();
    let (mut informers, mut elections) = (Vec::new(), Vec::new());
    for name in controllers {
        let events = records.iter().filter_map(Record::event);
        let controller = Controller {
            events: events.filter(|event| event.controller == *name).collect(),
            fault,
            heal: phases.heal,
            until,
            clock_error: Duration::from_micros(clock_error_us),
            hit: &hit,
        };
        let informer = controller.informer(&evidence.history.writes, &schedule);
        let Some((informer, election)) = informer.zip(controller.election()) else {
            let why = format!("its controller on {name} was not working before the fault");
            return Some(Err(why));
        };
        informers.push(informer);
        elections.push(election);
    }
    Some(Ok(Measurements {
        node: node.clone(),
        informers,
        elections,
    }))
}

/// One controller's events in time order, and the times that frame them.
struct Controller<'a> {
    events: Vec<&'a Event>,
    fault: Moment,
    heal: Option<Moment>,
    /// The end of the log.
    until: Moment,
    clock_error: Duration,
    hit: &'a BTreeSet<NodeName>,
}

/// A time in which a write was missing from a cache, or a controller had no leader.
#[derive(Clone, Copy)]
struct Period {
    window: Window,
    ended: bool,
    /// The replica that was connected or led afterwards.
    replica: u32,
    /// How much earlier it may have begun.
    blur: Duration,
}

impl<'a> Controller<'a> {
    /// The API server that last answered a replica, up to a time.
    fn server(&self, of: u32, at: Moment) -> Option<&'a NodeName> {
        let earlier = self.events.iter().copied().rev();
        let mut earlier = earlier.filter(|event| event.at <= at);
        earlier.find_map(|event| match &event.what {
            What::Connect { replica, server } if *replica == of => Some(server.as_ref()),
            _ => None,
        })?
    }

    /// Measures for how long each acknowledged write was missing from the cache. `schedule` has the writes' scheduled
    /// times in order. None if the informer did not work.
    fn informer(&self, writes: &[Write], schedule: &[Moment]) -> Option<Measured> {
        // A new list delivers its objects in any order, so the cache has a write once it has any later one.
        let mut newest = 0;
        let deliveries = self.events.iter().filter_map(|event| match event.what {
            What::Seen { version } => {
                newest = version.max(newest);
                Some((event.at, newest))
            }
            _ => None,
        });
        let deliveries: Vec<(Moment, u64)> = deliveries.collect();
        deliveries.first().filter(|(at, _)| *at < self.fault)?;
        let interval_before = |index: usize| {
            let (earlier, later) = (schedule.get(index.checked_sub(1)?)?, schedule.get(index)?);
            Some(later.since(*earlier))
        };
        let first = schedule.partition_point(|at| *at < self.fault);
        let interval_at_fault = interval_before(first + 1).unwrap_or_default();
        let mut periods = Vec::new();
        for write in writes {
            let Fate::Acknowledged(version) = write.fate else {
                continue;
            };
            let arrival =
                deliveries.get(deliveries.partition_point(|(_, newest)| *newest < version));
            let window = Window {
                from: write.end.max(self.fault),
                to: arrival.map_or(self.until, |(at, _)| *at),
            };
            // The last writes may still be on their way when the log ends.
            if window.to > window.from && (arrival.is_some() || window.length() > SLOW) {
                let turn = schedule.partition_point(|at| *at <= write.start);
                let interval = interval_before(turn.saturating_sub(1)).unwrap_or_default();
                // A delay that ends before the next write is one slow delivery, and no stall of unknown start.
                let is_stall = window.length() >= interval;
                periods.push(Period {
                    window,
                    ended: arrival.is_some(),
                    replica: 0,
                    blur: if is_stall {
                        interval
                    } else {
                        interval_at_fault
                    },
                });
            }
        }
        self.summarize(0, &periods, interval_at_fault)
    }

    /// Measures from each leader's last renewal, or from the fault if that is later, until another replica leads. None
    /// if no replica led before the fault.
    fn election(&self) -> Option<Measured> {
        let renewals = self.events.iter().filter_map(|event| match event.what {
            What::Renew { replica } => Some((event.at, replica)),
            _ => None,
        });
        let renewals: Vec<(Moment, u32)> = renewals.collect();
        let (_, leader) = *renewals.iter().rfind(|(at, _)| *at < self.fault)?;
        let period = |from: Moment, to, replica, ended| Period {
            window: Window::new(from.max(self.fault), to),
            ended,
            replica,
            blur: Duration::ZERO,
        };
        let pairs = renewals.iter().zip(renewals.iter().skip(1));
        let changes = pairs.filter(|(old, new)| old.1 != new.1 && new.0 > self.fault);
        let changes = changes.map(|(old, new)| period(old.0, new.0, new.1, true));
        let overdue = renewals
            .last()
            .filter(|last| self.until.since(last.0) > OVERDUE);
        let overdue = overdue.map(|last| period(last.0, self.until, last.1, false));
        let periods: Vec<_> = changes.chain(overdue).collect();
        self.summarize(leader, &periods, Duration::ZERO)
    }

    /// Describes the worst of a client's periods. `replica` had the role at the fault, and `blur` applies if there is no
    /// period. None if that replica's API server is unknown.
    fn summarize(&self, replica: u32, periods: &[Period], blur: Duration) -> Option<Measured> {
        let server = self.server(replica, self.fault)?;
        let worst = periods
            .iter()
            .max_by_key(|it| (!it.ended, it.window.length()));
        let worst = worst.copied().unwrap_or(Period {
            window: Window::new(self.fault, self.fault),
            ended: true,
            replica,
            blur,
        });
        let Period { window, ended, .. } = worst;
        let spans_heal = self.heal.is_some_and(|heal| window.contains(heal));
        let afterwards = self.server(worst.replica, window.to).filter(|_| ended);
        let figure = ClientGoFigure {
            server: server.clone(),
            hit: self.hit.contains(server),
            length_ms: millis(window.length()),
            at_ms: window.from.millis_from(self.fault),
            resolution_ms: millis(worst.blur.max(self.clock_error)).ceil(),
            ended,
            outlasted_fault: spans_heal && window.length() > SLOW,
            moved_to: afterwards.filter(|other| *other != server).cloned(),
        };
        let periods = merged(periods);
        Some(Measured { figure, periods })
    }
}

/// Joins the periods of over a second that overlap.
fn merged(periods: &[Period]) -> Spans {
    let long = periods.iter().map(|period| period.window);
    let long = long.filter(|window| window.length() > SLOW);
    long.map(|window| (window.from, window.to)).collect()
}

#[cfg(test)]
mod tests;
