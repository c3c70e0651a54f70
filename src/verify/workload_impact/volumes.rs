//! Which pods waited for a volume or for a lost node.

use std::collections::BTreeMap;

use super::findings::{StuckCause, StuckVolume};
use super::line::{Attachment, Phase, Pod, Volume};
use super::losses::Losses;
use super::timeline::{Timeline, Version};
use super::{is_system, namespace_of, shown};
use crate::clock::millis;
use crate::spans::{Span, Spans};

/// The cause, the claim and the node of a wait.
type Wait<'a> = (StuckCause, Option<String>, &'a str);

struct Storage<'t, 'a> {
    /// The name and state of the volume of each claim.
    volumes: BTreeMap<&'a str, (&'a str, &'a Volume)>,
    /// The attachments of each volume.
    attachments: BTreeMap<&'a str, Vec<&'t Version<'a, Attachment>>>,
}

pub(super) fn stuck(timeline: &Timeline<'_>, lost: &Losses<'_>) -> Vec<StuckVolume> {
    let storage = Storage::of(timeline);
    let mut all = Vec::new();
    for (name, versions) in &timeline.pods {
        let mut waits: BTreeMap<Wait<'_>, Vec<Span>> = BTreeMap::new();
        // A pod that was unschedulable before the disruption is not its victim.
        let was_stuck = |it: &Version<'_, Pod>| {
            it.state.volume_conflict && it.from < timeline.window.0 && it.to > timeline.window.0
        };
        if versions.iter().any(was_stuck) {
            continue;
        }
        for version in versions {
            for (wait, span) in storage.waits(name, version, lost) {
                waits.entry(wait).or_default().push(span);
            }
        }
        for ((cause, claim, node), spans) in waits {
            let spans = Spans::union(spans).within(timeline.window);
            let Some(((from, _), (_, to))) = spans.first().zip(spans.last()) else {
                continue;
            };
            all.push(StuckVolume {
                pod: shown(name),
                system: is_system(name),
                claim: claim.as_deref().map(shown),
                node: shown(node),
                cause,
                stuck_ms: millis(spans.total()),
                ended: to < timeline.window.1,
                period: timeline.period((from, to)),
            });
        }
    }
    all.sort_by(|a, b| {
        let worse = b.stuck_ms.total_cmp(&a.stuck_ms);
        a.system.cmp(&b.system).then(worse)
    });
    all
}

impl<'t, 'a> Storage<'t, 'a> {
    fn of(timeline: &'t Timeline<'a>) -> Self {
        let mut storage = Self {
            volumes: BTreeMap::new(),
            attachments: BTreeMap::new(),
        };
        for (&name, versions) in &timeline.volumes {
            for volume in versions.iter().map(|it| it.state) {
                storage.volumes.insert(&volume.claim, (name, volume));
            }
        }
        for version in timeline.attachments.values().flatten() {
            let attachment: &'a Attachment = version.state;
            let of_volume = storage.attachments.entry(&attachment.volume);
            of_volume.or_default().push(version);
        }
        storage
    }

    /// Returns what a version of the pod `name` waited for, and when.
    fn waits(
        &self,
        name: &str,
        version: &Version<'a, Pod>,
        lost: &Losses<'_>,
    ) -> Vec<(Wait<'a>, Span)> {
        let (pod, (from, to)): (&'a Pod, Span) = (version.state, version.span());
        let claims = pod.claims.iter();
        let mut claims = claims.map(|claim| format!("{}/{claim}", namespace_of(name)));
        let mut waits = Vec::new();
        if pod.terminating && pod.owner.starts_with("StatefulSet/") {
            if lost.since(&pod.node, from).is_some() || lost.since(&pod.node, to).is_some() {
                let since = lost.of(&pod.node).map(|loss| loss.from).min();
                let wait = (StuckCause::Terminating, claims.next(), pod.node.as_str());
                waits.push((wait, (since.map_or(from, |since| since.max(from)), to)));
            }
            return waits;
        }
        if pod.phase != Phase::Pending || pod.terminating {
            return waits;
        }
        for claim in claims {
            let Some(&(volume_name, volume)) = self.volumes.get(claim.as_str()) else {
                continue;
            };
            if pod.node.is_empty() {
                let mut nodes = volume.affinity.iter();
                let dead = nodes.find(|node| lost.since(node, from).is_some());
                let cordoned = volume.affinity.first().filter(|_| pod.volume_conflict);
                if let Some(node) = dead.or(cordoned) {
                    let wait = (StuckCause::NodeAffinity, Some(claim), node.as_str());
                    waits.push((wait, (from, to)));
                }
                continue;
            }
            for attached in self.attachments.get(volume_name).into_iter().flatten() {
                let attachment: &'a Attachment = attached.state;
                let node = attachment.node.as_str();
                if node != pod.node && lost.of(node).any(|loss| loss.from <= from) {
                    let wait = (StuckCause::Attached, Some(claim.clone()), node);
                    waits.push((wait, (from.max(attached.from), to.min(attached.to))));
                }
            }
        }
        waits
    }
}
