//! The findings in words, for the terminal and the report.

use std::fmt::Write as _;

use regent_model::event::abridged;
use regent_model::text::printable;

use super::findings::{
    ContainerRestarts, LeaseImpact, PodMove, ServiceImpact, StuckCause, StuckVolume, WorkloadImpact,
};
use crate::summary::seconds;

/// The most rows of each kind in the default output, and with `--verbose`.
const BRIEF_ROWS: usize = 3;
const VERBOSE_ROWS: usize = 20;

/// A shorter total of broken watches gets no note. Reconnecting after the loss of an API server takes about this long.
const NOTABLE_GAP_MS: f64 = 6000.0;

/// One finding.
#[derive(serde::Serialize)]
pub(crate) struct Row {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) system: bool,
    /// Its start, from the fault.
    pub(crate) at_ms: Option<f64>,
    pub(crate) what: String,
}

impl WorkloadImpact {
    /// Returns every finding, grouped by kind.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        let mut add = |kind, name: &String, system, at_ms, what| {
            rows.push(Row {
                kind,
                name: name.clone(),
                system,
                at_ms,
                what,
            });
        };
        for it in &self.services {
            let at = it.outages.first().or(it.degraded.first());
            let at = at.map(|period| period.from_ms);
            add("Service", &it.name, it.system, at, it.words());
        }
        for it in &self.volumes {
            let at = Some(it.period.from_ms);
            add("stuck", &it.pod, it.system, at, it.words());
        }
        for it in &self.leases {
            let at = it.unheld.first().map(|period| period.from_ms);
            add("Lease", &it.name, it.system, at, it.words());
        }
        for it in &self.moves {
            add("moved", &it.pod, it.system, Some(it.at_ms), it.words());
        }
        for it in &self.restarts {
            add("restart", &it.pod, it.system, Some(it.at_ms), it.words());
        }
        rows
    }

    /// Returns the limits of the findings, one sentence each.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some((first, others)) = self.unreadable.split_first() {
            notes.push(match others.len() {
                0 => format!("workloads are incomplete: {first}"),
                more => format!("workloads are incomplete: {first}; the same goes for {more} more of the 7 resources"),
            });
        }
        let gaps = self.unobserved.iter();
        let gaps: f64 = gaps.map(|period| period.to_ms - period.from_ms).sum();
        if gaps > NOTABLE_GAP_MS && self.has_user_objects() {
            notes.push(format!(
                "the API could not be watched for {}; changes in that time are dated late, or unknown",
                seconds(gaps)
            ));
        }
        if !self.never_reachable.is_empty() {
            let names = abridged(&self.never_reachable, 1);
            notes.push(format!("Service {names} never had a reachable endpoint"));
        }
        notes
    }

    fn has_user_objects(&self) -> bool {
        self.watched != super::ObjectCounts::default()
    }

    /// Counts the user's objects, such as `2 Services, 5 pods and 1 Lease`.
    pub(crate) fn counts(&self) -> String {
        format!(
            "{}, {} and {}",
            counted(self.watched.services, "Service"),
            counted(self.watched.pods, "pod"),
            counted(self.watched.leases, "Lease"),
        )
    }

    /// Returns the terminal's section, with a blank line after it; empty if there is nothing to say. Objects of the
    /// system appear only if `verbose`. `rest` names the place that lists every finding.
    pub(crate) fn section(&self, verbose: bool, rest: &str) -> String {
        let mut rows = self.rows();
        rows.retain(|row| verbose || !row.system);
        let most = if verbose { VERBOSE_ROWS } else { BRIEF_ROWS };
        let groups = || rows.chunk_by(|a, b| a.kind == b.kind);
        let listed: Vec<&Row> = groups().flat_map(|it| it.iter().take(most)).collect();
        let width = listed.iter().map(|row| row.name.chars().count()).max();
        let width = width.unwrap_or_default().min(48);
        let mut text = String::new();
        if !rows.is_empty() {
            let _ = writeln!(text, "  workloads ({}):", self.counts());
        } else if self.has_user_objects() && self.unreadable.is_empty() {
            let _ = writeln!(text, "  workloads ({}): not affected", self.counts());
        }
        for Row {
            kind, name, what, ..
        } in &listed
        {
            let _ = writeln!(text, "    {kind:<7}  {name:<width$}  {what}");
        }
        if rows.len() > listed.len() {
            let _ = writeln!(text, "    and {} more in {rest}", rows.len() - listed.len());
        }
        for note in self.notes() {
            let _ = writeln!(text, "  note: {note}");
        }
        if !text.is_empty() {
            text.push('\n');
        }
        text
    }

    /// Names the user's Service with the longest outage; None if none had one.
    pub(crate) fn worst_outage(&self) -> Option<String> {
        let own = self.services.iter();
        let mut down = own.filter(|it| !it.system && it.outage_ms > 0.0);
        let worst = down.next()?;
        let least = if worst.is_down() { "at least " } else { "" };
        let others = match down.count() {
            0 => String::new(),
            count => format!(" ({} too)", counted(count, "other Service")),
        };
        Some(format!(
            "Service {} had no reachable endpoint for {least}{}{others}",
            worst.name,
            seconds(worst.outage_ms),
        ))
    }

    /// The longest outage among the user's Services; None if one did not end.
    pub(crate) fn longest_outage_ms(&self) -> Option<f64> {
        let mut own = self.services.iter().filter(|it| !it.system);
        own.try_fold(0.0, |longest, it| {
            (!it.is_down()).then_some(it.outage_ms.max(longest))
        })
    }

    /// Sums up the effect on the user's objects; None if there are none.
    pub(crate) fn sentence(&self) -> Option<String> {
        let mut own = self.services.iter().filter(|it| !it.system);
        let degraded = own.find(|it| it.degraded_ms > 0.0).map(|service| {
            let time = seconds(service.degraded_ms);
            format!(
                "Service {} listed an endpoint on a lost node for {time}",
                service.name
            )
        });
        let mut parts = Vec::from_iter(self.worst_outage().or(degraded));
        let rows = self.rows();
        for (kind, noun, verb) in [
            ("stuck", "pod", "got stuck"),
            ("Lease", "Lease", "lapsed or changed hands"),
            ("moved", "pod", "had to move"),
            ("restart", "container", "restarted"),
        ] {
            let count = rows
                .iter()
                .filter(|it| it.kind == kind && !it.system)
                .count();
            parts.extend((count > 0).then(|| format!("{} {verb}", counted(count, noun))));
        }
        if parts.is_empty() && self.has_user_objects() && self.unreadable.is_empty() {
            return Some("no Service lost an endpoint, and no pod restarted or moved".to_owned());
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

impl ServiceImpact {
    pub(super) fn is_down(&self) -> bool {
        !self.recovered && !self.deleted
    }

    fn words(&self) -> String {
        let mut parts = Vec::new();
        if self.outage_ms > 0.0 {
            let times = match self.outages.len() {
                0 | 1 => String::new(),
                count => format!(" in {count} outages"),
            };
            let time = seconds(self.outage_ms);
            parts.push(format!("no reachable endpoint for {time}{times}"));
        }
        if self.is_down() {
            parts.push("not back when the run ended".to_owned());
        }
        if self.degraded_ms > 0.0 {
            let time = seconds(self.degraded_ms);
            parts.push(format!("some endpoints unreachable for {time}"));
        }
        if self.deleted {
            parts.push("deleted".to_owned());
        }
        match self.lost_nodes.as_slice() {
            [] => parts.join(", "),
            nodes => format!(
                "{} (lost {})",
                parts.join(", "),
                printable(&nodes.join(", "), 60)
            ),
        }
    }
}

impl StuckVolume {
    fn words(&self) -> String {
        let (node, time) = (&self.node, seconds(self.stuck_ms));
        let claim = self.claim.as_deref().unwrap_or_default();
        let end = at_the_end(self.ended);
        let pending = format!("Pending for {time}{end}: the volume of claim {claim}");
        match self.cause {
            StuckCause::NodeAffinity => format!("{pending} is bound to {node}"),
            StuckCause::Attached => format!("{pending} is attached to {node}"),
            StuckCause::Terminating => {
                format!("terminating on {node} for {time}{end}: its StatefulSet cannot replace it")
            }
        }
    }
}

impl LeaseImpact {
    fn words(&self) -> String {
        let mut parts = Vec::new();
        if let [first, .., last] = self.holders.as_slice() {
            let times = match self.changes {
                1 => String::new(),
                count => format!(" in {count} changes"),
            };
            let [first, last] = [first, last].map(|holder| printable(holder, 40));
            parts.push(format!("passed from {first} to {last}{times}"));
        }
        parts.push(format!("not renewed for {}", seconds(self.renewal_gap_ms)));
        if !self.unheld.is_empty() {
            let end = at_the_end(self.held_at_end);
            parts.push(format!("unheld for {}{end}", seconds(self.unheld_ms)));
        }
        parts.join(", ")
    }
}

impl PodMove {
    fn words(&self) -> String {
        let from = &self.from;
        let mut words = match (&self.to, self.replica_missing_ms) {
            (Some(to), Some(ms)) => format!("from {from} to {to}, Ready after {}", seconds(ms)),
            (Some(to), None) => format!("from {from} to {to}, never Ready there"),
            (None, _) if self.replacement.is_some() => {
                format!("left {from}, and its replacement was not scheduled")
            }
            (None, _) => format!("left {from}, and was not replaced"),
        };
        if self.owner_unready_ms > 0.0 && !self.owner.is_empty() {
            let time = seconds(self.owner_unready_ms);
            let _ = write!(words, "; {} had no Ready replica for {time}", self.owner);
        }
        words
    }
}

impl ContainerRestarts {
    fn words(&self) -> String {
        let mut causes = Vec::new();
        if self.with_node > 0 {
            causes.push(format!("{} was lost", self.node));
        }
        if self.count > self.with_node {
            let reason = self.reason.as_deref().unwrap_or("unknown reason");
            let code = self.exit_code.map(|code| format!(", exit code {code}"));
            causes.push(format!("{reason}{}", code.unwrap_or_default()));
        }
        let times = match self.count {
            1 => "once".to_owned(),
            count => format!("{count} times"),
        };
        format!(
            "container {}, {times}: {}",
            self.container,
            causes.join("; ")
        )
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn at_the_end(has_ended: bool) -> &'static str {
    if has_ended { "" } else { " and at the end" }
}
