//! Checks that each list of the registers is a consistent snapshot and is not stale. The watch events give the order of
//! changes in etcd.

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::Moment;
use crate::history::{Fate, History, How, Listing};

/// A register's content after each change, by revision; None after a deletion.
type Changes<'h> = BTreeMap<u64, Option<&'h str>>;

/// Returns the lists in which a register differs from its latest change at the list's revision.
pub(super) fn inconsistent_lists(history: &History, registers: &BTreeSet<&str>) -> Vec<String> {
    let mut changes: BTreeMap<&str, Changes> = BTreeMap::new();
    for delivery in &history.deliveries {
        let held = (delivery.how != How::Deleted).then_some(delivery.content.as_str());
        let own = changes.entry(&delivery.name).or_default();
        own.insert(delivery.version, held);
    }
    let watched_until = last_watched(history);
    let lists = history.lists.iter();
    let wrong = lists.filter(|list| {
        let whole = list.revision <= watched_until;
        let right = |name: &&str| agrees(list, name, changes.get(*name), whole);
        !registers.iter().all(right)
    });
    wrong.map(ToString::to_string).collect()
}

/// Returns the lists of the latest state whose revision is older than one that a client saw before they started.
pub(super) fn stale_lists(history: &History) -> Vec<String> {
    let writes = history.writes.iter();
    let writes = writes.filter_map(|write| match write.fate {
        Fate::Acknowledged(version) => Some((write.end, version)),
        _ => None,
    });
    let deliveries = history.deliveries.iter().map(|one| (one.at, one.version));
    let lists = history.lists.iter().map(|list| (list.end, list.revision));
    let mut known: Vec<(Moment, u64)> = writes.chain(deliveries).chain(lists).collect();
    known.sort_unstable();
    let mut highest = 0;
    for (_, revision) in &mut known {
        highest = highest.max(*revision);
        *revision = highest;
    }
    let wrong = history.lists.iter().filter(|list| {
        let before = known.partition_point(|(at, _)| *at < list.start);
        let newest = before.checked_sub(1).map_or(0, |last| known[last].1);
        list.newest && list.revision < newest
    });
    wrong.map(ToString::to_string).collect()
}

/// Returns the revision up to which one watch delivered every change without reconnecting. After a reconnection it may
/// have missed some.
fn last_watched(history: &History) -> u64 {
    let begun = history.covered.iter().filter(|covered| covered.watched);
    let revisions = begun.filter_map(|covered| {
        let mut ends = history.interruptions.iter();
        let end = ends.find(|end| end.watch == covered.server);
        let own = history.deliveries.iter();
        let own = own.filter(|one| one.watch == covered.server);
        end.map_or_else(|| own.map(|one| one.version).max(), |end| Some(end.from))
    });
    revisions.max().unwrap_or(0)
}

/// Whether a list has a register's state at the list's revision. Unless `whole`, the watches may have missed a change.
fn agrees(list: &Listing, name: &str, changes: Option<&Changes>, whole: bool) -> bool {
    let shown = list.shown.iter().find(|shown| shown.name == name);
    let newest = changes.and_then(|own| own.range(..=list.revision).next_back());
    match (shown, newest) {
        (Some(shown), Some((version, held))) if shown.version <= *version => {
            shown.version == *version && *held == Some(shown.content.as_str())
        }
        (Some(shown), _) => !whole && shown.version <= list.revision,
        (None, Some((_, Some(_)))) => !whole,
        (None, _) => true,
    }
}
