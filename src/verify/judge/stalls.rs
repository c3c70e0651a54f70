//! The times in which the host was stalled, and what they can explain.

use std::time::Duration;

use crate::clock::Moment;
use crate::evidence::{Evidence, RunRecord};
use crate::host::{self, HostSample};
use crate::sample::SLOW;
use crate::spans::{NEVER, Span, Spans};

/// How long requests may still fail after a stall: the false election or failed health check that it causes takes that long.
const AFTERMATH: Duration = Duration::from_secs(2);

/// Nodes that get their share of busy CPUs need at most this many times as long.
const SLOWDOWN: u32 = 2;

/// The outage that a stall may explain whatever the budget: a false election whose first vote is split.
const BRIEF_OUTAGE: Duration = Duration::from_secs(4);

/// A lab that uses more of the CPUs before the fault is too large for its host, because a failover doubles that.
const LARGEST_LAB: f64 = 0.4;

/// A request, for which the host may be to blame.
#[derive(Clone, Copy)]
pub(super) struct Request {
    pub(super) scheduled: Moment,
    pub(super) start: Moment,
    pub(super) end: Moment,
    pub(super) succeeded: bool,
}

impl Request {
    /// Whether it is worse than slow.
    pub(super) fn is_unserved(&self) -> bool {
        !self.succeeded || self.end.since(self.start) > SLOW * SLOWDOWN
    }
}

pub(super) struct Stalls<'a> {
    run: &'a RunRecord,
    pub(super) all: Spans,
    /// Those of them in which the nodes may have got no CPU at all. In the others, they were only slowed.
    pub(super) severe: Spans,
}

impl<'a> Stalls<'a> {
    /// The stalls that were measured.
    ///
    /// Load that a fault causes in the cluster is none. The lab's own load counts only where sharing one host is to blame:
    /// while nodes start, which is after the revert or during a command, and on a host that is too small for the lab.
    pub(super) fn measured(evidence: &'a Evidence) -> Self {
        let (run, samples) = (&evidence.run, &evidence.optional.host);
        let baseline = samples.iter().copied();
        let baseline = baseline.filter(|it| run.phases.in_baseline(it.start, it.end));
        let lab = host::mean(&Vec::from_iter(baseline), HostSample::of_nodes);
        let has_command = run.operation.is_some() || run.phases.command.is_some();
        let shared_from = match has_command || lab.is_some_and(|it| it > LARGEST_LAB) {
            true => run.phases.load,
            false => run.over(),
        };
        let spans = |counts: &dyn Fn(&&HostSample) -> bool| {
            let counted = samples.iter().filter(counts);
            counted.map(|it| (it.start, it.end)).collect()
        };
        Self {
            run,
            all: spans(&|it| it.is_stalled() || (it.is_saturated() && it.start >= shared_from)),
            severe: spans(&|it| match run.tester.nodes_have_priority {
                true => it.is_wholly_stalled(),
                false => it.is_stalled(),
            }),
        }
    }

    /// The worst case, for a run in which nobody knows when times were exact.
    pub(super) fn throughout(run: &'a RunRecord) -> Self {
        let all = Spans::from_iter([(Moment(0), NEVER)]);
        let severe = all.clone();
        Self { run, all, severe }
    }

    /// Whether they explain why something took the time of `span`, and not at most `limit`.
    pub(super) fn explain_delay(&self, span: Span, limit: Duration) -> bool {
        time_without(&self.all, span) <= limit
            && time_without(&self.severe, span) <= limit.saturating_mul(SLOWDOWN)
    }

    /// Whether an outage ended only with the disruption, or not at all. One that began just before that may be chance.
    pub(super) fn lasts_until_heal(&self, (from, to): Span) -> bool {
        let (over, phases) = (self.run.over(), self.run.phases);
        let lead = BRIEF_OUTAGE.min(over.since(phases.origin()) / 2);
        let lasts_until = |end| from.after(lead) <= end && to.after(SLOW) >= end;
        lasts_until(over) || lasts_until(phases.end)
    }

    /// Returns the outages among one client's requests that no stall explains, whenever it was.
    pub(super) fn real_outages(&self, requests: &[Request], budget: Duration) -> Spans {
        let mut unserved = Vec::from_iter(requests.iter().filter(|it| it.is_unserved()));
        unserved.sort_by_key(|request| request.start);
        let longest = BRIEF_OUTAGE.max(budget.saturating_mul(SLOWDOWN));
        let outages = unserved.chunk_by(|one, next| next.start.since(one.start) <= AFTERMATH);
        let outages = outages.filter_map(|outage| {
            let (from, last) = (outage.first()?.start, outage.last()?.start);
            let served = requests.iter().filter(|it| !it.is_unserved());
            let back = served.filter(|it| it.start > last).map(|it| it.end).min();
            // A time in which no request started is no outage.
            Some((from, back.unwrap_or(NEVER).min(last.after(SLOW * SLOWDOWN))))
        });
        outages
            .filter(|span| {
                self.lasts_until_heal(*span) || time_without(&self.severe, *span) > longest
            })
            .collect()
    }

    /// Returns when a request would have succeeded on a calm host. None if it would have failed there too.
    pub(super) fn end_without_stalls(
        &self,
        request: Request,
        real_outages: &Spans,
    ) -> Option<Moment> {
        let (start, end) = (request.scheduled, request.end);
        if request.is_unserved() && real_outages.contains(request.start) {
            None
        } else if cover_half_of(&self.all, (start.before(AFTERMATH), end)) {
            Some(start)
        } else {
            let stalled = self.all.within((start, end)).total();
            request.succeeded.then(|| end.before(stalled))
        }
    }
}

/// Whether `stalls` cover at least half of a span.
pub(super) fn cover_half_of(stalls: &Spans, span: Span) -> bool {
    let stalled = stalls.within(span).total();
    !stalled.is_zero() && stalled * 2 >= span.1.since(span.0)
}

fn time_without(stalls: &Spans, span: Span) -> Duration {
    stalls.missing_in(span).total()
}
