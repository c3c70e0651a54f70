//! The judge: a pure function from evidence to a verdict.

use std::collections::BTreeMap;
use std::time::Duration;

use super::balancing::balancing;
use super::budget::{self, Budget, BudgetCheck};
use super::checks;
use super::client_go;
use super::clock::Moment;
use super::evidence::{Evidence, Phases, RunRecord};
use super::history::History;
use super::in_cluster_probes::Dependency;
use super::ledger::{Ledger, WatchReport, ledger, watch, watch_samples};
use super::outage::{Window, answers, longest_hang};
use super::recovery::{Recovery, recovery};
use super::registers::{RegistersReport, registers};
use super::sample::{Probe, Sample};
use super::timers::unreached;
use super::two_members::two_members;
use super::verdict::{InsideReport, ProbeReport, Ruling, Verdict};
use super::workload_impact::{self, WorkloadBudgetCheck, WorkloadImpact};

/// The format of `verdict.json`. Increase the number when a field changes its meaning or is removed.
const SCHEMA: &str = "regent/verdict/v1";

/// The share of bad samples before the fault above which the cluster counts as unhealthy. Later measurements could then
/// not be attributed to the fault.
pub(super) const UNHEALTHY_SHARE: f64 = 0.02;

/// Whether `bad` of `of` samples mean that the cluster was unhealthy. A single bad sample never does, even at the low
/// request rate of a busy host.
pub(super) fn is_unhealthy(bad: usize, of: usize) -> bool {
    bad > 1 && bad as f64 > UNHEALTHY_SHARE * of as f64
}

/// The share of scheduled requests that must start. Below it, the load was too low to prove anything.
const LOAD_SHARE: f64 = 0.9;

/// Judges a run by its evidence alone.
pub fn judge(evidence: &Evidence) -> Verdict {
    let run = &evidence.run;
    let all_samples = evidence.all_samples();
    let dense = lanes(&all_samples, &evidence.history, run.phases.end);
    let lanes = lanes(&evidence.samples, &evidence.history, run.phases.end);
    let lane = |probe| lanes.get(&probe).map_or(&[][..], Vec::as_slice);
    let views = Probe::ALL.map(|probe| {
        let all = dense.get(&probe).map_or(&[][..], Vec::as_slice);
        View::new(probe, lane(probe), run.phases, run.operation.is_some()).with_all(all)
    });

    let ledger = ledger(&evidence.history, &all_samples);
    let watch = watch(&evidence.history);
    let registers = registers(&evidence.history);
    let recovery = recovery(run, &evidence.events);
    let inside = inside::reports(evidence);
    let client_go = client_go::report(evidence);
    let mut budgets = budget_checks(run, &all_samples, &views, &inside, &recovery);
    budgets.extend(client_go.iter().flat_map(|report| report.checks(run)));

    let checks = checks::measure(&evidence.optional.checks, run.phases, run.is_interrupted());
    let mut broken = integrity_violations(&ledger, &watch, &registers);
    broken.extend(checks.lost.iter().cloned().map(Reason::LostRecords));
    let mut void = void_reasons(evidence, &lanes);
    void.extend(undecided(&registers));
    // A check that kept the fault from being injected is the first reason.
    let first = if run.phases.fault.is_none() {
        0
    } else {
        void.len()
    };
    void.splice(first..first, checks.void.iter().cloned().map(Reason::Check));
    let workloads = workload_impact::of_run(evidence);
    let unmeasured = workloads.iter().flat_map(WorkloadImpact::unmeasured);
    void.extend(unmeasured.map(Reason::Recorded));
    let exceeded = workloads.iter().flat_map(WorkloadImpact::exceeded);
    let exceeded = exceeded.filter_map(WorkloadBudgetCheck::failure);
    void.extend(client_go::unmeasured(run, client_go.as_ref()).map(Reason::Recorded));
    // client-go's timers start again when an outage of the API ends.
    let api_held = budgets.iter().all(|it| it.held);
    let clients = client_go.iter().filter(|_| api_held);
    let unrecovered = workloads.iter().flat_map(WorkloadImpact::failures).cloned();
    let unrecovered = unrecovered.chain(clients.flat_map(|report| report.unrecovered(run)));
    let missed = [
        stopped_nodes(evidence),
        unrecovered.map(Reason::Unrecovered).collect(),
        checks.missed.iter().cloned().map(Reason::Check).collect(),
        missed_budgets(evidence, &ledger, &budgets, &views),
        exceeded.map(Reason::WorkloadBudget).collect(),
        inside::too_many(run, &inside),
        inside::not_recovered(evidence),
        bystanders(evidence),
    ]
    .concat();
    let doubt = void::doubt(run, &void).max(checks.failed_before.then_some(Doubt::Invalid));
    let measured = Measured {
        checks: &checks.reports,
        client_go: client_go.as_ref(),
        workloads: workloads.as_ref(),
    };
    let stalled = (!missed.is_empty()).then(|| StalledHost::of(evidence, doubt, measured));
    let stalled = stalled.flatten();
    let outage_without_stalls_ms = stalled.as_ref().and_then(|it| it.longest_left_ms(&missed));
    let explanation = stalled.filter(|it| it.explains_all(&missed));
    // Lost data fails any run, even a void one. Every other violation, including an expired watch, needs exact times.
    let is_data_lost = !checks.lost.is_empty()
        || !integrity_violations(&ledger, &watch.in_place(), &registers).is_empty();
    let is_broken = is_data_lost || (doubt < Some(Doubt::Inexact) && !broken.is_empty());
    let is_missed = doubt < Some(Doubt::Invalid) && !missed.is_empty() && explanation.is_none();
    let (verdict, reasons) = if is_broken || is_missed {
        let void = void.into_iter().map(Box::new).map(Reason::Unmeasured);
        (Ruling::Fail, [broken, missed, void.collect()].concat())
    } else if void.is_empty() && missed.is_empty() {
        (Ruling::Pass, Vec::new())
    } else if run.phases.fault.is_none() || run.is_interrupted() {
        // The run was not carried out, so what it lacks says nothing.
        (Ruling::Void, void)
    } else {
        let stalled = explanation.and_then(|it| it.reason);
        (
            Ruling::Void,
            [void, Vec::from_iter(stalled), missed].concat(),
        )
    };
    let mut fault = run.fault.clone();
    if let Some(unseen) = inside::unseen(evidence) {
        fault.add_limitation(&unseen);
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
        dense_samples: evidence.optional.dense.len(),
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
        client_go,
        workloads,
        ledger,
        watch,
        registers,
        unreached: unreached(run, &recovery),
        recovery,
        balancing: balancing(run, lane(Probe::NewConnection)),
        two_members: two_members(&evidence.events, lane(Probe::Write), run.phases),
        checks: checks.reports,
        budgets,
        outage_without_stalls_ms,
        events: evidence.events.clone(),
        subject: run.subject.clone(),
    }
}

/// Turns a verdict that is void only because of a busy host into the failure that it would otherwise be. None for any
/// other verdict.
pub(super) fn ignoring_busy_host(verdict: &Verdict) -> Option<Verdict> {
    (verdict.kinds().next()? == ReasonKind::BusyHost).then(|| Verdict {
        verdict: Ruling::Fail,
        reasons: verdict.reasons.iter().skip(1).cloned().collect(),
        reason_kinds: verdict.kinds().skip(1).collect(),
        ..verdict.clone()
    })
}

/// Groups the samples by probe. The watch's samples are derived from the writes.
fn lanes(samples: &[Sample], history: &History, end: Moment) -> BTreeMap<Probe, Vec<Sample>> {
    let mut lanes: BTreeMap<Probe, Vec<Sample>> = BTreeMap::new();
    for sample in samples {
        lanes.entry(sample.probe).or_default().push(*sample);
    }
    lanes.insert(Probe::Watch, watch_samples(history, end));
    lanes
}

/// Returns each probe's report and outage during a command or observation period. The outage is None if it did not end.
pub(super) fn probe_reports(
    samples: &[Sample],
    history: &History,
    phases: Phases,
) -> BTreeMap<Probe, (ProbeReport, Option<Duration>)> {
    let lanes = lanes(samples, history, phases.end).into_iter();
    let reports = lanes.map(|(probe, samples)| {
        let view = View::new(probe, &samples, phases, true);
        (probe, (view.report(), view.cost()))
    });
    reports.collect()
}

fn budget_checks(
    run: &RunRecord,
    samples: &[Sample],
    views: &[View],
    inside: &BTreeMap<Dependency, InsideReport>,
    recovery: &Recovery,
) -> Vec<BudgetCheck> {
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
        longest_hang(samples, Window { from, to }).or(Some(Duration::ZERO)),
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

/// Returns every violation of the cluster's guarantees about data.
pub(super) fn integrity_violations(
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

/// Returns the exceeded budgets, and everything else that prevents a pass.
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
    reasons.extend(not_recovered(&evidence.run));
    reasons
}

mod inside;
mod reason;
mod stalled_host;
mod stalls;
mod surroundings;
mod view;
mod void;

pub(super) use inside::{counted, over, without};
pub use reason::ReasonKind;
pub(super) use reason::texts;
use reason::{Doubt, Reason, Violation, Void};
use stalled_host::{Measured, StalledHost};
use surroundings::{bystanders, failed, not_recovered, stopped_nodes};
use view::View;
use void::void_reasons;

#[cfg(test)]
mod sabotage;
#[cfg(test)]
mod tests;
