//! What clients inside the cluster went through, on nodes that were not hit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::reason::{BadPodRequests, Reason, Void};
use super::{LOAD_SHARE, sick};
use crate::name::NodeName;
use crate::verify::clock::{Moment, millis};
use crate::verify::evidence::{Evidence, RunRecord};
use crate::verify::in_cluster_probes::{Dependency, Question, every};
use crate::verify::observation::{Occurrence, Phase};
use crate::verify::outage::{Window, longest_between};
use crate::verify::verdict::InsideReport;

/// For so long the share of questions counts that nobody answered well: a half minute.
const AFTERWARDS: Duration = Duration::from_secs(30);

/// A client that has said nothing for so long at the end has stopped: its last questions may hang.
const LAST_WORD: Duration = Duration::from_secs(8);

/// The share of questions that may go without a good answer where nothing is missing: a busy machine that has just started a node is slow
/// here and there. Of five pods behind a Service one that is dead is twice as much.
const FEW: f64 = 0.1;

/// How many of a half minute's questions may go without a good answer. DNS is asked of the pod
/// beside it, so next to none. Behind a Service a dead backend keeps its share until it is taken out: an API server until
/// its lease ends (15 s), a pod until its node is NotReady; with two backends that is every other question.
fn allowed(of: Dependency) -> f64 {
    match of {
        Dependency::ClusterDns => FEW,
        Dependency::KubernetesService | Dependency::PodService => 0.6,
    }
}

/// Sums up each dependency, by the node that had the worst of it.
pub(super) fn reports(evidence: &Evidence) -> BTreeMap<Dependency, InsideReport> {
    let lanes = lanes(evidence);
    let of = |of: Dependency| {
        let own = lanes.iter().filter(move |((_, asked), _)| *asked == of);
        let reports = own.map(|((node, _), asked)| report(node, asked, &evidence.run));
        Some((of, reports.reduce(InsideReport::worse)?))
    };
    Dependency::ALL.into_iter().filter_map(of).collect()
}

/// The questions of nodes that were not hit, from the load's beginning on.
fn lanes(evidence: &Evidence) -> BTreeMap<(&NodeName, Dependency), Vec<&Question>> {
    let run = &evidence.run;
    let mut lanes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for node in spared(evidence) {
        for of in Dependency::ALL {
            lanes.insert((node, of), Vec::new());
        }
    }
    for asked in &evidence.inside {
        let within = asked.start >= run.phases.load && asked.start < run.phases.end;
        if let Some(lane) = lanes.get_mut(&(&asked.node, asked.of)).filter(|_| within) {
            lane.push(asked);
        }
    }
    lanes
}

/// The nodes with a client that the fault did not hit.
fn spared(evidence: &Evidence) -> BTreeSet<&NodeName> {
    let hit = evidence.run.hit(&evidence.events);
    let nodes = evidence.run.inside.iter();
    nodes.filter(|node| !hit.contains(*node)).collect()
}

fn report(node: &NodeName, asked: &[&Question], run: &RunRecord) -> InsideReport {
    let phases = run.phases;
    let from = phases.fault.unwrap_or(phases.end);
    let answered = asked
        .iter()
        .filter(|asked| asked.good())
        .map(|asked| asked.end);
    let silence = longest_between(
        answered.clone().collect(),
        Window {
            from,
            to: phases.end,
        },
    );
    // The questions of the last second may still be on their way.
    let last = answered.max().unwrap_or_default();
    InsideReport {
        node: node.clone(),
        questions: asked.len() as u64,
        failed: asked.iter().filter(|asked| !asked.good()).count() as u64,
        silence_ms: millis(silence.length()),
        silence_at_ms: silence.from.millis_from(from),
        unanswered_share: unanswered_share(asked, run),
        unanswered_on: Some(node.clone()),
        recovered: phases.end.since(last) < LAST_WORD,
    }
}

/// The share of questions that had no good answer, in the half minute of the fault or the command in which it was highest: either may have
/// its effect late.
fn unanswered_share(asked: &[&Question], run: &RunRecord) -> f64 {
    let from = run.phases.fault.unwrap_or(run.phases.end);
    let mut asked = asked.to_vec();
    // They were told in the order of their answers.
    asked.sort_by_key(|asked| asked.start);
    let share = |from: Moment| {
        let before = |moment| asked.partition_point(|asked| asked.start < moment);
        let within = &asked[before(from)..before(from.after(AFTERWARDS))];
        let bad = within.iter().filter(|asked| !asked.good()).count();
        bad as f64 / within.len().max(1) as f64
    };
    // While a node comes back the machine is busy.
    let to = run.phases.heal.unwrap_or(run.phases.end);
    let last = to.since(from).saturating_sub(AFTERWARDS);
    let each_second = (0..=last.as_secs()).map(|second| from.after(Duration::from_secs(second)));
    each_second.map(share).fold(0.0, f64::max)
}

/// Which questions [`InsideReport::unanswered_share`] is of, in words.
pub(in crate::verify) fn counted(of_command: bool) -> &'static str {
    match of_command {
        true => "the worst 30 s of the command",
        false => "the worst 30 s of the fault",
    }
}

/// What its budget limits: the longest time in which a client got no good answer; none if there came none any more.
pub(super) fn cost(report: &InsideReport) -> Option<Duration> {
    report
        .recovered
        .then(|| Duration::from_secs_f64(report.silence_ms / 1e3))
}

/// Those of which too many questions went without a good answer.
fn unanswered(
    reports: &BTreeMap<Dependency, InsideReport>,
) -> impl Iterator<Item = (&Dependency, &InsideReport)> {
    let each = reports.iter();
    each.filter(|(of, report)| report.unanswered_share > allowed(**of))
}

/// How many dependencies too many questions went without a good answer of.
pub(in crate::verify) fn over(reports: &BTreeMap<Dependency, InsideReport>) -> usize {
    unanswered(reports).count()
}

/// How long a client went without one of them in all: their share of the half minute that they are counted in.
pub(in crate::verify) fn without(reports: &BTreeMap<Dependency, InsideReport>) -> Duration {
    let shares = unanswered(reports).map(|(_, report)| report.unanswered_share);
    AFTERWARDS.mul_f64(shares.fold(0.0, f64::max))
}

/// Says where too many questions went without a good answer, however they were spread.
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
            limit: allowed(*of),
            period,
        })
        .collect()
}

/// Says which pods are served worse than before once the node is back: what it took out of the Services is in them again, and answers.
pub(super) fn not_as_before(evidence: &Evidence) -> Vec<Reason> {
    let back = Occurrence::Phase {
        phase: Phase::Settle,
    };
    let back = evidence.events.iter().find(|event| event.what == back);
    // Of a node that did not come back that is said already.
    let Some(back) = back.filter(|_| evidence.run.phases.serving.is_some()) else {
        return Vec::new();
    };
    let worse = |((node, of), asked): ((&NodeName, Dependency), Vec<&Question>)| {
        let since = || asked.iter().filter(|asked| asked.start >= back.at);
        let (bad, all) = (
            since().filter(|asked| !asked.good()).count(),
            since().count(),
        );
        (bad as f64 > FEW * all as f64).then(|| {
            let node = node.clone();
            Reason::PodsNotRecovered(BadPodRequests { of, node, bad, all })
        })
    };
    lanes(evidence).into_iter().filter_map(worse).collect()
}

/// Says what is left in the dark where every node with a client was hit at once, or made anew by a command, as by an upgrade: what they saw went
/// with their nodes. Clients outside tell of it all the same.
pub(super) fn unseen(evidence: &Evidence) -> Option<String> {
    let run = &evidence.run;
    let what = match run.fault.hit().count() {
        hit if run.hit(&evidence.events).len() > hit => "recreated",
        2.. => "hit",
        _ => return None,
    };
    (!run.inside.is_empty() && spared(evidence).is_empty()).then(|| {
        format!("every node with a probe pod was {what}, so the effect on pods was not measured")
    })
}

/// Says why the clients inside show nothing: there are none, they stopped, or were sick before.
pub(super) fn void(evidence: &Evidence) -> Vec<Void> {
    let run = &evidence.run;
    let lanes = lanes(evidence);
    if lanes.is_empty() && unseen(evidence).is_none() {
        return vec![Void::NoProbePod];
    }
    let mut reasons = Vec::new();
    for ((node, of), asked) in lanes {
        let before = asked
            .iter()
            .filter(|asked| run.phases.in_baseline(asked.start, asked.end));
        let before: Vec<_> = before.collect();
        let bad = before.iter().filter(|asked| !asked.good()).count();
        if sick(bad, before.len()) {
            let (node, all) = (node.clone(), before.len());
            reasons.push(Void::BadPodBaseline(BadPodRequests { of, node, bad, all }));
        }
        let watched = run.phases.end.since(run.phases.load);
        let wanted =
            watched.saturating_sub(LAST_WORD).as_secs_f64() / every(run.load).as_secs_f64();
        if before.is_empty() || (asked.len() as f64) < LOAD_SHARE * wanted {
            reasons.push(Void::ProbePodStopped {
                of,
                node: node.clone(),
                seen: asked.len(),
                scheduled: wanted,
            });
        }
    }
    reasons
}
