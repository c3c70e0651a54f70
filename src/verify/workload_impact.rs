//! What a run did to the user's Services, pods, Leases and volumes. See `docs/reference/workload-impact.md`.
//!
//! [`Watches`] lists and watches the cluster, and keeps a small [`Line`] for each change. [`of_run`] and [`of_probe`]
//! are pure functions from those lines to a [`WorkloadImpact`].

mod budgets;
mod findings;
mod leases;
mod line;
mod log;
mod losses;
mod pods;
mod reduce;
mod services;
mod text;
mod timeline;
mod unrecovered;
mod volumes;
mod watch;

#[cfg(test)]
pub(super) mod fixture;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod watch_tests;

pub use budgets::{WorkloadBudgetCheck, WorkloadBudgets};
pub use findings::{
    ContainerRestarts, LeaseImpact, ObjectCounts, Period, PodMove, ServiceImpact, StuckCause,
    StuckVolume, WorkloadImpact,
};
pub(super) use line::Line;
pub(super) use watch::Watches;

use self::losses::Loss;
use self::timeline::Timeline;
use super::clock::Moment;
use super::evidence::{Evidence, RunRecord};
use super::observation::Observation;

/// Returns the impact of a run, with its budgets. None if nothing was injected, or nothing recorded.
pub(super) fn of_run(evidence: &Evidence) -> Option<WorkloadImpact> {
    let (run, lines) = (&evidence.run, &evidence.optional.workloads);
    let is_wanted = !lines.is_empty() || !run.workload_budgets.is_empty();
    is_wanted.then(|| of_unfinished_run(run, &evidence.events, lines))?
}

/// Like [`of_run`], for a run that is in progress.
pub(super) fn of_unfinished_run(
    run: &RunRecord,
    events: &[Observation],
    lines: &[Line],
) -> Option<WorkloadImpact> {
    let origin = run.phases.fault?;
    let start = run.phases.command.unwrap_or(origin);
    let timeline = Timeline::new(lines, start, origin);
    let mut lost = losses::of_run(run, events);
    if run.operation.is_some() || !run.during.is_empty() {
        // Servers send no lifecycle events, so only the API shows what a command did to them.
        lost = losses::with_inferred(lost, &timeline);
    }
    Some(analyse(&timeline, &lost, Some(run)))
}

/// Returns the impact from `start` on, where only the API shows which nodes were lost.
pub(super) fn of_probe(lines: &[Line], start: Moment) -> WorkloadImpact {
    let timeline = Timeline::new(lines, start, start);
    let lost = losses::with_inferred(Vec::new(), &timeline);
    analyse(&timeline, &lost, None)
}

/// Only a `run` has budgets, and things that must recover.
fn analyse(timeline: &Timeline<'_>, lost: &[Loss], run: Option<&RunRecord>) -> WorkloadImpact {
    let lost = losses::by_node(lost);
    let downtimes = pods::downtimes(timeline, &lost);
    let services = services::all(timeline, &lost, &downtimes);
    let (leases, held) = leases::all(timeline);
    let mut impact = WorkloadImpact {
        watched: ObjectCounts {
            services: services.measured_of_user(),
            pods: timeline.pods.keys().filter(|it| !is_system(it)).count(),
            leases: held,
        },
        end_ms: timeline.ms(timeline.window.1),
        services: services.affected.clone(),
        never_reachable: services.never_reachable_of_user(),
        restarts: pods::restarts(timeline, &lost),
        moves: pods::moves(timeline, &lost, &downtimes),
        leases,
        volumes: volumes::stuck(timeline, &lost),
        unobserved: timeline.periods(&timeline.unobserved()),
        unreadable: timeline.unreadable(),
        ..WorkloadImpact::default()
    };
    if let Some(run) = run {
        let of_target = services.backed_by(&run.fault.pods, timeline);
        let budgets = &run.workload_budgets;
        impact.budgets = budgets.check(&impact, &services, &of_target, timeline);
        impact.unrecovered = unrecovered::all(run, &impact, timeline, &downtimes);
    }
    impact
}

/// The namespaces of Kubernetes itself, of common CNI plugins, and of the add-ons that regent installs.
const SYSTEM_NAMESPACES: [&str; 9] = [
    "kube-system",
    "kube-public",
    "kube-node-lease",
    "kube-flannel",
    "calico-system",
    "calico-apiserver",
    "tigera-operator",
    "local-path-storage",
    "metallb-system",
];

/// Whether the object `namespace/name` belongs to the cluster and not to its user.
fn is_system(name: &str) -> bool {
    name == "default/kubernetes" || is_system_namespace(namespace_of(name))
}

/// Whether a namespace belongs to the cluster and not to its user.
pub(super) fn is_system_namespace(namespace: &str) -> bool {
    SYSTEM_NAMESPACES.contains(&namespace)
}

fn namespace_of(name: &str) -> &str {
    name.split_once('/').map_or("", |(namespace, _)| namespace)
}

/// Makes a name or a message safe to print. The limit fits the longest `namespace/name`.
fn shown(text: &str) -> String {
    regent_model::text::printable(text, 320)
}
