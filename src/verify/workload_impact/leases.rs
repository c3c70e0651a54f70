//! Which Leases changed hands or were unheld.

use std::time::Duration;

use super::findings::LeaseImpact;
use super::line::{Kind, Lease};
use super::timeline::{Timeline, Version};
use super::{is_system, namespace_of, shown};
use crate::clock::millis;
use crate::spans::{NEVER, Span, Spans};

/// Returns the affected Leases, and the number of the user's Leases that were held at some time.
pub(super) fn all(timeline: &Timeline<'_>) -> (Vec<LeaseImpact>, usize) {
    let (mut affected, mut of_user) = (Vec::new(), 0);
    for (name, versions) in &timeline.leases {
        if namespace_of(name) == "kube-node-lease" || timeline.is_refused(Kind::Leases) {
            continue;
        }
        let Some(lease) = impact(name, versions, timeline) else {
            continue;
        };
        of_user += usize::from(!lease.system);
        if lease.changes > 0 || !lease.unheld.is_empty() {
            affected.push(lease);
        }
    }
    affected.sort_by(|a, b| {
        let worse = b.unheld_ms.total_cmp(&a.unheld_ms);
        a.system.cmp(&b.system).then(worse)
    });
    (affected, of_user)
}

/// From a series' first renewal until it expired or was replaced. A Lease without a duration never expires.
fn held(version: &Version<'_, Lease>) -> Option<Span> {
    let lease = version.state;
    let expires = match lease.duration_s {
        0 => NEVER,
        seconds => lease.renewed?.after(Duration::from_secs(seconds.into())),
    };
    (!lease.holder.is_empty()).then(|| (version.from, version.to.min(expires)))
}

/// None for a Lease that was not held at any time of the disruption.
fn impact(
    name: &str,
    versions: &[Version<'_, Lease>],
    timeline: &Timeline<'_>,
) -> Option<LeaseImpact> {
    let (start, end) = timeline.window;
    let all: Spans = versions.iter().filter_map(held).collect();
    let (first, _) = all.within(timeline.window).first()?;
    let window = (first, versions.last()?.to.min(end));
    let unheld = all.missing_in(window);
    let terms = || {
        let terms = versions.iter();
        terms.filter(move |it| held(it).is_some_and(|(_, to)| to > start))
    };
    let mut holders: Vec<_> = terms().collect();
    holders.dedup_by(|next, kept| next.state.holder == kept.state.holder);
    // Only the ends of series are recorded. Renewals within one were timely.
    let next = terms().skip(1).map(|it| it.from).chain([window.1]);
    let gaps = terms().zip(next);
    let gaps = gaps.filter_map(|(term, next)| Some(next.since(term.state.renewed?)));
    Some(LeaseImpact {
        name: shown(name),
        system: is_system(name),
        changes: holders.len().saturating_sub(1),
        changed_at_ms: holders
            .iter()
            .skip(1)
            .map(|it| timeline.ms(it.from))
            .collect(),
        holders: holders.iter().map(|it| shown(&it.state.holder)).collect(),
        unheld_ms: millis(unheld.total()),
        held_at_end: unheld.last().is_none_or(|(_, to)| to < end),
        unheld: timeline.periods(&unheld),
        renewal_gap_ms: millis(gaps.max().unwrap_or_default()),
    })
}
