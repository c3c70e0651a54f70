//! Checks the history for lost, altered and misordered writes, and for wrong watch events.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::clock::Moment;
use super::history::{Delivery, Fate, History, How, Stored, Write};
use super::sample::{Outcome, Probe, Sample};

/// The run's writes, compared with the quorum read after healing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Ledger {
    /// The number of writes started.
    pub writes: u64,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of writes that were rejected or never sent.
    pub rejected: u64,
    /// The number of writes with an unknown outcome.
    pub indeterminate: u64,
    /// The number of indeterminate writes that the quorum read returned. Either outcome is allowed.
    pub indeterminate_stored: u64,
    /// Whether the quorum read succeeded.
    pub read: bool,
    /// The number of acknowledged writes that the quorum read did not return.
    pub lost: u64,
    /// The names of the lost writes.
    pub lost_names: Vec<String>,
    /// Acknowledged writes that were read back with another content or resource version.
    pub altered: Vec<String>,
    /// Rejected writes that were read back.
    pub resurrected: Vec<String>,
    /// Acknowledged writes whose resource version is not above that of a write acknowledged before they began.
    pub misordered: Vec<String>,
    /// The wrong keys by etcd member, or `quorum` for the linearizable read: acknowledged writes that are missing or
    /// have another revision, rejected writes that exist, and keys that differ from the quorum at the same revision.
    pub in_etcd: BTreeMap<String, Vec<String>>,
    /// Whether etcd itself was read.
    pub etcd_read: bool,
    /// Linearizable reads that did not find a write acknowledged before they began.
    pub stale_reads: u64,
}

impl Ledger {
    /// Whether both the API and etcd were read, and no check found a violation.
    pub fn is_sound(&self) -> bool {
        self.read
            && self.etcd_read
            && self.lost == 0
            && self.altered.is_empty()
            && self.resurrected.is_empty()
            && self.misordered.is_empty()
            && self.in_etcd.is_empty()
            && self.stale_reads == 0
    }
}

/// Checks every write against the quorum read, and every read against the writes.
pub fn ledger(history: &History, samples: &[Sample]) -> Ledger {
    let stored: BTreeMap<&str, &Stored> = history
        .stored
        .iter()
        .flatten()
        .map(|stored| (stored.name.as_str(), stored))
        .collect();
    let mut ledger = Ledger {
        writes: history.writes.len() as u64,
        read: history.stored.is_some(),
        misordered: misordered(&history.writes),
        in_etcd: in_etcd(history),
        etcd_read: history.kept.iter().any(|kept| kept.member.is_none()),
        // Reads ask only for writes that were acknowledged before, so "not found" is never right.
        stale_reads: samples
            .iter()
            .filter(|s| s.probe == Probe::Read && s.outcome == Outcome::Status(404))
            .count() as u64,
        ..Ledger::default()
    };
    for write in &history.writes {
        let found = stored.get(write.name.as_str());
        let name = || write.name.clone();
        match (&write.fate, found) {
            (Fate::Acknowledged(version), found) => {
                ledger.acknowledged += 1;
                match found {
                    Some(found) if found.content == write.content && found.version == *version => {}
                    Some(_) => ledger.altered.push(name()),
                    None if ledger.read => ledger.lost_names.push(name()),
                    None => {}
                }
            }
            (Fate::Rejected(_), found) => {
                ledger.rejected += 1;
                ledger.resurrected.extend(found.map(|_| name()));
            }
            (Fate::Indeterminate(_), found) => {
                ledger.indeterminate += 1;
                ledger.indeterminate_stored += u64::from(found.is_some());
            }
        }
    }
    ledger.lost = ledger.lost_names.len() as u64;
    ledger
}

/// Compares etcd's keys with the API's responses, and each member with the quorum.
fn in_etcd(history: &History) -> BTreeMap<String, Vec<String>> {
    let quorum = history.kept.iter().find(|kept| kept.member.is_none());
    let mut found = BTreeMap::new();
    for kept in &history.kept {
        let mut wrong: BTreeSet<&str> = BTreeSet::new();
        for write in &history.writes {
            let version = kept.keys.get(&write.name);
            let kept_word = match &write.fate {
                Fate::Acknowledged(acknowledged) => version == Some(acknowledged),
                Fate::Rejected(_) => version.is_none(),
                Fate::Indeterminate(_) => true,
            };
            if !kept_word {
                wrong.insert(&write.name);
            }
        }
        for quorum in quorum.into_iter().filter(|q| q.revision == kept.revision) {
            let (theirs, own) = (quorum.keys.iter(), kept.keys.iter());
            let other = theirs.filter(|key| kept.keys.get(key.0) != Some(key.1));
            let more = own.filter(|key| !quorum.keys.contains_key(key.0));
            wrong.extend(other.chain(more).map(|(name, _)| name.as_str()));
        }
        if !wrong.is_empty() {
            let member = kept.member.as_deref().unwrap_or("quorum");
            let wrong = wrong.into_iter().map(str::to_owned).collect();
            found.insert(member.to_owned(), wrong);
        }
    }
    found
}

/// Returns the acknowledged writes whose resource version is not above that of some write acknowledged before they
/// began. The order of a linearizable store cannot contradict real time.
fn misordered(writes: &[Write]) -> Vec<String> {
    let acknowledged = || {
        writes.iter().filter_map(|write| match write.fate {
            Fate::Acknowledged(version) => Some((write, version)),
            _ => None,
        })
    };
    let mut by_end: Vec<(Moment, u64)> = acknowledged().map(|(w, v)| (w.end, v)).collect();
    by_end.sort_unstable();
    let mut by_start: Vec<_> = acknowledged().collect();
    by_start.sort_by_key(|(write, _)| write.start);
    let mut ended = by_end.into_iter().peekable();
    let mut highest = 0;
    let mut found = Vec::new();
    for (write, version) in by_start {
        while let Some((_, earlier)) = ended.next_if(|(end, _)| *end < write.start) {
            highest = highest.max(earlier);
        }
        if version <= highest {
            found.push(write.name.clone());
        }
    }
    found
}

/// The watches' events, compared with the acknowledged writes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct WatchReport {
    /// The number of writes that every watch delivered.
    pub delivered: u64,
    /// The number of times that a watch reconnected.
    pub reconnections: u64,
    /// The number of writes that arrived only through a new list, because the watch's resource version had expired.
    pub relisted: u64,
    /// Acknowledged writes, and stored indeterminate writes, that a watch never delivered.
    pub missed: Vec<String>,
    /// Writes that a watch delivered more than once.
    pub duplicated: Vec<String>,
    /// Writes that a watch delivered after one with a higher resource version.
    pub disordered: Vec<String>,
    /// Writes that a watch delivered with the wrong content or resource version, or as modified or deleted.
    pub altered: Vec<String>,
    /// Indeterminate writes that a watch delivered, but that are no longer stored.
    #[serde(default)]
    pub lost: Vec<String>,
    /// Rejected writes that a watch delivered.
    pub resurrected: Vec<String>,
}

impl WatchReport {
    /// Whether every acknowledged write came exactly once, in order and as it was written, and no rejected one.
    pub fn is_sound(&self) -> bool {
        self.relisted == 0
            && self.missed.is_empty()
            && self.duplicated.is_empty()
            && self.disordered.is_empty()
            && self.altered.is_empty()
            && self.lost.is_empty()
            && self.resurrected.is_empty()
    }

    /// Returns the report without expired watches. A restarted API server knows no earlier resource version; the client
    /// lists again and loses nothing.
    pub(super) fn in_place(&self) -> Self {
        Self {
            relisted: 0,
            ..self.clone()
        }
    }
}

/// Checks that each watch delivered each acknowledged write exactly once and in order across its connections.
pub fn watch(history: &History) -> WatchReport {
    let writes: BTreeMap<&str, &Write> = history
        .writes
        .iter()
        .map(|write| (write.name.as_str(), write))
        .collect();
    let mut report = WatchReport {
        reconnections: history.interruptions.len() as u64,
        ..WatchReport::default()
    };
    let stored: BTreeMap<&str, u64> = history
        .stored
        .iter()
        .flatten()
        .map(|stored| (stored.name.as_str(), stored.version))
        .collect();
    let mut everywhere: Option<BTreeSet<&str>> = None;
    for watch in watches(history) {
        let own = history.deliveries.iter().filter(|one| one.watch == watch);
        let ends_early = history.stored.is_none() && is_cut_off(history, watch);
        let names = delivered(own, &writes, &stored, ends_early, &mut report);
        everywhere = Some(match everywhere {
            Some(all) => all.intersection(&names).copied().collect(),
            None => names,
        });
    }
    report.delivered = everywhere.map_or(0, |all| all.len() as u64);
    // Report a write once, even if several watches got it wrong.
    let WatchReport {
        missed,
        duplicated,
        disordered,
        altered,
        lost,
        resurrected,
        ..
    } = &mut report;
    for names in [missed, duplicated, disordered, altered, lost, resurrected] {
        names.sort_unstable();
        names.dedup();
    }
    report
}

/// The names of the watches that started.
fn watches(history: &History) -> impl Iterator<Item = &str> {
    let begun = history.covered.iter().filter(|covered| covered.watched);
    begun.map(|covered| covered.server.as_str())
}

/// Whether a watch was never resumed after its last interruption.
fn is_cut_off(history: &History, watch: &str) -> bool {
    let mut ends = history.interruptions.iter();
    let last = ends.rfind(|end| end.watch == watch);
    last.is_some_and(|end| end.resumed.is_none())
}

/// Adds one watch's violations to the report, and returns the writes that it delivered. A watch that `ends_early` had
/// no API server left.
fn delivered<'a>(
    deliveries: impl Iterator<Item = &'a Delivery>,
    writes: &BTreeMap<&str, &Write>,
    stored: &BTreeMap<&str, u64>,
    ends_early: bool,
    report: &mut WatchReport,
) -> BTreeSet<&'a str> {
    let mut names: BTreeSet<&str> = BTreeSet::new();
    let mut highest = 0;
    let newest = stored.values().max();
    for delivery in deliveries {
        let Some(write) = writes.get(delivery.name.as_str()) else {
            continue;
        };
        let name = || delivery.name.clone();
        report.relisted += u64::from(delivery.how == How::Relisted);
        if !names.insert(&delivery.name) {
            report.duplicated.push(name());
        } else if delivery.how == How::Added && delivery.version <= highest {
            report.disordered.push(name());
        }
        highest = highest.max(delivery.version);
        let kept = stored.get(write.name.as_str());
        if !matches_write(write, delivery, kept) {
            report.altered.push(name());
        }
        // Later ones may be stored after the last read.
        let is_read = newest.is_some_and(|newest| delivery.version < *newest);
        if matches!(write.fate, Fate::Indeterminate(_)) && kept.is_none() && is_read {
            report.lost.push(name());
        }
        if matches!(write.fate, Fate::Rejected(_)) {
            report.resurrected.push(name());
        }
    }
    // A stored indeterminate write must be delivered too, unless it was stored after the watch's last event.
    let due = |write: &Write| match write.fate {
        Fate::Acknowledged(version) => !ends_early || version < highest,
        Fate::Rejected(_) => false,
        Fate::Indeterminate(_) => stored
            .get(write.name.as_str())
            .is_some_and(|version| highest == 0 || *version < highest),
    };
    let missed = writes
        .values()
        .filter(|write| due(write) && !names.contains(write.name.as_str()));
    report.missed.extend(missed.map(|write| write.name.clone()));
    names
}

/// Whether an event matches its write. `kept` is the stored resource version.
fn matches_write(write: &Write, delivery: &Delivery, kept: Option<&u64>) -> bool {
    let version = match write.fate {
        Fate::Acknowledged(version) => version == delivery.version,
        _ => kept.is_none_or(|version| *version == delivery.version),
    };
    version
        && write.content == delivery.content
        && matches!(delivery.how, How::Added | How::Relisted)
}

/// Returns the watch's samples: one for each acknowledged write, from its acknowledgement until the last watch
/// delivered it. A delivery before the acknowledgement takes no time. If a watch never delivered it, the sample fails
/// at `ended`.
pub fn watch_samples(history: &History, ended: Moment) -> Vec<Sample> {
    let begun: BTreeSet<&str> = watches(history).collect();
    let mut arrivals: BTreeMap<&str, BTreeMap<&str, Moment>> = BTreeMap::new();
    for delivery in &history.deliveries {
        let own = arrivals.entry(&delivery.name).or_default();
        own.entry(&delivery.watch).or_insert(delivery.at);
    }
    let last = |name: &str| {
        let own = arrivals.get(name)?;
        let times: Option<Vec<_>> = begun.iter().map(|watch| own.get(watch)).collect();
        times?.into_iter().max().copied()
    };
    let acknowledged = history
        .writes
        .iter()
        .filter(|write| matches!(write.fate, Fate::Acknowledged(_)));
    acknowledged
        .map(|write| {
            let arrival = last(&write.name);
            Sample {
                probe: Probe::Watch,
                scheduled: write.end,
                start: write.end,
                end: arrival.unwrap_or(ended).max(write.end),
                outcome: arrival.map_or(Outcome::Closed, |_| Outcome::Good),
                server: None,
                resent: false,
            }
        })
        .collect()
}

#[cfg(test)]
mod tests;
