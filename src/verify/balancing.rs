//! What a load balancer that is not regent's does about an API server that fails. regent reads no log of it, so new connections tell: pure, from
//! their samples.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clock::millis;
use super::evidence::RunRecord;
use super::outage::Window;
use super::sample::Sample;
use super::subject::LOAD_BALANCER;

/// So long without a bad connection it has noticed. Those of the last second may be answered in time as the fault ends; in the others at least 15 are
/// made, which all miss one of three servers by chance once in 400 times.
const QUIET: Duration = Duration::from_secs(4);

/// Where somebody else's load balancer led new connections while a fault lasted.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Balancing {
    /// How many were begun.
    pub connections: usize,
    /// How many of them had no good answer within a second.
    pub astray: usize,
    /// From the fault until the last of those was begun; none if there was none, or if they went on to the end.
    pub noticed_ms: Option<f64>,
}

/// Reads it off the new connections of a fault to one node. None where the load balancer is regent's own, or where nobody served in the end, to whom
/// it could have led them.
pub(super) fn balancing(run: &RunRecord, new: &[Sample]) -> Option<Balancing> {
    run.subject.versions.get(LOAD_BALANCER)?;
    run.fault.node.as_ref()?;
    let (from, to) = (run.phases.fault?, run.phases.heal.unwrap_or(run.phases.end));
    let begun = |sample: &&Sample| Window { from, to }.contains(sample.start);
    let (astray, good): (Vec<&Sample>, Vec<_>) =
        new.iter().filter(begun).partition(|one| one.bad());
    let is_late = |sample: &Sample| to.since(sample.start) < QUIET;
    good.iter().find(|sample| is_late(sample))?;
    let last = astray.iter().max_by_key(|sample| sample.start);
    Some(Balancing {
        connections: astray.len() + good.len(),
        astray: astray.len(),
        noticed_ms: last
            .filter(|last| !is_late(last))
            .map(|last| millis(last.start.since(from))),
    })
}

impl Balancing {
    /// In words, for a fault of this kind. The port of a process that stands still takes connections: only who asks it something knows.
    pub(super) fn in_words(&self, kind: &str) -> String {
        let Self {
            connections,
            astray,
            noticed_ms,
        } = self;
        let led = format!("load balancer: led {astray} of {connections} new connections astray");
        let (until, checks) = match noticed_ms {
            None if *astray == 0 => return led,
            Some(ms) => (
                format!("the last {:.2} s after the fault", ms / 1e3),
                "asks",
            ),
            None => ("until the fault ended".to_owned(), "does not seem to ask"),
        };
        match kind {
            "component-pause" => format!("{led}, {until}: it {checks} API servers by TLS"),
            _ => format!("{led}, {until}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::fixture::{FAULT, evidence};
    use crate::verify::judge::judge;
    use crate::verify::sample::{Outcome, Probe};

    /// What is said of the good run, whose fault lasts for 30 s, if one of so many new connections fails for so many seconds.
    fn said(one_of: usize, seconds: u64) -> Option<String> {
        let mut evidence = evidence();
        let versions = &mut evidence.run.subject.versions;
        versions.insert(LOAD_BALANCER.to_owned(), "external".to_owned());
        let new = evidence.samples.iter_mut();
        let new =
            new.filter(|sample| sample.probe == Probe::NewConnection && sample.start >= FAULT);
        for (turn, sample) in new.enumerate() {
            let fails = turn % one_of == 0 && sample.start.since(FAULT).as_secs() < seconds;
            sample.outcome = if fails {
                Outcome::Timeout
            } else {
                Outcome::Good
            };
            sample.end = sample.start;
        }
        Some(judge(&evidence).balancing?.in_words("component-pause"))
    }

    #[test]
    fn a_load_balancer_that_notices_is_told_from_one_that_does_not() {
        assert_eq!(judge(&evidence()).balancing, None, "it is regent's own");
        for (seconds, end) in [
            (0, " new connections astray"),
            (6, " s after the fault: it asks API servers by TLS"),
            (30, "ended: it does not seem to ask API servers by TLS"),
        ] {
            let said = said(3, seconds).unwrap();
            assert!(said.ends_with(end), "{said}");
        }
        assert!(said(3, 6).unwrap().contains("the last 5."));
        assert_eq!(said(1, 30), None, "no API server was left");
    }
}
