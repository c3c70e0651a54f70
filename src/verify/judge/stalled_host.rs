//! Decides whether a stalled host explains everything that kept a run from passing.
//!
//! That makes the run void, and never a pass: the judge cannot tell what a calm host would have shown.

use std::time::Duration;

use super::reason::Reason;
use super::surroundings::failed;
use super::view::View;
use super::{budget_checks, inside, lanes};
use crate::budget::{Budget, BudgetCheck};
use crate::clock::Moment;
use crate::evidence::Evidence;
use crate::host;
use crate::recovery::Recovery;
use crate::sample::{Outcome, Probe, Sample};
use crate::spans::{Span, Spans};

/// For evidence without measurements of the host: the share of stolen CPU time above which a failure is void. It is 6 s
/// in a one-minute run, more than any budget allows.
const MAX_STOLEN_SHARE: f64 = 0.1;

/// How long requests may still fail after a stall: the false election or failed health check that it causes takes that long.
const AFTERMATH: Duration = Duration::from_secs(2);

/// The shortest silence after which a node becomes NotReady.
const NODE_GRACE: Duration = Duration::from_secs(20);

/// Returns the reason that voids the run, if the host explains all that it has `missed`.
pub(super) fn explanation(evidence: &Evidence, missed: &[Reason]) -> Option<Reason> {
    let run = &evidence.run;
    let Some(last) = evidence.optional.host.last() else {
        let stolen_share = run.tester.stolen_share;
        return (stolen_share > MAX_STOLEN_SHARE).then_some(Reason::BusyHost { stolen_share });
    };
    let fault = run.phases.fault?;
    let stalls = Stalls(host::stalls(&evidence.optional.host));
    if stalls.0.is_empty() || failed(run).is_some() {
        return None;
    }
    let whole = (fault, last.end);
    // A node that boots saturates a small host by itself, so the time before the healing must be stalled too.
    let is_always_stalled = stalls.dominate((fault, run.over())) && stalls.dominate(whole);
    let calm = Calm::of(evidence, &stalls);
    let explains = |reason: &Reason| match reason {
        Reason::OverBudget { check, .. } => match check.budget {
            Budget::PodsElsewhere => stalls.delay(check, (fault, run.over())),
            Budget::NodeReady | Budget::NodeServing => {
                stalls.delay(check, (run.over(), run.phases.end))
            }
            budget => calm.holds(budget).unwrap_or(is_always_stalled),
        },
        Reason::PodRequestsFailed { of, .. } => calm
            .pod_reasons
            .iter()
            .all(|it| !matches!(it, Reason::PodRequestsFailed { of: still, .. } if still == of)),
        Reason::PodsNotRecovered(_) => {
            let mut still = calm.pod_reasons.iter();
            !still.any(|it| matches!(it, Reason::PodsNotRecovered(_)))
        }
        Reason::BystanderNotReady { at, .. } => {
            let at = fault.after(milliseconds(at.0));
            stalls.dominate((at.before(NODE_GRACE), at))
        }
        _ => is_always_stalled,
    };
    missed.iter().all(explains).then(|| Reason::StalledHost {
        stalled: stalls.time_in(whole),
        of: last.end.since(fault),
    })
}

fn milliseconds(ms: f64) -> Duration {
    Duration::try_from_secs_f64(ms / 1e3).unwrap_or_default()
}

/// The times at which the host was stalled.
struct Stalls(Spans);

impl Stalls {
    fn time_in(&self, span: Span) -> Duration {
        self.0.within(span).total()
    }

    /// Whether the host was stalled for at least half of a span.
    fn dominate(&self, span: Span) -> bool {
        let stalled = self.time_in(span);
        !stalled.is_zero() && stalled * 2 >= span.1.since(span.0)
    }

    /// Whether they explain why something that began with `waited` took longer than its budget, or did not end within it.
    fn delay(&self, check: &BudgetCheck, waited: Span) -> bool {
        let Some(took) = check.measured_ms.map(milliseconds) else {
            return self.dominate(waited);
        };
        let stalled = self.time_in((waited.0, waited.0.after(took)));
        took.saturating_sub(stalled) <= Duration::from_millis(check.limit_ms)
    }

    /// Returns when a request would have succeeded on a calm host. None if it has failed, and they do not explain that.
    fn calm_end(&self, (start, end): Span, succeeded: bool) -> Option<Moment> {
        match self.dominate((start.before(AFTERMATH), end)) {
            true => Some(start),
            false => succeeded.then(|| end.before(self.time_in((start, end)))),
        }
    }

    /// Takes their effect out of the samples.
    fn forgive(&self, samples: &mut [Sample]) {
        for sample in samples {
            let succeeded = sample.outcome == Outcome::Good;
            if let Some(end) = self.calm_end((sample.scheduled, sample.end), succeeded) {
                (sample.start, sample.end) = (sample.start.min(end), end);
                sample.outcome = Outcome::Good;
            }
        }
    }
}

/// The run's requests, judged again without those that the host has spoilt.
struct Calm {
    budgets: Vec<BudgetCheck>,
    /// What the probe pods' requests still give as reasons.
    pod_reasons: Vec<Reason>,
}

impl Calm {
    fn of(evidence: &Evidence, stalls: &Stalls) -> Self {
        let run = &evidence.run;
        let mut samples = evidence.all_samples();
        stalls.forgive(&mut samples);
        let mut lanes = lanes(&samples, &evidence.history, run.phases.end);
        // The watch has no sample while writes fail or hang, and would have delivered those that are forgiven.
        let writes = samples
            .iter()
            .filter(|it| it.probe == Probe::Write && it.latency().is_zero());
        let watch = lanes.entry(Probe::Watch).or_default();
        stalls.forgive(watch);
        watch.extend(writes);
        let views = Probe::ALL.map(|probe| {
            let lane = lanes.get(&probe).map_or(&[][..], Vec::as_slice);
            View::new(probe, lane, run.phases, run.operation.is_some())
        });

        let mut calm = evidence.clone();
        for request in &mut calm.inside {
            let succeeded = request.outcome == "good";
            if let Some(end) = stalls.calm_end((request.start, request.end), succeeded) {
                (request.end, request.outcome) = (end, "good".to_owned());
            }
        }
        let pods = inside::reports(&calm);
        Self {
            budgets: budget_checks(run, &samples, &views, &pods, &Recovery::default()),
            pod_reasons: [inside::too_many(run, &pods), inside::not_recovered(&calm)].concat(),
        }
    }

    /// None for a budget that is not measured on these requests.
    fn holds(&self, budget: Budget) -> Option<bool> {
        let check = self.budgets.iter().find(|check| check.budget == budget);
        check.map(|check| check.held)
    }
}
