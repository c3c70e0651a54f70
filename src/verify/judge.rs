//! From evidence to a verdict: a pure function.

use std::collections::BTreeMap;
use std::time::Duration;

use super::balancing::balancing;
use super::budget::{self, Budget, BudgetCheck};
use super::clock::Moment;
use super::evidence::{Evidence, Phases};
use super::history::History;
use super::in_cluster_probes::Dependency;
use super::ledger::{Ledger, WatchReport, ledger, watch, watch_samples};
use super::outage::{Window, answers, longest_hang};
use super::recovery::{Recovery, recovery};
use super::registers::{RegistersReport, registers};
use super::sample::{Probe, Sample};
use super::two_members::two_members;
use super::verdict::{InsideReport, ProbeReport, Ruling, Verdict};

/// The format of `verdict.json`. The number goes up when a field changes its meaning or goes away.
const SCHEMA: &str = "regent/verdict/v1";

/// A cluster with more bad samples than this share before the fault was sick before: what is measured afterwards would
/// not be the fault's doing.
pub(super) const SICK_SHARE: f64 = 0.02;

/// Whether so many bad samples of so many say that the cluster was sick. One alone is chance, also on a busy machine, which is asked less often.
pub(super) fn sick(bad: usize, of: usize) -> bool {
    bad > 1 && bad as f64 > SICK_SHARE * of as f64
}

/// With fewer samples than this share of the schedule the load was too low to say anything.
const LOAD_SHARE: f64 = 0.9;

/// Of a run of a minute six seconds: more than any budget allows for.
const STOLEN: f64 = 0.1;

/// Judges a run by its evidence alone.
pub fn judge(evidence: &Evidence) -> Verdict {
    let run = &evidence.run;
    let lanes = lanes(&evidence.samples, &evidence.history, run.phases.end);
    let lane = |probe| lanes.get(&probe).map_or(&[][..], Vec::as_slice);
    let views: Vec<View> = Probe::ALL
        .into_iter()
        .map(|probe| View::new(probe, lane(probe), run.phases, run.operation.is_some()))
        .collect();

    let ledger = ledger(&evidence.history, &evidence.samples);
    let watch = watch(&evidence.history);
    let registers = registers(&evidence.history);
    let recovery = recovery(run, &evidence.events);
    let inside = inside::reports(evidence);
    let budgets = budget_checks(evidence, &views, &inside, &recovery);

    let elsewhere = bystanders(evidence);
    let broken = broken_promises(&ledger, &watch, &registers);
    let mut void = void_reasons(evidence, &lanes);
    void.extend(undecided(&registers));
    let missed = [
        missed_budgets(evidence, &ledger, &budgets, &views),
        inside::too_many(run, &inside),
        inside::not_as_before(evidence),
        elsewhere,
    ]
    .concat();
    // Data that is gone is gone, however the run went. Everything else counts only in a run that shows something, also that a watch has lost its place.
    let is_gone = !broken_promises(&ledger, &watch.in_place(), &registers).is_empty();
    let (verdict, reasons) = if is_gone || (void.is_empty() && !broken.is_empty()) {
        (Ruling::Fail, [broken, void, missed].concat())
    } else if !void.is_empty() {
        (Ruling::Void, void)
    } else if !missed.is_empty() && run.tester.stolen_share > STOLEN {
        let stolen_share = run.tester.stolen_share;
        (
            Ruling::Void,
            [vec![Reason::BusyHost { stolen_share }], missed].concat(),
        )
    } else if !missed.is_empty() {
        (Ruling::Fail, missed)
    } else {
        (Ruling::Pass, Vec::new())
    };
    let mut fault = run.fault.clone();
    if let Some(unseen) = inside::unseen(evidence) {
        fault.weaken(&unseen);
    }
    Verdict {
        schema: SCHEMA.to_owned(),
        verdict,
        reasons: texts(&reasons),
        reason_kinds: reasons.iter().map(Reason::kind).collect(),
        run: run.name.clone(),
        cluster: run.cluster.clone(),
        started: run.started,
        fault,
        operation: run.operation.clone(),
        during: run.during.clone(),
        proofs: run.proofs.clone(),
        phases: run.phases,
        load: run.load,
        tester: run.tester,
        probes: views
            .iter()
            .map(|view| (view.probe, view.report()))
            .collect(),
        answers: run.phases.fault.and_then(|from| {
            let to = run.phases.heal.unwrap_or(run.phases.end);
            answers(&evidence.samples, Window { from, to })
        }),
        inside,
        ledger,
        watch,
        registers,
        recovery,
        balancing: balancing(run, lane(Probe::NewConnection)),
        two_members: two_members(&evidence.events, lane(Probe::Write), run.phases),
        budgets,
        events: evidence.events.clone(),
        subject: run.subject.clone(),
    }
}

/// The failure that a run would be if a busy host were no excuse; none where it is void for another reason, or is not void.
pub(super) fn without_excuse(verdict: &Verdict) -> Option<Verdict> {
    (verdict.kinds().next()? == ReasonKind::BusyHost).then(|| Verdict {
        verdict: Ruling::Fail,
        reasons: verdict.reasons.iter().skip(1).cloned().collect(),
        reason_kinds: verdict.kinds().skip(1).collect(),
        ..verdict.clone()
    })
}

/// The samples of each probe; those of the watch follow from the writes.
fn lanes(samples: &[Sample], history: &History, end: Moment) -> BTreeMap<Probe, Vec<Sample>> {
    let mut lanes: BTreeMap<Probe, Vec<Sample>> = BTreeMap::new();
    for sample in samples {
        lanes.entry(sample.probe).or_default().push(*sample);
    }
    lanes.insert(Probe::Watch, watch_samples(history, end));
    lanes
}

/// What each kind of client went through while something lasted, and how long it was without the cluster; none if that did not end.
pub(super) fn went_through(
    samples: &[Sample],
    history: &History,
    phases: Phases,
) -> BTreeMap<Probe, (ProbeReport, Option<Duration>)> {
    let lanes = lanes(samples, history, phases.end).into_iter();
    let seen = lanes.map(|(probe, samples)| {
        let view = View::new(probe, &samples, phases, true);
        (probe, (view.report(), view.cost()))
    });
    seen.collect()
}

fn budget_checks(
    evidence: &Evidence,
    views: &[View],
    inside: &BTreeMap<Dependency, InsideReport>,
    recovery: &Recovery,
) -> Vec<BudgetCheck> {
    let run = &evidence.run;
    if run.phases.fault.is_none() {
        return Vec::new();
    }
    let span = |ms: Option<f64>| ms.map(|ms| Duration::from_secs_f64(ms / 1e3));
    let mut costs: Vec<(Budget, Option<Duration>)> = views
        .iter()
        .map(|view| (Budget::of(view.probe), view.cost()))
        .collect();
    let from = run.phases.fault.unwrap_or(run.phases.end);
    let to = run.phases.end;
    costs.push((
        Budget::HangingRequests,
        longest_hang(&evidence.samples, Window { from, to }).or(Some(Duration::ZERO)),
    ));
    costs.extend(
        inside
            .iter()
            .map(|(of, report)| (Budget::inside(*of), inside::cost(report))),
    );
    if run.workload.is_some() {
        costs.push((Budget::PodsElsewhere, span(recovery.pods_elsewhere_ms)));
    }
    if run.phases.heal.is_some() && run.fault.node.is_some() {
        costs.push((Budget::NodeReady, span(recovery.node_ready_ms)));
        costs.push((Budget::NodeServing, span(recovery.node_serving_ms)));
    }
    let limits = budget::limits_of_run(run);
    costs
        .into_iter()
        .filter_map(|(budget, cost)| budget::check(&limits, budget, cost))
        .collect()
}

/// Says what contradicts the cluster's promises about data.
pub(super) fn broken_promises(
    ledger: &Ledger,
    watch: &WatchReport,
    registers: &RegistersReport,
) -> Vec<Reason> {
    let found = [
        ("acknowledged writes lost", ledger.lost_names.as_slice()),
        ("acknowledged writes altered", &ledger.altered),
        ("rejected writes stored", &ledger.resurrected),
        (
            "writes whose resource version contradicts real-time order",
            &ledger.misordered,
        ),
        (
            "stored writes that the watch never delivered",
            &watch.missed,
        ),
        (
            "writes that the watch delivered more than once",
            &watch.duplicated,
        ),
        (
            "writes that the watch delivered out of order",
            &watch.disordered,
        ),
        (
            "writes that the watch delivered with the wrong content or version",
            &watch.altered,
        ),
        (
            "writes that the watch delivered but that were then lost",
            &watch.lost,
        ),
        (
            "rejected writes that the watch delivered",
            &watch.resurrected,
        ),
        (
            "register lists that are not a consistent snapshot",
            &registers.mixed,
        ),
        ("register lists that returned stale data", &registers.behind),
    ];
    let found = found.into_iter().filter(|(_, names)| !names.is_empty());
    let mut violations: Vec<_> = found
        .map(|(what, names)| Violation::Objects {
            what,
            names: names.to_vec(),
        })
        .collect();
    for (member, names) in ledger.in_etcd.clone() {
        violations.push(Violation::EtcdData { member, names });
    }
    if ledger.stale_reads > 0 {
        violations.push(Violation::StaleReads(ledger.stale_reads));
    }
    if watch.relisted > 0 {
        let relisted = watch.relisted;
        violations.push(Violation::WatchExpired { relisted });
    }
    for (name, calls) in &registers.contradictions {
        violations.push(Violation::NotLinearizable {
            register: name.clone(),
            calls: texts(calls),
        });
    }
    violations.into_iter().map(Reason::Violation).collect()
}

/// Returns a reason for each register whose linearizability check was inconclusive.
pub(super) fn undecided(registers: &RegistersReport) -> impl Iterator<Item = Reason> {
    let names = registers.undecided.iter().cloned();
    names.map(|name| Reason::Void(Void::RegisterUndecided(name)))
}

/// Says which budgets were not held, and what else is missing for a pass.
fn missed_budgets(
    evidence: &Evidence,
    ledger: &Ledger,
    budgets: &[BudgetCheck],
    views: &[View],
) -> Vec<Reason> {
    let mut reasons: Vec<Reason> = budgets
        .iter()
        .filter(|check| !check.held)
        .map(|check| Reason::OverBudget {
            check: check.clone(),
            partial: views
                .iter()
                .any(|view| Budget::of(view.probe) == check.budget && view.is_partial()),
        })
        .collect();
    if !ledger.read {
        reasons.push(Reason::NoFinalRead);
    }
    if !ledger.etcd_read {
        reasons.push(Reason::NoEtcdRead);
    }
    reasons.extend(failed(&evidence.run).map(Reason::Recorded));
    reasons.extend(evidence.run.trouble.iter().cloned().map(Reason::Recorded));
    reasons.extend(not_as_before(&evidence.run));
    reasons
}

mod inside;
mod reason;
mod surroundings;
mod view;
mod void;

pub(super) use inside::{counted, over, without};
pub use reason::ReasonKind;
pub(super) use reason::texts;
use reason::{Reason, Violation, Void};
use surroundings::{bystanders, failed, not_as_before};
use view::View;
use void::void_reasons;

#[cfg(test)]
mod sabotage;
#[cfg(test)]
mod tests;
