//! Indexes the lines by object.

use std::collections::BTreeMap;
use std::time::Duration;

use super::findings::Period;
use super::line::{Attachment, Kind, Lease, Line, Node, Pod, Service, Slice, State, Volume};
use super::shown;
use crate::clock::Moment;
use crate::spans::{NEVER, Span, Spans};

/// If a watch has been broken for longer than this when the run ends, the final state is unknown.
const STALE: Duration = Duration::from_secs(10);

/// A state of an object, and when it held.
pub(super) struct Version<'a, T> {
    pub(super) from: Moment,
    /// [`NEVER`] for the last state of an object that still exists.
    pub(super) to: Moment,
    pub(super) state: &'a T,
}

impl<T> Version<'_, T> {
    pub(super) fn span(&self) -> Span {
        (self.from, self.to)
    }
}

/// The versions of each object, in time order.
pub(super) type Objects<'a, T> = BTreeMap<&'a str, Vec<Version<'a, T>>>;

#[derive(Default)]
pub(super) struct Timeline<'a> {
    /// The time that is analysed: from the disruption's start until the recording's end.
    pub(super) window: Span,
    /// Time zero of the findings.
    origin: Moment,
    pub(super) services: Objects<'a, Service>,
    pub(super) slices: Objects<'a, Slice>,
    pub(super) pods: Objects<'a, Pod>,
    pub(super) nodes: Objects<'a, Node>,
    pub(super) leases: Objects<'a, Lease>,
    pub(super) volumes: Objects<'a, Volume>,
    pub(super) attachments: Objects<'a, Attachment>,
    listed: BTreeMap<Kind, Moment>,
    refused: BTreeMap<Kind, &'a str>,
    gaps: Vec<(Kind, Span)>,
}

impl<'a> Timeline<'a> {
    pub(super) fn new(lines: &'a [Line], start: Moment, origin: Moment) -> Self {
        let end = lines.iter().map(|line| line.at).max();
        let mut timeline = Self {
            window: (start, end.unwrap_or(start).max(start)),
            origin,
            ..Self::default()
        };
        for line in lines {
            timeline.add(line);
        }
        timeline
    }

    fn add(&mut self, line: &'a Line) {
        match &line.state {
            State::Service(state) => change(&mut self.services, line, Some(state)),
            State::Slice(state) => change(&mut self.slices, line, Some(state)),
            State::Pod(state) => change(&mut self.pods, line, Some(state)),
            State::Node(state) => change(&mut self.nodes, line, Some(state)),
            State::Lease(state) => change(&mut self.leases, line, Some(state)),
            State::Volume(state) => change(&mut self.volumes, line, Some(state)),
            State::Attachment(state) => change(&mut self.attachments, line, Some(state)),
            State::Deleted(Kind::Services) => change(&mut self.services, line, None),
            State::Deleted(Kind::EndpointSlices) => change(&mut self.slices, line, None),
            State::Deleted(Kind::Pods) => change(&mut self.pods, line, None),
            State::Deleted(Kind::Nodes) => change(&mut self.nodes, line, None),
            State::Deleted(Kind::Leases) => change(&mut self.leases, line, None),
            State::Deleted(Kind::PersistentVolumes) => change(&mut self.volumes, line, None),
            State::Deleted(Kind::VolumeAttachments) => change(&mut self.attachments, line, None),
            State::Listed(kind) => _ = self.listed.insert(*kind, line.at),
            State::Unreadable { kind, why } => _ = self.refused.insert(*kind, why),
            State::Gap { kind, from } => self.gaps.push((*kind, (*from, line.at))),
            State::End => {}
        }
    }

    /// Milliseconds from the origin.
    pub(super) fn ms(&self, at: Moment) -> f64 {
        at.millis_from(self.origin)
    }

    pub(super) fn period(&self, (from, to): Span) -> Period {
        Period {
            from_ms: self.ms(from),
            to_ms: self.ms(to),
        }
    }

    pub(super) fn periods(&self, spans: &Spans) -> Vec<Period> {
        spans.iter().map(|span| self.period(span)).collect()
    }

    /// The moment after which a newly seen object was created during the disruption.
    pub(super) fn new_after(&self, kind: Kind) -> Moment {
        self.window.0.max(*self.listed.get(&kind).unwrap_or(&NEVER))
    }

    /// The times in which a resource's watch was broken.
    pub(super) fn gaps(&self, kind: Kind) -> Spans {
        let own = self.gaps.iter().filter(|(of, _)| *of == kind);
        own.map(|(_, span)| *span).collect()
    }

    /// The times in which any watch was broken.
    pub(super) fn unobserved(&self) -> Spans {
        let all: Spans = self.gaps.iter().map(|(_, span)| *span).collect();
        all.within(self.window)
    }

    /// Why the recording of a resource is incomplete, if it is.
    pub(super) fn incomplete(&self, kind: Kind) -> Option<String> {
        let (start, end) = self.window;
        let is_stale = |(from, to): Span| to >= end && to.since(from) > STALE;
        let why = match self.refused.get(&kind) {
            Some(why) => shown(why),
            None if self.new_after(kind) > start => "no list was recorded in time".to_owned(),
            None if self.gaps(kind).last().is_some_and(is_stale) => {
                "the API was unavailable when the run ended".to_owned()
            }
            None => return None,
        };
        Some(format!("cannot watch {}: {why}", kind.resource()))
    }

    pub(super) fn unreadable(&self) -> Vec<String> {
        let kinds = Kind::ALL.into_iter();
        kinds.filter_map(|kind| self.incomplete(kind)).collect()
    }

    /// Whether the API refused a resource, so that its recorded states may be outdated.
    pub(super) fn is_refused(&self, kind: Kind) -> bool {
        self.refused.contains_key(&kind)
    }
}

/// Ends an object's current version, and starts the next unless the object was deleted.
fn change<'a, T>(objects: &mut Objects<'a, T>, line: &'a Line, state: Option<&'a T>) {
    let versions = objects.entry(line.name.as_str()).or_default();
    if let Some(last) = versions.last_mut() {
        last.to = last.to.min(line.at);
    }
    versions.extend(state.map(|state| Version {
        from: line.at,
        to: NEVER,
        state,
    }));
}
