//! What had not recovered when the recording ended. That fails a run without any budget.

use super::findings::WorkloadImpact;
use super::line::Phase;
use super::pods::Downtimes;
use super::timeline::Timeline;
use super::{namespace_of, shown};
use crate::evidence::RunRecord;
use crate::spans::NEVER;

/// Without their holders, the cluster neither schedules nor replaces pods.
const CONTROL_PLANE_LEASES: [&str; 2] = [
    "kube-system/kube-controller-manager",
    "kube-system/kube-scheduler",
];

/// Describes each Service that was up and is down, and the target's pods and the important Leases that are not back.
pub(super) fn all(
    run: &RunRecord,
    impact: &WorkloadImpact,
    timeline: &Timeline<'_>,
    downtimes: &Downtimes<'_>,
) -> Vec<String> {
    let has_reason = |name: &String| {
        let mut endless = impact.exceeded().filter(|it| it.measured.is_none());
        endless.any(|check| check.name.as_ref() == Some(name))
    };
    let services = impact.services.iter();
    let services = services.filter(|it| it.is_down() && !has_reason(&it.name));
    let services = services.filter(|it| !has_completed(&it.name, timeline));
    let services = services.map(|it| ("Service", it.name.clone(), "had no reachable endpoint"));

    let is_left = run.phases.heal.is_none();
    let pods = run.fault.pods.iter();
    let pods = pods.filter(|name| is_missing(name, is_left, timeline, downtimes));
    let pods = pods.map(|name| ("pod", shown(name), "was neither Ready nor replaced"));

    let target = run.fault.target.strip_prefix("lease:");
    let matters = |name: &str| target == Some(name) || CONTROL_PLANE_LEASES.contains(&name);
    let leases = impact.leases.iter();
    let leases = leases.filter(|it| !it.held_at_end && matters(&it.name) && !has_reason(&it.name));
    let leases = leases.map(|it| ("Lease", it.name.clone(), "had no holder"));

    let words = |(kind, name, state)| {
        format!("{kind} {name} did not recover: it {state} when the run ended")
    };
    services.chain(pods).chain(leases).map(words).collect()
}

/// Whether a Service was that of a Job which has done its work.
fn has_completed(service: &str, timeline: &Timeline<'_>) -> bool {
    let has_succeeded = |pod: &str| {
        let last = timeline.pods.get(pod).and_then(|versions| versions.last());
        last.is_some_and(|version| {
            version.state.owner.starts_with("Job/") && version.state.phase == Phase::Succeeded
        })
    };
    timeline.slices.iter().any(|(name, versions)| {
        let slices = versions.iter().map(|version| version.state);
        let own = slices.filter(|it| format!("{}/{}", namespace_of(name), it.service) == service);
        own.flat_map(|slice| &slice.endpoints)
            .any(|endpoint| has_succeeded(&endpoint.pod))
    })
}

/// Whether a pod is down at the end, and its controller has fewer Ready pods than before. If the fault `is_left` in place,
/// a pod that is tied to its node cannot return, and one Ready pod is enough.
fn is_missing(
    name: &str,
    is_left: bool,
    timeline: &Timeline<'_>,
    downtimes: &Downtimes<'_>,
) -> bool {
    let is_ready = |name: &str| {
        let down = downtimes.get(name).and_then(|it| it.not_ready.last());
        down.is_none_or(|(_, to)| to != NEVER)
    };
    let start = timeline.window.0;
    let before = |name: &str| {
        let mut versions = timeline.pods.get(name)?.iter();
        let version = versions.find(|it| it.from <= start && start < it.to)?;
        Some(version.state).filter(|pod| pod.ready)
    };
    let Some(pod) = before(name).filter(|_| !is_ready(name)) else {
        return false;
    };
    let siblings = timeline.pods.iter().filter(|(other, versions)| {
        let has_owner = versions
            .last()
            .is_some_and(|it| it.state.owner == pod.owner);
        has_owner && !pod.owner.is_empty() && namespace_of(other) == namespace_of(name)
    });
    let siblings = siblings.map(|(name, _)| *name);
    let wanted = match is_left {
        true => 1,
        false => siblings.clone().filter_map(before).count().max(1),
    };
    siblings.filter(|name| is_ready(name)).count() < wanted
}
