//! Decides whether a stalled host explains everything that kept a run from passing.
//!
//! That makes the run void, and never a pass: the judge cannot tell what a calm host would have shown. A stall explains
//! slowness. It never explains an outage that ends only with the fault, or anything that does not come back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::reason::{Doubt, Reason};
use super::stalls::{Request, Stalls, cover_half_of};
use super::view::View;
use super::{budget_checks, inside, lanes};
use crate::budget::{Budget, BudgetCheck, limits_of_run};
use crate::checks::CheckReport;
use crate::client_go::ClientGoReport;
use crate::clock::Moment;
use crate::evidence::Evidence;
use crate::in_cluster_probes::Question;
use crate::recovery::Recovery;
use crate::sample::{Outcome, Probe, Sample};
use crate::spans::{Span, Spans};
use crate::workload_impact::{WorkloadBudgetCheck, WorkloadImpact};

/// For evidence without measurements of the host: the share of stolen CPU time above which it counts as stalled
/// throughout. It is 6 s in a one-minute run, more than any budget allows.
const MAX_STOLEN_SHARE: f64 = 0.1;

/// The shortest silence after which a node becomes NotReady.
const NODE_GRACE: Duration = Duration::from_secs(20);

/// The measurements behind the reasons that have only words.
#[derive(Clone, Copy)]
pub(super) struct Measured<'a> {
    pub(super) checks: &'a [CheckReport],
    pub(super) client_go: Option<&'a ClientGoReport>,
    pub(super) workloads: Option<&'a WorkloadImpact>,
}

/// A run whose host was stalled at some time.
pub(super) struct StalledHost<'a> {
    /// The stall in words. None if the run's own doubts stand for it.
    pub(super) reason: Option<Reason>,
    evidence: &'a Evidence,
    measured: Measured<'a>,
    /// From the fault to the end of the measurements.
    whole: Span,
    stalls: Stalls<'a>,
    /// Whether the stalls are assumed, and requests may be missing in them.
    is_assumed: bool,
    calm: Calm,
}

impl<'a> StalledHost<'a> {
    /// None without a fault, or without a stall. A run with inexact times counts as stalled throughout.
    pub(super) fn of(
        evidence: &'a Evidence,
        doubt: Option<Doubt>,
        measured: Measured<'a>,
    ) -> Option<Self> {
        let (run, last) = (&evidence.run, evidence.optional.host.last());
        let whole = (run.phases.fault?, last.map_or(run.phases.end, |it| it.end));
        let (stolen_share, stalls) = (run.tester.stolen_share, Stalls::measured(evidence));
        let (reason, is_assumed) = match doubt {
            Some(Doubt::Invalid) => return None,
            Some(Doubt::Inexact) => (None, true),
            _ if last.is_none() && stolen_share > MAX_STOLEN_SHARE => {
                (Some(Reason::BusyHost { stolen_share }), true)
            }
            _ if stalls.all.is_empty() => return None,
            _ => {
                let (stalled, of) = (stalls.all.within(whole).total(), whole.1.since(whole.0));
                (Some(Reason::StalledHost { stalled, of }), false)
            }
        };
        let stalls = match is_assumed {
            true => Stalls::throughout(run),
            false => stalls,
        };
        Some(Self {
            reason,
            evidence,
            measured,
            whole,
            calm: Calm::of(evidence, &stalls),
            stalls,
            is_assumed,
        })
    }

    pub(super) fn explains_all(&self, missed: &[Reason]) -> bool {
        missed.iter().all(|reason| self.explains(reason))
    }

    /// The longest outage that it does not explain. None if there is none, or if another failure is left too.
    pub(super) fn longest_left_ms(&self, missed: &[Reason]) -> Option<f64> {
        let left = missed.iter().filter(|reason| !self.explains(reason));
        let lengths = left.map(|reason| match reason {
            Reason::OverBudget { check, .. } => self.calm.check(check.budget)?.measured_ms,
            _ => None,
        });
        let lengths: Option<Vec<f64>> = lengths.collect();
        lengths?.into_iter().reduce(f64::max)
    }

    fn explains(&self, reason: &Reason) -> bool {
        let mut pod_reasons = self.calm.pod_reasons.iter();
        match reason {
            Reason::OverBudget { check, .. } => self.explains_budget(check),
            Reason::PodRequestsFailed { of, .. } => !pod_reasons
                .any(|it| matches!(it, Reason::PodRequestsFailed { of: still, .. } if still == of)),
            Reason::PodsNotRecovered(_) => {
                !pod_reasons.any(|it| matches!(it, Reason::PodsNotRecovered(_)))
            }
            Reason::BystanderNotReady { at, .. } => {
                let at = self.moment(at.0);
                cover_half_of(&self.stalls.severe, (at.before(NODE_GRACE), at))
            }
            Reason::Check(_) => self
                .measured
                .checks
                .iter()
                .all(|it| self.explains_check(it)),
            Reason::WorkloadBudget(_) => self.measured.workloads.is_some_and(|impact| {
                let mut exceeded = impact.exceeded();
                exceeded.all(|check| self.explains_workload(impact, check))
            }),
            _ => false,
        }
    }

    fn explains_budget(&self, check: &BudgetCheck) -> bool {
        let delay = |from: Moment| {
            let limit = Duration::from_millis(check.limit_ms);
            let waited = check.measured_ms.map(|ms| (from, from.after(duration(ms))));
            waited.is_some_and(|waited| self.stalls.explain_delay(waited, limit))
        };
        match (check.budget, self.calm.check(check.budget)) {
            // No pod moves if the fault did not take effect, or ended early.
            (Budget::PodsElsewhere, _) => self.is_assumed || delay(self.whole.0),
            (Budget::NodeReady | Budget::NodeServing, _) => delay(self.evidence.run.over()),
            // Missing requests leave gaps that cannot be forgiven.
            (budget, Some(calm)) if self.is_assumed && !self.calm.real.contains(&budget) => {
                calm.measured_ms.is_some()
            }
            (_, Some(calm)) => calm.held,
            (budget, None) => {
                let client_go = self.measured.client_go.into_iter();
                let mut figures = client_go.flat_map(ClientGoReport::worst_figures);
                figures.find(|it| it.0 == budget).is_some_and(|(_, it)| {
                    self.explains_outage(it.at_ms, check.measured_ms, check.limit_ms as f64)
                })
            }
        }
    }

    fn explains_check(&self, check: &CheckReport) -> bool {
        let limit = check.budget_ms.unwrap_or_default() as f64;
        (!check.is_over_budget()
            || self.explains_outage(check.outage_at_ms, check.outage_ms, limit))
            && (!check.fails_too_often() || self.is_always(&self.stalls.severe))
            && check.ledger.as_ref().is_none_or(|ledger| ledger.listed)
    }

    fn explains_workload(&self, impact: &WorkloadImpact, check: &WorkloadBudgetCheck) -> bool {
        match (check.measured_ms(), impact.cleared_ms(check)) {
            (Some(ms), Some(to_ms)) => self.explains_outage(to_ms - ms, Some(ms), check.limit),
            _ => check.measured.is_some() && self.is_always(&self.stalls.severe),
        }
    }

    /// Whether it explains an outage of which only the start and the length are known.
    fn explains_outage(&self, from_ms: f64, length_ms: Option<f64>, limit_ms: f64) -> bool {
        length_ms.is_some_and(|length_ms| {
            let outage = (self.moment(from_ms), self.moment(from_ms + length_ms));
            self.is_always(&self.stalls.all)
                && !self.stalls.lasts_until_heal(outage)
                && self.stalls.explain_delay(outage, duration(limit_ms))
        })
    }

    /// A node that boots saturates a small host by itself, so the time before the healing must be stalled too.
    fn is_always(&self, stalls: &Spans) -> bool {
        cover_half_of(stalls, (self.whole.0, self.evidence.run.over()))
            && cover_half_of(stalls, self.whole)
    }

    fn moment(&self, ms_after_fault: f64) -> Moment {
        self.whole.0.after(duration(ms_after_fault))
    }
}

fn duration(ms: f64) -> Duration {
    Duration::try_from_secs_f64(ms / 1e3).unwrap_or_default()
}

/// The run's requests, judged again without those that the host has spoilt.
struct Calm {
    budgets: Vec<BudgetCheck>,
    /// The budgets of the probes that had an outage which no stall explains.
    real: BTreeSet<Budget>,
    /// What the probe pods' requests still give as reasons.
    pod_reasons: Vec<Reason>,
}

impl Calm {
    fn of(evidence: &Evidence, stalls: &Stalls<'_>) -> Self {
        let run = &evidence.run;
        let limits = limits_of_run(run);
        let real_outages = |requests: &[Request], budget| {
            let limit = Duration::from_millis(limits.get(&budget).copied().unwrap_or_default());
            stalls.real_outages(requests, limit)
        };
        let mut lanes = lanes(&evidence.all_samples(), &evidence.history, run.phases.end);
        let mut real = BTreeSet::new();
        for (probe, lane) in &mut lanes {
            let requests = Vec::from_iter(lane.iter().map(of_sample));
            let outages = real_outages(&requests, Budget::of(*probe));
            real.extend((!outages.is_empty()).then_some(Budget::of(*probe)));
            for (sample, request) in lane.iter_mut().zip(requests) {
                if let Some(end) = stalls.end_without_stalls(request, &outages) {
                    (sample.start, sample.end) = (sample.start.min(end), end);
                    sample.outcome = Outcome::Good;
                }
            }
        }
        let samples = lanes.values().flatten().copied();
        let samples = Vec::from_iter(samples.filter(|it| it.probe != Probe::Watch));
        // The watch has no sample while writes fail or hang, and would have delivered those that are forgiven.
        let writes = samples.iter().filter(|it| it.probe == Probe::Write);
        let watch = lanes.entry(Probe::Watch).or_default();
        watch.extend(writes.filter(|it| it.latency().is_zero()));
        let views = Probe::ALL.map(|probe| {
            let lane = lanes.get(&probe).map_or(&[][..], Vec::as_slice);
            View::new(probe, lane, run.phases, run.operation.is_some())
        });

        let mut calm = evidence.clone();
        let mut of_pods = BTreeMap::<_, Vec<_>>::new();
        for question in &mut calm.inside {
            let client = (question.node.clone(), question.of);
            of_pods.entry(client).or_default().push(question);
        }
        for ((_, of), lane) in of_pods {
            let requests = Vec::from_iter(lane.iter().map(|it| of_question(it)));
            let outages = real_outages(&requests, Budget::inside(of));
            for (question, request) in lane.into_iter().zip(requests) {
                if let Some(end) = stalls.end_without_stalls(request, &outages) {
                    (question.end, question.outcome) = (end, "good".to_owned());
                }
            }
        }
        let pods = inside::reports(&calm);
        Self {
            budgets: budget_checks(run, &samples, &views, &pods, &Recovery::default()),
            real,
            pod_reasons: [inside::too_many(run, &pods), inside::not_recovered(&calm)].concat(),
        }
    }

    /// None for a budget that is not measured on requests.
    fn check(&self, budget: Budget) -> Option<&BudgetCheck> {
        self.budgets.iter().find(|check| check.budget == budget)
    }
}

fn of_sample(sample: &Sample) -> Request {
    Request {
        scheduled: sample.scheduled,
        start: sample.start,
        end: sample.end,
        succeeded: sample.outcome == Outcome::Good,
    }
}

fn of_question(question: &Question) -> Request {
    Request {
        scheduled: question.start,
        start: question.start,
        end: question.end,
        succeeded: question.outcome == "good",
    }
}
