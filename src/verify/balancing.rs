//! Infers from the new-connection samples how an external load balancer handles a failed API server. regent cannot read
//! its log.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clock::millis;
use super::evidence::RunRecord;
use super::outage::Window;
use super::sample::{SLOW, Sample};
use super::subject::LOAD_BALANCER;

/// The last part of a fault, which shows whether the load balancer has noticed. It has at least 25 connections, so one
/// of three servers gets 8.
const LATE: Duration = Duration::from_secs(5);

/// The fewest bad connections that mean something; a busy host causes a few.
const MANY: usize = 3;

/// The time in which a health check must detect the failure: haproxy's three checks, 2 s apart, may each wait 5 s.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(20);

/// The outcome of new connections through an external load balancer during a fault.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Balancing {
    /// The number of connections started.
    pub connections: usize,
    /// The number that failed or took over a second.
    pub bad: usize,
    /// From the fault to the start of the last bad connection; None if there were very few, or they continued to the
    /// end.
    pub noticed_ms: Option<f64>,
    /// Whether the health check uses TLS. Only an API server that is frozen for long enough shows that, because its
    /// port still accepts connections.
    pub by_tls: Option<bool>,
}

/// Evaluates the new connections during a node fault. None with regent's own load balancer, or if no API server was
/// serving at the end.
pub(super) fn balancing(run: &RunRecord, new: &[Sample]) -> Option<Balancing> {
    run.subject.versions.get(LOAD_BALANCER)?;
    run.fault.node.as_ref()?;
    let (from, to) = (run.phases.fault?, run.phases.heal.unwrap_or(run.phases.end));
    // Leave out the last second: the healed node may answer those connections in time.
    let begun =
        |one: &&Sample| Window { from, to }.contains(one.start) && to.since(one.start) > SLOW;
    let (bad, good): (Vec<&Sample>, Vec<_>) = new.iter().filter(begun).partition(|one| one.bad());
    let is_late = |one: &&Sample| to.since(one.start) < LATE + SLOW;
    good.iter().copied().find(is_late)?;
    let (late, early): (Vec<&Sample>, Vec<&Sample>) = bad.iter().copied().partition(is_late);
    let goes_on = late.len() >= MANY;
    let last = early.iter().map(|one| one.start).max();
    let noticed = last.filter(|_| !goes_on && early.len() >= MANY);
    let tells = noticed.is_some() || (goes_on && to.since(from) >= DETECTION_TIMEOUT);
    Some(Balancing {
        connections: bad.len() + good.len(),
        bad: bad.len(),
        noticed_ms: noticed.map(|last| millis(last.since(from))),
        by_tls: (tells && run.fault.stills_api_server).then_some(!goes_on),
    })
}

impl fmt::Display for Balancing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "load balancer: {} of {} new connections failed or were slow",
            self.bad, self.connections
        )?;
        if let Some(ms) = self.noticed_ms {
            write!(f, ", until {:.2} s after the fault", ms / 1e3)?;
        }
        f.write_str(match self.by_tls {
            Some(true) => ": its health check uses TLS",
            Some(false) => ", until the fault ended: its health check does not seem to use TLS",
            None => "",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{FAULT, evidence, requests};
    use crate::judge::judge;
    use crate::sample::{Outcome, Probe};

    /// Describes the good run (a 30 s fault) if one in `one_of` new connections fails for `seconds`.
    fn described(one_of: usize, seconds: u64, stills_api_server: bool) -> Option<String> {
        let mut evidence = evidence();
        evidence.run.fault.stills_api_server = stills_api_server;
        let versions = &mut evidence.run.subject.versions;
        versions.insert(LOAD_BALANCER.to_owned(), "external".to_owned());
        let new = requests(&mut evidence, Probe::NewConnection, FAULT..);
        for (turn, sample) in new.enumerate() {
            let after = sample.start.since(FAULT);
            let stray = after == Duration::from_secs(27);
            let fails = stray || (turn % one_of == 0 && after.as_secs() < seconds);
            sample.outcome = if fails {
                Outcome::Timeout
            } else {
                Outcome::Good
            };
            sample.end = sample.start;
        }
        Some(judge(&evidence).balancing?.to_string())
    }

    #[test]
    fn a_load_balancer_that_notices_is_told_from_one_that_does_not() {
        assert_eq!(judge(&evidence()).balancing, None, "it is regent's own");
        for (seconds, stills, end) in [
            (0, true, "failed or were slow"),
            (6, true, " s after the fault: its health check uses TLS"),
            (30, true, "its health check does not seem to use TLS"),
            (6, false, " s after the fault"),
            (30, false, "failed or were slow"),
        ] {
            let text = described(3, seconds, stills).unwrap();
            assert!(text.ends_with(end), "{text}");
        }
        assert!(described(3, 6, true).unwrap().contains(", until 5."));
        assert_eq!(described(1, 29, true), None, "no API server was left");
    }
}
