//! Judges the requests of the probe pods on nodes that the fault did not hit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regent_model::config::FailureShare;
use regent_model::name::NodeName;

use super::reason::{BadPodRequests, Reason, Void};
use super::{LOAD_SHARE, is_unhealthy};
use crate::clock::{Moment, millis};
use crate::evidence::{Evidence, RunRecord};
use crate::in_cluster_probes::{Dependency, Question, every};
use crate::observation::{Occurrence, Phase};
use crate::outage::{Window, longest_between};
use crate::verdict::InsideReport;

/// The length of the window in which the share of bad requests is measured.
const SHARE_WINDOW: Duration = Duration::from_secs(30);

/// A probe pod without a good response for this long before the end has not recovered. Its last requests may still
/// hang.
const RECOVERY_WINDOW: Duration = Duration::from_secs(8);

/// The share of bad requests allowed on a complete cluster: a busy host that has just started a node is occasionally
/// slow. One dead pod out of five behind a Service causes twice this share.
const TOLERATED_SHARE: f64 = 0.1;

/// The share of requests in 30 s that may fail or be slow. DNS goes to a nearby pod, so almost none may. A dead Service
/// backend keeps its share until it is removed: an API server until its lease expires (15 s), a pod until its node is
/// NotReady. With two backends that is every other request.
fn allowed(of: Dependency, report: &InsideReport) -> f64 {
    let default = match of {
        Dependency::ClusterDns => FailureShare::default(),
        Dependency::KubernetesService | Dependency::PodService => FailureShare::ORDINARY_SERVICE,
    };
    report.unanswered_limit.unwrap_or(default.share())
}

/// The run's limit on that share, if it is not the usual one.
fn own_limit(of: Dependency, run: &RunRecord) -> Option<FailureShare> {
    match of {
        Dependency::ClusterDns => Some(run.cluster_dns_failures).filter(|it| !it.is_default()),
        Dependency::KubernetesService => run.kubernetes_service_failures,
        Dependency::PodService => None,
    }
}

/// Returns each dependency's report for the worst affected node.
pub(super) fn reports(evidence: &Evidence) -> BTreeMap<Dependency, InsideReport> {
    let lanes = complete_lanes(evidence);
    let of = |of: Dependency| {
        let own = lanes.iter().filter(move |((_, lane), _)| *lane == of);
        let reports = own.map(|((node, _), requests)| report(of, node, requests, &evidence.run));
        Some((of, reports.reduce(InsideReport::worst_of)?))
    };
    Dependency::ALL.into_iter().filter_map(of).collect()
}

/// Groups the requests sent under load by node and dependency, without the nodes that were hit.
fn lanes(evidence: &Evidence) -> BTreeMap<(&NodeName, Dependency), Vec<&Question>> {
    let run = &evidence.run;
    let mut lanes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for node in unaffected_probe_nodes(evidence) {
        for of in Dependency::ALL {
            lanes.insert((node, of), Vec::new());
        }
    }
    for request in &evidence.inside {
        let within = request.start >= run.phases.load && request.start < run.phases.end;
        if let Some(lane) = lanes
            .get_mut(&(&request.node, request.of))
            .filter(|_| within)
        {
            lane.push(request);
        }
    }
    lanes
}

/// The lanes whose pod ran throughout. The silence of one that stopped is no outage.
fn complete_lanes(evidence: &Evidence) -> BTreeMap<(&NodeName, Dependency), Vec<&Question>> {
    let mut lanes = lanes(evidence);
    lanes.retain(|_, requests| !has_stopped(requests, &evidence.run));
    lanes
}

/// The number of requests that a probe pod must have logged.
fn scheduled(run: &RunRecord) -> f64 {
    let watched = run.phases.end.since(run.phases.load);
    watched.saturating_sub(RECOVERY_WINDOW).as_secs_f64() / every(run.load).as_secs_f64()
}

fn has_stopped(requests: &[&Question], run: &RunRecord) -> bool {
    (requests.len() as f64) < LOAD_SHARE * scheduled(run)
}

/// The nodes that have a probe pod and that the fault did not hit.
fn unaffected_probe_nodes(evidence: &Evidence) -> BTreeSet<&NodeName> {
    let hit = evidence.run.hit(&evidence.events);
    let nodes = evidence.run.inside.iter();
    nodes.filter(|node| !hit.contains(*node)).collect()
}

fn report(
    of: Dependency,
    node: &NodeName,
    requests: &[&Question],
    run: &RunRecord,
) -> InsideReport {
    let phases = run.phases;
    let from = phases.fault.unwrap_or(phases.end);
    let answered = requests
        .iter()
        .filter(|request| request.good())
        .map(|request| request.end);
    let silence = longest_between(answered.clone().collect(), Window::new(from, phases.end));
    // Requests of the last second may still be in flight.
    let last = answered.max().unwrap_or_default();
    InsideReport {
        node: node.clone(),
        questions: requests.len() as u64,
        failed: requests.iter().filter(|request| !request.good()).count() as u64,
        silence_ms: millis(silence.length()),
        silence_at_ms: silence.from.millis_from(from),
        unanswered_share: unanswered_share(requests, run),
        unanswered_on: Some(node.clone()),
        unanswered_limit: own_limit(of, run).map(FailureShare::share),
        recovered: phases.end.since(last) < RECOVERY_WINDOW,
    }
}

/// The highest share of bad requests in any 30 s of the fault or command. Either may take effect late.
fn unanswered_share(requests: &[&Question], run: &RunRecord) -> f64 {
    let from = run.phases.fault.unwrap_or(run.phases.end);
    let mut requests = requests.to_vec();
    // The log lists requests in the order of their responses.
    requests.sort_by_key(|request| request.start);
    let share = |from: Moment| {
        let before = |moment| requests.partition_point(|request| request.start < moment);
        let within = &requests[before(from)..before(from.after(SHARE_WINDOW))];
        let bad = within.iter().filter(|request| !request.good()).count();
        bad as f64 / within.len().max(1) as f64
    };
    // Leave out healing: the host is busy while a node boots.
    let to = run.phases.heal.unwrap_or(run.phases.end);
    let last = to.since(from).saturating_sub(SHARE_WINDOW);
    let each_second = (0..=last.as_secs()).map(|second| from.after(Duration::from_secs(second)));
    each_second.map(share).fold(0.0, f64::max)
}

/// Names the period that [`InsideReport::unanswered_share`] covers.
pub(crate) fn counted(of_command: bool) -> &'static str {
    match of_command {
        true => "the worst 30 s of the command",
        false => "the worst 30 s of the fault",
    }
}

/// The measurement that the budget limits: the longest time without a good response. None if the pod did not recover.
pub(super) fn cost(report: &InsideReport) -> Option<Duration> {
    report
        .recovered
        .then(|| Duration::from_secs_f64(report.silence_ms / 1e3))
}

/// The dependencies with too high a share of bad requests.
fn unanswered(
    reports: &BTreeMap<Dependency, InsideReport>,
) -> impl Iterator<Item = (&Dependency, &InsideReport)> {
    let each = reports.iter();
    each.filter(|(of, report)| report.unanswered_share > allowed(**of, report))
}

/// The number of dependencies with too high a share of bad requests.
pub(crate) fn over(reports: &BTreeMap<Dependency, InsideReport>) -> usize {
    unanswered(reports).count()
}

/// Expresses the worst excessive share of bad requests as a part of the 30 s window.
pub(crate) fn without(reports: &BTreeMap<Dependency, InsideReport>) -> Duration {
    let shares = unanswered(reports).map(|(_, report)| report.unanswered_share);
    SHARE_WINDOW.mul_f64(shares.fold(0.0, f64::max))
}

/// Returns a reason for each dependency with too high a share of bad requests, however they were spread.
pub(super) fn too_many(
    run: &RunRecord,
    reports: &BTreeMap<Dependency, InsideReport>,
) -> Vec<Reason> {
    let period = counted(run.operation.is_some());
    unanswered(reports)
        .map(|(of, report)| Reason::PodRequestsFailed {
            of: *of,
            node: report
                .unanswered_on
                .as_ref()
                .unwrap_or(&report.node)
                .clone(),
            share: report.unanswered_share,
            limit: allowed(*of, report),
            period,
        })
        .collect()
}

/// Returns the probe pods whose requests still fail after the node is back. Its Service backends must have rejoined and
/// must respond.
pub(super) fn not_recovered(evidence: &Evidence) -> Vec<Reason> {
    let back = Occurrence::Phase {
        phase: Phase::Settle,
    };
    let back = evidence.events.iter().find(|event| event.what == back);
    // A node that did not come back has its own reason.
    let Some(back) = back.filter(|_| evidence.run.phases.serving.is_some()) else {
        return Vec::new();
    };
    let worse = |((node, of), requests): ((&NodeName, Dependency), Vec<&Question>)| {
        let since = || requests.iter().filter(|request| request.start >= back.at);
        let (bad, all) = (
            since().filter(|request| !request.good()).count(),
            since().count(),
        );
        (bad as f64 > TOLERATED_SHARE * all as f64).then(|| {
            let node = node.clone();
            Reason::PodsNotRecovered(BadPodRequests { of, node, bad, all })
        })
    };
    let lanes = complete_lanes(evidence).into_iter();
    lanes.filter_map(worse).collect()
}

/// Notes that the effect on pods is unknown if every node with a probe pod was hit at once, or recreated by a command
/// such as an upgrade. The logs were lost with the nodes. The external probes still measure the run.
pub(super) fn unseen(evidence: &Evidence) -> Option<String> {
    let run = &evidence.run;
    let what = match run.fault.hit().count() {
        hit if run.hit(&evidence.events).len() > hit => "recreated",
        2.. => "hit",
        _ => return None,
    };
    (!run.inside.is_empty() && unaffected_probe_nodes(evidence).is_empty()).then(|| {
        format!("every node with a probe pod was {what}, so the effect on pods was not measured")
    })
}

/// Returns why the probe pods prove nothing: there were none, they stopped, or they failed before the fault.
pub(super) fn void(evidence: &Evidence) -> Vec<Void> {
    let run = &evidence.run;
    let lanes = lanes(evidence);
    if lanes.is_empty() && unseen(evidence).is_none() {
        return vec![Void::NoProbePod];
    }
    let mut reasons = Vec::new();
    for ((node, of), requests) in lanes {
        let before = requests
            .iter()
            .filter(|request| run.phases.in_baseline(request.start, request.end));
        let before: Vec<_> = before.collect();
        let bad = before.iter().filter(|request| !request.good()).count();
        if is_unhealthy(bad, before.len()) {
            let (node, all) = (node.clone(), before.len());
            reasons.push(Void::BadPodBaseline {
                requests: BadPodRequests { of, node, bad, all },
                failed: before.iter().filter(|it| it.outcome != "good").count(),
            });
        }
        if before.is_empty() || has_stopped(&requests, run) {
            reasons.push(Void::ProbePodStopped {
                of,
                node: node.clone(),
                recorded: requests.len(),
                scheduled: scheduled(run),
            });
        }
    }
    reasons
}
