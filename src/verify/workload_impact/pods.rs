//! When pods could really serve, which containers restarted, and which pods moved.

use std::collections::{BTreeMap, VecDeque};

use super::findings::{ContainerRestarts, PodMove};
use super::line::{Kind, Phase, Pod};
use super::losses::{Loss, Losses};
use super::timeline::{Timeline, Version};
use super::{is_system, namespace_of, shown};
use crate::clock::{Moment, millis};
use crate::spans::{NEVER, Spans};

/// The versions of the pods of one name, or of one pod.
type Versions<'t, 'a> = &'t [Version<'a, Pod>];

/// When the pod of one name could not serve. The time before it was first seen is in none of the spans.
pub(super) struct PodDowntime {
    /// Its node was lost, or its containers had died with the node and were not restarted yet.
    pub(super) lost: Spans,
    /// It was lost, not Ready or deleted.
    pub(super) not_ready: Spans,
    /// It was lost, without a running container, or deleted.
    pub(super) not_running: Spans,
}

pub(super) type Downtimes<'a> = BTreeMap<&'a str, PodDowntime>;

pub(super) fn downtimes<'a>(timeline: &Timeline<'a>, lost: &Losses<'_>) -> Downtimes<'a> {
    if timeline.is_refused(Kind::Pods) {
        return Downtimes::new();
    }
    // While the watch of pods is broken, EndpointSlices may know better than a pod's last status.
    let gaps = timeline.gaps(Kind::Pods);
    let downtime = |versions: Versions<'_, '_>| {
        let lost = lost_spans(versions, lost);
        let appeared = versions.first().map_or(NEVER, |first| first.from);
        let unless = |is_up: fn(&Pod) -> bool| -> Spans {
            let up = versions.iter().filter(|version| is_up(version.state));
            let up: Spans = up.map(Version::span).collect();
            let down = up.missing_in((appeared, NEVER)).without(&gaps);
            down.iter().chain(lost.iter()).collect()
        };
        PodDowntime {
            not_ready: unless(|pod| pod.ready),
            not_running: unless(|pod| pod.ready || pod.started.is_some()),
            lost,
        }
    };
    let pods = timeline.pods.iter();
    pods.map(|(&name, versions)| (name, downtime(versions)))
        .collect()
}

/// After a node has booted, the API may still show the Ready status from before the loss. A pod is back only when its
/// status names containers that were started since.
fn lost_spans(versions: Versions<'_, '_>, lost: &Losses<'_>) -> Spans {
    let mut spans = Vec::new();
    for version in versions {
        for loss in lost.of(&version.state.node) {
            if predates(versions, version, loss) {
                let until = if loss.kills { NEVER } else { loss.to };
                spans.push((version.from.max(loss.from), version.to.min(until)));
            }
        }
    }
    Spans::union(spans)
}

/// Whether a version shows no container that was started after the loss.
fn predates(versions: Versions<'_, '_>, version: &Version<'_, Pod>, loss: &Loss) -> bool {
    let known = versions.partition_point(|it| it.from <= loss.stale_until());
    let before = known.checked_sub(1).and_then(|index| versions.get(index));
    let pod = version.state;
    let is_same =
        |old: &Pod| old.uid == pod.uid && (pod.started.is_none() || pod.started == old.started);
    version.from <= loss.stale_until() || before.is_some_and(|old| is_same(old.state))
}

/// Splits the versions of one name by pod. A StatefulSet reuses names.
fn by_uid<'t, 'a>(versions: Versions<'t, 'a>) -> impl Iterator<Item = Versions<'t, 'a>> {
    versions.chunk_by(|a, b| a.state.uid == b.state.uid)
}

pub(super) fn restarts(timeline: &Timeline<'_>, lost: &Losses<'_>) -> Vec<ContainerRestarts> {
    let mut all = Vec::new();
    for (name, versions) in &timeline.pods {
        for pod in by_uid(versions) {
            all.extend(restarts_of(name, pod, timeline, lost));
        }
    }
    all.sort_by_key(|it| (it.system, std::cmp::Reverse(it.count - it.with_node)));
    all
}

fn restarts_of(
    name: &str,
    versions: Versions<'_, '_>,
    timeline: &Timeline<'_>,
    lost: &Losses<'_>,
) -> Vec<ContainerRestarts> {
    let mut found: BTreeMap<&str, ContainerRestarts> = BTreeMap::new();
    // Each container's restart count, and when it last rose.
    let mut known: BTreeMap<&str, (u32, Moment)> = BTreeMap::new();
    let new_after = timeline.new_after(Kind::Pods);
    for version in versions {
        let (at, node) = (version.from, &version.state.node);
        for container in &version.state.restarted {
            let (count, rose) = known.get(&*container.name).copied().unwrap_or_default();
            if container.restarts <= count {
                continue;
            }
            known.insert(&container.name, (container.restarts, at));
            let existed = |loss: &Loss| versions.first().is_some_and(|it| it.from <= loss.from);
            let explains = |loss: &Loss| {
                loss.kills && existed(loss) && rose <= loss.stale_until() && loss.from <= at
            };
            let with_node = lost.of(node).any(explains);
            // Init containers run again whenever their node boots.
            if at <= new_after || (with_node && container.init) {
                continue;
            }
            let restarts = found
                .entry(&container.name)
                .or_insert_with(|| ContainerRestarts {
                    pod: shown(name),
                    system: is_system(name),
                    container: shown(&container.name),
                    node: shown(node),
                    count: 0,
                    with_node: 0,
                    at_ms: timeline.ms(at),
                    reason: None,
                    exit_code: None,
                });
            restarts.count += container.restarts - count;
            restarts.with_node += u32::from(with_node);
            restarts.reason = container.reason.as_deref().map(shown);
            restarts.exit_code = container.exit_code;
        }
    }
    found.into_values().collect()
}

/// One pod, from its creation to its deletion.
struct Replica<'a> {
    name: &'a str,
    /// Empty if it was never scheduled.
    node: &'a str,
    appeared: Moment,
    /// When it began to terminate, failed or was deleted.
    left: Option<Moment>,
    /// When it was Ready and not lost.
    ready: Spans,
}

impl<'a> Replica<'a> {
    fn of(name: &'a str, versions: Versions<'_, 'a>, downtimes: &Downtimes<'_>) -> Option<Self> {
        let (first, last) = (versions.first()?, versions.last()?);
        let leaves =
            |it: &&Version<'_, Pod>| it.state.terminating || it.state.phase == Phase::Failed;
        let left = versions.iter().find(leaves).map(|it| it.from);
        let deleted = last.to != NEVER && last.state.phase != Phase::Succeeded;
        let ready = versions.iter().filter(|it| it.state.ready);
        let ready: Spans = ready.map(Version::span).collect();
        Some(Self {
            name,
            node: last.state.node.as_str(),
            appeared: first.from,
            left: left.or(deleted.then_some(last.to)),
            ready: ready.without(&downtimes.get(name)?.lost),
        })
    }
}

pub(super) fn moves(
    timeline: &Timeline<'_>,
    lost: &Losses<'_>,
    downtimes: &Downtimes<'_>,
) -> Vec<PodMove> {
    // Pods without a controller are grouped by their own name.
    let mut groups: BTreeMap<(&str, &str, &str), Vec<Replica<'_>>> = BTreeMap::new();
    for (&name, versions) in &timeline.pods {
        for pod in by_uid(versions) {
            let owner = pod.first().map_or("", |it| it.state.owner.as_str());
            // These pods are tied to their node.
            if !owner.starts_with("DaemonSet/") && !owner.starts_with("Node/") {
                let key = (
                    namespace_of(name),
                    owner,
                    if owner.is_empty() { name } else { "" },
                );
                let group = groups.entry(key).or_default();
                group.extend(Replica::of(name, pod, downtimes));
            }
        }
    }
    let mut all = Vec::new();
    for ((_, owner, _), replicas) in &groups {
        all.extend(moves_of(owner, replicas, timeline, lost));
    }
    let missing = |it: &PodMove| it.replica_missing_ms.unwrap_or(f64::MAX);
    all.sort_by(|a, b| {
        let worse = b.owner_unready_ms.total_cmp(&a.owner_unready_ms);
        let worse = worse.then(missing(b).total_cmp(&missing(a)));
        a.system.cmp(&b.system).then(worse)
    });
    all
}

/// Pairs the pods that left with the owner's new pods: by name for a StatefulSet, and otherwise in time order.
fn moves_of(
    owner: &str,
    replicas: &[Replica<'_>],
    timeline: &Timeline<'_>,
    lost: &Losses<'_>,
) -> Vec<PodMove> {
    let (start, end) = timeline.window;
    let new_after = timeline.new_after(Kind::Pods);
    let by_name = owner.starts_with("StatefulSet/");
    let mut in_order: Vec<_> = replicas.iter().collect();
    in_order.sort_by_key(|replica| replica.appeared);
    let mut new: BTreeMap<&str, VecDeque<&Replica<'_>>> = BTreeMap::new();
    for &replica in in_order
        .iter()
        .filter(|replica| replica.appeared > new_after)
    {
        let key = if by_name { replica.name } else { "" };
        new.entry(key).or_default().push_back(replica);
    }
    let ready: Spans = replicas.iter().flat_map(|it| it.ready.iter()).collect();
    let first_ready = ready.iter().find(|(_, to)| *to >= start);
    let unready = first_ready.map(|(from, _)| ready.missing_in((from.max(start), end)));
    let owner_unready_ms = millis(unready.unwrap_or_default().total());

    in_order.sort_by_key(|replica| replica.left);
    let mut moves = Vec::new();
    for old in in_order {
        let Some(left) = old
            .left
            .filter(|at| *at > new_after && !old.node.is_empty())
        else {
            continue;
        };
        let queue = new.get_mut(if by_name { old.name } else { "" });
        let replacement = queue.and_then(|queue| {
            let is_other =
                |it: &&Replica<'_>| !std::ptr::eq(*it, old) && it.appeared >= old.appeared;
            queue.remove(queue.iter().position(is_other)?)
        });
        let lost_at = lost.since(old.node, left);
        // A pod that was replaced in place, or that was scaled away, did not move.
        let has_moved = replacement.is_some_and(|new| new.node != old.node);
        if !has_moved && (replacement.is_some() || lost_at.is_none()) {
            continue;
        }
        let back = replacement.and_then(|new| new.ready.first());
        moves.push(PodMove {
            pod: shown(old.name),
            system: is_system(old.name),
            owner: shown(owner),
            from: shown(old.node),
            to: replacement
                .map(|new| shown(new.node))
                .filter(|node| !node.is_empty()),
            replacement: replacement.map(|new| shown(new.name)),
            at_ms: timeline.ms(left),
            lost_at_ms: timeline.ms(lost_at.unwrap_or(left)),
            replica_missing_ms: back.map(|(at, _)| millis(at.since(lost_at.unwrap_or(left)))),
            owner_unready_ms,
        });
    }
    moves
}
